"""Checks safety rule 52 against the writes that each simulated copy really has.

- A guest finds every acknowledged write, and no write of another instance appears under it.
- A whole copy has all acknowledged writes. An UpToDate copy that lacks one is excluded in the newest stored ledger.
- DRBD never finds a split brain.
"""

from collections.abc import Collection

from corolistener.core.model import mirrors
from corolistener.core.model.mirrors import WHOLE, Mirror, MirrorStage
from corolistener.core.state import State
from corolistener.ids import NodeId
from corolistener.sim.allowances import Allowance
from corolistener.sim.checkers.rule import Records, VmRule
from corolistener.sim.drbd.resource import Resource
from corolistener.sim.machine.instances import Instance
from corolistener.sim.world.mirrors import Writer
from corolistener.sim.world.vms import VmWorld


class MirrorChecker(VmRule):
    """`found`: the data that each instance has found first on each of its mirrors."""

    def __init__(self, records: Records) -> None:
        super().__init__(records)
        self.found: dict[tuple[Instance, Resource], int] = {}

    def check_cluster(self, able: dict[NodeId, State]) -> str | None:
        for node, instance, resource in self.vm_world.mirrors.running_guests():
            if why := self._check_data_seen_by_guest(node, instance, resource):
                return why
        return next(filter(None, map(self._check_copies, self.vm_world.mirrors.resources)), None)

    def _count_missing_writes(self, resource: Resource, data: int) -> int:
        """Return how many acknowledged writes this data lacks."""
        missing = resource.acknowledged & ~data
        for each in self.vm_world.mirrors.overrides:
            concerned = each.resource is resource and missing & each.writes
            if concerned and Allowance.WRITES_GIVEN_UP.covers(not self.vm_world.mirrors.is_refused(each)):
                missing &= ~each.writes
        return missing.bit_count()

    def _check_data_seen_by_guest(self, node: NodeId, instance: Instance, resource: Resource) -> str | None:
        data = resource.readable_data(node)
        if data is None:
            return None
        if missing := self._count_missing_writes(resource, data):
            return f"{instance.vm.name} runs on node {node}, where {resource.name} lacks {missing} acknowledged writes"
        found = self.found.setdefault((instance, resource), data)
        wrote = self.vm_world.mirrors.writers.get((instance, resource), Writer()).wrote
        if data & ~(found | wrote):
            return f"a write of another instance has landed on {resource.name}, under {instance.vm.name} on node {node}"
        return None

    def _newest_stored_row(self, key: str) -> Mirror | None:
        """Return the newest row of this mirror on any disk, unless an operator has removed the mirror."""
        stored = max((each.memory for each in self.world.machines.values()), key=lambda memory: memory.version)
        rows = mirrors.rows_of(stored.ledger).values()
        return next((row for row in rows if row.id == key and row.stage is not MirrorStage.REMOVING), None)

    def _check_copies(self, key: str) -> str | None:
        resource = self.vm_world.mirrors.resources[key]
        if resource.split:
            return f"{resource.name} has a split brain"
        whole = [each for each in resource.devices.values() if each.volume is not None and each.volume.state in WHOLE]
        stale = [each for each in whole if self._count_missing_writes(resource, each.backing.data)]
        if (whole and not stale) or not self._count_missing_writes(resource, 0):
            return None
        row = self._newest_stored_row(key)
        if row is None:
            return None
        if stale == whole:
            return f"no copy of {resource.name} has all acknowledged writes"
        for each in stale:
            if each.good and not row.excludes_copy_on(each.node):
                return f"the copy of {resource.name} on node {each.node} counts, and lacks acknowledged writes"
        return None


def why_unsettled(vm_world: VmWorld, members: Collection[NodeId]) -> str | None:
    """Return why a mirror is not whole, although its hosts are members, and their disks and link work."""
    hardware = vm_world.mirrors.hardware
    for row in mirrors.rows_of(vm_world.newest()).values() if vm_world.options.mirrors else ():
        working = all(node in members and node not in hardware.disks for node in row.hosts) and hardware.wired(*row.hosts)
        if working and not row.kept and (why := _why_not_whole(row, vm_world.mirrors.resources.get(row.id))):
            return f"the mirror {row.name} {why}"
    return None


def _why_not_whole(row: Mirror, resource: Resource | None) -> str:
    if resource is None or row.stage not in (MirrorStage.READY, MirrorStage.FILLING):
        return f"is {row.stage.value}"
    devices = [resource.devices[node] for node in row.hosts]
    for each in devices:
        if not (each.good and each.connected) or each.frozen:
            return f"is {each.disk.value} and {each.link.value} on node {each.node}"
        if each.backing.device_size != row.size:
            return f"has not grown on node {each.node}"
    if row.sole or any(each.permit for each in devices):
        return "still counts on one host only"
    primaries = sum(each.primary for each in devices)
    return "" if primaries == 1 else f"has {primaries} primaries"
