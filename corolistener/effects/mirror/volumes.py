"""Makes, extends, reads and deletes the volumes of mirrors. All methods raise EffectError and OSError.

`mirror-NAME` is the raw disk. DRBD's metadata has its own volume, `mirror-NAME.meta`, so nothing moves when a mirror grows.
Both have the mirror's id as a tag, and the serial is tagged last.
"""

import asyncio
import contextlib
import fcntl
import os
import struct
import time
from collections import defaultdict
from collections.abc import AsyncIterator, Callable, Iterator
from pathlib import Path
from threading import Event

from corolistener.core.model.mirrors import Mirror, Sectors
from corolistener.effects.mirror import names, surface, udev
from corolistener.effects.mirror.group import ID_TAG, REPORT, SERIAL_TAG, Group, meta_size
from corolistener.effects.mirror.progress import Progress
from corolistener.effects.mirror.tools import Tools, mirror_error
from corolistener.host import files
from corolistener.host.threads import run_in_thread

BLKZEROOUT = 0x127F
CHUNK = 16 << 20
"""The writes of running guests wait behind at most this many zeros."""
READING = "reading"
WRITING = "writing"
"""The two kinds of work on a volume. An extension may run beside a reading. A removal excludes both."""


class Volumes:
    """`zeroing`, `reading`: the progress by the mirror's id. `changed` is called when such work begins.

    `unreadable`: what the last reading of each mirror has found.
    """

    def __init__(self, group: Group, tools: Tools, changed: Callable[[], None]) -> None:
        self.zeroing: dict[str, Progress] = {}
        self.reading: dict[str, Progress] = {}
        self.unreadable: dict[str, Sectors] = {}
        self._reader = asyncio.Lock()
        self._group = group
        self._tools = tools
        self._changed = changed
        self._locks: defaultdict[tuple[str, str], asyncio.Lock] = defaultdict(asyncio.Lock)
        self._stops: dict[tuple[str, str], Event] = {}
        self._abandoned: set[str] = set()

    def require_free_names(self, row: Mirror) -> None:
        """Fail if another volume has one of the mirror's names."""
        for name in (names.data_volume(row.name), names.meta_volume(row.name), names.spare_volume(row.name)):
            volume = self._group.volumes.get(name)
            if volume is not None and volume.id != row.id:
                raise mirror_error(
                    f"the volume {self._qualified_name(name)} is not this mirror's; rename it, or choose another name"
                )

    def require_matching_sector_size(self, row: Mirror) -> None:
        if others := self._group.sectors - {row.sector}:
            found = f"the volume group {self._group.name} has sectors of {max(others)} bytes"
            raise mirror_error(f"{found}, and the mirror has {row.sector}; use disks with that logical sector size")

    async def recreate_and_zero(self, row: Mirror, zeros_from: int) -> None:
        """Replace the volumes by new ones without a serial. The old ones stay if the new ones would not fit."""
        async with self._preempt_and_lock(row, READING), self._preempt_and_lock(row, WRITING) as stop:
            async with self._group.exclusive_change():
                self._require_room(row)
                await self._remove_own_volumes(row)
                await self._create_volume(row, names.meta_volume(row.name), meta_size(row.size))
                await self._create_volume(row, names.data_volume(row.name), row.size)
            await self._zero_volume(row, names.meta_volume(row.name), 0, stop)
            await self._zero_volume(row, names.data_volume(row.name), zeros_from, stop)

    async def mark_complete(self, row: Mirror, serial: int) -> None:
        """Mark the volumes as complete."""
        async with self._group.exclusive_change():
            await self._group.run_lvm(
                "lvchange", "--addtag", f"{SERIAL_TAG}={serial}", self._qualified_name(names.data_volume(row.name))
            )

    async def extend_with_zeros(self, row: Mirror) -> None:
        """Zero a spare volume, and hand its extents over. So DRBD never sees old data, and no zero hits a guest's data."""
        group = self._group
        spare = names.spare_volume(row.name)
        async with self._preempt_and_lock(row, WRITING) as stop:
            async with group.exclusive_change():
                self.require_free_names(row)
                if row.id not in group.complete_volumes():
                    raise mirror_error(f"the volume {self._qualified_name(names.data_volume(row.name))} is missing")
                more = row.size - group.complete_volumes()[row.id].size
                if spare in group.volumes:
                    await group.run_lvm("lvremove", "--yes", self._qualified_name(spare))
                if more <= 0:
                    return
                self.require_matching_sector_size(row)
                self._require_no_snapshot([names.data_volume(row.name)])
                meta = names.meta_volume(row.name)
                if group.volumes[meta].size < meta_size(row.size):
                    await group.run_lvm("lvextend", "--size", f"{meta_size(row.size)}b", self._qualified_name(meta))
                await self._create_volume(row, spare, more)
            await self._zero_volume(row, spare, 0, stop)
            async with group.exclusive_change():
                await self._move_extents_to_data_volume(row, spare)

    async def _move_extents_to_data_volume(self, row: Mirror, spare: str) -> None:
        group = self._group
        extents = (await group.run_lvm("lvs", *REPORT, "seg_pe_ranges", self._qualified_name(spare))).split()
        await group.run_lvm("lvremove", "--yes", self._qualified_name(spare))
        await group.run_lvm(
            "lvextend", "--size", f"+{group.volumes[spare].size}b", self._qualified_name(names.data_volume(row.name)), *extents
        )

    async def scan_for_bad_sectors(self, row: Mirror) -> None:
        """Search the data volume for unreadable sectors. One volume is read at a time, to spare the guests."""
        path = Path("/dev", self._qualified_name(names.data_volume(row.name)))
        self.unreadable.pop(row.id, None)
        self.reading[row.id] = progress = Progress()
        self._changed()
        try:
            async with self._reader, self._preempt_and_lock(row, READING) as stop:
                if row.id not in self._group.complete_volumes() or row.id in self._abandoned:
                    raise mirror_error(f"the volume {self._qualified_name(names.data_volume(row.name))} is missing")
                self.unreadable[row.id] = await run_in_thread(
                    lambda: surface.find_unreadable_sectors(path, row.sector, progress, stop)
                )
        finally:
            del self.reading[row.id]

    async def delete(self, row: Mirror) -> None:
        async with self._preempt_and_lock(row, READING), self._preempt_and_lock(row, WRITING), self._group.exclusive_change():
            await self._remove_own_volumes(row)
            udev.remove_rules_file(row.name)
            self.unreadable.pop(row.id, None)

    async def activate(self, row: Mirror) -> None:
        """Make the volumes' devices. A boot skips them, because udev has no rule for them yet."""
        wanted = [self._qualified_name(names.data_volume(row.name)), self._qualified_name(names.meta_volume(row.name))]
        await udev.hide_mirror_from_rules(self._tools, self._group.name, row)
        if not all(Path("/dev", each).exists() for each in wanted):  # noqa: ASYNC240 - /dev is in memory
            await self._group.run_lvm("lvchange", "--activate", "y", "--ignoreactivationskip", *wanted)

    @contextlib.contextmanager
    def abort_zeroing_meanwhile(self, row: Mirror) -> Iterator[None]:
        """End the mirror's zeroing, even if that has yet to begin."""
        self._abandoned.add(row.id)
        if (row.id, WRITING) in self._stops:
            self._stops[row.id, WRITING].set()
        try:
            yield
        finally:
            self._abandoned.discard(row.id)

    @contextlib.asynccontextmanager
    async def _preempt_and_lock(self, row: Mirror, kind: str) -> AsyncIterator[Event]:
        """End other work of this kind on this mirror's volumes. Yield the event that ends this work."""
        key = (row.id, kind)
        if key in self._stops:
            self._stops[key].set()
        async with self._locks[key]:
            self._stops[key] = Event()
            try:
                yield self._stops[key]
            finally:
                self._stops.pop(key).set()

    def _qualified_name(self, volume: str) -> str:
        return f"{self._group.name}/{volume}"

    def _own_volumes(self, row: Mirror) -> list[str]:
        volumes = self._group.volumes
        wanted = (names.data_volume(row.name), names.meta_volume(row.name), names.spare_volume(row.name))
        return [name for name in wanted if name in volumes and volumes[name].id == row.id]

    def _require_room(self, row: Mirror) -> None:
        free = self._group.room_without(self._own_volumes(row))
        if free < row.size:
            room = f"has room for {free >> 20} MiB, and {row.size >> 20} MiB are needed"
            raise mirror_error(f"the volume group {self._group.name} {room}; add a disk with vgextend")

    def _require_no_snapshot(self, ours: list[str]) -> None:
        for name, volume in self._group.volumes.items():
            if volume.origin in ours:
                raise mirror_error(
                    f"the volume {self._qualified_name(name)} is a snapshot of this mirror; remove it with lvremove"
                )

    async def _create_volume(self, row: Mirror, name: str, size: int) -> None:
        await udev.hide_mirror_from_rules(self._tools, self._group.name, row)
        marks = ("--addtag", f"{ID_TAG}={row.id}", "--setactivationskip", "y", "--ignoreactivationskip")
        await self._group.run_lvm("lvcreate", "--yes", "--name", name, "--size", f"{size}b", *marks, self._group.name)

    async def _remove_own_volumes(self, row: Mirror) -> None:
        """Remove the mirror's volumes. LVM would remove their snapshots too."""
        ours = self._own_volumes(row)
        self._require_no_snapshot(ours)
        if ours:
            await self._group.run_lvm("lvremove", "--yes", *map(self._qualified_name, ours))

    async def _zero_volume(self, row: Mirror, name: str, start: int, stop: Event) -> None:
        if row.id in self._abandoned:
            stop.set()
        progress = Progress()
        self.zeroing[row.id] = progress
        self._changed()
        try:
            await run_in_thread(lambda: _write_zeros(Path("/dev", self._qualified_name(name)), start, progress, stop))
        finally:
            del self.zeroing[row.id]


def _write_zeros(path: Path, start: int, progress: Progress, stop: Event) -> None:
    """Zero a device up to its end. O_EXCL fails if DRBD has it. Blocks."""
    with files.add_path_to_errors(path), files.open_descriptor(path, os.O_WRONLY | os.O_EXCL) as descriptor:
        end = os.lseek(descriptor, 0, os.SEEK_END)
        for offset in range(start, end, CHUNK):
            if stop.is_set():
                raise mirror_error("a later step has ended the zeroing")
            progress.record_bytes_left(end - offset, time.monotonic())
            fcntl.ioctl(descriptor, BLKZEROOUT, bytearray(struct.pack("QQ", offset, min(CHUNK, end - offset))))
        os.fsync(descriptor)
