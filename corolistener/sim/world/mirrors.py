"""The mirrors of a simulated cluster (`vms mirrors`): what the daemons see and do, and the writes of the guests."""

from collections import Counter
from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass, replace
from functools import lru_cache, partial

from corolistener.core.mirrors import trust
from corolistener.core.model.mirrors import ATTACHED, DIRECTORY, CopyState, Disk, Link, MirrorHost
from corolistener.core.model.needs import mirrors_of
from corolistener.core.protocol.actions import Answer
from corolistener.core.protocol.events import Outcome, Result
from corolistener.core.protocol.mirrors import ChangeMirror, MirrorsSeen, MirrorStep
from corolistener.engine.lanes import LONG_STEPS
from corolistener.engine.ports import Finish
from corolistener.ids import NodeId
from corolistener.sim.drbd.device import Device, Sync
from corolistener.sim.drbd.resource import TICK_MS, Hardware, Resource
from corolistener.sim.drbd.steps import Call, Refused, Waits
from corolistener.sim.machine.instances import Instance
from corolistener.sim.world.nodes import Daemon, Nodes
from corolistener.sim.world.options import VmOptions
from corolistener.sim.world.storage import FAILURES, Path
from corolistener.sim.world.users import Users

GROUP_SIZE = 1 << 40
NO_GROUP = "there is no volume group vg0"
STEP_MS = (50, 5, 400)
PERMIT_MS = (2, 1, 50)
ZEROS_MS = (1000, 100, 3000)
CALL_MS = 30_000
"""The effect gives a call up after this time."""
LISTING_MS = (10, 1, 300)
WRITE_MS = (500, 100, 1000)
PROBE_MS = 5000
IDLE_SHARE = 0.02
IDLE_MS = 20_000
FIRST_DAY = 20_454
DAY_MS = 600_000
"""The days by which scrubs are scheduled are short, so that a story can wait for one."""
_copy_state = lru_cache(CopyState)
"""Each tick lists all copies, and few have changed."""


@dataclass(slots=True)
class Writer:
    """An instance's use of one mirror: the writes that it has made, and when it makes the next."""

    wrote: int = 0
    next_at: int = 0


@dataclass(frozen=True, slots=True)
class Override:
    """An operator's request that gives these writes up, if it is granted."""

    request: int
    resource: Resource
    writes: int


