"""The master ends the hold of a node for `fence NODE`, or for a VM that stands still in a move (safety rule 49).

A fence agent switches the node off. Without a working agent, the master evicts the node's corosync. The keeper then ends the
hold, and the watchdog resets the node.

The keeper could not enforce the limit for a move, because the daemon may hang before it hears of the move.
"""

from collections.abc import Callable
from typing import assert_never

from corolistener.core.fencing import holds, proofs, schedule, side
from corolistener.core.fencing.evidence import ForeignHold
from corolistener.core.fencing.node_states import NodeState, node_state_of
from corolistener.core.fencing.scope import FencingScope
from corolistener.core.ledger import member_reports
from corolistener.core.membership import presence
from corolistener.core.model.config import ProofKind
from corolistener.core.model.hold.drift import vm_name_tag
from corolistener.core.model.reports import Pause, VmState
from corolistener.core.model.rows import Placed
from corolistener.core.protocol.actions import KillNode, Until
from corolistener.core.protocol.log_codes import NoteCode
from corolistener.ids import Instant, NodeId, VmName

MOVE_MS = 60_000
"""How long a VM in a move may wait for the daemon of a held node."""
JUDGE_AGAIN_MS = 5000
EVICT_AGAIN_MS = 30_000
Objection = Callable[[NodeId, list[Placed]], str]
"""Returns why the loss of a node would leave one of these VMs down, or stop other VMs; '' if it would not."""


def end_due_holds(s: FencingScope, objection: Objection, now: Instant) -> None:
    """End the holds that must end. Each report of the keeper causes a pass meanwhile."""
    _track_unmanaged_vms(s)
    if not s.role.acting or s.replica.ledger.panic is not None or s.lease.ends is None:
        return
    for node in holds.held_nodes(s, now):
        hold = s.fencing.holds.get(node)
        if hold is None:
            continue
        if node not in s.fencing.requested or node in s.fencing.given_up:
            _give_up_hold_if_useful(s, node, hold, objection, now)
        if may_evict(s, node) and now >= hold.evict_at:
            hold.evict_at = Instant(now + EVICT_AGAIN_MS)
            s.out.log(NoteCode.HOLD_EVICTED, node=node)
            s.out.emit(KillNode(s.out.new_ticket(), node, Until(s.group.ring, s.lease.ends)))


def _track_unmanaged_vms(s: FencingScope) -> None:
    for node, peer in s.group.peers.items():
        if peer.inventory.unprotected:
            s.fencing.all_managed.discard(node)
        elif peer.inventory.complete:
            s.fencing.all_managed.add(node)


def _give_up_hold_if_useful(s: FencingScope, node: NodeId, hold: ForeignHold, objection: Objection, now: Instant) -> None:
    """Give a held node up if that lets a VM run, and leaves none down. The reason may end while an agent is retried."""
    rows = [row for row in s.replica.ledger.placements_on(node) if row.on]
    stalled = [row.vm.name for row in rows if _is_stalled_by_hold(s, row, node)]
    if not stalled:
        hold.judge_at = None
        s.fencing.withdraw_request(node)
        return
    if hold.judge_at is None:
        hold.judge_at = Instant(now + MOVE_MS)
    if now < hold.judge_at and node not in s.fencing.requested:
        return
    hold.judge_at = Instant(now + JUDGE_AGAIN_MS)
    stopped = [row for row in rows if row.node == node or row.vm.name in stalled]
    _request_fence_or_object(s, node, stalled, objection(node, stopped))


def _request_fence_or_object(s: FencingScope, node: NodeId, stalled: list[VmName], objection: str) -> None:
    if objection:
        s.fencing.withdraw_request(node)
        why = f"it waits for the daemon of {presence.node_name(s, node)}; that host is not reset, because {objection}"
        for name in stalled:
            s.log_if_changed(f"vm-{name}", NoteCode.VM_NOT_MOVED, vm=name, why=why)
    elif node not in s.fencing.requested and would_yield_proof(s, node):
        s.out.log(NoteCode.HOLD_GIVEN_UP, node=node, vms=",".join(stalled))
        s.fencing.request_fence(node)
        s.fencing.given_up.add(node)


def _is_stalled_by_hold(s: FencingScope, row: Placed, held: NodeId) -> bool:
    """Return whether a moving VM needs the end of this hold to run, and needs nothing else."""
    if not row.to or row.frozen:
        return False
    leaves = row.node == held
    match state := node_state_of(s, row.to if leaves else row.node):
        case NodeState.MEMBER:
            return _waits_for_source(s, row) if leaves else _has_stopped_on_source(s, row)
        case NodeState.OFF:
            return not leaves or _keeper_sees_it_stopped(s, row)
        case NodeState.RESTARTING | NodeState.HELD | NodeState.PERHAPS_HELD | NodeState.LOST:
            return False
        case _:
            assert_never(state)


def _waits_for_source(s: FencingScope, row: Placed) -> bool:
    """Return whether a VM runs neither on its held source nor on its target."""
    report = member_reports.instance_report(s, row.vm.name, row.to)
    if report is not None:
        return row.live and report.state is VmState.SUSPENDED
    return member_reports.is_inventory_complete(s, row.to) and _keeper_sees_it_stopped(s, row)


def _keeper_sees_it_stopped(s: FencingScope, row: Placed) -> bool:
    """Return whether the keeper of the VM's node reports the VM as stopped. The daemon of a held source may never have begun
    the move."""
    return vm_name_tag(row.vm.name) in s.hold.report.drift_of(row.node).stopped


def _has_stopped_on_source(s: FencingScope, row: Placed) -> bool:
    """Return whether a moving VM no longer runs on its source, or that node shuts down. Its user's stop is no loss."""
    report = member_reports.instance_report(s, row.vm.name, row.node)
    ended = row.vm.name in s.group.peers[row.node].inventory.ended
    if row.live and (ended or (report is not None and report.pause == Pause.USER.value)):
        return False
    maintenance = s.replica.ledger.maintenance.get(row.node)
    if maintenance is not None and maintenance.incarnation:
        return True
    if not member_reports.is_inventory_complete(s, row.node):
        return False
    return report is None or report.state is not VmState.RUNNING


def would_yield_proof(s: FencingScope, node: NodeId) -> bool:
    """Return whether the end of a node's hold would lead to a proof."""
    return _has_working_agent(s, node) or schedule.proof_at_without_waits(s, node) is not None


def may_evict(s: FencingScope, node: NodeId) -> bool:
    """Return whether a node's hold must end, and only its watchdog can give the proof."""
    ordered = node in s.fencing.requested and holds.may_still_renew(s, node)
    return ordered and not _has_working_agent(s, node) and would_yield_proof(s, node)


def _has_working_agent(s: FencingScope, node: NodeId) -> bool:
    return (
        node in s.config.vms.fences
        and ProofKind.AGENT in proofs.accepted_kinds(s, node)
        and node not in side.nodes_with_failed_fence(s)
    )
