"""Events about corosync's knet links, and about reloads, which may cut them."""

from dataclasses import dataclass

from corolistener.ids import NodeId


@dataclass(frozen=True, slots=True)
class Linked:
    """The nodes (sorted) that are in their startup grace period and whose corosync runs, as a connected knet link shows."""

    nodes: tuple[NodeId, ...]


@dataclass(frozen=True, slots=True)
class LinksSurveyed:
    """The result of a link survey: for each node that answered, the nodes that it reports as reachable (sorted).

    A node is reachable if a knet link to it is connected. If the local corosync is stopped, every node that answers the survey
    counts as reachable from here.
    """

    links: tuple[tuple[NodeId, tuple[NodeId, ...]], ...]


@dataclass(frozen=True, slots=True)
class CorosyncReloaded:
    """corosync has read its file again, or has tried to. All nodes of the ring do this together, each with its own file."""
