"""Finds the VMs that cannot migrate away from this leaving node, so that their guests are asked to shut down at once.

The planner is asked what the master asks it for the drain. A VM stays in the result while its guest shuts down and afterwards,
or this node would boot it again. Only a live migration that the master begins after all takes it out.
"""

from corolistener.core.ledger import member_reports, wishes
from corolistener.core.model.config import OnShutdown
from corolistener.core.model.rows import Placed
from corolistener.core.placement import eligibility, inputs
from corolistener.core.vms import departure
from corolistener.core.vms.scope import VmsScope
from corolistener.ids import Instant, NodeId, VmName

SETTLE_MS = 3000
"""How long an obstacle must last. A report of a job or a device may be that much older than their end."""


def track_vms_to_shut_down(s: VmsScope, now: Instant) -> frozenset[VmName]:
    """Return the VMs that have been unable to migrate for SETTLE_MS of this node's leave."""
    leaving = s.departure
    ledger = s.replica.ledger
    if leaving.emptying is None or s.config.vms.on_shutdown is not OnShutdown.MIGRATE:
        return frozenset()
    asked = {name for name, since in leaving.unplaced_since.items() if now >= since + SETTLE_MS}
    targets = departure.possible_targets(s)
    leaving.unready_hosts.update(node for node in targets if _is_unready(s, node))
    coming = targets & leaving.unready_hosts
    if s.group.settled and s.me in ledger.maintenance:
        rows = [row for row in ledger.placements_on(s.me) if row.node == s.me and not (row.to and row.live)]
        kept = asked.intersection(row.vm.name for row in rows)
        found = kept | _find_unplaced(s, [row for row in rows if row.vm.name not in kept], coming)
        leaving.unplaced_since = {name: leaving.unplaced_since.get(name, now) for name in sorted(found)}
    return frozenset(asked.intersection(leaving.unplaced_since))


def _is_unready(s: VmsScope, node: NodeId) -> bool:
    """Return whether a host reboots or has a fault. What it lacks during this leave, such as a late bridge, may still come."""
    return eligibility.why_closed(s, node) is not None or bool(s.group.peers[node].health.storages)


def _find_unplaced(s: VmsScope, rows: list[Placed], coming: set[NodeId]) -> set[VmName]:
    """Return those VMs that can migrate to no member, nor perhaps to one of the `coming` hosts."""
    waiting = [row for row in rows if row.relocatable and not wishes.wants_instance_ended(s, row)]
    owed = {each.vm.name for each in inputs.choose_nodes(s, waiting, {s.me}, live=True, resynced=True).owed}
    found = {row.vm.name for row in rows if row.frozen}
    for row in waiting:
        if row.vm.name not in owed or _is_held_by_job(s, row):
            continue
        if inputs.why_immovable(s, row) or not any(row.vm.nodes is None or node in row.vm.nodes for node in coming):
            found.add(row.vm.name)
    return found


def _is_held_by_job(s: VmsScope, row: Placed) -> bool:
    """Return whether a job has paused the guest, or a user migrates it. The VM may be able to migrate afterwards."""
    instance = s.instances.vms.get(row.vm.name)
    unknown = not member_reports.is_inventory_complete(s, s.me)
    return unknown or (instance is not None and (instance.busy or instance.sending))


def next_deadlines(s: VmsScope) -> list[Instant]:
    return [Instant(since + SETTLE_MS) for since in s.departure.unplaced_since.values()]
