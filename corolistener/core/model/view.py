"""Membership: the ring of corosync, the group of our daemons, and the view that results from both."""

from dataclasses import dataclass
from typing import TYPE_CHECKING, NamedTuple

from corolistener.ids import NodeId

if TYPE_CHECKING:  # it would cost the keeper 1 MB
    from corolistener.core.model.config import NodeEntry


@dataclass(frozen=True, slots=True, order=True)
class RingId:
    """corosync's id of one ring: sequence number and representative. Only this id can match CPG events with quorum events.
    `seq` never decreases from one primary view to the next, because any two quorate rings share a node.
    """

    seq: int
    node: NodeId

    def __str__(self) -> str:
        return f"{self.node}.{self.seq}"


NO_RING = RingId(0, NodeId(0))


@dataclass(frozen=True, slots=True, order=True)
class Epoch:
    """A position in the history of primary views: the ring's sequence, and a count of the changes within that ring."""

    seq: int = 0
    step: int = 0

    def __str__(self) -> str:
        return f"{self.seq}.{self.step}"


class AbsenceKey(NamedTuple):
    """A node that stands aside declares itself absent again when the key changes."""

    ring: RingId
    epoch: Epoch


@dataclass(frozen=True, slots=True)
class Arrival:
    """When a daemon entered a ring: the ring's sequence number, and the Unix time on that node. Used only for display."""

    seq: int = 0
    wall_s: int = 0


@dataclass(frozen=True, slots=True)
class View:
    """The agreed membership of a ring.

    - `members`: the members in order of rank. The first is the candidate for master.
    - `nodes`: the nodelist.
    """

    ring: RingId
    quorate: bool
    members: tuple[NodeId, ...]
    nodes: tuple["NodeEntry", ...]
