"""Events about corosync's knet links."""

from dataclasses import dataclass

from corolistener.ids import NodeId


@dataclass(frozen=True, slots=True)
class Linked:
    """Lists the nodes in their startup grace period that have a connected knet link (sorted), which shows
    that corosync runs."""

    nodes: tuple[NodeId, ...]


@dataclass(frozen=True, slots=True)
class LinksSurveyed:
    """The result of a link survey: for each node that answered, the nodes that it reports as reachable (sorted).

    A node is reachable if a knet link to it is connected. While corosync does not run on this node, this node counts the nodes
    that answer the survey as reachable.
    """

    links: tuple[tuple[NodeId, tuple[NodeId, ...]], ...]
