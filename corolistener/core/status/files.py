"""What the core knows about corosync.conf: this node's file, and the file in force."""

from dataclasses import dataclass

from corolistener.core.model.config import Cluster, ConfigId, NodeEntry
from corolistener.core.status.scope import StatusScope


@dataclass(frozen=True, slots=True)
class Files:
    """The state of this node's corosync.conf and of the file in force.

    - `own`: this node's file.
    - `busy`: True if an action may be changing this node's file.
    - `running`: the version that corosync has loaded on this node.
    - `in_force`, `nodes`: the id and the nodelist of the file in force.
    - `agreed`: True if this node has formed a view, and so has agreed on a file with the other members.
    - `on_probation`: True if the last change was put on probation, during which the loss of a node causes a rollback.
    """

    own: Cluster
    busy: bool
    running: int
    in_force: ConfigId
    nodes: tuple[NodeEntry, ...]
    agreed: bool
    on_probation: bool

    def may_adopt_file(self, found: ConfigId) -> bool:
        """Return whether the daemon may adopt the corosync.conf that it found on disk.

        A hand-edited file is adopted only if corosync has already loaded it, or if the members have not agreed on a file yet.
        """
        return found == self.own.id or self.running == found.version != self.own.id.version or not self.agreed


def config_file_state(s: StatusScope) -> Files:
    """Return the state of the local corosync.conf and of the file in force."""
    own = s.local_file
    on_probation = s.changes.probation is not None
    return Files(own.cluster, own.busy, own.running, s.in_force.file, s.in_force.nodes, s.group.formed_once, on_probation)
