"""The actions of lane `service` that may take long. Any other action of the lane cancels them."""

from dataclasses import dataclass

from corolistener.core.model.config import NodeEntry
from corolistener.core.model.rows import Placed
from corolistener.ids import Ticket


@dataclass(frozen=True, slots=True)
class FollowDatabase:
    """Make this node's PostgreSQL server a standby of the primary at this address. Any other action of lane `service` cancels
    this one, because it may take long: the data may need a new copy. `name`: this node's name, for the primary."""

    ticket: Ticket
    primary: str
    name: str


@dataclass(frozen=True, slots=True)
class RelocateVms:
    """Run the hook `relocate` for these VMs of nodes that are proven off. `nodes`: the members that may get VMs. The action is
    not limited by the lease, because the hook can only send requests."""

    ticket: Ticket
    vms: tuple[Placed, ...]
    nodes: tuple[NodeEntry, ...]


BackgroundAction = FollowDatabase | RelocateVms
