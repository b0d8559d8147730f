"""Events about corosync's knet links."""

from dataclasses import dataclass

from corolistener.ids import NodeId


@dataclass(frozen=True, slots=True)
class Linked:
    """The nodes (sorted) that are in their startup grace period and have a connected knet link, so their corosync runs."""

    nodes: tuple[NodeId, ...]


@dataclass(frozen=True, slots=True)
class LinksSurveyed:
    """The result of a link survey: for each node that answered, the nodes that it reports as reachable (sorted).

    A node is reachable if a knet link to it is connected. While corosync does not run on this node, this node counts the nodes
    that answer the survey as reachable.
    """

    links: tuple[tuple[NodeId, tuple[NodeId, ...]], ...]
