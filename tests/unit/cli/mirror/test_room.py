"""The use of a qcow2 image, and when it is a shortage."""

import json
import os
import shutil
import subprocess

import pytest

from corolistener.cli.checks import report
from corolistener.cli.checks.findings import WARNING, Finding
from corolistener.cli.mirror import room
from corolistener.core.model.findings import MIRROR_FULL
from corolistener.host.qcow2_use import Use

GIB = 1 << 30
CURRENT = [{"node": 1, "state": "current"}, {"node": 2, "state": "behind"}]
WEB = {"name": "web", "size": 30 * GIB, "snapshots": 10 * GIB, "stage": "ready", "copies": CURRENT}


@pytest.fixture
def volume(tmp_path, monkeypatch):
    monkeypatch.setattr(room.names, "volume_path", lambda group, name: str(tmp_path / name))
    return tmp_path / "web"


@pytest.mark.skipif(not shutil.which("qemu-io"), reason="needs qemu-io")
def test_the_use_follows_the_snapshots(volume):
    def after(*words):
        subprocess.run([*words, volume], check=True, capture_output=True)
        return room.measure_image_usage([WEB], 1, "vg0")["web"]

    subprocess.run(["qemu-img", "create", "-q", "-f", "qcow2", volume, "20G"], check=True)
    first = after("qemu-io", "-c", "write 0 2M")
    checked = json.loads(subprocess.check_output(["qemu-img", "check", "--output=json", volume]))
    assert first == (20 * GIB, checked["image-end-offset"])
    after("qemu-img", "snapshot", "-c", "old")
    assert after("qemu-io", "-c", "write 0 2M").used > first.used + (2 << 20)
    assert after("qemu-img", "snapshot", "-d", "old") == first
    assert room.measure_image_usage([WEB], 2, "vg0") == {}, "a stale copy"
    assert room.measure_image_usage([WEB | {"snapshots": 0}], 1, "vg0") == {}, "a guest has written that header"


def test_a_volume_that_is_missing_damaged_or_hangs_has_no_use(volume, monkeypatch):
    assert room.measure_image_usage([WEB], 1, "vg0") == {}
    volume.write_bytes(b"QFI\xfb\0\0\0\3" + b"\xff" * 8184)
    assert room.measure_image_usage([WEB], 1, "vg0") == {}
    volume.unlink()
    os.mkfifo(volume)
    monkeypatch.setattr(room, "SILENCE_S", 0.2)
    assert room.measure_image_usage([WEB], 1, "vg0") == {}


@pytest.mark.parametrize(("disk", "used", "grown"), [(20, 26, 40), (20, 30, 40), (30, 1, 40), (35, 1, 45)])
def test_the_advised_size_ends_a_shortage(disk, used, grown):
    use = Use(disk * GIB, used * GIB)
    assert f"`corolistener mirror grow web {grown}G`" in room.shortage_warning(WEB, use)
    assert room.shortage_warning(WEB | {"size": grown * GIB}, use) == ""


def test_a_full_guest_without_snapshots_is_no_shortage():
    assert room.shortage_warning(WEB, Use(20 * GIB, 21 * GIB)) == ""


def test_a_shortage_is_reported_but_spoils_no_failover():
    (found,) = report.from_findings([Finding(WARNING, "mirrors", "full", "/dev/mirror/web", code=MIRROR_FULL)], None).findings
    assert not found.blocks
