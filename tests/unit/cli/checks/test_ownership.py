"""`check` accepts libvirt's default `dynamic_ownership`, and names the way back to it."""

import errno
import os
import tempfile
from pathlib import Path
from types import SimpleNamespace

import pytest

from corolistener.cli.checks import ownership
from corolistener.cli.common import libvirt_defaults
from corolistener.settings.schema import Settings, Vms

from .test_check import found

SHARING = Settings(vms=Vms(uri="qemu:///system", shared_storage=("/srv/shared",)))


@pytest.fixture
def conf(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    monkeypatch.setattr(libvirt_defaults, "QEMU_CONF", str(path := tmp_path / "qemu.conf"))
    return path


def levels(settings: Settings = SHARING) -> list[str]:
    return [each.level for each in ownership.check_dynamic_ownership(found(settings))]


@pytest.mark.parametrize(
    ("before", "after", "restored"), [("", "", ""), ("a = 1\n", "b = 2\n", "a = 1\nb = 2\n"), ("# a", "b = 2", "# a\nb = 2")]
)
def test_the_lines_of_an_earlier_setup_are_a_warning_until_they_are_removed(conf, before, after, restored):
    conf.write_text(before + libvirt_defaults.LINES.decode() + after)
    assert levels() == ["warning"]
    libvirt_defaults.restore_ownership()
    assert (conf.read_text(), levels()) == (restored, [])


def test_an_administrators_value_is_reported_and_kept(conf):
    conf.write_text("dynamic_ownership = 0\n")
    libvirt_defaults.restore_ownership()
    assert (conf.read_text(), levels()) == ("dynamic_ownership = 0\n", ["note"])


def test_the_default_is_an_error_with_a_hook_that_is_too_old(conf):
    hook = conf.parent / "hooks/qemu.d/corolistener"
    hook.parent.mkdir(parents=True)
    hook.write_text("#!/bin/sh\nowners stopped\n")
    hook.chmod(0o755)
    assert levels() == ["error"]


@pytest.mark.parametrize(
    "vms", [Vms(uri="qemu:///system", shared_storage=("rbd",)), Vms(uri="xen:///", shared_storage=("/s",))]
)
def test_without_shared_files_of_qemu_nothing_is_needed(conf: Path, vms: Vms) -> None:
    conf.write_bytes(libvirt_defaults.LINES)
    assert levels(Settings(vms=vms)) == []


@pytest.mark.skipif(os.geteuid() != 0, reason="only root can act as QEMU's user")
@pytest.mark.parametrize(("server", "level"), [("keeps", "ok"), ("refuses", "error"), ("gives nobody", "error")])
def test_a_server_that_maps_owners_by_name_is_found(conf, monkeypatch, server, level):
    chown = os.chown

    def chown_on_server(path, uid, gid):
        if server == "refuses":
            raise OSError(errno.EINVAL, "no such name")
        chown(path, uid if server == "keeps" else 65534, gid)

    monkeypatch.setattr(os, "chown", chown_on_server)
    monkeypatch.setattr(ownership.storage_probe, "mount_of", lambda _: SimpleNamespace(remote=True))
    with tempfile.TemporaryDirectory(dir="/tmp") as share:
        os.chmod(share, 0o755)
        image = Path(share, "web.qcow2")
        image.touch(0o600)
        use = SimpleNamespace(vm="web", path=str(image), user="+64055:+64055", writes=True, given=False)
        assert [each.level for each in ownership.check_disk_access([use])] == [level]
        assert (os.listdir(share), image.stat().st_uid) == ([image.name], 0)
