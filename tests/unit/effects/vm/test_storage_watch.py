"""The test of a storage on real mounts and devices, and the names under which a block device belongs to a storage."""

import asyncio
import socket
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest
from lab import disk
from support import privileged

from corolistener.effects.vm import storage_watch
from corolistener.effects.vm.storage_watch import HANGS, Worker
from corolistener.effects.vm.storages import Disk, find_shared_storage
from corolistener.host import storage_probe
from corolistener.host.storage_probe import Probe


class Node:
    name = "n1"


@pytest.fixture
def share(tmp_path: Path) -> Iterator[Path]:
    privileged.require()
    (share := tmp_path / "the share").mkdir()
    subprocess.run(["mount", "-t", "tmpfs", "share", share], check=True)
    (share / "web.img").write_bytes(bytes(8192))
    yield share
    subprocess.run(["umount", share], check=False, capture_output=True)


def test_a_share_that_was_unmounted_has_failed_even_with_stale_files_below_it(share: Path) -> None:
    probe, disks = Probe(), [(f"{share}/web.img", True)]
    assert probe.find_failure(str(share), disks) == ""
    subprocess.run(["umount", share], check=True)
    assert "empty" in Probe().find_failure(str(share), disks)
    assert Probe().find_failure(str(share), []) == "", "a new storage is empty too"
    (share / "web.img").touch()
    assert probe.find_failure(str(share), disks) == f"{share} is not mounted"


def test_fstab_names_a_mount_that_never_happened(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(storage_probe, "FSTAB", str(fstab := tmp_path / "fstab"))
    (tmp_path / "a b/images").mkdir(parents=True)
    fstab.write_text(f"# nas\nnas:/vms {tmp_path}/a\\040b nfs hard 0 0\n/dev/x none swap sw\n")
    assert Probe().find_failure(f"{tmp_path}/a b/images", []) == f"{tmp_path}/a b is not mounted"
    assert Probe().find_failure(str(tmp_path), []) == ""
    assert Probe().find_failure(f"{tmp_path}/nowhere", []) == "No such file or directory"


def test_read_only_is_a_failure_only_for_disks_that_are_written(share: Path) -> None:
    subprocess.run(["mount", "-o", "remount,ro", share], check=True)
    assert Probe().find_failure(str(share), [(f"{share}/web.img", False), (f"{share}/deleted.img", False)]) == ""
    assert "read-only" in Probe().find_failure(str(share), [(f"{share}/web.img", True)])


def test_a_device_that_hangs_is_awaited_by_one_process(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    if why := disk.cannot():
        pytest.skip(why)

    async def story(shared: disk.SharedDisk, worker: Worker) -> None:
        device = shared.device(Node())
        assert await worker.test_storage(device, []) == ""
        shared.set(disk.Manner.FAILS, Node())
        assert await worker.test_storage(device, []) == "Input/output error"
        assert await worker.test_storage(storage_probe.BACKING, [(device, True), ("/dev/vg0/absent", True)]) == ""
        shared.set(disk.Manner.HANGS, Node())
        with monkeypatch.context() as patch:
            patch.setattr(storage_watch, "HANG_S", 1)
            assert [await worker.test_storage(device, []) for _ in range(8)] == [HANGS] * 8
        assert not worker._left
        shared.set(disk.Manner.WORKS, Node())
        assert await worker.test_storage(device, []) == ""
        assert recoveries == [True]
        worker.close()

    recoveries = []
    with disk.SharedDisk(tmp_path) as shared:
        Path(shared.device(Node())).read_bytes()  # the page cache must not answer
        asyncio.run(story(shared, Worker(str(tmp_path / "lock"), lambda: recoveries.append(True))))


def test_many_slow_requests_are_no_hang(tmp_path, monkeypatch):
    if why := disk.cannot():
        pytest.skip(why)
    monkeypatch.setattr(storage_watch, "HANG_S", 4)

    async def story(shared, worker):
        (san := tmp_path / "san").mkdir()
        volumes = [san / f"volume{number}" for number in range(8)]
        for each in volumes:
            each.symlink_to(shared.device(Node()))
        shared.set(disk.Manner.SLOW, Node())
        assert await worker.test_storage(str(san), [(str(each), True) for each in volumes]) == ""
        assert worker.slow
        shared.set(disk.Manner.WORKS, Node())
        monkeypatch.setattr(storage_watch, "SLOW_S", 4)
        assert await worker.test_storage(str(san), [(str(each), True) for each in volumes]) == ""
        assert not worker.slow
        worker.close()

    with disk.SharedDisk(tmp_path) as shared:
        asyncio.run(story(shared, Worker("")))


@pytest.mark.parametrize(
    ("device", "storage", "holds"),
    [
        ("/dev/mapper/my--vg-web--1", "/dev/my-vg", True),
        ("/dev/my-vg/web-1", "/dev/mapper/my--vg-web--1", True),
        ("/dev/mapper/my--vg2-web", "/dev/my-vg", False),
        ("{link}", "/dev/disk/by-id/wwn-1", True),
        ("{link}", "/dev/disk/by-id/wwn-2", False),
    ],
)
def test_a_block_device_has_several_names(device: str, storage: str, holds: bool, tmp_path: Path) -> None:
    (link := tmp_path / "link").symlink_to("/dev/disk/by-id/wwn-1")
    assert find_shared_storage(Disk("vda", "block", device.format(link=link)), [storage], {}) == (storage if holds else None)


def test_a_device_that_is_missing_has_failed() -> None:
    assert Probe().find_failure("/dev/disk/by-id/no-such-wwn", []) == "there is no such device"


def test_ceph_has_failed_if_no_monitor_accepts():
    with socket.create_server(("127.0.0.1", 0)) as up, socket.socket() as down:
        down.bind(("127.0.0.1", 0))
        hosts = [f"<host name='127.0.0.1' port='{each.getsockname()[1]}'/>" for each in (down, up)]
        sources = {"vms/web": hosts[0], "other/db": "".join(hosts)}
        disks = "".join(f"<disk><source protocol='rbd' name='{name}'>{it}</source></disk>" for name, it in sources.items())

        def test(storage):
            monitors = storage_watch._ceph_monitors(f"<domain><devices>{disks}</devices></domain>", storage)
            return Probe().find_failure(storage, [(each, True) for each in monitors])

        assert (test("rbd"), test("rbd:other"), test("rbd:vms")) == ("", "", "no monitor answers")
