"""The links between the nodes, and the nodes that can form a stable ring with these links."""

from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, field
from itertools import combinations

from corolistener.ids import Instant, NodeId, Ticket

Links = Mapping[NodeId, Collection[NodeId]]
"""Maps each node to the nodes that it reaches, by its own report. Nodes that sent no report are missing."""


@dataclass(slots=True)
class Connectivity:
    """The state of core/membership/connectivity.

    `links`: the last survey, while this node has no lease. `since`: since when the surveys have shown that this node must not
    be in the ring. `out`: this node has stopped its corosync for this reason. `stopped_at`: when it did so last. `stops`: the
    number of stops in a row.
    """

    links: dict[NodeId, tuple[NodeId, ...]] = field(default_factory=dict)
    since: Instant | None = None
    out: bool = False
    stopped_at: Instant | None = None
    stops: int = 0
    stopping: Ticket | None = None
    starting: Ticket | None = None
    retry_at: Instant = Instant(0)
    """The time of the next retry after a failed attempt to stop or start corosync."""


def hear(links: Links, one: NodeId, other: NodeId) -> bool:
    """Return whether the nodes hear each other. One report is enough: knet connects a link only if both directions work."""
    return other in links.get(one, ()) or one in links.get(other, ())


def lasting_ring(links: Links, ranked: Sequence[NodeId]) -> tuple[NodeId, ...]:
    """Return a stable ring: nodes that all hear each other, sorted. Equal links give the same ring on every node.

    Nodes that hear many others come first, then those with a high rank. This does not always find the largest ring.
    """
    nodes = {*links, *(node for heard in links.values() for node in heard)}
    places = {node: place for place, node in enumerate(ranked)}
    ring: list[NodeId] = []
    for node in sorted(nodes, key=lambda node: (-_heard(links, node, nodes), places.get(node, len(places)), node)):
        if all(hear(links, node, other) for other in ring):
            ring.append(node)
    return tuple(sorted(ring))


def _heard(links: Links, node: NodeId, nodes: Collection[NodeId]) -> int:
    return sum(hear(links, node, other) for other in nodes if other != node)


def broken_pairs(links: Links) -> list[tuple[NodeId, NodeId, NodeId]]:
    """Return (a, b, c) for all nodes a and b that do not hear each other although c, the lowest such node, hears both."""
    nodes = sorted({*links, *(node for heard in links.values() for node in heard)})
    found = []
    for one, other in combinations(nodes, 2):
        between = (each for each in nodes if hear(links, one, each) and hear(links, other, each))
        reported = one in links or other in links  # otherwise nothing is known about their link
        if reported and not hear(links, one, other) and (third := next(between, None)) is not None:
            found.append((one, other, third))
    return found
