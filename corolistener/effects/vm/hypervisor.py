"""The effect of lanes `vm:NAME`: reports the state of this node's VMs, and carries out actions on them.

A VM's state is read again after every libvirt event and after every action. If an action on the VM
ended during a read, the read is repeated. So a report that follows an action never shows the state from before the action.
"""

import asyncio
import contextlib
from collections import Counter
from collections.abc import Callable, Coroutine, Mapping
from dataclasses import replace
from functools import partial
from typing import Any, TypeVar

import libvirt

from corolistener.core.model import origin
from corolistener.core.model.backoff import Backoff
from corolistener.core.model.needs import mirrors_of
from corolistener.core.model.reports import VmState
from corolistener.core.model.rows import Placed
from corolistener.core.model.vm import Capacity
from corolistener.core.protocol.actions import EditVm, StartVm, StopVm
from corolistener.core.protocol.events import (
    Event,
    HypervisorLost,
    InstanceChanged,
    Outcome,
)
from corolistener.effects.vm import operations, sending
from corolistener.effects.vm.connections import Domain, Fault, Lines, Told, in_this_loop, plainly, within, words
from corolistener.effects.vm.devices.watch import DeviceWatch, Host
from corolistener.effects.vm.drivers.choice import driver_of
from corolistener.effects.vm.files import DefinitionFiles
from corolistener.effects.vm.inflight import BackgroundTasks, CallsInFlight, VmAction, name_of
from corolistener.effects.vm.inspection import Inspection, Rules, find_pools, look, look_by_uuid, read, survey
from corolistener.effects.vm.jobs import JobFiles, locked_texts
from corolistener.effects.vm.late_writes import LateWrites
from corolistener.effects.vm.node_capacity import Room
from corolistener.effects.vm.recorded import Recorded
from corolistener.effects.vm.reports import reverts
from corolistener.effects.vm.reports.incoming import Incoming
from corolistener.effects.vm.reports.migrated import Migrated
from corolistener.effects.vm.reports.sights import Announced, has_other_status, same_instance, suspended_in, written_paths
from corolistener.effects.vm.settings import VmSettings
from corolistener.effects.vm.storage_watch import StorageWatch
from corolistener.effects.vm.upkeep import Tell, Upkeep
from corolistener.errors import EffectError
from corolistener.host.threads import detached, heard, started
from corolistener.ids import NodeId, VmName

T = TypeVar("T")
RECONNECT = Backoff(first_ms=100, most_ms=3000)
LOOKS_MOST = 4
LOOK_S, LIST_S = 15.0, 60.0
"""Timeouts for reading one VM and all VMs. These reads are normally fast, so a timeout means that libvirt hangs, even if
libvirt still answers keepalives."""
CLOSE_S = 5.0
REFRESH_S = 60.0
"""Interval between full checks of all VMs. These checks find changes for which libvirt sends no event, such as a change of
memory or CPUs in a definition, or a dead storage server."""
LACKS_S = 5.0
"""Interval between checks of this node's resources while a resource that a VM needs, such as a bridge, is missing."""

FACTS = {
    "defined": "vm-definition-stays",
    "discarded": "vm-memory-discarded",
    "replaced": "vm-definition-replaced",
    "adapted": "vm-console-moved",
}
"""Maps the keys in the `facts` of an action's outcome to log codes."""


