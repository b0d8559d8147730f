"""Finds what holds a block device open. It opens no device, and touches no file outside /proc, /sys and /dev.

Devices are compared by their numbers, because QEMU and containers have a /dev of their own.
"""

import contextlib
import os
import stat
from collections.abc import Collection, Iterator
from pathlib import Path
from typing import NamedTuple

from corolistener.host.mounts.tables import escape_unprintable

PROC = Path("/proc")
SYS = Path("/sys")


class Holder(NamedTuple):
    """`words` name it for a user. `pid` is 0 and `program` is '' if the kernel holds the device."""

    device: int
    words: str
    pid: int = 0
    program: str = ""


def device_number(path: str | Path) -> int | None:
    """Return the number of the block device at this path, or None."""
    try:
        found = os.stat(path)
    except OSError:
        return None
    return found.st_rdev if stat.S_ISBLK(found.st_mode) else None


def find_by_path(path: str) -> list[Holder]:
    """Return the holders of one device. Blocks briefly."""
    number = device_number(path)
    return [] if number is None else find_by_numbers({number})


def find_by_numbers(devices: Collection[int]) -> list[Holder]:
    """Return the holders of the devices with these numbers, each once. Blocks briefly."""
    pids = sorted(int(each) for each in os.listdir(PROC) if each.isdigit())
    found = (
        *_holding_processes(pids, devices),
        *_stacked_devices(devices),
        *_loop_devices(devices),
        *_holding_mounts(pids, devices),
    )
    return list(dict.fromkeys(found))


def _holding_processes(pids: list[int], devices: Collection[int]) -> Iterator[Holder]:
    for pid in pids:
        for link in _list_directory(PROC / str(pid) / "fd"):
            with contextlib.suppress(OSError):  # the file is closed, or the process has ended
                # The link's text comes first, because the status of a file on a dead share would never arrive.
                if os.readlink(link).startswith("/dev/") and (device := device_number(link)) is not None and device in devices:
                    program = _read_text(PROC / str(pid) / "comm")
                    yield Holder(device, f"process {pid} ({escape_unprintable(program)})", pid, program)


def _stacked_devices(devices: Collection[int]) -> Iterator[Holder]:
    """Yield the devices of kpartx, LVM, cryptsetup and md."""
    for device in devices:
        for each in _list_directory(SYS / "dev/block" / _format_major_minor(device) / "holders"):
            mapped = _read_text(each / "dm/name")
            name = f"mapper/{mapped}" if mapped else each.name
            yield Holder(device, f"the device /dev/{escape_unprintable(name)}")


def _loop_devices(devices: Collection[int]) -> Iterator[Holder]:
    for each in _list_directory(SYS / "block"):
        path = _read_text(each / "loop/backing_file")
        if (device := _number_if_in_dev(path)) is not None and device in devices:
            yield Holder(device, f"the device /dev/{each.name}")


def _holding_mounts(pids: list[int], devices: Collection[int]) -> Iterator[Holder]:
    """Search each mount namespace. btrfs shows a number of its own, so a mount's source counts too."""
    pairs = {_format_major_minor(device): device for device in devices}
    seen = set()
    for pid in pids:
        with contextlib.suppress(OSError):  # the process has ended
            namespace = os.readlink(PROC / str(pid) / "ns/mnt")
            if namespace in seen:
                continue
            seen.add(namespace)
            for line in _read_text(PROC / str(pid) / "mountinfo").split("\n"):
                mount, separator, filesystem = line.partition(" - ")
                if not separator:
                    continue
                _, _, pair, _, point, *_ = mount.split(" ")
                kind, source, *_ = filesystem.split(" ")
                device = _number_if_in_dev(source) if kind == "btrfs" else pairs.get(pair)
                if device is not None and device in devices:
                    where = "" if pid == pids[0] else f" of process {pid}"
                    yield Holder(device, f"the mount {escape_unprintable(point)}{where}")


def _number_if_in_dev(path: str) -> int | None:
    return device_number(path) if path.startswith("/dev/") else None


def _format_major_minor(device: int) -> str:
    return f"{os.major(device)}:{os.minor(device)}"


def _list_directory(directory: Path) -> list[Path]:
    try:
        return [directory / name for name in sorted(os.listdir(directory))]
    except OSError:
        return []


def _read_text(path: Path) -> str:
    try:
        return os.fsdecode(path.read_bytes()).removesuffix("\n")
    except OSError:
        return ""
