"""Operator requests in progress, at the node that accepted them and at the master."""

from dataclasses import dataclass, field

from corolistener.core.protocol.events import AlarmAsked, ConfirmAsked, LedgerAsked
from corolistener.core.protocol.messages import RequestForwarded
from corolistener.core.protocol.open_requests import OpenRequests
from corolistener.ids import Instant, NodeId, Ticket

LedgerRequest = ConfirmAsked | AlarmAsked | LedgerAsked


@dataclass(frozen=True, slots=True)
class Uncommitted:
    """An operator request whose ledger change is not committed yet.

    `delay_ms`, for `fence --confirm`, is how long after the request the node counts as proven to run nothing.
    """

    event: LedgerRequest
    until: Instant
    delay_ms: int


@dataclass(slots=True)
class PendingRequests:
    """The operator requests in progress.

    - `asked`: the unanswered requests that were made at this node.
    - `queue`: the requests that this node must handle as master, with their senders.
    - `edits`: the changes of VM policies that this node is writing, with the sender and number of each request.
    """

    asked: OpenRequests = field(default_factory=lambda: OpenRequests("vm list"))
    queue: list[tuple[NodeId, RequestForwarded]] = field(default_factory=list)
    edits: dict[Ticket, tuple[NodeId, int]] = field(default_factory=dict)
    uncommitted: list[Uncommitted] = field(default_factory=list)
