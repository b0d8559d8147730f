"""`check` finds DRBD below a shared storage."""

import pytest

from corolistener.cli.checks import drbd, managed
from corolistener.cli.checks.findings import Found, run_all
from corolistener.host import storage_probe
from corolistener.settings.schema import Settings, Vms

MOUNTS = """\
1 0 8:1 / / rw - ext4 /dev/sda1 rw
2 1 147:0 / /srv/plain rw - ocfs2 /dev/drbd0 rw
3 1 253:2 / /srv/stacked rw - ext4 /dev/dm-2 rw
4 1 0:40 / /srv/nas rw - nfs4 nas:/drbd0 rw,vers=4.1
"""
ON_DRBD = ("/dev/drbd1", "/dev/drbd/by-res/vms", "/dev/dm-1", "/srv/plain/images", "/srv/stacked")


@pytest.fixture(autouse=True)
def devices(tmp_path, monkeypatch):
    for each in ("dm-2/slaves/dm-1", "dm-1/slaves/drbd0", "dm-3/slaves/sda2"):
        (tmp_path / each).mkdir(parents=True)
    (tmp_path / "mounts").write_text(MOUNTS)
    monkeypatch.setattr(drbd, "BLOCK", tmp_path)
    monkeypatch.setattr(storage_probe, "MOUNTS", str(tmp_path / "mounts"))


def test_only_the_storages_on_drbd_are_named():
    storages = (*ON_DRBD, "/dev/dm-3", "/srv/nas", "/srv/local", "rbd")
    found = Found(Settings(vms=Vms(uri="test:///default", shared_storage=storages)), None, None)
    told = [each for each in run_all(managed.build_checks(found), found) if "DRBD is no shared storage" in each.text]
    assert [(each.level, each.path) for each in told] == [("warning", path) for path in ON_DRBD]


def test_a_vm_must_name_a_mirror_by_its_path(tmp_path):
    (tmp_path / "link").symlink_to("/dev/drbd7403")
    wrong = ["/dev/drbd7403", str(tmp_path / "link"), "/dev/vg0/mirror-web", "/dev/vg0/mirror-web.meta"]
    disks = [("vm", path) for path in (*wrong, "/dev/mirror/web", "/dev/drbd0", "/dev/vg0/web")]
    found = drbd.check_mirror_bypasses(disks, [{"name": "web", "slot": 3, "path": "/dev/mirror/web"}], "vg0")
    assert [each.path for each in found] == wrong
