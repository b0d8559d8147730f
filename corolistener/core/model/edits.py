"""Changes of corosync.conf that an operator or the master requests: the contents of `Proposed` and of a rewrite."""

from dataclasses import dataclass

from corolistener.ids import NodeId


@dataclass(frozen=True, slots=True)
class PushText:
    """Replace the whole file. The new config_version must not be lower than the current one."""

    text: bytes


@dataclass(frozen=True, slots=True)
class RevertTo:
    """Restore the kept file `corosync.conf.VERSION`, under a new version."""

    version: int


@dataclass(frozen=True, slots=True)
class AddNode:
    """Add a node to the nodelist. Id 0: the lowest free id from 2 is used."""

    address: str
    id: NodeId = NodeId(0)
    name: str = ""
    priority: int = 0
    replication: bool | None = None


@dataclass(frozen=True, slots=True)
class AddNodes:
    """Add several nodes in one change, so that quorum is checked for all of them together."""

    nodes: tuple[AddNode, ...]


@dataclass(frozen=True, slots=True)
class EditNode:
    """Change those properties of a node that are not None."""

    id: NodeId
    name: str | None = None
    priority: int | None = None
    replication: bool | None = None


@dataclass(frozen=True, slots=True)
class RemoveNode:
    """Remove a node from the nodelist. The node must not be a member."""

    id: NodeId


@dataclass(frozen=True, slots=True)
class SetPriorities:
    """Change only priorities, as a takeover does."""

    priorities: tuple[tuple[NodeId, int], ...]


@dataclass(frozen=True, slots=True)
class BumpVersion:
    """Give the current file a new version, for example because two files had the same version."""


Change = PushText | RevertTo | AddNode | AddNodes | EditNode | RemoveNode | SetPriorities | BumpVersion
