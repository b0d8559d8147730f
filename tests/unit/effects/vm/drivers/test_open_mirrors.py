"""Which holders of a mirror prevent a live migration. The search is a stand-in; tests/unit/host has the real one."""

import pytest

from corolistener.core.model import mirrors
from corolistener.effects.vm import jobs
from corolistener.effects.vm.drivers import open_mirrors
from corolistener.errors import EffectError
from corolistener.host import device_holders
from corolistener.host.device_holders import Holder

WEB = 7400
DB = 7401
VOLUME = 3
NUMBERS = {"web": WEB, "db": DB, "volume": VOLUME}


def process(device, pid, program):
    return Holder(device, f"process {pid} ({program})", pid, program)


QEMUS = [process(WEB, 10, "qemu"), process(VOLUME, 10, "qemu"), process(DB, 11, "qemu")]


def refusal():
    try:
        open_mirrors.require_no_other_holder("web")
    except EffectError as error:
        return error.why
    return ""


@pytest.fixture
def looks(tmp_path, monkeypatch):
    """What each search finds besides QEMUS. The last entry stays."""
    found = []

    def find(devices):
        present = found.pop(0) if found[1:] else found[0]
        return [each for each in (*QEMUS, *present) if each.device in devices]

    links = tmp_path / "links"
    links.mkdir()
    (links / "web").symlink_to("/dev/drbd7400")
    (links / "db").symlink_to("/dev/drbd7401")
    (links / "volume").symlink_to("../dm-3")
    (tmp_path / "web.xml").write_text("<domstatus state='running' reason='booted' pid='10'>")
    monkeypatch.setattr(mirrors, "DIRECTORY", str(links))
    monkeypatch.setattr(jobs, "STATUS", str(tmp_path))
    monkeypatch.setattr(open_mirrors, "PAUSE_S", 0)
    monkeypatch.setattr(device_holders, "find_by_numbers", find)
    monkeypatch.setattr(device_holders, "device_number", lambda path: NUMBERS[path.rpartition("/")[2]])
    return found


@pytest.mark.parametrize("holder", [process(WEB, 20, "dd"), Holder(WEB, "the mount /mnt")], ids=["process", "kernel"])
def test_a_lasting_holder_is_named(looks, holder):
    looks.append([holder])
    assert refusal() == f"{holder.words} holds the mirror web open; end that first"


@pytest.mark.parametrize(
    "seen",
    [
        pytest.param([[]], id="only its QEMU"),
        pytest.param([[process(DB, 20, "dd")]], id="the mirror of another VM"),
        pytest.param([[process(VOLUME, 20, "dd")]], id="a volume group called mirror"),
        pytest.param([[process(WEB, 20, "virtlockd")]], id="libvirt's lock daemon"),
        pytest.param([[process(WEB, 20, "udev")]] * 3 + [[]], id="a short opener"),
        pytest.param([[process(WEB, pid, "udev")] for pid in range(20, 40)], id="many short openers"),
    ],
)
def test_these_prevent_nothing(looks, seen):
    looks += seen
    assert not refusal()