class Mirrors:
    """All mirrors, by id.

    `cuts` counts the faults of each host's link. `idle`: hosts whose guests do not write. `shown`: each daemon's last listing.
    `informed`: the daemons to which LVM has shown the volumes. It finds no group on a dead disk.
    """

    def __init__(self, world: Nodes, options: VmOptions, paths: Mapping[NodeId, Path], users: Users) -> None:
        self.world = world
        self.options = options
        self.users = users
        self.paths = paths
        self.hypervisors = {node: each.hypervisor for node, each in paths.items() if node in options.mirrors}
        self.hardware = Hardware(world.heap, world.chance, self._is_host_running, self._is_link_up, options.resync_ms)
        self.resources: dict[str, Resource] = {}
        self.cuts: Counter[NodeId] = Counter()
        self.idle: set[NodeId] = set()
        self.repairs: Counter[Device] = Counter()
        self.writers: dict[tuple[Instance, Resource], Writer] = {}
        self.overrides: list[Override] = []
        self.shown: dict[Daemon, MirrorsSeen] = {}
        self.informed: set[Daemon] = set()
        self.posted_at: dict[Daemon, int] = {}
        self.deletions: Counter[tuple[NodeId, str]] = Counter()
        if self.hypervisors:
            world.heap.after(TICK_MS, self._advance_one_tick)
            world.heap.after(PROBE_MS, self._probe_backing_volumes)

    def find_by_name(self, name: str) -> Resource | None:
        """Return the newest mirror of this name."""
        return next((each for each in reversed(self.resources.values()) if each.name == name), None)

    def vm_that_uses(self, node: NodeId, mirror: str) -> str:
        """Return a VM whose definition on this host names the mirror, or ''."""
        defined = self.hypervisors[node].defined
        return next((name for name, vm in self.users.vms.items() if name in defined and mirror in mirrors_of(vm)), "")

    def has_lost_disk(self, node: NodeId) -> bool:
        """Return whether the host's disk is broken, or a primary there has neither a good copy nor a peer."""
        devices = (each.devices[node] for each in self.resources.values() if node in each.devices)
        return node in self.hardware.disks or any(each.primary and each.frozen and not each.good for each in devices)

    def is_paired(self, name: str, node: NodeId) -> bool:
        """Return whether this host reaches a good copy of its peer, and has no permit to go on without it."""
        resource = self.find_by_name(name)
        if resource is None:
            return False
        device = resource.devices[node]
        peer = resource.reachable_peer(device)
        return peer is not None and peer.good and not device.permit

    def is_current(self, name: str, node: NodeId) -> bool:
        """Return whether this host's copy is UpToDate, and has all acknowledged writes."""
        resource = self.find_by_name(name)
        if resource is None or node not in resource.devices:
            return False
        return resource.devices[node].good and not resource.acknowledged & ~resource.devices[node].backing.data

    def _is_host_running(self, node: NodeId) -> bool:
        machine = self.world.machines[node]
        return machine.powered and not machine.frozen

    def _is_link_up(self, node: NodeId, other: NodeId) -> bool:
        if self.cuts[node] > 0 or self.cuts[other] > 0 or not (self._is_host_running(node) and self._is_host_running(other)):
            return False
        return self.options.mirror_link or self.world.totem.can_reach(node, other)

    def power_off(self, node: NodeId) -> None:
        if node in self.hypervisors:
            self.hardware.holding.discard(node)
            for resource in self.resources.values():
                resource.unload_device(node).files.permit = ""
            self._offer(node)

    def set_disk_fault(self, node: NodeId, fault: str) -> None:
        """Let the host's disk work with '', or else break it."""
        if fault:
            self.hardware.disks[node] = fault
        else:
            self.hardware.disks.pop(node, None)
        for device in (each.devices[node] for each in self.resources.values() if node in each.devices):
            device.at_death = None
            if fault == "fails" and device.volume is not None:
                device.at_death = replace(device.volume)

    def set_bad_sectors(self, node: NodeId, bad: bool) -> None:
        """Spoil or mend a sector that no guest uses, in each volume that the host has now."""
        for device in (each.devices[node] for each in self.resources.values() if node in each.devices):
            for volume in filter(None, (device.volume, device.at_death)):
                volume.bad = bad

    def clear_faults(self) -> None:
        self.cuts.clear()
        self.idle.clear()
        self.hardware.lossy.clear()
        self.hardware.holding.clear()
        self.hardware.full.clear()
        for node in self.hypervisors:
            self.set_bad_sectors(node, False)
            self.set_disk_fault(node, "")

    def record_override(self, resource: Resource, staying: NodeId) -> None:
        """Record that the last request of an operator accepts the copy of this host."""
        volume = resource.devices[staying].volume
        if volume is not None:
            self.overrides.append(Override(self.world.requests, resource, resource.acknowledged & ~volume.data))

    def is_refused(self, override: Override) -> bool:
        answers = (what for _, _, what in self.world.told if isinstance(what, Answer))
        return any(each.request == override.request and each.code == "refused" for each in answers)

    def record_recovery_overrides(self, without: tuple[NodeId, ...]) -> None:
        for resource in self.resources.values():
            for node in sorted(resource.devices.keys() - set(without)):
                self.record_override(resource, node)

    def _advance_one_tick(self) -> None:
        self.world.heap.after(TICK_MS, self._advance_one_tick)
        for resource in self.resources.values():
            resource.advance_one_tick()
        for node, instance, resource in self.running_guests():
            self._issue_guest_write_if_due(node, instance, resource)
        shown = dict(self.shown)
        for node in self.hypervisors:
            self._offer(node)
            if node in self.world.daemons:
                self._list(self.world.daemons[node])
        if self.shown != shown:
            self.world.changed(pulse=True)

    def _probe_backing_volumes(self) -> None:
        """Test the backing volumes. Only a hang counts, as in host/storage_probe."""
        self.world.heap.after(PROBE_MS, self._probe_backing_volumes)
        for node, path in self.paths.items():
            hangs = self.hardware.disks.get(node) == "hangs"
            found = (replace(FAILURES["hangs"], storage=DIRECTORY),) if hangs else ()
            if found != path.local:
                path.local = found
                path.tell(path.storages_changed_event())

    # Guests

    def running_guests(self) -> Iterator[tuple[NodeId, Instance, Resource]]:
        """Yield each guest that executes now, once for each of its mirrors."""
        for node, hypervisor in self.hypervisors.items():
            for name, instance in hypervisor.instances.items():
                if instance.running and not hypervisor.frozen and not hypervisor.is_isolated(name):
                    resources = filter(None, map(self.find_by_name, sorted(mirrors_of(instance.vm))))
                    yield from ((node, instance, each) for each in resources)

    def _issue_guest_write_if_due(self, node: NodeId, instance: Instance, resource: Resource) -> None:
        writer = self.writers.setdefault((instance, resource), Writer())
        chance = self.world.chance
        if self.world.heap.now >= writer.next_at and not resource.devices[node].pending and node not in self.idle:
            writer.wrote |= resource.begin_write(node)
            writer.next_at = self.world.heap.now + (IDLE_MS if chance.happens(IDLE_SHARE) else chance.draw_between(*WRITE_MS))

    def _offer(self, node: NodeId) -> None:
        """Tell the hypervisor which mirrors it can open, and which hang."""
        devices = {each.name: each.devices[node] for each in self.resources.values() if each.devices[node].published}
        waiting = {name for name, each in devices.items() if each.pending}
        frozen = {name for name, each in devices.items() if each.frozen}
        self.hypervisors[node].set_mirrors(set(devices), frozen | waiting, waiting)

    # The effect

    def _post(self, daemon: Daemon, call: Callable[[], None]) -> None:
        """Deliver late, but in order."""
        at = max(self.posted_at.get(daemon, 0), self.world.heap.now + self.world.chance.draw_between(*LISTING_MS))
        self.posted_at[daemon] = at
        self.world.heap.at(at, call)

    def _list(self, daemon: Daemon) -> None:
        """Send the daemon a listing of its host's copies, if that has changed."""
        node = daemon.machine.id
        devices = ((key, each.devices[node]) for key, each in self.resources.items())
        copies = tuple(
            self._copy_state_of(key, each) for key, each in devices if each.volume is not None or each.files.permit == key
        )
        self._update_paired_marks(node, copies)
        why = NO_GROUP if self.hardware.disks.get(node) == "fails" and daemon not in self.informed else ""
        if why:
            copies = tuple(each if each.disk in ATTACHED else replace(each, serial=0, volume_size=0) for each in copies)
        else:
            self.informed.add(daemon)
        free = 0 if node in self.hardware.full else GROUP_SIZE - sum(each.volume_size for each in copies)
        day = FIRST_DAY + self.world.heap.now // DAY_MS
        listing = MirrorsSeen(MirrorHost("vg0", f"172.31.224.{node}", free, why=why, device="eth1", mtu=1500, day=day), copies)
        if listing != self.shown.get(daemon):
            self.shown[daemon] = listing
            self._post(daemon, partial(daemon.take, listing))

    def _update_paired_marks(self, node: NodeId, copies: tuple[CopyState, ...]) -> None:
        for copy in copies:
            if copy.disk is not Disk.DOWN:
                files = self.resources[copy.id].devices[node].files
                files.paired = trust.may_rely_on_peer(copy, files.paired)

    def _copy_state_of(self, key: str, device: Device) -> CopyState:
        permit = device.files.permit == key
        if device.volume is None:
            return CopyState(key, permit=permit)
        resyncing = device.sync in (Sync.SOURCE, Sync.TARGET)
        tenths_left = -(-10 * device.sync_ms // self.options.resync_ms)
        copy = _copy_state(
            key,
            serial=device.volume.serial,
            volume_size=device.volume.size,
            device_size=0 if device.disk is Disk.DOWN else device.volume.device_size,
            disk=device.disk,
            link=device.link,
            primary=device.primary,
            peer_disk=device.peer_disk,
            peer_primary=device.peer_primary,
            frozen=device.frozen,
            awaits_handler=device.fenced,
            permit=permit,
            published=device.published,
            resyncing=resyncing,
            percent=100 - 10 * tenths_left if resyncing else None,
            left_s=tenths_left * self.options.resync_ms // 10_000 if resyncing else None,
            route="" if device.link is Link.ALONE else device.route,
            unreadable=device.unreadable,
        )
        if device.node in self.hardware.disks and trust.needs_disk_test(copy):
            return replace(copy, failing=True)
        return copy

    def start(self, daemon: Daemon, action: ChangeMirror, finish: Finish) -> None:
        """Begin a step. It may outlive its daemon, but systemd ends it before it starts the next."""
        heap = self.world.heap
        machine = daemon.machine
        boot = machine.boot
        until = heap.now + CALL_MS
        copy = (machine.id, action.mirror.id)
        if action.step is MirrorStep.DELETE:
            self.deletions[copy] += 1
        deletions = self.deletions[copy]

        def attempt_step() -> None:
            if not machine.powered or machine.boot != boot or self.world.daemons.get(machine.id, daemon) is not daemon:
                return
            if self.deletions[copy] != deletions:
                self._post(daemon, partial(finish, Outcome(Result.FAILED, "a deletion has ended the step")))
                return
            hangs = machine.frozen or f"mirror-{action.step.value}" in machine.hung
            outcome = None if hangs else self._try_step(machine.id, action)
            if outcome is None and heap.now < until:
                heap.after(TICK_MS, attempt_step)
                return
            self._offer(machine.id)
            self._list(daemon)
            self._post(daemon, partial(finish, outcome or Outcome(Result.FAILED, "the call does not return")))

        heap.after(self.world.chance.draw_between(*_duration_range_ms(action.step)), attempt_step)

    def _try_step(self, node: NodeId, action: ChangeMirror) -> Outcome | None:
        row = action.mirror
        hypervisor = self.hypervisors[node]
        if row.id not in self.resources:
            self.resources[row.id] = Resource(row.name, self.hypervisors, self.hardware)
        if action.repairs:
            self.hardware.files[node, row.name].failed_source = False
        opened = any(row.name in mirrors_of(each.vm) for each in hypervisor.instances.values())
        try:
            Call(self.resources[row.id], node, row, opened, self.vm_that_uses(node, row.name)).execute_step(action.step)
        except Waits:
            return None
        except Refused as error:
            return Outcome(Result.FAILED, str(error))
        return Outcome(Result.DONE)


def _duration_range_ms(step: MirrorStep) -> tuple[int, int, int]:
    if step in LONG_STEPS:
        return ZEROS_MS
    return PERMIT_MS if step.lane == "permit" else STEP_MS
