"""Follows DRBD and the volume group, and posts what has changed.

An event of DRBD only triggers a listing. One task makes all listings, so they are posted in the order in which they began.
"""

import asyncio
import contextlib
import os
import time
from collections.abc import Callable
from dataclasses import replace
from functools import partial
from pathlib import Path

from corolistener.core.mirrors import trust
from corolistener.core.model.health import WHY_MOST
from corolistener.core.model.mirrors import ATTACHED, MIRRORS_MOST, SECTOR, CopyState, Disk, Link, MirrorHost
from corolistener.core.model.upkeep import DAY_S
from corolistener.core.protocol.mirrors import MirrorsSeen
from corolistener.effects.mirror import helper, latency, listing, names, network, run_files
from corolistener.effects.mirror.group import Group
from corolistener.effects.mirror.idle_disks import IdleDisks
from corolistener.effects.mirror.listing import Resource
from corolistener.effects.mirror.progress import EVERY_S, Progress
from corolistener.effects.mirror.run_files import Record
from corolistener.effects.mirror.tools import Tools, mirror_error
from corolistener.effects.mirror.volumes import Volumes
from corolistener.errors import EffectError
from corolistener.host import drbd_kernel, files
from corolistener.host.programs import Programs
from corolistener.host.threads import await_shielded, run_in_thread

MODULE = Path("/sys/module/drbd")
BACKUPS = Path("/etc/lvm/backup")
"""LVM replaces a file here after each change of a group."""
SPACING_S = 0.05
LOOK_S = 60.0
AGAIN_S = 5.0
FIRST_LOOK_S = 20.0


def _is_drbd_module_loaded() -> bool:
    return MODULE.exists()


def _gets_writes(resource: Resource) -> bool:
    return resource.disk in ATTACHED and (resource.primary or resource.link is Link.CONNECTED)


