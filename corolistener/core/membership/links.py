"""The links between the nodes, and the nodes that can form a stable ring with these links."""

from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, field
from itertools import combinations

from corolistener.core.model.vm import Network
from corolistener.core.protocol.events import RingLinksChanged
from corolistener.ids import Instant, NodeId, Ticket

Links = Mapping[NodeId, Collection[NodeId]]
"""Maps each node to the nodes that it reports as reachable. Nodes that sent no report are omitted."""


@dataclass(slots=True)
class Connectivity:
    """The state of core/membership/connectivity, which stops corosync while this node prevents a stable ring.

    - `links`: the result of the last link survey. It is kept while this node has no lease, or prevents a stable ring.
    - `broken_at`: when the surveys began to show a missing link.
    - `since`: when the surveys began to show that this node prevents a stable ring.
    - `out`: True if this node has stopped its corosync for that reason.
    - `stopped_at`: when this node last stopped its corosync.
    - `stops`: the number of consecutive stops.
    """

    links: dict[NodeId, tuple[NodeId, ...]] = field(default_factory=dict)
    broken_at: Instant | None = None
    since: Instant | None = None
    out: bool = False
    stopped_at: Instant | None = None
    stops: int = 0
    stopping: Ticket | None = None
    starting: Ticket | None = None
    retry_at: Instant = Instant(0)
    """The time of the next retry after a failed attempt to stop or start corosync."""
    ring_links: RingLinksChanged = RingLinksChanged()
    """The redundant ring links of this node that are down."""


@dataclass(slots=True)
class Uplink:
    """The state of this node's public link (core/membership/uplink).

    - `back_at`: when it came back, while that matters.
    - `lost`, `networks`: the last reports about this node's devices and libvirt's networks. They outlast a loss of libvirt.
    """

    dead: bool = False
    back_at: Instant | None = None
    lost: tuple[tuple[str, str], ...] = ()
    networks: tuple[Network, ...] = ()


def reach_each_other(links: Links, one: NodeId, other: NodeId) -> bool:
    """Return whether two nodes reach each other. A report from either node is enough, because knet connects a link only if both
    directions work."""
    return other in links.get(one, ()) or one in links.get(other, ())


def find_stable_ring(links: Links, ranked: Sequence[NodeId]) -> tuple[NodeId, ...]:
    """Return a stable ring: nodes that all reach each other, sorted. Every node computes the same ring from the same links.

    The algorithm is greedy: it prefers nodes with many links, then nodes with a high rank. It can miss the largest ring.
    """
    nodes = {*links, *(node for heard in links.values() for node in heard)}
    places = {node: place for place, node in enumerate(ranked)}
    ring: list[NodeId] = []
    for node in sorted(nodes, key=lambda node: (-_count_reachable(links, node, nodes), places.get(node, len(places)), node)):
        if all(reach_each_other(links, node, other) for other in ring):
            ring.append(node)
    return tuple(sorted(ring))


def _count_reachable(links: Links, node: NodeId, nodes: Collection[NodeId]) -> int:
    return sum(reach_each_other(links, node, other) for other in nodes if other != node)


def find_broken_pairs(links: Links) -> list[tuple[NodeId, NodeId, NodeId]]:
    """Return (a, b, c) for each pair of nodes a and b that cannot reach each other, but both reach a third node c. If there are
    several such third nodes, c has the lowest id."""
    nodes = sorted({*links, *(node for heard in links.values() for node in heard)})
    found = []
    for one, other in combinations(nodes, 2):
        between = (each for each in nodes if reach_each_other(links, one, each) and reach_each_other(links, other, each))
        reported = one in links or other in links  # the state of a link is unknown if neither node sent a report
        if reported and not reach_each_other(links, one, other) and (third := next(between, None)) is not None:
            found.append((one, other, third))
    return found
