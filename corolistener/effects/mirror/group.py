"""The volume group: what LVM has last said about it, and the calls of LVM."""

import asyncio
import contextlib
import os
from collections.abc import AsyncIterator, Callable
from dataclasses import dataclass
from pathlib import Path

from corolistener.core.model.mirrors import SIZE_UNIT
from corolistener.effects.mirror import names
from corolistener.effects.mirror.tools import Tools
from corolistener.errors import EffectError
from corolistener.host import volume_groups

ID_TAG = "corolistener.mirror"
SERIAL_TAG = "corolistener.serial"
REPORT = ("--noheadings", "--nosuffix", "--units", "b", "--separator", "|", "-o")
SUMMARY = "pv_name,vg_uuid,vg_seqno,vg_free,vg_extent_size,vg_missing_pv_count"
"""`vgs` prints a line for each disk."""
BYTES_PER_BITMAP_BYTE = 8 * 4096


@dataclass(frozen=True, slots=True)
class Volume:
    """A logical volume. `id` is '' unless it is ours. `origin`: the volume of which it is a snapshot."""

    size: int
    id: str = ""
    serial: int = 0
    origin: str = ""


def parse_volumes(text: str) -> dict[str, Volume]:
    """Return the volumes in a report of `lvs`, by name."""
    found = {}
    for line in text.splitlines():
        if line.count("|") == 3:
            name, size, origin, listed = line.strip().split("|")
            tags = dict(tag.split("=", 1) for tag in listed.split(",") if "=" in tag)
            serial = tags.get(SERIAL_TAG, "")
            found[name] = Volume(int(size), tags.get(ID_TAG, ""), int(serial) if serial.isdecimal() else 0, origin)
    return found


def meta_size(size: int) -> int:
    """Return the bytes of DRBD's metadata for a disk: the bitmap, and room for the superblock and the activity log."""
    return (size // BYTES_PER_BITMAP_BYTE // SIZE_UNIT + 2) * SIZE_UNIT


def largest_mirror_size(free: int, extent: int) -> int:
    """Return the size of the largest mirror that fits into `free` bytes."""
    data = (free - meta_size(free)) // extent * extent
    return max(0, data // SIZE_UNIT * SIZE_UNIT)


def lvm_config_overrides(configured: str) -> str:
    """Return LVM's settings for our calls, given the output of `lvmconfig`.

    LVM would hang on a frozen DRBD device. The user's filters stay in force. A filter passes a device if it accepts any of its
    names, so one without such a pattern is preferred. A discard would undo the zeros of a volume that grows.
    """
    filters = {"global_filter": "", "filter": ""}
    for line in configured.splitlines():
        key, _, value = line.strip().partition("=")
        if key in filters:
            filters[key] = value.strip("[]")
    key = min(filters, key=lambda each: '"a' in filters[each])
    patterns = ",".join(filter(None, ('"r|^/dev/drbd|"', filters[key])))
    return f"devices {{ {key}=[{patterns}] issue_discards=0 }}"


def _read_sector_sizes(devices: list[str]) -> set[int]:
    """Return the logical sector sizes of the devices that exist. No device is opened."""
    found = set()
    for device in devices:
        with contextlib.suppress(OSError):
            number = os.stat(device).st_rdev
            place = Path(f"/sys/dev/block/{os.major(number)}:{os.minor(number)}").resolve()
            disk = place.parent if (place / "partition").exists() else place
            found.add(int((disk / "queue/logical_block_size").read_text()))
    return found


class Group:
    """`volumes` keeps its last value while LVM fails. `why` then has the reason. `changed` is called after each look."""

    def __init__(self, name: str, tools: Tools, changed: Callable[[], None]) -> None:
        self.name = name
        self.volumes: dict[str, Volume] = {}
        self.free = 0
        self.fingerprint = ""
        self.sectors: set[int] = set()
        self.why = "LVM has not answered yet; try `vgs`"
        self._tools = tools
        self._changed = changed
        self._lock = asyncio.Lock()
        self._overrides = ""
        self._summary = ""
        self._unused = 0
        self._extent = SIZE_UNIT

    def complete_volumes(self) -> dict[str, Volume]:
        """Return the data volumes that have a serial and their metadata, by the mirror's id."""
        found = {}
        for name, volume in self.volumes.items():
            meta = self.volumes.get(name + names.META_SUFFIX)
            if volume.id and volume.serial and meta is not None and meta.id == volume.id:
                found[volume.id] = volume
        return found

    def room_without(self, removed: list[str]) -> int:
        """Return the size of the largest mirror that would fit if these volumes were removed."""
        return largest_mirror_size(self._unused + sum(self.volumes[name].size for name in removed), self._extent)

    async def run_lvm(self, verb: str, *words: str) -> str:
        return await self._tools.run("lvm", verb, "--config", f"{self._overrides} {volume_groups.PLAIN_REPORTS}", *words)

    async def refresh(self) -> None:
        """Ask LVM. Raises EffectError."""
        async with self._lock:
            await self._read_from_lvm()

    @contextlib.asynccontextmanager
    async def exclusive_change(self) -> AsyncIterator[None]:
        """Keep our other calls away, and look before and after. Raises EffectError."""
        async with self._lock:
            await self._read_from_lvm()
            try:
                yield
            finally:
                await self._read_from_lvm()

    async def _read_from_lvm(self) -> None:
        try:
            if self.why:
                self._overrides = lvm_config_overrides(await self._tools.run("lvm", "lvmconfig"))
            summary = await self.run_lvm("vgs", *REPORT, SUMMARY, self.name)
            if summary != self._summary:
                reports = [await self.run_lvm(verb, *REPORT, fields, self.name) for verb, fields in volume_groups.IDENTIFYING]
                self.volumes = parse_volumes(await self.run_lvm("lvs", *REPORT, "name,size,origin,tags", self.name))
                self.fingerprint = volume_groups.fingerprint_from_reports(*reports)
                self._summary = summary
        except EffectError as error:
            self.why = error.why
            if f'"{self.name}" not found' in error.why:
                self.why = f"there is no volume group {self.name}; run `corolistener check` on that host"
            raise EffectError(error.action, self.why) from None
        finally:
            self._changed()
        self._unused, self._extent, missing = (int(each.split()[0]) for each in summary.split("|")[-3:])
        self.free = largest_mirror_size(self._unused, self._extent)
        self.sectors = _read_sector_sizes([line.partition("|")[0].strip() for line in summary.splitlines()])
        self.why = ""
        if len(self.sectors) > 1:
            self.why = f"the disks of the volume group {self.name} differ in their sector size; see `lsblk -t` and vgreduce"
        if missing:
            self.why = f"the volume group {self.name} lacks a disk; bring it back, or see `vgreduce --removemissing`"