class Watch:
    """`records`: our resources, by the mirror's name. `resources`: all those of the last listing, by DRBD's name."""

    def __init__(self, group: str, tools: Tools, address: Callable[[], str], post: Callable[[MirrorsSeen], None]) -> None:
        self._due = asyncio.Event()
        self.group = Group(group, tools, self._due.set)
        self.volumes = Volumes(self.group, tools, self._due.set)
        self.idle_disks = IdleDisks(group, self._due.set)
        self.records: dict[str, Record] = {}
        self.resources: dict[str, Resource] = {}
        self._tools = tools
        self._find_address = address
        self._post = post
        self._waiting: list[asyncio.Future[str]] = []
        self._resyncs: dict[str, Progress] = {}
        self._latencies: dict[str, latency.Latency] = {}
        self._posted: MirrorsSeen | None = None
        self._address = ""
        self._interface = ("", 0)
        self._fragile = bool(drbd_kernel.read_error_risk())
        self._no_address = ""
        self.no_listing = ""
        self._ports: set[int] = set()
        self._group_known = asyncio.Event()
        self._network_known = asyncio.Event()

    def resource_state(self, name: str) -> Resource:
        return self.resources.get(names.drbd_resource(name)) or Resource()

    async def await_fresh_listing(self) -> None:
        """Wait until a listing that begins after this call is posted. Raises EffectError."""
        done: asyncio.Future[str] = asyncio.get_running_loop().create_future()
        self._waiting.append(done)
        self._due.set()
        if why := await await_shielded(done):
            raise mirror_error(why)

    # -- tasks

    async def post_listings_forever(self) -> None:
        """List when that is due. The first listing waits for LVM, but only briefly if guests may be waiting."""
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(1 if self.records else FIRST_LOOK_S):
                await self._group_known.wait()
                await self._network_known.wait()
        while True:
            self._due.clear()
            waiting = self._waiting
            self._waiting = []
            await self._list_and_post_state()
            for each in waiting:
                each.set_result(self.no_listing)
            await asyncio.sleep(SPACING_S)
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(self._seconds_until_next_listing()):
                    await self._due.wait()

    async def watch_drbd_events(self) -> None:
        """Keep `drbdsetup events2` running. It prints the whole state first, so no change is missed in between."""
        loop = asyncio.get_running_loop()
        ours, theirs = os.pipe()
        loop.add_reader(ours, self._on_drbd_event, ours)
        try:
            while True:
                if _is_drbd_module_loaded():
                    with contextlib.suppress(OSError):  # the listing reports it
                        await Programs().run(("drbdsetup", "events2", "all"), {}, b"", stdout=theirs)
                await asyncio.sleep(1)
        finally:
            loop.remove_reader(ours)
            os.close(ours)
            os.close(theirs)

    async def poll_volume_group(self) -> None:
        while True:
            stamp = await run_in_thread(self._lvm_backup_mtime)
            with contextlib.suppress(EffectError):  # the group keeps the reason
                await self.group.refresh()
            self._group_known.set()
            looked = time.monotonic()
            while time.monotonic() < looked + (AGAIN_S if self.group.why else LOOK_S):  # a step may find the group gone
                await asyncio.sleep(EVERY_S)
                if stamp != await run_in_thread(self._lvm_backup_mtime):
                    break

    async def poll_address_and_ports(self) -> None:
        while True:
            self._ports = await run_in_thread(network.slots_with_busy_port) - {each.slot for each in self.records.values()}
            try:
                self._address = await run_in_thread(self._find_address)
                self._interface = await run_in_thread(partial(network.interface_name_and_mtu, self._address))
                self._no_address = ""
            except EffectError as error:
                self._no_address = error.why
            self._network_known.set()
            if self._posted is None or self._host_state() != self._posted.host:
                self._due.set()
            await asyncio.sleep(AGAIN_S if self._no_address else LOOK_S)

    async def poll_write_latency(self) -> None:
        """Sample the counters of each volume that gets writes, and trigger a listing when a disk becomes slow or recovers. A
        copy that is detached or kept apart gets no writes, so it is judged anew afterwards."""
        while True:
            await asyncio.sleep(latency.LOOK_S)
            before = self._slow_disk_latencies()
            written = [each for each in self.records.values() if _gets_writes(self.resource_state(each.name))]
            self._latencies = {each.id: self._latencies.get(each.id) or latency.Latency() for each in written}
            for record in written:
                with contextlib.suppress(OSError):  # the volume has just gone
                    self._latencies[record.id].record_counters(
                        latency.read_counters(names.volume_path(self.group.name, record.name))
                    )
            if self._slow_disk_latencies() != before:
                self._due.set()

    def _slow_disk_latencies(self) -> dict[str, int]:
        return {key: each.slow_ms for key, each in self._latencies.items() if each.slow_ms}

    def _on_drbd_event(self, descriptor: int) -> None:
        os.read(descriptor, 1 << 16)
        self._due.set()

    def _lvm_backup_mtime(self) -> int:
        try:
            return (BACKUPS / self.group.name).stat().st_mtime_ns
        except OSError:
            return 0

    def _seconds_until_next_listing(self) -> float | None:
        """Return None if the next listing can wait for an event. DRBD has no event for progress, or for a new size."""
        if self.no_listing:
            return AGAIN_S
        connected = (each for each in self.records.values() if self.resource_state(each.name).link is Link.CONNECTED)
        grows = any(self.resource_state(each.name).size < each.size for each in connected)
        return EVERY_S if grows or self._resyncs or self.volumes.zeroing or self.volumes.reading else None

    # -- one listing

    async def _list_and_post_state(self) -> None:
        """Post the state. Without an answer of DRBD, our resources keep their last state."""
        try:
            permits = run_files.read_permit_ids()  # before DRBD is asked: safety rule 52
            marks = {name: run_files.is_paired(name) for name in self.records}
            await self._load_module()
            self.resources = listing.parse_resources(
                await self._tools.run("drbdsetup", "events2", "--now", "--statistics", "all")
            )
            self._update_paired_marks(marks, permits | run_files.read_permit_ids())
        except EffectError as error:
            self.no_listing = error.why
        except OSError as error:
            self.no_listing = files.describe_error(error, names.RUN)
        else:
            self.no_listing = ""
            self._update_resync_progress()
            self._select_disks_to_test()
            self._post_if_changed(self._copy_states(permits))
            return
        if not self.records:
            self._post_if_changed(self._copy_states(set()))
        elif self._posted is not None:
            self._post_if_changed(self._posted.copies)

    def _update_paired_marks(self, before: dict[str, bool], permits: set[str]) -> None:
        """Update the marks "paired". Only changes are written, because the handler may know better by now."""
        for name in before.keys() & self.records.keys():
            record = self.records[name]
            copy = self._with_device_state(CopyState(record.id, permit=record.id in permits), record)
            paired = trust.may_rely_on_peer(copy, before[name])
            if paired != before[name]:
                run_files.set_paired(name, paired)

    async def _load_module(self) -> None:
        if not _is_drbd_module_loaded():
            try:
                await self._tools.run("modprobe", "drbd")
            except EffectError:
                raise mirror_error("`modprobe drbd` fails; boot a kernel that has this module") from None

    def _update_resync_progress(self) -> None:
        running = [name for name in self.records if self.resource_state(name).resyncing]
        self._resyncs = {name: self._resyncs.get(name) or Progress() for name in running}
        for name, progress in self._resyncs.items():
            progress.record_bytes_left(self.resource_state(name).behind, time.monotonic())

    def _select_disks_to_test(self) -> None:
        copies = {name: self._with_device_state(CopyState(record.id), record) for name, record in self.records.items()}
        idle = {name for name, copy in copies.items() if trust.needs_disk_test(copy)}
        attached = {name for name, copy in copies.items() if copy.disk in ATTACHED}
        self.idle_disks.set_mirrors_to_test(idle, attached)

    def _post_if_changed(self, copies: tuple[CopyState, ...]) -> None:
        seen = MirrorsSeen(self._host_state(), copies)
        if seen != self._posted:
            self._posted = seen
            self._post(seen)

    def _host_state(self) -> MirrorHost:
        minors = {minor for each in self.resources.values() for minor in each.minors}
        taken = tuple(slot for slot in range(MIRRORS_MOST) if slot in self._ports or names.drbd_minor(slot) in minors)
        why = self.no_listing or self.group.why or self._no_address or helper.why_loaded_helper_is_unusable()
        if not why and not self._address:
            why = "the ring address is not resolved yet; try again"
        sector = max(self.group.sectors, default=SECTOR)
        device, mtu = self._interface
        return MirrorHost(
            group=self.group.name,
            address=self._address,
            free=self.group.free,
            taken=taken,
            why=why[:WHY_MOST],
            sector=sector,
            fingerprint=self.group.fingerprint,
            device=device,
            mtu=mtu,
            day=int(time.time()) // DAY_S,
            fragile=self._fragile,
        )

    def _copy_states(self, permits: set[str]) -> tuple[CopyState, ...]:
        complete = self.group.complete_volumes()
        records = {each.id: each for each in self.records.values()}
        begun = {each.id for each in self.group.volumes.values()}
        slow = self._slow_disk_latencies()
        copies = []
        for key in sorted({*begun, *records, *permits} - {""}):
            copy = CopyState(key, permit=key in permits, write_ms=slow.get(key, 0))
            if key in complete:
                copy = replace(copy, serial=complete[key].serial, volume_size=complete[key].size)
            progress = self.volumes.zeroing.get(key)
            if key in records:
                copy = self._with_device_state(copy, records[key])
                progress = self._resyncs.get(records[key].name, progress)
            if progress is not None:
                copy = replace(copy, percent=progress.percent, left_s=progress.left_s)
            copies.append(self._with_scan_state(copy))
        return tuple(copies)

    def _with_scan_state(self, copy: CopyState) -> CopyState:
        progress = self.volumes.reading.get(copy.id)
        if progress is None:
            return replace(copy, unreadable=self.volumes.unreadable.get(copy.id, ()))
        return replace(copy, read_percent=progress.percent, read_left_s=progress.left_s)

    def _with_device_state(self, copy: CopyState, record: Record) -> CopyState:
        resource = self.resource_state(record.name)
        if not copy.serial and resource.disk not in (Disk.DOWN, Disk.DISKLESS):
            copy = replace(copy, serial=record.serial, volume_size=record.volume_size)
        return replace(
            copy,
            device_size=resource.size,
            disk=resource.disk,
            link=resource.link,
            primary=resource.primary,
            peer_disk=resource.peer_disk,
            peer_primary=resource.peer_primary,
            frozen=resource.frozen,
            awaits_handler=resource.awaits_handler,
            published=run_files.has_device_link(record.name),
            resyncing=resource.resyncing,
            failing=record.name in self.idle_disks.failing,
            verifying=resource.verifying,
            differing=resource.behind if resource.is_whole else 0,
            route="" if resource.link is Link.ALONE else record.route,
        )
