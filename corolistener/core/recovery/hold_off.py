"""The gate of all voluntary moves: whether the cluster is calm, and has been so for the hold-off.

Safety rule 37, voluntary moves: A voluntary move never restarts a VM, breaks a rule or competes with a recovery, and no VM
moves back and forth. Each move improves one goal of the planner, and harms no earlier one.
"""

from typing import NamedTuple

from corolistener.core.hold.hold_status import held_nodes
from corolistener.core.ledger import member_reports
from corolistener.core.membership import presence
from corolistener.core.membership.facts import NodesLost
from corolistener.core.membership.formation import Peer
from corolistener.core.model import needs
from corolistener.core.model.health import StorageFailure
from corolistener.core.model.rows import Placed
from corolistener.core.model.view import Epoch
from corolistener.core.placement import storage
from corolistener.core.recovery.agenda import agenda_of
from corolistener.core.recovery.scope import RecoveryScope
from corolistener.ids import Instant, NodeId

DOUBLINGS_MOST = 6
"""Each further loss of the same node doubles the hold-off, up to this number of times."""


class MemberHealth(NamedTuple):
    """One member's part of `CalmKey`."""

    disallowed: bool
    inventory_complete: bool
    failed_storages: tuple[StorageFailure, ...]
    cut_off: dict[str, str]


class CalmKey(NamedTuple):
    """A change restarts the hold-off."""

    epoch: Epoch
    present: tuple[NodeId, ...]
    health: list[MemberHealth]
    without_disk: tuple[NodeId, ...]


def _member_health(peer: Peer) -> MemberHealth:
    return MemberHealth(
        disallowed=peer.disallowed,
        inventory_complete=peer.inventory.complete,
        failed_storages=peer.health.storages,
        cut_off=peer.cut_off,
    )


def restart_hold_off_on_change(s: RecoveryScope, halted: bool, now: Instant) -> None:
    """Restart the hold-off if the view or the health of a member has changed. `halted`: no decisions about VMs are made."""
    pacing = s.planning.pacing
    if not s.role.acting or halted:
        pacing.members.clear()
        return
    key = CalmKey(
        epoch=s.group.epoch,
        present=s.group.present,
        health=[_member_health(s.group.peers[node]) for node in s.group.present],
        without_disk=tuple(s.disk.apart),
    )
    if pacing.members.update_if_changed(key):
        pacing.calm_since = now
        pacing.waived = False


def on_nodes_lost(s: RecoveryScope, fact: NodesLost, now: Instant) -> None:
    """Count the losses of each node. Every member counts, because a node that keeps failing may be the master."""
    losses = s.planning.pacing.losses
    forgotten_ms = s.config.vms.voluntary.hold_off_ms << (DOUBLINGS_MOST + 1)
    for node in fact.nodes:
        count, until = losses.get(node, (0, now))
        losses[node] = count + 1 if now < until else 1, Instant(now + forgotten_ms)


def hold_off_ends_at(s: RecoveryScope) -> Instant:
    """Return when the hold-off ends."""
    pacing = s.planning.pacing
    counts = (count for node, (count, until) in pacing.losses.items() if node in s.group.peers and pacing.calm_since < until)
    wait_ms = s.config.vms.voluntary.hold_off_ms << min(max(counts, default=1) - 1, DOUBLINGS_MOST)
    return pacing.calm_since if pacing.waived and agenda_of(s.replica.ledger).by else Instant(pacing.calm_since + wait_ms)


def why_not_calm(s: RecoveryScope) -> str:
    """Return why no voluntary move may begin now, or ''. The hold-off and a panic are not part of the answer."""
    ledger = s.replica.ledger
    group = s.group
    quarantined = any(group.peers[node].disallowed for node in group.present)
    if not group.has_view or not group.settled or group.pending or quarantined:
        return "the members are changing"
    for node in group.present:
        if node in ledger.maintenance and ledger.maintenance[node].incarnation:
            return f"{presence.node_name(s, node)} is shutting down"
        if storage.stranded_vms(s, node):
            return f"a storage has failed on {presence.node_name(s, node)}"
    if ledger.moving:
        return f"{min(ledger.moving)} is moving"
    return _describe_awaited_vm(s)


def _describe_awaited_vm(s: RecoveryScope) -> str:
    ledger = s.replica.ledger
    down = min((name for name, row in ledger.placements.items() if row.on and _is_start_awaited(s, row)), default=None)
    if down is not None and (node := ledger.placements[down].node) in held_nodes(s):
        return f"{presence.node_name(s, node)} has no working daemon"
    return f"{down} should run, and does not" if down is not None else ""


def _is_start_awaited(s: RecoveryScope, row: Placed) -> bool:
    """Return whether the VM is down, and its start may still need the room. A VM that is down for good delays no move.

    The master relocates before it looks for voluntary moves. So a VM that stays on a node with a proof fits nowhere.
    """
    if row.frozen:
        return False
    report = member_reports.instance_report(s, row.vm.name, row.node)
    if report is not None and report.state is not None and member_reports.is_inventory_complete(s, row.node):
        return False
    if row.node not in s.group.present:
        return s.replica.ledger.proof_about(row.node) is None
    troubles = s.group.peers[row.node].inventory.troubles
    given_up = any(each.name == row.vm.name and each.given_up == row.generation for each in troubles)
    return not given_up and not needs.ties_of(row.vm, needs.LAST_DISKS)
