"""The master's side of a configuration transaction: one change of corosync.conf on all members.

prepare (compute the text) -> install (on the master's disk) -> offer -> wait until each member has stored the file or reported
a failure -> reload -> commit. An offer is withdrawn if no quorum stored it or if corosync refuses to reload. If a master dies
during a transaction, some members may already have the new file. The next master then completes the change.
"""

from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field, replace
from enum import Enum

from corolistener.core.configuration.local_file import LocalFile
from corolistener.core.model.config import Cluster, ConfigId, NodeEntry, Timing, node_display_name
from corolistener.core.model.edits import Change, SetArbiter
from corolistener.core.model.quorum import Quorum
from corolistener.core.protocol.actions import Multicast, PrepareConfig, ReloadConfig
from corolistener.core.protocol.events import Outcome, Result
from corolistener.core.protocol.log_codes import NoteCode
from corolistener.core.protocol.messages import Committed, Offer, Refused, Unstored, Withdrawn
from corolistener.core.protocol.outbox import Out, Owner
from corolistener.ids import Instant, NodeId, Ticket

RELOAD_TRIES = 3


class Cause(Enum):
    """Why corosync.conf is rewritten."""

    TAKEOVER = "takeover"
    PUSHED = "pushed"
    REVERTED = "reverted"
    NODE_ADDED = "node-added"
    NODE_EDITED = "node-edited"
    NODE_REMOVED = "node-removed"
    FOUND_NEWER = "found-newer"
    ARBITER = "arbiter"
    DIVERGED = "diverged"
    ROLLED_BACK = "rolled-back"
    RECOVERED = "recovered"


class Stage(Enum):
    """The step that the transaction has reached."""

    IDLE = "idle"
    PREPARING = "preparing"
    INSTALLING = "installing"
    OFFERED = "offered"
    RELOADING = "reloading"
    ENDING = "ending"
    """`Committed` or `Withdrawn` was sent, but is not delivered yet."""


@dataclass(frozen=True, slots=True)
class Request:
    """A requested change of corosync.conf, with its cause.

    `asked_by` is the node at which an operator requested the change, or 0 if the cluster started the change itself.
    """

    cause: Cause
    change: Change | SetArbiter | None
    asked_by: NodeId = NodeId(0)
    number: int = 0
    harmless: bool = False
    """True if the prepared file has the same ring settings as the file in force, or only lacks absent nodes."""
    named: tuple[NodeId, ...] = ()
    """The ids that a new node gets only if the operator asks for them."""

    @property
    def is_by_operator(self) -> bool:
        return self.asked_by != 0

    @property
    def may_cost_nodes(self) -> bool:
        """Whether this is an operator's change that may break the ring. Edits of name, priority or replication are harmless."""
        return self.is_by_operator and self.cause is not Cause.NODE_EDITED and not self.harmless


