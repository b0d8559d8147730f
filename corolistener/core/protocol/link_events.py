"""Events about the links of corosync."""

from dataclasses import dataclass

from corolistener.ids import NodeId


@dataclass(frozen=True, slots=True)
class Linked:
    """The nodes that this node waits for and to which a knet link is connected (sorted). So their corosync runs."""

    nodes: tuple[NodeId, ...]


@dataclass(frozen=True, slots=True)
class LinksSurveyed:
    """Which nodes each node hears, by its own report (sorted). Nodes that do not answer are missing.

    A node hears another if a knet link to it is connected. If corosync does not run here, this node hears those that answer.
    """

    links: tuple[tuple[NodeId, tuple[NodeId, ...]], ...]