class Hypervisor:
    """This node's hypervisor. The callbacks `definition` and `keep` run in threads.

    - `observe`: receives the events for the core.
    - `told`: receives log entries with the codes in FACTS and these codes: hypervisor-connected, hypervisor-away, vm-not-ours,
      vm-autostart-off, vm-metadata-wrong, vm-medium-missing, vm-bound, vm-definition-restored, vm-process-ended,
      vm-job-aborted, vm-memory-dump.
    - `definition`: returns the XML of a definition that the ledger refers to, or raises EffectError, LookupError or OSError.
    - `keep`: stores the XML of a definition that is about to be replaced.
    - `on_capacity`: receives this node's capacity after connecting and on each change, or None if the node cannot run VMs now.
    """

    def __init__(
        self,
        settings: VmSettings,
        me: NodeId,
        observe: Callable[[Event], None],
        told: Tell,
        definition: Callable[[VmName, str], bytes],
        keep: Callable[[VmName, bytes], None] = lambda name, text: None,
    ) -> None:
        self.on_capacity: Callable[[Capacity | None], None] = lambda _: None
        self._settings, self._me, self._told, self._definition = settings, me, told, definition
        self.tasks = BackgroundTasks()
        self._devices = DeviceWatch(self.host, observe, told, self._look_at)
        self._writes = LateWrites(settings.locks, observe, self._paths_of, self.tasks.spawn, self._devices.hangs)
        self._observe = self._writes.observe
        self._keep_text = keep
        self._driver = driver_of(settings.uri)
        self.room = Room(settings, me, self._driver)
        self._storages = StorageWatch(settings, me, self._devices.forward, self._measure_soon, definition)
        self._flights = CallsInFlight(self.landed, me, self._driver, self._stranded, told, self._loses_mirror)
        self._opened: Lines | None = None
        self.lines: Lines | None = None
        self._life = 0
        self._listed = False
        self._lost = asyncio.Event()
        self._why = "it has not been reached yet"
        self._ends = self._driver.ends(lambda: asyncio.get_running_loop().time())
        self._files, self._jobs = DefinitionFiles(), JobFiles()
        self.pools: dict[str, str] = {}
        self._sights: dict[VmName, Inspection] = {}
        self._announced = Announced(self._observe)
        self._upkeep = Upkeep(me, told, self.tasks.spawn, definition)
        self.managed: Mapping[str, Placed] = {}
        self.recorded = Recorded(me, self._driver.folders, lambda: (self._sights if self._listed else None, self.managed))
        self.migrated = Migrated(observe, lambda uuid: uuid in self.managed)
        self._incoming = Incoming(observe, self.tasks.spawn)
        self._orphans: set[str] = set()
        self._turns: Counter[VmName] = Counter()
        self._stale: set[VmName] = set()
        self._looking: set[VmName] = set()
        self._measuring = asyncio.Lock()
        self._looks = asyncio.Semaphore(LOOKS_MOST)

    # -- the connection

    async def open(self) -> None:
        """Start to connect. Returns at once, even if libvirtd does not answer."""
        self.tasks.spawn(self._storages.run())
        self.tasks.spawn(self._devices.run())
        self.tasks.spawn(self._keep())

    async def close(self) -> None:
        """Disconnect from libvirt. The VMs are not affected."""
        await self.tasks.close()
        await asyncio.sleep(0)  # lets the cancelled watcher remove its reader
        self._files.close()
        self.lines, self._listed = None, False
        self._life += 1
        if self._opened is not None:
            with contextlib.suppress(TimeoutError):
                await within(CLOSE_S, self._opened.close)

    async def _keep(self) -> None:
        """Keep a connection to libvirt: connect, report all VMs, and reconnect whenever the connection is lost."""
        failures = 1  # at startup, behave as if the connection had just been lost
        while True:
            self._life += 1
            self._lost.clear()
            self._incoming.forget_all()
            lines = self._opened = Lines(self._settings.uri, in_this_loop(partial(self._hear, self._life)))
            try:
                await self._until_lost(self._serve(lines))
            except Fault as error:
                if not self._lost.is_set():
                    self._away(words(error))
            except TimeoutError:
                self._away("it does not answer")
            failures = 1 if self._listed else failures + 1
            self._drop(lines)
            await asyncio.sleep(RECONNECT.delay_ms(failures) / 1000)

    async def _until_lost(self, work: Coroutine[Any, Any, T]) -> T:
        """Wait for `work` and return its result. Raises Fault if the connection is lost first."""
        loop = asyncio.get_running_loop()
        done, lost = loop.create_task(work), loop.create_task(self._lost.wait())
        done.add_done_callback(heard)
        try:
            await asyncio.wait({done, lost}, return_when=asyncio.FIRST_COMPLETED)
            if done.done():
                return done.result()
            raise Fault(f"the hypervisor does not answer: {self._why}")
        finally:
            done.cancel()
            lost.cancel()

    async def _serve(self, lines: Lines) -> None:
        """Connect and report all VMs. Then check regularly for changes that libvirt sends no events for."""
        await detached(plainly(lines.connect))
        self.lines = lines
        self._ends.forget()
        self._stale.clear()
        await self._list(lines)
        self._why = ""
        self._told("hypervisor-connected", {"uri": self._settings.uri, "kind": lines.kind, "vms": len(self._sights)})
        await within(LOOK_S, lines.warm)
        while True:
            await self._measure(lines)
            await self._watch_files(lines)
            for name in [name for name, inspected in self._sights.items() if inspected.id >= 0]:
                self._look_at(name)

    async def _watch_files(self, lines: Lines) -> None:
        """Watch the definition files for REFRESH_S seconds, and reread each VM whose file changes.

        If this node lacks a resource that a VM needs, also measure the capacity every LACKS_S seconds. The daemon then notices
        quickly when an administrator adds the resource.
        """
        end = asyncio.get_running_loop().time() + REFRESH_S
        while asyncio.get_running_loop().time() < end:
            await self._files.wait()
            if self.room.lacks and asyncio.get_running_loop().time() >= self.room.measured_at + LACKS_S:
                await self._measure(lines)
            suspended, jobs = suspended_in(self._sights), {name: each.job for name, each in self._sights.items()}
            for name in sorted(await detached(partial(self._changed, suspended, jobs))):
                if name in self._sights:
                    self._look_at(name)

    def _changed(self, suspended: Mapping[VmName, tuple[str, bool]], jobs: Mapping[VmName, str]) -> frozenset[VmName]:
        differs = partial(has_other_status, self._sights, self._driver)
        return self._files.changed().union(self._driver.strayed(suspended), self._jobs.changed(jobs, differs))

    async def _find_pools(self, lines: Lines) -> frozenset[str]:
        """Return the active shared storage pools. Their paths are cached, so disks do not seem local if a pool vanishes."""
        used = [each.replace(" ", ":", 1) for each in self.room.needs if each.startswith("pool ")]
        paths, active = await within(LOOK_S, lambda: find_pools(lines, (*self._settings.shared_storage, *used)))
        known, self.pools = self.pools, {**self.pools, **paths}
        self._storages.pools = self.pools
        if known != self.pools:
            for name in self._sights:
                self._look_at(name)
        return active

    async def _measure(self, lines: Lines) -> None:
        async with self._measuring:  # otherwise an older result could overtake a newer one
            reached = await self._storages.reached(await self._find_pools(lines))
            if (capacity := await self.room.measure(lines, reached)) is not None:
                self.on_capacity(capacity)

    def _measure_soon(self) -> None:
        if self.lines is not None:
            self.tasks.spawn(self._remeasure(self.lines))

    def _away(self, why: str) -> None:
        if why != self._why:
            self._told("hypervisor-away", {"uri": self._settings.uri, "why": why})
        self._why = why

    def _drop(self, lines: Lines) -> None:
        """Discard a connection to libvirt. The connection is closed in a thread, because closing can hang."""
        known, self._listed, self.lines = self._listed, False, None
        self._life += 1
        if known:
            self._observe(HypervisorLost())
            self.room.forget()
            self.on_capacity(None)
        asyncio.get_running_loop().create_task(detached(lines.close)).add_done_callback(heard)

    def _hear(self, life: int, news: Told) -> None:
        if life != self._life:
            return
        name = VmName(news.name)
        self._upkeep.hear(news)
        self.migrated.hear(news)
        self._incoming.hear(news)
        match news.kind:
            case "closed":
                silent = news.detail == libvirt.VIR_CONNECT_CLOSE_REASON_KEEPALIVE
                self._away("it is silent" if silent else "the connection ended")
                self._lost.set()
                return
            case "pool" | "network":
                self._measure_soon()
                return
            case "refused":
                self._devices.refused(name, news.path, paused=news.detail == libvirt.VIR_DOMAIN_EVENT_IO_ERROR_PAUSE)
                return
            case "missing":
                self._told("vm-medium-missing", {"vm": name, "medium": news.path})
            case "lifecycle" if news.event == libvirt.VIR_DOMAIN_EVENT_SHUTDOWN:
                self._ends.shutdown(name, news.detail)
            case "lifecycle" if news.event == libvirt.VIR_DOMAIN_EVENT_STOPPED:
                self._ends.stopped(name, news.detail, news.id)
            case "lifecycle" if news.event == libvirt.VIR_DOMAIN_EVENT_UNDEFINED:
                self._ends.undefined.add(name)
            case "lifecycle" if news.event == libvirt.VIR_DOMAIN_EVENT_RESUMED:
                self._renew_latch(name)
        self._look_at(name)

    def _renew_latch(self, name: VmName) -> None:
        """Get ahead of the user's next command. The core's release waits for the end of the job, and may be too late."""
        observed = self._sights[name].observed if name in self._sights else None
        if observed is not None and observed.latched and self.lines is not None:
            renewal = started(plainly(partial(sending.renew_latch, self.lines, name)), urgent=True)
            asyncio.wrap_future(renewal).add_done_callback(heard)

    def hooked(self, name: VmName) -> None:
        """Take note that libvirt's hook asks whether the VM may start."""
        self._incoming.forget(name)  # a late report would be taken for one about the new instance
        if (was := self._sights.get(name)) is None:
            return
        if self._ends.deleted(name, was.observed is not None):
            # A new VM has the name. It cannot be read while the hook waits, and the hook waits for the end of the old VM.
            self._tell(name, None)
            self.landed(name)
        elif self._ends.hooked(name):
            self.landed(name)

    def need(self, needs: frozenset[str]) -> None:
        """Set the resources that the managed VMs need, such as bridges. The capacity report lists the missing ones."""
        if needs != self.room.needs:
            self.room.needs = needs
            self._measure_soon()

    def manage(self, rows: Mapping[str, Placed]) -> None:
        """Set the ledger's rows, by UUID.

        The rows identify orphaned instances, which libvirt no longer tracks. They also show which definitions of stopped
        VMs the core needs, and which saved memory is outdated.
        """
        if any(uuid in rows and uuid not in self.managed for uuid in self._orphans):
            self._lost.set()  # force a reconnect: orphaned processes are terminated on connect
        self.managed = self._storages.rows = rows
        self.recorded.wake()
        for inspected in self._sights.values() if self._listed else ():
            if inspected.written is not None:
                self._compare(inspected)

    async def _remeasure(self, lines: Lines) -> None:
        with contextlib.suppress(Fault, TimeoutError):
            await self._measure(lines)

    # -- the state of VMs

    async def _list(self, lines: Lines) -> None:
        """Report all VM instances to the core. If an action changes a VM during the listing, that VM is read again first."""
        await self._find_pools(lines)
        turns = dict(self._turns)
        processes = await detached(self._driver.instances)  # list processes first, so that new VMs do not look like orphans
        await self._writes.catch_up(processes)
        sights = await within(LIST_S, lambda: survey(lines, self._rules))
        while changed := sorted(name for name, turn in self._turns.items() if turn != turns.get(name, 0)):
            turns = dict(self._turns)
            for name in changed:
                inspected = await within(LOOK_S, partial(look, lines, self._rules, name))
                sights.pop(name, None) if inspected is None else sights.update({name: inspected})
        await self._upkeep.define_again(lines, self._rules, self._sights, sights)
        lost = await self._end_lost(processes, sights)
        self.migrated.listed(sights, await self.migrated.logged(sights))
        sights = {name: self._followed(inspected) for name, inspected in sights.items()}
        for name, inspected in sights.items():
            self._upkeep.notice(lines, inspected, self._sights.get(name))
            if inspected.observed is not None:
                self._cause(name, inspected, same=True)
        before, self._sights = self._sights, sights
        instances = [inspected.observed for _, inspected in sorted(sights.items()) if inspected.observed is not None]
        for _, inspected in sorted(sights.items()):
            self._compare(inspected)
        self._listed = True
        self.recorded.wake()
        self._announced.everything((self._flights.careful(each) for each in instances), sights)
        self._ended_unheard(before)
        for name in lost:
            self._observe(InstanceChanged(name, None, by_user=False))
        for name in sorted(self._stale):
            self._look_at(name)

    async def _end_lost(self, processes: Mapping[str, int], sights: Mapping[VmName, Inspection]) -> list[VmName]:
        """Terminate the orphaned instances of managed VMs, which libvirt no longer tracks. Returns the VM names."""
        known = {inspected.uuid: (name, inspected) for name, inspected in {**self._sights, **sights}.items()}
        self._orphans = processes.keys() - {inspected.uuid for inspected in sights.values() if inspected.observed is not None}
        ended = []
        for uuid, pid in processes.items():
            row = self.managed.get(uuid)
            name, inspected = known.get(uuid, (row.vm.name if row is not None else VmName(""), None))
            ours = bool(name) if inspected is None else not inspected.why
            if ours and uuid in self._orphans and await detached(partial(self._driver.end, pid, uuid)):
                self._told("vm-process-ended", {"vm": name, "pid": pid})
                ended.append(name)
        return ended

    def _ended_unheard(self, before: Mapping[VmName, Inspection]) -> None:
        """Report why VMs stopped while we were disconnected from libvirt, if libvirt still knows the reason."""
        for name, was in sorted(before.items()):
            inspected = self._sights.get(name)
            if was.observed is None or inspected is None or inspected.id >= 0:
                continue
            if (by_user := self._ends.remembered(name, inspected.meaning)) is not None:
                self._observe(InstanceChanged(name, None, by_user))

    def _look_at(self, name: VmName) -> None:
        """Read a VM again, because it may have changed."""
        self._stale.add(name)
        if self._listed and self.lines is not None and name not in self._looking:
            self._looking.add(name)
            self.tasks.spawn(self._look(name, self.lines, self._life))

    async def _look(self, name: VmName, lines: Lines, life: int) -> None:
        try:
            while name in self._stale and life == self._life:
                async with self._looks:
                    self._stale.discard(name)
                    turn = self._turns[name]
                    read_it = partial(look, lines, self._rules, name, self._sights.get(name))
                    reading = asyncio.wrap_future(started(plainly(read_it)))
                    reading.add_done_callback(heard)
                    await asyncio.wait({reading}, timeout=LOOK_S)
                while not reading.done() and life == self._life and self._is_locked(name):
                    await asyncio.wait({reading}, timeout=LOOK_S)  # libvirt hangs only for this VM
                if not reading.done():
                    raise TimeoutError
                inspected = reading.result()
                if inspected is None:
                    await self._follow_rename(name, lines, life)
                if life == self._life and turn == self._turns[name]:
                    self._tell(name, inspected)
                    self._upkeep.confirm(inspected, overtaken=name in self._stale)
                else:
                    self._stale.add(name)
        except (Fault, TimeoutError) as error:
            if life == self._life:
                self._away(words(error) if str(error) else "it does not answer")
                self._lost.set()  # reconnect, because the VM's state is now unknown
        finally:
            self._looking.discard(name)
            if name in self._stale:
                self._look_at(name)

    async def _follow_rename(self, name: VmName, lines: Lines, life: int) -> None:
        """Report a VM's new name before the end of its old one, which alone would look like a deletion."""
        was = self._sights.get(name)
        renamed = was and await within(LOOK_S, partial(look_by_uuid, lines, self._rules, was.uuid))
        if renamed is not None and life == self._life and renamed.name not in self._sights:
            self._tell(renamed.name, renamed)
            self._look_at(renamed.name)

    def _is_locked(self, name: VmName) -> bool:
        """Return whether libvirt has a reason not to answer about this VM."""
        busy = name in self._ends.reverting or locked_texts(name) is not None
        return busy or self._stranded(name) or self._flights.starting(name)

    def _followed(self, inspected: Inspection) -> Inspection:
        inspected = reverts.followed(inspected, self._sights.get(inspected.name), inspected.name in self._ends.reverting)
        if inspected.observed is not None:
            self._ends.pressed(inspected.name, inspected.observed.ending)
        return inspected

    def _stranded(self, name: VmName) -> bool:
        failed = any(row.vm.name == name and self._storages.fails(row.vm.storages) for row in self.managed.values())
        return failed or self._devices.hangs(name)

    def _loses_mirror(self, action: StopVm) -> bool:
        observed = self._sights[action.name].observed if action.name in self._sights else None
        if observed is None or observed.state is not VmState.SUSPENDED or not mirrors_of(observed.vm):
            return False
        row = self.managed.get(observed.vm.uuid)
        return row is not None and row.node != self._me

    def _paths_of(self, name: VmName) -> list[str]:
        return written_paths(self._sights[name], self.pools)

    def _tell(self, name: VmName, inspected: Inspection | None) -> None:
        self.recorded.wake()
        was = self._sights.get(name)
        if inspected is not None:
            inspected = self._followed(inspected)
        self.migrated.read(name, inspected)
        by_user = self._cause(name, inspected, same_instance(inspected, was))
        if name not in self._stale or inspected is None:
            self._ends.undefined.discard(name)
        if inspected is None:
            self._sights.pop(name, None)
            self._upkeep.rules.forget(name)
        else:
            self._sights[name] = inspected
            self._upkeep.notice(self.lines, inspected, was)
            self._compare(inspected)
        self._announced.definition(name, inspected)
        had = was.observed if was is not None else None
        if inspected is not None and inspected.observed is not None:
            if by_user is not None and had is not None and was is not None and was.id != inspected.id:
                self._observe(InstanceChanged(name, None, by_user))
            self._observe(InstanceChanged(name, self._flights.careful(inspected.observed)))
        elif had is not None or by_user is not None or self._turns[name]:
            # libvirt can list a VM as stopped before the stop event arrives. Until then, the cause is unknown (None).
            self._observe(InstanceChanged(name, None, by_user))

    def _cause(self, name: VmName, inspected: Inspection | None, same: bool) -> bool | None:
        if name in self._ends.reverting and not same:
            self._ends.reverting.remove(name)
            if inspected is None or inspected.observed is None:  # a VM that is gone was deleted after the revert
                return inspected is None or self._ends.remembered(name, inspected.meaning)
        if inspected is None or inspected.observed is None:
            return self._ends.cause(name, None, same, False)
        return self._ends.cause(name, inspected.id, same, inspected.observed.state is VmState.RUNNING)

    def _compare(self, inspected: Inspection) -> None:
        """Act on how a VM in libvirt differs from its row in the ledger."""
        row = self.managed.get(inspected.uuid)
        self._announced.text(inspected, own=row is not None and origin.is_at(row.vm, self._me))
        self._upkeep.compare(self.lines, inspected, row)

    def unmanaged(self) -> tuple[tuple[VmName, str], ...]:
        """Return (name, reason) for each VM in libvirt that the cluster does not manage."""
        return tuple((name, inspected.why) for name, inspected in sorted(self._sights.items()) if inspected.why)

    def migrations(self) -> dict[VmName, tuple[int, int]]:
        """Return each outgoing migration's VM, transferred bytes and remaining bytes. Both counts are 0 while unknown."""
        return dict(self._flights.progress)

    @property
    def _rules(self) -> Rules:
        return Rules(self._settings, self._me, self.pools, self._driver)

    def host(self) -> Host:
        """Return the connection, and the last known state of the managed VMs."""
        return Host(self.lines, self._rules, {name: it for name, it in self._sights.items() if it.uuid in self.managed})

    # -- actions

    async def perform(self, action: VmAction) -> Outcome:
        """Carry out one action of a lane `vm:NAME`. Raises EffectError with libvirt's message. After a cancellation no further
        step is taken, but a call that hangs in libvirt may still take effect."""
        lines, kind = self.lines, type(action).__name__
        if lines is None:
            raise EffectError(kind, f"the hypervisor does not answer: {self._why}")
        if isinstance(action, StartVm) and (was := self._sights.get(action.vm.name)) is not None:
            # Forget the VM's previous instance; the core has already done so. Otherwise a delayed read could report the end of
            # the old instance, and the core would conclude that the new instance has stopped.
            self._sights[action.vm.name] = replace(was, id=-1, observed=None)
        if isinstance(action, EditVm):
            self._upkeep.rules.set_by_operator(action.name)
        flight = self._flights.perform(
            action, lines, self._guard(lines), self._definition, self._keep_text, self._settings, self._ends
        )
        try:
            outcome = await self._until_lost(flight)
        except Fault as error:
            if isinstance(action, StartVm) and (refused := operations.refused_start(error)):
                return refused
            raise EffectError(kind, str(error)) from error
        await self._writes.after(action, outcome)
        for fact, why in outcome.facts:
            if fact in FACTS:
                self._told(FACTS[fact], {"vm": name_of(action), "why": why})
        return outcome

    def _guard(self, lines: Lines) -> Callable[[Domain, bool], str]:
        """Return a callback for worker threads. The callback returns why a domain is unmanaged, or "" for a managed domain."""

        def why(domain: Domain, anew: bool) -> str:
            name = VmName(domain.name())
            known = self._sights.get(name)
            if known is None or anew or known.uuid != domain.UUIDString():
                known = read(domain, self._rules, name)
            return known.why

        return why

    def landed(self, name: VmName) -> None:
        """Handle the end of a libvirt call: mark earlier reads of the VM's state as stale, and read the state again."""
        self._turns[name] += 1
        self._look_at(name)
