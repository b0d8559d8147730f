"""Which storages have locks between nodes."""

from dataclasses import replace
from pathlib import Path

import pytest

from corolistener.effects.vm import storages
from corolistener.effects.vm.settings import QEMU, XEN, Kind
from corolistener.host import storage_probe

MOUNTS = """\
22 1 8:1 / / rw - ext4 /dev/sda1 rw
40 22 0:40 / /srv/v4 rw - nfs4 nas:/a rw,vers=4.2,hard,local_lock=none
41 22 0:41 / /srv/no\\040lock rw shared:9 - nfs nas:/b rw,vers=3,hard,nolock,local_lock=all
42 22 0:42 / /srv/flock rw - nfs nas:/c rw,vers=3,local_lock=flock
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


def unlocked(kind: Kind, directory: Path) -> frozenset[str]:
    return storages.unlocked(replace(kind, conf=str(directory / "conf")), FILES | DEVICES | OTHERS, POOLS)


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
