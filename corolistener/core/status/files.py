"""What the core knows about corosync.conf: this node's file, and the file in force."""

from dataclasses import dataclass

from corolistener.core.model.config import Cluster, ConfigId, NodeEntry
from corolistener.core.status.scope import StatusScope


@dataclass(frozen=True, slots=True)
class Files:
    """`own`: this node's file. `busy`: an action may be changing it. `running`: the version that corosync runs here.

    `in_force`, `nodes`: the file in force and its nodelist. `agreed`: this node has agreed on a file with others.
    `on_probation`: the last change was one that the loss of a node rolls back.
    """

    own: Cluster
    busy: bool
    running: int
    in_force: ConfigId
    nodes: tuple[NodeEntry, ...]
    agreed: bool
    on_probation: bool

    def accepts(self, found: ConfigId) -> bool:
        """Return whether a file on the disk may become this node's file. An edit by hand may only if corosync already runs it,
        or if there is no agreed file yet."""
        return found == self.own.id or self.running == found.version != self.own.id.version or not self.agreed


def files_of(s: StatusScope) -> Files:
    """Return the state of the files."""
    own, on_probation = s.local_file, s.changes.probation is not None
    return Files(own.cluster, own.busy, own.running, s.in_force.file, s.in_force.nodes, s.group.formed_once, on_probation)
