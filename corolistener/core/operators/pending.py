"""Operator requests in progress, at the node that accepted them and at the master."""

from dataclasses import dataclass, field

from corolistener.core.model.rows import Placed, Version
from corolistener.core.protocol.events import AlarmAsked, ConfirmAsked, LedgerAsked, RecoveryAsked
from corolistener.core.protocol.messages import Granted, RequestForwarded
from corolistener.core.protocol.open_requests import OpenRequests
from corolistener.core.protocol.requests import FollowedRequest, VmRequest
from corolistener.ids import Instant, NodeId, Ticket, VmName

LedgerRequest = ConfirmAsked | AlarmAsked | LedgerAsked | RecoveryAsked


class Refusal(Exception):
    """Raised only within this room to refuse an operator request. `code` is stable between versions; the text may change."""

    def __init__(self, code: str, why: str) -> None:
        self.code = code
        self.why = why
        super().__init__(why)


@dataclass(frozen=True, slots=True)
class Uncommitted:
    """An operator request whose ledger change is not committed yet.

    `delay_ms`, for `fence --confirm`, is how long after the request the node counts as proven to run nothing.
    """

    event: LedgerRequest
    until: Instant
    delay_ms: int


@dataclass(frozen=True, slots=True)
class Objection:
    """Why a request conflicts with `[vms] tolerate`. `binding`: the request is refused, unless the operator overrides that.

    `caused`: the guarantee holds without the request.
    """

    why: str
    binding: bool
    caused: bool = False


@dataclass(slots=True)
class Followed:
    """A request whose operator waits for the result, at most until `until` (core/operators/results).

    - `granted_at`: the version of the ledger when the request was granted; None before that.
    - `accepted`: True once the operator knows of the grant.
    - `where`, `before`: the node that the grant named, and the VM's row at that time.
    - `was_on`, `ran`: True if the VM may have been running at that time, and if it certainly was.
    - `forced`: True if its node has cut its power since.
    - `unheeded`: why its node has given the guest's shutdown up, or ''.
    - `stranded`: True if the VM's storage had failed on its node. A move may then include a fence of that node.
    - `moving`: the moves in progress, each with its target and the error that the source has reported.
    - `failures`: for each VM, the reasons of the moves that have failed since the grant.
    - `final`: the VMs whose move would fail with any target.
    - `targets`: for `balance`, the node on which each VM of the agenda should end.
    - `done_at`: the version of the ledger in which the goal was reached.
    - `stale_until`: until this time, a report may be older than the request, or an obstacle may pass; None afterwards.
    - `obstacles`: for `drain`, why VMs cannot migrate. An obstacle is left out while the drain waits for its VM anyway.
    """

    request: FollowedRequest
    until: Instant
    granted_at: Version | None = None
    accepted: bool = False
    where: NodeId = NodeId(0)
    before: Placed | None = None
    was_on: bool = False
    ran: bool = False
    forced: bool = False
    unheeded: str = ""
    stranded: bool = False
    moving: dict[VmName, tuple[NodeId, str]] = field(default_factory=dict)
    failures: dict[VmName, list[str]] = field(default_factory=dict)
    final: set[VmName] = field(default_factory=set)
    targets: dict[VmName, NodeId] = field(default_factory=dict)
    done_at: Version | None = None
    stale_until: Instant | None = None
    obstacles: set[str] = field(default_factory=set)


@dataclass(slots=True)
class Unconfirmed:
    """A request whose grant is passed on only when the ledger has committed it (core/operators/grants).

    `grant` is None until it has arrived. `at` and `before` are the ledger's version and the VM's row at that time.
    `applied` is True once this node's ledger has shown the change.
    """

    request: VmRequest
    grant: Granted | None = None
    at: Version = Version()
    before: Placed | None = None
    applied: bool = False


@dataclass(slots=True)
class PendingRequests:
    """The operator requests in progress.

    - `asked`: the unanswered requests that were made at this node.
    - `followed`: the requests of this node that are answered only when their work has ended, by number.
    - `unconfirmed`: the requests of this node whose grant waits for a commit, by number.
    - `queue`: the requests that this node must handle as master, with their senders.
    - `held`: when to refuse each queued request that waits for a newer report, by sender and number.
    - `queued_at`: when each queued request has arrived, by sender and number.
    - `edits`: the changes of VM policies that this node is writing, with the sender and number of each request.
    """

    asked: OpenRequests = field(default_factory=lambda: OpenRequests("vm list"))
    followed: dict[int, Followed] = field(default_factory=dict)
    unconfirmed: dict[int, Unconfirmed] = field(default_factory=dict)
    queue: list[tuple[NodeId, RequestForwarded]] = field(default_factory=list)
    held: dict[tuple[NodeId, int], Instant] = field(default_factory=dict)
    queued_at: dict[tuple[NodeId, int], Instant] = field(default_factory=dict)
    edits: dict[Ticket, tuple[NodeId, int]] = field(default_factory=dict)
    uncommitted: list[Uncommitted] = field(default_factory=list)

    def discard_queue(self) -> None:
        self.queue.clear()
        self.held.clear()
        self.queued_at.clear()
