"""The state of one node's virtual corosync process. sim/corosync/totem connects these processes."""

from collections import deque
from dataclasses import dataclass, field

from corolistener.core.protocol.events import VotesCounted
from corolistener.ids import NodeId
from corolistener.sim.corosync.rings import Item, Process, Ring
from corolistener.sim.corosync.votequorum import Counting, FileRead


@dataclass(slots=True)
class Corosync:
    """The corosync process of one node. Its client is the node's daemon."""

    ring: Ring
    votes: Counting  # the votequorum state, including the currently loaded corosync.conf
    processes: set[Process] = field(default_factory=set)
    """The processes in the group."""
    outbox: deque[Item] = field(default_factory=deque)
    joined: bool = False  # True once the client has received the event for its own join
    life: int = 0  # incremented whenever a client disconnects
    pid: int = 0
    """The process id of this corosync's client."""
    deliver_due: int = 0
    batch: list[None] | None = None
    """A counter of the messages, joins and leaves that are delivered together at `deliver_due`. The count is the length of the
    list. A list is used instead of an int, so that the scheduled callback sees later additions."""
    news_due: int = 0
    news: int = 0
    alone: bool = True  # True if this corosync has been alone in its ring since it started
    frozen: bool = False
    told: VotesCounted | None = None

    @property
    def group(self) -> set[NodeId]:
        return {node for node, _ in self.processes}

    @property
    def file(self) -> FileRead:
        return self.votes.file
