"""Conditions that can trigger a fault. Each function tests one condition, and returns a matching node or None.

A message "on the wire" has been sent, but corosync has not delivered it to any node yet, including the sender.
"""

from functools import partial

from corolistener.core.protocol.actions import InstallConfig
from corolistener.core.protocol.messages import Committed, Message, Offer, Stored, Verdict
from corolistener.core.state import State
from corolistener.ids import NodeId
from corolistener.sim.world.world import Predicate, World

LEASE_ENDING_MS = 400


def _responsive_states(world: World) -> dict[NodeId, State]:
    return {node: daemon.pump.core.state for node, daemon in world.daemons.items() if daemon.responsive}


def acting_master(world: World) -> NodeId | None:
    """Return the node that acts as master. If several nodes do, return the lowest node id."""
    return min((node for node, s in _responsive_states(world).items() if s.role.acting), default=None)


def _sender_condition_for(kind: type[Message]) -> Predicate:
    def find_sender(world: World) -> NodeId | None:
        when, node = world.sent.get(kind, (-1, NodeId(0)))
        return node if when == world.heap.now else None

    return find_sender


def _node_with_open_round(world: World) -> NodeId | None:
    return min((node for node, s in _responsive_states(world).items() if s.group.open), default=None)


def _master_without_service(world: World) -> NodeId | None:
    node = acting_master(world)
    return node if node is not None and not world.machines[node].service else None


def _node_starting_service(world: World) -> NodeId | None:
    starting = (
        node for node, s in _responsive_states(world).items() if s.duties.service.ticket is not None and s.duties.service.toward
    )
    return min(starting, default=None)


def _node_stopping_service(world: World) -> NodeId | None:
    stopping = (
        n for n, s in _responsive_states(world).items() if s.duties.service.ticket is not None and not s.duties.service.toward
    )
    return min(stopping, default=None)


def _master_near_lease_end(world: World) -> NodeId | None:
    for node, s in sorted(_responsive_states(world).items()):
        if s.role.acting and s.lease.ends is not None and 0 < s.lease.ends - world.clock(node) <= LEASE_ENDING_MS:
            return node
    return None


def _node_installing_conf(world: World) -> NodeId | None:
    """Return a node that is installing a new corosync.conf as part of a configuration transaction."""
    for node, daemon in sorted(world.daemons.items()):
        lane = daemon.pump.lanes.get("config")
        if daemon.responsive and lane is not None and isinstance(lane.running, InstallConfig):
            return node
    return None


def _node_writing_claim(marks: bool, world: World) -> NodeId | None:
    """Return a node that is writing the arbiter's ballot, or its mark."""
    for node, s in sorted(_responsive_states(world).items()):
        claim = s.arbiter.claim
        if claim is not None and s.arbiter.bid and s.arbiter.undecided and (claim.marked == claim.ballot) == marks:
            return node
    return None


def _node_erasing_mark(world: World) -> NodeId | None:
    """Return a node whose mark is erased, but not yet on the disk."""
    for node, s in sorted(_responsive_states(world).items()):
        own = s.disk.cells.get(node)
        claim = s.arbiter.claim
        if own is not None and own.claim is not None and own.claim.mark and claim is not None and not claim.mark:
            return node
    return None


CONDITIONS: dict[str, Predicate] = {
    "acting": acting_master,
    "commit-on-the-wire": _sender_condition_for(Committed),
    "installing": _node_installing_conf,
    "lease-ending": _master_near_lease_end,
    "no-service-yet": _master_without_service,
    "offer-on-the-wire": _sender_condition_for(Offer),
    "round-open": _node_with_open_round,
    "service-starting": _node_starting_service,
    "service-stopping": _node_stopping_service,
    "stored-on-the-wire": _sender_condition_for(Stored),
    "verdict-on-the-wire": _sender_condition_for(Verdict),
}
"""Maps the name of each condition to its predicate. In scenario files and random runs, this name follows the word `when`."""
ARBITER_CONDITIONS: dict[str, Predicate] = {
    "bidding": partial(_node_writing_claim, False),
    "marking": partial(_node_writing_claim, True),
    "erasing": _node_erasing_mark,
}
