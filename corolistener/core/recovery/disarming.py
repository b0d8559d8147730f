"""This node stands down after `disarm`, and protects its VMs again after `arm`.

Safety rule 38, disarming: A node stands down only while the committed ledger says that no timeout is a proof about it. It then
suspends no VM without a lease, and has no watchdog.

The node's promises end only after the ledger has committed that no node may rely on them. They hold again before the node
announces them.

1. `disarm` is a panic whose row names the operator and a token. So a master of any release fences, starts and moves nothing.
2. A member announces a *notice* in its row: no watchdog, and no proof by a timeout. It behaves as before.
3. When that row is committed, the node stands down. Every later ledger that can commit has the notice.
4. The node stops its watchdog, and announces that it is down. `disarm` succeeds when each member has stored that row, and no
   node that may hold still has a watchdog.
5. `arm` ends the panic. The same change writes a notice for each absent node that has no proof and is not held.
6. A node stands up when the end of the order is committed and on its disk, and it is admitted. It first obeys its lease again,
   then arms its watchdog, and only then announces its timeouts.
7. That announcement needs the node in the view. So every deadline about the node counts from a later loss.

A node that is away at `disarm` does not stand down. A restarted daemon stays down only if its disk has the order and its row
"down" with the same token, and is not doubted. After a boot, an instance needs a lease until step 3 is repeated, because the
VMs may have moved after a fence. A stopped daemon leaves its VMs running, so its farewell is no proof. A node that is down
ignores poison requests, but still suspends an instance that the ledger places elsewhere. xapi mode refuses `disarm`.

tests/models/disarm.pml checks these steps exhaustively.
"""

from typing import assert_never

from corolistener.core.fencing.node_states import NodeState, node_state_of
from corolistener.core.ledger import adoption_marks, replication
from corolistener.core.membership import admission
from corolistener.core.model import arming
from corolistener.core.model.arming import ArmingStage, Notice
from corolistener.core.model.lifecycle import Mode
from corolistener.core.model.rows import Known
from corolistener.core.protocol.log_codes import NoteCode
from corolistener.core.recovery.scope import RecoveryScope
from corolistener.core.vms.watchdog import device
from corolistener.core.vms.watchdog_state import DeviceState
from corolistener.ids import Instant, NodeId


def restore_stage_from_ledger(s: RecoveryScope) -> None:
    """Continue where the former process has stood down. It stored the end of the order before it announced any timeout."""
    ledger = s.replica.ledger
    row = s.replica.ledger.known.get(s.me)
    if row is not None and arming.has_stood_down(row, ledger.panic) and not s.replica.doubt and s.config.xapi is None:
        s.arming.stage = ArmingStage.DOWN if row.boot == s.config.boot else ArmingStage.BOOTED
        s.arming.notice = arming.notice_of(row)


def follow_arming_order(s: RecoveryScope, now: Instant) -> None:
    """Follow the order in the ledger. xapi mode never stands down, because only xapi may end its fencing."""
    order = arming.disarm_order_of(s.replica.ledger.panic)
    if s.mode not in (Mode.ADOPTING, Mode.RUNNING) or s.config.xapi is not None:
        return
    if order is not None:
        _advance_stand_down(s, order.token)
    elif s.arming.notice is not None:
        _advance_rearming(s, now)


def _advance_stand_down(s: RecoveryScope, token: str) -> None:
    mine = s.arming
    dog = s.watchdog
    if mine.stage is not ArmingStage.DOWN:
        _announce_notice(s, Notice(arming.ASKED, token))
        if not admission.is_announcement_committed(s, replication.committed_index(s)) or s.disk.promise.since is not None:
            mine.stage = ArmingStage.BOOTED if mine.stage is ArmingStage.BOOTED else ArmingStage.ASKING
            return
        mine.stage = ArmingStage.DOWN
        s.out.log(NoteCode.NODE_DISARMED)
    if not dog.timeout_ms or dog.device is DeviceState.STOPPED:
        _announce_notice(s, Notice(arming.DOWN, token))
    elif dog.resting and dog.switching is None:
        _announce_notice(s, Notice(arming.FED, token))


def _advance_rearming(s: RecoveryScope, now: Instant) -> None:
    """Protect the VMs again after `arm`. Wait for the lease and the admission first, because this node would otherwise suspend
    its VMs at once."""
    upto = replication.committed_index(s)
    index = s.replica.version.index
    if upto >= index and replication.is_stored(s, index) and s.lease.is_valid(now) and admission.is_admitted(s, upto):
        s.arming.stage = ArmingStage.WAKING
    if s.arming.stage is ArmingStage.WAKING and device.may_announce_watchdog(s):
        s.arming.stage = ArmingStage.ARMED
        _announce_notice(s, None)
        s.out.log(NoteCode.NODE_ARMED)


def _announce_notice(s: RecoveryScope, notice: Notice | None) -> None:
    s.out.hello = s.out.hello or notice != s.arming.notice
    s.arming.notice = notice


def rows_for_missing_nodes(s: RecoveryScope) -> tuple[Known, ...]:
    """Return the rows with which `arm` rules out a timeout about each absent node, whatever that node has announced."""
    ledger = s.replica.ledger
    absent = (row for node, row in sorted(ledger.known.items()) if _counts_as_missing(s, node) and not ledger.proof_about(node))
    return tuple(arming.with_notice(row, Notice(arming.MISSING)) for row in absent if arming.notice_of(row) is None)


def _counts_as_missing(s: RecoveryScope, node: NodeId) -> bool:
    """Return whether `arm` must rule out a timeout about this node. A held node without a notice has never stood down, and its
    timeouts have not begun. `fence` needs its watchdog."""
    match state := node_state_of(s, node):
        case NodeState.MEMBER | NodeState.HELD | NodeState.OFF:
            return False
        case NodeState.RESTARTING | NodeState.PERHAPS_HELD | NodeState.LOST:
            return True
        case _:
            assert_never(state)


def awaited_nodes(s: RecoveryScope, armed: bool) -> list[NodeId]:
    """Return the nodes that keep `arm` or `disarm` from succeeding."""
    members = {*s.group.peers, *s.group.pending}
    if armed:
        return [node for node in sorted(members) if arming.notice_of(s.replica.ledger.known.get(node)) is not None]
    return [node for node in sorted(members.union(s.group.ring_nodes)) if _are_vms_at_risk(s, node)]


def _are_vms_at_risk(s: RecoveryScope, node: NodeId) -> bool:
    """Return whether work on the network could still stop VMs that run on a node, now or under its next daemon."""
    row = s.replica.ledger.known.get(node)
    down = arming.has_stood_down(row, s.replica.ledger.panic)
    match state := node_state_of(s, node):
        case NodeState.MEMBER | NodeState.RESTARTING:
            return not (down and adoption_marks.has_stored_term(s, node))
        case NodeState.HELD | NodeState.PERHAPS_HELD:
            notice = arming.notice_of(row)
            fed_by_keeper = notice is not None and notice.step == arming.FED
            return not down or fed_by_keeper
        case NodeState.LOST | NodeState.OFF:
            return False
        case _:
            assert_never(state)
