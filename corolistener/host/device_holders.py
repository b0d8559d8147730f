"""Finds what holds a block device open. It opens no device, and touches no file outside /proc, /sys and /dev.

Devices are compared by their numbers, because QEMU and containers have a /dev of their own.
"""

import contextlib
import os
import stat
from collections.abc import Collection, Iterator
from pathlib import Path
from typing import NamedTuple

from corolistener.host.mounts.tables import printable

PROC = Path("/proc")
SYS = Path("/sys")


class Holder(NamedTuple):
    """`words` name it for a user. `pid` is 0 and `program` is '' if the kernel holds the device."""

    device: int
    words: str
    pid: int = 0
    program: str = ""


def number_of(path: str | Path) -> int | None:
    """Return the number of the block device at this path, or None."""
    try:
        found = os.stat(path)
    except OSError:
        return None
    return found.st_rdev if stat.S_ISBLK(found.st_mode) else None


def of(path: str) -> list[Holder]:
    """Return the holders of one device. Blocks briefly."""
    number = number_of(path)
    return [] if number is None else find({number})


def find(devices: Collection[int]) -> list[Holder]:
    """Return the holders of the devices with these numbers, each once. Blocks briefly."""
    pids = sorted(int(each) for each in os.listdir(PROC) if each.isdigit())
    found = (*_processes(pids, devices), *_stacked(devices), *_loops(devices), *_mounts(pids, devices))
    return list(dict.fromkeys(found))


def _processes(pids: list[int], devices: Collection[int]) -> Iterator[Holder]:
    for pid in pids:
        for link in _entries(PROC / str(pid) / "fd"):
            with contextlib.suppress(OSError):  # the file is closed, or the process has ended
                # The link's text comes first, because the status of a file on a dead share would never arrive.
                if os.readlink(link).startswith("/dev/") and (device := number_of(link)) is not None and device in devices:
                    program = _text(PROC / str(pid) / "comm")
                    yield Holder(device, f"process {pid} ({printable(program)})", pid, program)


def _stacked(devices: Collection[int]) -> Iterator[Holder]:
    """Yield the devices of kpartx, LVM, cryptsetup and md."""
    for device in devices:
        for each in _entries(SYS / "dev/block" / _pair(device) / "holders"):
            mapped = _text(each / "dm/name")
            name = f"mapper/{mapped}" if mapped else each.name
            yield Holder(device, f"the device /dev/{printable(name)}")


def _loops(devices: Collection[int]) -> Iterator[Holder]:
    for each in _entries(SYS / "block"):
        path = _text(each / "loop/backing_file")
        if (device := _named(path)) is not None and device in devices:
            yield Holder(device, f"the device /dev/{each.name}")


def _mounts(pids: list[int], devices: Collection[int]) -> Iterator[Holder]:
    """Search each mount namespace. btrfs shows a number of its own, so a mount's source counts too."""
    pairs = {_pair(device): device for device in devices}
    seen = set()
    for pid in pids:
        with contextlib.suppress(OSError):  # the process has ended
            namespace = os.readlink(PROC / str(pid) / "ns/mnt")
            if namespace in seen:
                continue
            seen.add(namespace)
            for line in _text(PROC / str(pid) / "mountinfo").split("\n"):
                mount, separator, filesystem = line.partition(" - ")
                if not separator:
                    continue
                _, _, pair, _, point, *_ = mount.split(" ")
                kind, source, *_ = filesystem.split(" ")
                device = _named(source) if kind == "btrfs" else pairs.get(pair)
                if device is not None and device in devices:
                    where = "" if pid == pids[0] else f" of process {pid}"
                    yield Holder(device, f"the mount {printable(point)}{where}")


def _named(path: str) -> int | None:
    return number_of(path) if path.startswith("/dev/") else None


def _pair(device: int) -> str:
    return f"{os.major(device)}:{os.minor(device)}"


def _entries(directory: Path) -> list[Path]:
    try:
        return [directory / name for name in sorted(os.listdir(directory))]
    except OSError:
        return []


def _text(path: Path) -> str:
    try:
        return os.fsdecode(path.read_bytes()).removesuffix("\n")
    except OSError:
        return ""
