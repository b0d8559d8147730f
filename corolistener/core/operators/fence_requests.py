"""The master's answer to `fence`."""

from typing import assert_never

from corolistener.core.fencing import drill_results, hold_ending, holds
from corolistener.core.fencing.node_states import NodeState, node_state_of
from corolistener.core.membership import presence
from corolistener.core.model.rows import EMPTY, Rows
from corolistener.core.operators.pending import Refusal
from corolistener.core.operators.scope import OperatorsScope
from corolistener.core.placement import storage
from corolistener.ids import Instant, NodeId


def request_fence(s: OperatorsScope, node: NodeId) -> Rows:
    """Begin to fence a node that is not a member. Raises Refusal."""
    held = _may_hold(s, node)
    if held and hold_ending.would_yield_proof(s, node):
        s.fencing.request_fence(node)
        return EMPTY
    if not held and (node in s.group.peers or node in s.group.ring_nodes):
        hint = (
            "; `corolistener vm relocate NAME` moves a VM now, by a fence if necessary" if storage.stranded_vms(s, node) else ""
        )
        raise Refusal("member", f"{presence.node_name(s, node)} is here: only a node that is lost is fenced{hint}")
    if node not in s.config.vms.agents:
        mend = f"`corolistener fence agent add {presence.command_argument(s, node)} PROGRAM` adds one"
        raise Refusal("no-agent", f"no fence agent is configured for {presence.node_name(s, node)}: {mend}")
    if node not in s.replica.ledger.known:
        raise Refusal("unknown-node", f"{presence.node_name(s, node)} never was part of this cluster's quorum")
    if drill_results.has_failed(s.replica.ledger, node, drill_results.AGENT):
        mend = f"`corolistener drill {presence.command_argument(s, node)} --clear` trusts it again"
        raise Refusal("no-agent", f"the fence agent of {presence.node_name(s, node)} has failed its drill: {mend}")
    s.fencing.request_fence(node)
    if (attempt := s.fencing.attempts.get(node)) is not None:
        attempt.retry_at = Instant(0)
    return EMPTY


def _may_hold(s: OperatorsScope, node: NodeId) -> bool:
    match state := node_state_of(s, node):
        case NodeState.HELD | NodeState.PERHAPS_HELD | NodeState.OFF:
            return holds.may_still_renew(s, node)
        case NodeState.MEMBER | NodeState.RESTARTING | NodeState.LOST:
            return False
        case _:
            assert_never(state)
