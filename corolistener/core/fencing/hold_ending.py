"""The master ends the hold of a node for `fence NODE`, or for a VM that stands still in a move (safety rule 49).

A fence agent switches the node off. Without a working agent, the master evicts the node's corosync. The keeper then ends the
hold, and the watchdog resets the node.
"""

from corolistener.core.fencing import holds, proofs, schedule, side
from corolistener.core.fencing.scope import FencingScope
from corolistener.core.ledger import member_reports
from corolistener.core.model.config import ProofKind
from corolistener.core.model.reports import VmState
from corolistener.core.model.rows import Placed
from corolistener.core.protocol.actions import KillNode, Until
from corolistener.core.protocol.log_codes import NoteCode
from corolistener.ids import Instant, NodeId

MOVE_MS = 60_000
"""How long a VM in a move may wait for the daemon of a held node."""
EVICT_AGAIN_MS = 30_000


def proceed(s: FencingScope, now: Instant) -> None:
    """End the holds that must end. Each report of the keeper causes a pass meanwhile."""
    if not s.role.acting or s.replica.ledger.panic is not None or s.lease.ends is None:
        return
    for node in holds.held(s, now):
        hold = s.fencing.holds.get(node)
        if hold is None:
            continue
        stalled = [row.vm.name for row in s.replica.ledger.on(node) if _stands_still(s, row, node)]
        if not stalled:
            hold.stalls_since = None
        elif hold.stalls_since is None:
            hold.stalls_since = now
        elif now >= hold.stalls_since + MOVE_MS and node not in s.fencing.requested and can_end(s, node):
            s.out.note(NoteCode.HOLD_GIVEN_UP, node=node, vms=",".join(stalled))
            s.fencing.request(node)
        if may_evict(s, node) and now >= hold.evict_at:
            hold.evict_at = Instant(now + EVICT_AGAIN_MS)
            s.out.note(NoteCode.HOLD_EVICTED, node=node)
            s.out.do(KillNode(s.out.ticket(), node, Until(s.group.ring, s.lease.ends)))


def _stands_still(s: FencingScope, row: Placed, held: NodeId) -> bool:
    """Return whether a VM that moves from or to a held node may run nowhere, or keeps its source from shutting down."""
    if not row.to or not row.on or row.frozen:
        return False
    other = row.to if row.node == held else row.node
    if other not in s.group.peers:
        return True
    maintenance = s.replica.ledger.maintenance.get(other)
    if other == row.node and maintenance is not None and maintenance.incarnation:
        return True
    report = member_reports.report_of(s, row.vm.name, other)
    state = None if report is None else report.state
    if row.live and row.node == held:
        return state is VmState.SUSPENDED  # until it has arrived, it runs on the source
    return state is not VmState.RUNNING


def can_end(s: FencingScope, node: NodeId) -> bool:
    """Return whether the end of a node's hold would lead to a proof."""
    return _has_agent(s, node) or schedule.due(s, node) is not None


def may_evict(s: FencingScope, node: NodeId) -> bool:
    """Return whether a node's hold must end, and only its watchdog can give the proof."""
    ordered = node in s.fencing.requested and holds.may_go_on(s, node)
    return ordered and not _has_agent(s, node) and can_end(s, node)


def _has_agent(s: FencingScope, node: NodeId) -> bool:
    return node in s.config.vms.fences and ProofKind.AGENT in proofs.accepted(s, node) and node not in side.resisting(s)
