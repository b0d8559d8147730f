"""Which storages have locks between nodes, how long these outlive a node, and what `check` says about that."""

import fcntl
from dataclasses import replace
from pathlib import Path

import pytest

from corolistener.cli.checks import locks
from corolistener.core.model.config import UNTIL_BOOT
from corolistener.effects.vm import storages
from corolistener.effects.vm.settings import QEMU, XEN, Kind
from corolistener.host import storage_probe

MOUNTS = """\
22 1 8:1 / / rw - ext4 /dev/sda1 rw
40 22 0:40 / /srv/v4 rw - nfs4 nas:/a rw,vers=4.2,hard,local_lock=none,addr=10.0.0.1
43 22 0:43 / /srv/soft rw - nfs4 old:/a rw,vers=4.0,soft,local_lock=none,addr=10.0.0.2
41 22 0:41 / /srv/no\\040lock rw shared:9 - nfs nas:/b rw,vers=3,hard,nolock,local_lock=all
42 22 0:42 / /srv/flock rw - nfs nas:/c rw,vers=3,local_lock=flock
"""
STATS = """\
device other:/ mounted on /mnt with fstype nfs4 statvers=1.1
\topts:\trw,vers=4.2,clientaddr=10.0.0.1,local_lock=none
\tnfsv4:\tbm0=0xfdffbfff,sessions,pnfs=not configured,lease_time=60,lease_expired=0
device nas:/a mounted on /srv/v4 with fstype nfs4 statvers=1.1
\topts:\trw,vers=4.2,clientaddr=10.0.0.7,local_lock=none
\tnfsv4:\tbm0=0xfdffbfff,sessions,pnfs=not configured,lease_time=15,lease_expired=0
"""
FILES = {"/srv/v4", "/srv/flock", "/srv/no locks", "/dev/shm/vms", "pool:files", "pool:unknown"}
DEVICES = {"/dev/vg0", "pool:lvm"}
OTHERS = {"/srv/no lock", "/srv/no lock/vms", "rbd:vms", "iscsi", "pool:ceph"}
POOLS = {"pool:files": "/srv/v4/images", "pool:lvm": "/dev/vg1", "pool:ceph": ""}


@pytest.fixture(autouse=True)
def host(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    (tmp_path / "mounts").write_text(MOUNTS)
    monkeypatch.setattr(storage_probe, "MOUNTS", str(tmp_path / "mounts"))
    monkeypatch.setattr(storages, "LVMLOCKD", str(tmp_path / "lvmlockd"))
    (tmp_path / "stats").write_text(STATS)
    monkeypatch.setattr(locks, "local_timeout_s", lambda: 60)
    monkeypatch.setattr(storages, "MOUNT_STATS", str(tmp_path / "stats"))


def unlocked(kind: Kind, directory: Path) -> frozenset[str]:
    return storages.storages_without_locks(replace(kind, conf=str(directory / "conf")), FILES | DEVICES | OTHERS, POOLS)


def test_only_files_are_locked_between_nodes(tmp_path: Path) -> None:
    assert unlocked(QEMU, tmp_path) == DEVICES | OTHERS


def test_xen_locks_nothing(tmp_path: Path) -> None:
    assert unlocked(XEN, tmp_path) == FILES | DEVICES | OTHERS


def test_lvmlockd_locks_volumes(tmp_path: Path) -> None:
    (tmp_path / "lvmlockd").touch()
    assert unlocked(QEMU, tmp_path) == OTHERS


@pytest.mark.parametrize(
    ("line", "locks"), [('lock_manager = "lockd"', True), ('#lock_manager = "lockd"', False), ("lock_manager='nop'", False)]
)
def test_a_lock_manager_locks_everything(tmp_path: Path, line: str, locks: bool) -> None:
    (tmp_path / "conf").write_text(f"user = 'root'\n{line}\n")
    assert unlocked(QEMU, tmp_path) == (set() if locks else DEVICES | OTHERS)


def test_how_long_the_locks_of_a_dead_node_last() -> None:
    found = dict(storages.lock_lifetimes_ms(QEMU, FILES | DEVICES | OTHERS | {"/srv/soft"}, POOLS))
    assert found == {"/srv/v4": 15_000, "pool:files": 15_000, "/srv/soft": 90_000, "/srv/flock": UNTIL_BOOT, "rbd:vms": 30_000}


@pytest.mark.parametrize(
    ("path", "level", "words"),
    [
        ("/srv/v4", "ok", "its lock timeout of 15 s"),
        ("/srv/soft", "warning", "mount it with hard"),
        ("/srv/flock", "warning", "until it has booted"),
        ("/srv/no lock", "warning", "with the option nolock, a second QEMU"),
    ],
)
def test_check_judges_the_options_of_a_mount(path: str, level: str, words: str) -> None:
    first = next(locks.check_nfs_mount(QEMU, path))
    assert (first.level, words in first.text) == (level, True)


def test_check_sees_a_lock_as_qemu_takes_it(tmp_path: Path) -> None:
    with (image := tmp_path / "web.img").open("w+b") as file:
        assert locks.probe_image_lock("/srv", str(image), "n2").level == "warning"
        fcntl.lockf(file, fcntl.LOCK_SH, 1, 101)
        assert locks.probe_image_lock("/srv", str(image), "n2").level == "ok"
    assert locks.probe_image_lock("/srv", str(tmp_path / "gone"), "n2").level == "note"


def test_lvmlockd_locks_a_group_called_mirror_but_no_mirror(tmp_path: Path) -> None:
    (tmp_path / "lvmlockd").touch()
    kind = replace(QEMU, conf=str(tmp_path / "conf"))
    assert not storages.storages_without_locks(kind, ["/dev/mirror"], {})
    assert storages.storages_without_locks(kind, ["/dev/mirror"], {}, mirrored=True)
