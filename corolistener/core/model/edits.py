"""Changes of corosync.conf, requested by an operator (in a `Proposed` message) or by the master itself.

Every `Change` states its `level`, as in core/protocol/requests.
"""

from dataclasses import dataclass
from typing import ClassVar

from corolistener.core.model.levels import OLDEST_MEMBER
from corolistener.ids import NodeId


@dataclass(frozen=True, slots=True)
class PushText:
    """Replace the whole file. The new config_version must not be lower than the current one."""

    level: ClassVar[int] = OLDEST_MEMBER
    text: bytes


@dataclass(frozen=True, slots=True)
class RevertTo:
    """Restore the backup `corosync.conf.VERSION`, with a new config_version."""

    level: ClassVar[int] = OLDEST_MEMBER
    version: int


@dataclass(frozen=True, slots=True)
class AddNode:
    """Add a node to the nodelist. If `id` is 0, the node gets the lowest free id, starting at 2."""

    level: ClassVar[int] = OLDEST_MEMBER
    address: str
    id: NodeId = NodeId(0)
    name: str = ""
    priority: int = 0
    replication: bool | None = None


@dataclass(frozen=True, slots=True)
class AddNodes:
    """Add several nodes in one change, so that quorum is checked for all of them together."""

    level: ClassVar[int] = OLDEST_MEMBER
    nodes: tuple[AddNode, ...]


@dataclass(frozen=True, slots=True)
class EditNode:
    """Change those properties of a node that are not None."""

    level: ClassVar[int] = OLDEST_MEMBER
    id: NodeId
    name: str | None = None
    priority: int | None = None
    replication: bool | None = None


@dataclass(frozen=True, slots=True)
class RemoveNode:
    """Remove a node from the nodelist. The node must not be a member."""

    level: ClassVar[int] = OLDEST_MEMBER
    id: NodeId


@dataclass(frozen=True, slots=True)
class SetPriorities:
    """Change only priorities, as a takeover does."""

    level: ClassVar[int] = OLDEST_MEMBER
    priorities: tuple[tuple[NodeId, int], ...]


@dataclass(frozen=True, slots=True)
class BumpVersion:
    """Give the current file a new version, for example because two files had the same version."""

    level: ClassVar[int] = OLDEST_MEMBER


@dataclass(frozen=True, slots=True)
class SetArbiter:
    """Make the heartbeat disk the quorum device, or remove that device. Only the master asks for this, so it is no `Change`."""

    on: bool


Change = PushText | RevertTo | AddNode | AddNodes | EditNode | RemoveNode | SetPriorities | BumpVersion