@dataclass(slots=True)
class Transaction:
    """The current transaction. Only one runs at a time; further operator requests wait in `queue`."""

    stage: Stage = Stage.IDLE
    here: str = ""
    """The name of this node. It appears in error messages for operators at other nodes."""
    request: Request | None = None
    base: ConfigId = ConfigId()
    cluster: Cluster | None = None
    ticket: Ticket | None = None
    asked: frozenset[NodeId] = frozenset()
    """The nodes that were members when the offer was made. The master waits for their replies."""
    refusals: dict[NodeId, str] = field(default_factory=dict)
    refused: bool = False
    """True if a member reported that its corosync would not start with the offered file. An operator's change is then
    withdrawn, even if a majority has stored the file."""
    deadline: Instant = Instant(0)
    reloads: int = 0
    failures: int = 0
    retry_at: Instant = Instant(0)
    queue: list[Request] = field(default_factory=list)

    @property
    def idle(self) -> bool:
        return self.stage is Stage.IDLE

    def begin(self, request: Request, agreed: ConfigId, version: int, members: tuple[NodeId, ...], here: str, out: Out) -> None:
        """Start a transaction: compute the text of `request.change` from the agreed file. `here`: the name of this node."""
        self.request = request
        self.base = agreed
        self.here = here
        self.stage = Stage.PREPARING
        self.ticket = out.new_ticket(Owner.TRANSACTION)
        assert request.change is not None
        out.emit(PrepareConfig(self.ticket, agreed, version, request.change, members, request.named))

    def roll_forward(
        self, cluster: Cluster, agreed: ConfigId, members: Iterable[NodeId], now: Instant, timing: Timing, out: Out
    ) -> None:
        """Offer a file that this node already has, because an earlier master died before the file came into force."""
        self.request = Request(Cause.FOUND_NEWER, None)
        self.base = agreed
        self.cluster = cluster
        self._send_offer(members, now, timing, out)

    def abandon(self) -> None:
        """Drop the transaction, because this node is no longer master. The new master completes the change."""
        self.stage = Stage.IDLE
        self.request = None
        self.cluster = None
        self.ticket = None
        self.queue.clear()

    def _send_offer(self, members: Iterable[NodeId], now: Instant, timing: Timing, out: Out) -> None:
        assert self.cluster is not None
        assert self.request is not None
        self.stage = Stage.OFFERED
        self.deadline = Instant(now + timing.transaction_ms)
        self.refusals = {}
        self.reloads = 0
        self.refused = False
        self.asked = frozenset(members)
        request = self.request
        cluster = self.cluster
        out.log(NoteCode.OFFERED, version=cluster.id.version, sha=cluster.id.sha256[:8], cause=request.cause.value)
        offer = Offer(cluster.id, self.base, request.cause.value, cluster.nodes, request.asked_by, request.number)
        out.emit(Multicast(replace(offer, harmless=request.harmless)))

    def on_file_not_stored(self, node: NodeId, message: Unstored) -> None:
        """Record that a member cannot store the offered file."""
        if self.stage is Stage.OFFERED and self.cluster is not None and message.config == self.cluster.id:
            self.refusals[node] = message.why or "unknown reason"
            self.refused = self.refused or message.refused

    def advance_stage(
        self, files: Mapping[NodeId, ConfigId], local_file: LocalFile, quorum: Quorum, now: Instant, timing: Timing, out: Out
    ) -> None:
        """Move the transaction to its next stage once the master has written the file, or the members have answered."""
        if self.stage is Stage.INSTALLING and not local_file.busy:
            self._on_install_ended(files, local_file, now, timing, out)
        if self.stage is Stage.ENDING and now >= self.deadline:
            self.stage = Stage.IDLE
            self.request = None
            self.cluster = None
        if self.stage is not Stage.OFFERED or self.cluster is None:
            return
        stored = {node for node, file in files.items() if file == self.cluster.id}
        if (self.asked & set(files)) - stored - set(self.refusals) and now < self.deadline:
            return
        if quorum.is_reached_by(stored) and not (self.refused and self.request is not None and self.request.is_by_operator):
            self.stage = Stage.RELOADING
            self.ticket = out.new_ticket(Owner.TRANSACTION)
            out.emit(ReloadConfig(self.ticket, self.cluster.id))
            return
        self._withdraw_offer(self._describe_shortfall(stored, len(files), self.cluster.nodes), now, timing, out)

    def _describe_shortfall(self, stored: set[NodeId], members: int, nodes: Iterable[NodeEntry]) -> str:
        """Return an error text: how many members stored the offered file, and why the other members did not."""
        whys = [f"{node_display_name(nodes, node)}: {why}" for node, why in sorted(self.refusals.items()) if node not in stored]
        return f"stored by {len(stored)} of {members} members ({'; '.join(whys) or 'no answer'})"

    def _on_install_ended(
        self, members: Iterable[NodeId], local_file: LocalFile, now: Instant, timing: Timing, out: Out
    ) -> None:
        if self.cluster is not None and local_file.file == self.cluster.id:
            self._send_offer(members, now, timing, out)
        else:
            operators = self.request is not None and self.request.is_by_operator
            self._abort_with_error(f"{self.here}: {local_file.why}" if operators else local_file.why, now, timing, out)

    def _withdraw_offer(self, why: str, now: Instant, timing: Timing, out: Out) -> None:
        assert self.cluster is not None
        assert self.request is not None
        request = self.request
        out.emit(Multicast(Withdrawn(self.cluster.id, self.base, why, request.asked_by, request.number)))
        self.stage = Stage.ENDING
        self.deadline = Instant(now + timing.transaction_ms)
        if not request.is_by_operator:
            self._schedule_retry(now, timing)

    def on_result_delivered(self, config: ConfigId) -> None:
        """End the transaction, because its commit or withdrawal was delivered."""
        if self.stage is Stage.ENDING and self.cluster is not None and self.cluster.id == config:
            self.stage = Stage.IDLE
            self.request = None
            self.cluster = None

    def _schedule_retry(self, now: Instant, timing: Timing) -> None:
        self.failures += 1
        self.retry_at = Instant(now + timing.retry_delay_ms(self.failures))

    def on_action_finished(
        self, ticket: Ticket, outcome: Outcome, local_file: LocalFile, now: Instant, timing: Timing, out: Out
    ) -> bool:
        """Process the outcome of an action. Return False if the transaction did not start the action."""
        if ticket != self.ticket:
            return False
        self.ticket = None
        if self.stage is Stage.RELOADING:
            self._on_reload_finished(outcome, now, timing, out)
        elif outcome.result is not Result.DONE or outcome.cluster is None or local_file.busy:
            self._abort_with_error(outcome.why or outcome.result.value, now, timing, out)
        else:
            self.cluster = outcome.cluster
            self.stage = Stage.INSTALLING
            self.request = self.request and replace(self.request, harmless=("ring", "same") in outcome.facts)
            local_file.start_install(outcome.cluster.id, outcome.text, out)
        return True

    def _abort_with_error(self, why: str, now: Instant, timing: Timing, out: Out) -> None:
        request, self.request, self.cluster, self.stage = self.request, None, None, Stage.IDLE
        assert request is not None
        if request.is_by_operator:
            out.emit(Multicast(Refused(request.asked_by, request.number, "refused", why)))
            return
        self._schedule_retry(now, timing)
        out.log(NoteCode.EFFECT_FAILED, action=request.cause.value, why=why, again_ms=self.retry_at - now)

    def _on_reload_finished(self, outcome: Outcome, now: Instant, timing: Timing, out: Out) -> None:
        assert self.cluster is not None
        assert self.request is not None
        self.reloads += 1
        done = outcome.result is Result.DONE
        if not done and self.reloads < RELOAD_TRIES and outcome.result is not Result.FAILED:
            self.ticket = out.new_ticket(Owner.TRANSACTION)
            out.emit(ReloadConfig(self.ticket, self.cluster.id))
            return
        if not done:
            self._withdraw_offer(f"corosync did not reload: {outcome.why or outcome.result.value}", now, timing, out)
            return
        request = self.request
        cluster = self.cluster
        self.stage = Stage.ENDING
        self.deadline = Instant(now + timing.transaction_ms)
        self.failures = 0
        watched = request.may_cost_nodes
        out.emit(Multicast(Committed(cluster.id, self.base, cluster.nodes, watched, request.asked_by, request.number)))
