"""Decides which of the VMs that are placed on this node may start now: by start order, and within `parallel_starts`."""

from collections.abc import Iterable, Mapping

from corolistener.core.fencing import holds, start_grace
from corolistener.core.ledger import replication, wishes
from corolistener.core.model import needs
from corolistener.core.model.reports import Inventory, Pause, Report, VmState
from corolistener.core.model.rows import Placed
from corolistener.core.placement import planner, storage
from corolistener.core.placement.planner import Placement
from corolistener.core.vms import activation, boots, mirror_access, outages
from corolistener.core.vms.scope import VmsScope
from corolistener.ids import Instant, NodeId, VmName


def startable_vm_names(s: VmsScope, mine: set[VmName], upto: int, now: Instant) -> frozenset[VmName]:
    """Return the VMs among `mine` that this node may start now. `upto`: the committed index."""
    rows = s.replica.ledger.placements
    instances = s.instances.vms
    absent = {name for name in mine if instances[name].state is None}
    waiting = [rows[name].vm for name in absent if _waits_for_its_turn(s, rows[name])]
    awaited_order = boots.track_awaited_order(s, waiting, now)
    if not any(_is_ready_to_start(s, rows[name], upto) for name in absent):
        return frozenset()
    due = _vms_whose_turn_has_come(s, now)
    if awaited_order is not None:
        due = {name for name in due if rows[name].vm.start_order <= awaited_order}
    return frozenset(
        name
        for name in absent
        if (name in due or _may_start_out_of_turn(s, rows[name])) and _is_ready_to_start(s, rows[name], upto)
    )


def _vms_whose_turn_has_come(s: VmsScope, now: Instant) -> set[VmName]:
    """Return the VMs of this node whose turn has come. VMs of other nodes matter only if VMs have different start orders."""
    nodes = [node for node in s.group.present if s.replica.ledger.ordered or node == s.me]
    down = {name for node in nodes for name in s.replica.ledger.at.get(node, set()) - s.group.peers[node].inventory.running}
    idle, busy = _waiting_and_starting_vms(
        s, {name: s.replica.ledger.placements[name] for name in _without_stalled_vms(s, down)}
    )
    for node in start_grace.expected_nodes(s, now):
        idle += [Placement(row.vm, node) for row in s.replica.ledger.placements_on(node) if _should_be_started(s, row)]
    chosen = planner.placements_to_start_now(idle, busy, s.config.vms.parallel_starts)
    return {each.vm.name for each in chosen if each.node == s.me}


def _waits_for_its_turn(s: VmsScope, row: Placed) -> bool:
    """Return whether a VM without an instance should start, and the start orders of other VMs can delay that."""
    return s.replica.ledger.ordered and _should_be_started(s, row) and not _may_start_out_of_turn(s, row)


def _may_start_out_of_turn(s: VmsScope, row: Placed) -> bool:
    """Return whether a VM has lost its place in the order, because it has failed or its volumes are blocked."""
    instance = s.instances.vms[row.vm.name]
    return bool(
        instance.failures.attempts or instance.failures.crashes or mirror_access.why_stalled(s, row)
    ) or activation.is_start_stalled(s, row)


def _without_stalled_vms(s: VmsScope, names: Iterable[VmName]) -> Iterable[VmName]:
    """Omit the VMs that wait for their storage or their volumes, for an unknown time."""
    rows = s.replica.ledger.placements
    stranded = {row.vm.name for node in s.group.present for row in storage.stranded_vms(s, node)}
    names = [name for name in names if name not in stranded] if stranded else names
    if s.mirrors.rows:
        names = [name for name in names if not mirror_access.why_stalled(s, rows[name])]
    return [name for name in names if not activation.is_start_stalled(s, rows[name])] if s.config.vms.activation else names


def _is_ready_to_start(s: VmsScope, row: Placed, upto: int) -> bool:
    """Return whether this VM meets all conditions for a start, apart from waiting for its turn among other VMs."""
    name = row.vm.name
    if outages.has_failed_storage(s, row.vm) or holds.has_undefined_disks(s, row):
        return False
    return (
        _should_be_started(s, row)
        and replication.is_committed(s, name, upto)
        and not s.instances.vms[name].ended
        and _has_definition(s, row)
    )


def _waiting_and_starting_vms(s: VmsScope, rows: Mapping[VmName, Placed]) -> tuple[list[Placement], list[Placement]]:
    """Return the VMs that wait for their start, and the VMs that are starting. Failing or paused VMs do not delay other VMs."""
    inventories = {node: s.group.peers[node].inventory for node in s.group.present}
    failing = {(each.name, node) for node, said in inventories.items() for each in said.troubles}
    # A node that cannot report its VMs, or must not start VMs, does not delay VM starts on other nodes.
    able = {n for n in s.group.present if n == s.me or (inventories[n].complete and not s.group.peers[n].disallowed)}
    idle = list[Placement]()
    busy = list[Placement]()
    reports = _instance_reports_by_name(rows, inventories)
    for name, row in rows.items():
        if not _should_be_started(s, row) or row.node not in able or (name, row.node) in failing:
            continue
        instance = reports.get(name)
        if instance is None:
            idle.append(Placement(row.vm, row.node))
        elif instance.state is not VmState.RUNNING and instance.pause not in (Pause.USER.value, Pause.BUSY.value):
            busy.append(Placement(row.vm, row.node))
    return idle, busy


def _instance_reports_by_name(
    rows: Mapping[VmName, Placed], inventories: Mapping[NodeId, Inventory]
) -> dict[VmName, Report | None]:
    """Return `_find_instance_report` for the VMs whose name or UUID is in an inventory."""
    uuids = {row.vm.uuid for row in rows.values()}
    found = set[str]()
    for said in inventories.values():
        found.update(said.by_name.keys() & rows.keys(), said.by_uuid.keys() & uuids)
    known = (row for name, row in rows.items() if name in found or row.vm.uuid in found)
    return {row.vm.name: _find_instance_report(row, inventories) for row in known if row.node in inventories}


def _find_instance_report(row: Placed, inventories: Mapping[NodeId, Inventory]) -> Report | None:
    """Return a member's report of an instance of this VM. Prefer the report of the node on which the VM is placed.

    The VM is not started while any member reports an instance of it.
    """
    instance = inventories[row.node].instance_of(row.vm)
    return instance or next((found for said in inventories.values() if (found := said.instance_of(row.vm)) is not None), None)


def _has_definition(s: VmsScope, row: Placed) -> bool:
    """Return True if this node has the VM's definition, which the hypervisor needs to start the VM."""
    return not row.vm.definition or (row.vm.name, row.vm.definition) in s.definitions.on_disk


def _should_be_started(s: VmsScope, row: Placed) -> bool:
    return row.relocatable and not wishes.wants_instance_ended(s, row) and not needs.ties_of(row.vm, needs.LAST_DISKS)
