"""Defines facts: notifications that membership and the election send to other packages. See `core/reactions` for handlers."""

from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field

from corolistener.core.membership.formation import Formed
from corolistener.ids import Instant, NodeId


@dataclass(frozen=True, slots=True)
class RingLeft:
    """This node has entered a new ring. The state agreed in the previous ring is not used until a new view is formed."""


@dataclass(frozen=True, slots=True)
class CorosyncGone:
    """corosync has exited or does not respond, so this node is not in a ring."""


@dataclass(frozen=True, slots=True)
class MessagesLost:
    """All messages of this node that were in flight are lost."""


@dataclass(frozen=True, slots=True)
class VotesChanged:
    """The votes of some nodes have changed, or the set of voting nodes has changed."""


@dataclass(frozen=True, slots=True)
class QuorumLost:
    """This node has no quorum. `had` is True if the node had quorum until now."""

    had: bool


@dataclass(frozen=True, slots=True)
class LeaseExpired:
    """This node has no lease. This fact may also be reported if the node had no lease before."""


@dataclass(frozen=True, slots=True)
class NodesLost:
    """Nodes have left the view without sending `Farewell`.

    - `alive`: the nodes whose daemon was in the view until the loss.
    - `pending`: the nodes whose daemon had left earlier, each with the time at which it left.
    """

    nodes: tuple[NodeId, ...]
    alive: frozenset[NodeId] = frozenset()
    pending: Mapping[NodeId, Instant] = field(default_factory=dict)


@dataclass(frozen=True, slots=True)
class RestartAnnounced:
    """A member's daemon has ended for a planned restart, of itself or of corosync."""

    node: NodeId


@dataclass(frozen=True, slots=True)
class NodeLeft:
    """A node has left gracefully."""

    node: NodeId


@dataclass(frozen=True, slots=True)
class ServiceReleased:
    """A node no longer runs the service: either the node reported this, or its daemon exited and its duties were released."""

    node: NodeId


@dataclass(frozen=True, slots=True)
class ViewFormed:
    """A new view was formed. All members have computed the same result."""

    formed: Formed


@dataclass(frozen=True, slots=True)
class PrimaryViewJoined:
    """This node has become a member of a quorate view. This fact is reported once per view."""


@dataclass(frozen=True, slots=True)
class HelloDue:
    """This node must send a Hello."""


@dataclass(frozen=True, slots=True)
class MasterChanged:
    """The master of the view has changed, or the view no longer has a master."""


Fact = (
    RingLeft
    | CorosyncGone
    | MessagesLost
    | VotesChanged
    | QuorumLost
    | LeaseExpired
    | NodesLost
    | RestartAnnounced
    | NodeLeft
    | ServiceReleased
    | ViewFormed
    | PrimaryViewJoined
    | HelloDue
    | MasterChanged
)
Facts = Iterator[Fact]
"""The return type of generators that yield facts. All reactions to a fact run before the generator continues. A function that
returns facts does nothing until the caller iterates over them, with `reactions.dispatch_facts` or `yield from`."""
