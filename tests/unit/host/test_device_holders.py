"""What holds a block device open: host/device_holders, on real loop devices."""

import contextlib
import os
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from types import SimpleNamespace

import pytest
from lab import disk

from corolistener.host import device_holders

DEAD_SHARE = """
exec 3<>/dev/fuse
mount -i -t fuse -o fd=3,rootmode=40000,user_id=0,group_id=0 dead {path}
exec {python} -c 'import os; os.open("{path}", os.O_PATH); print(flush=True); input()' 4<{device}
"""
"""No server reads this file system's requests, so a `stat` of the open directory never returns."""


@pytest.fixture
def device(tmp_path):
    """This process holds it too, so that it vanishes with the test."""
    if why := disk.cannot():
        pytest.skip(why)
    made = disk.SharedDisk(tmp_path, faults=False, size=4 << 20)
    yield made.device(SimpleNamespace(name="n1"))
    made.close()


@contextlib.contextmanager
def holding(script):
    """Run a script with its own mounts, and then `cat`. Yield its pid."""
    argv = ["unshare", "--mount", "sh", "-ec", f"{script}\nexec cat"]
    with subprocess.Popen(argv, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as process:
        try:
            process.stdin.write(b"\n" * ("input()" not in script))
            process.stdin.flush()
            assert process.stdout.readline()
            yield process.pid
        finally:
            process.kill()


def others(device):
    return [each.words for each in device_holders.find_by_path(device) if each.pid != os.getpid()]


def test_a_process_is_named_once(device):
    with holding(f"exec 3<{device} 4<{device}") as pid:
        assert others(device) == [f"process {pid} (cat)"]
    assert others(device) == []


def test_only_the_number_counts_in_a_private_dev(device):
    number = os.stat(device).st_rdev
    private = f"mount -t tmpfs none /dev; mknod /dev/other b {os.major(number)} {os.minor(number)}; touch {device}"
    with holding(f"{private}; exec 3</dev/other") as pid, holding(f"{private}; exec 3<{device}"):
        assert others(device) == [f"process {pid} (cat)"]


def test_a_mount_in_any_namespace(device, tmp_path):
    with holding(f"mke2fs -q {device}; mount {device} {tmp_path}") as pid:
        assert others(device) == [f"the mount {tmp_path} of process {pid}"]


def test_a_loop_device(device):
    upper = subprocess.check_output(["losetup", "--find", "--show", device], text=True).strip()
    try:
        assert others(device) == [f"the device {upper}"]
    finally:
        subprocess.run(["losetup", "--detach", upper], check=True)


def test_the_devices_of_kpartx_and_md(tmp_path, monkeypatch):
    holders = tmp_path / "dev/block/147:7400/holders"
    (holders / "md0").mkdir(parents=True)
    (holders / "dm-3/dm").mkdir(parents=True)
    (holders / "dm-3/dm/name").write_text("web1\n")
    monkeypatch.setattr(device_holders, "SYS", tmp_path)
    found = device_holders.find_by_numbers({os.makedev(147, 7400)})
    assert [each.words for each in found] == ["the device /dev/mapper/web1", "the device /dev/md0"]


def test_a_dead_share_does_not_stop_the_search(device, tmp_path):
    script = DEAD_SHARE.format(path=tmp_path, python=sys.executable, device=device)
    with ThreadPoolExecutor() as pool, holding(script) as pid:
        (found,) = pool.submit(others, device).result(30)
        assert found.startswith(f"process {pid} ")


def test_a_missing_device_has_no_holder():
    assert device_holders.find_by_path("/dev/no-such-device") == []
    assert device_holders.find_by_path("/dev/null") == []
