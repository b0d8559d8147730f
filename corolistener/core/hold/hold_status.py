"""What operators are told about holds (safety rule 49)."""

from collections.abc import Collection
from typing import assert_never

from corolistener.answers.status import Status
from corolistener.core.fencing.node_states import NodeState, node_state_of
from corolistener.core.mastership.scope import MastershipScope
from corolistener.core.model.hold.drift import vm_name_tag
from corolistener.core.model.hold.records import Voters
from corolistener.core.model.rows import Placed
from corolistener.ids import Instant, NodeId

UNCONFIRMED_MS = 60_000
"""How long a granted hold may lack its confirmation. After a boot or an upgrade, the keepers start at different times."""


def held_nodes(s: MastershipScope) -> frozenset[NodeId]:
    """Return the nodes that views show as held."""
    return frozenset(node for node in s.group.ring_nodes if _is_shown_held(node_state_of(s, node)))


def _is_shown_held(state: NodeState) -> bool:
    match state:
        case NodeState.HELD:
            return True
        case NodeState.MEMBER | NodeState.RESTARTING | NodeState.PERHAPS_HELD | NodeState.LOST | NodeState.OFF:
            return False
        case _:
            assert_never(state)


def holds_endangered_by_loss(s: MastershipScope, lost: Collection[NodeId]) -> frozenset[NodeId]:
    """Return the other held nodes, if too few keepers would confirm their holds without the nodes `lost`.

    A held node's permit knows of no vote that was handed back since its daemon ended.
    """
    if s.hold.permit is None:
        return frozenset()
    rest = set(s.group.ring_nodes).difference(lost)
    current = s.hold.permit.voters
    former = Voters(current.wholes)
    loses_majority = former.satisfied_by(s.group.ring_nodes) and not former.satisfied_by(rest)
    if current.satisfied_by(rest) and not loses_majority:
        return frozenset()
    return held_nodes(s).difference(lost)


def has_keeper_seen_vm_stop(s: MastershipScope, row: Placed) -> bool:
    """Return whether the keeper of the VM's node reports that the VM does not run."""
    return vm_name_tag(row.vm.name) in s.hold.report.drift_of(row.node).stopped


def may_vm_be_on(s: MastershipScope, row: Placed) -> bool:
    """Return whether the VM should run, or a user has started it while its node had no daemon."""
    if row.on or node_state_of(s, row.node) in (NodeState.MEMBER, NodeState.OFF):
        return row.on
    return vm_name_tag(row.vm.name) in s.hold.report.drift_of(row.node).changed and not has_keeper_seen_vm_stop(s, row)


def add_holds_to_status(s: MastershipScope, status: Status, now: Instant) -> None:
    """Add this node's hold, and mark the held nodes. No timeout runs for them."""
    if s.hold.announced:
        status["hold"] = _own_hold_state(s, now)
    held = held_nodes(s)
    for node in status["nodes"]:
        if node["id"] in held:
            node["held"] = True
    for debt in status["owed"]:
        if debt["node"] in held:
            debt.pop("proof_ms", None)
            debt.pop("limit_ms", None)


def _own_hold_state(s: MastershipScope, now: Instant) -> str:
    """Return a key of `text.hold_text.OWN`."""
    hold = s.hold
    if hold.is_valid_at(now):
        return "ready" if s.lease.is_valid(now) else "holds"
    if hold.permit is None or not hold.permit.granted:
        return "none"
    since = max(hold.granted_at, hold.report.until)
    return "unconfirmed" if now >= since + UNCONFIRMED_MS else "waits"
