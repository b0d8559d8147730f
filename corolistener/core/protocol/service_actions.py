"""The long-running actions of lane `service`. Any other action in this lane cancels them."""

from dataclasses import dataclass

from corolistener.core.model.config import NodeEntry
from corolistener.core.model.rows import Placed
from corolistener.ids import Ticket


@dataclass(frozen=True, slots=True)
class FollowDatabase:
    """Make this node's PostgreSQL server a standby of the server at the address `primary`.

    This can take long if the data must be copied again, so any other action of lane `service` cancels this action. `name` is
    the name by which this node identifies itself to the primary.
    """

    ticket: Ticket
    primary: str
    name: str


@dataclass(frozen=True, slots=True)
class RelocateVms:
    """Run the hook `relocate` for these VMs, whose nodes are proven to be off. `nodes`: the members that may get VMs. The
    action may outlast the lease, because the hook starts no VM itself: it can only send requests."""

    ticket: Ticket
    vms: tuple[Placed, ...]
    nodes: tuple[NodeEntry, ...]


BackgroundAction = FollowDatabase | RelocateVms
