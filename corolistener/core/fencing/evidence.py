"""Stores observations about lost nodes, and decides when they prove that a node runs nothing.

Rules: safety.md, "The argument", 5.

When a node rejoins the view, all evidence about it is discarded. Each kind is kept separately, so a confirmation cannot replace
an earlier proof and delay a relocation.
"""

from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass, field

from corolistener.core.fencing.kinds import KINDS
from corolistener.core.model.config import ProofKind, Timing
from corolistener.core.model.rows import Known, Proven
from corolistener.ids import Instant, NodeId, Ticket


@dataclass(slots=True)
class Attempt:
    """The progress of fencing a node, valid for one boot id: the fence agent is running, has succeeded, or waits for a retry.

    - `done_at`: when the agent reported that the node is off.
    - `cancelled`: True if the agent was cancelled because its reason has ended.
    - `ordered`: True if an operator wants the node off, whatever the cluster needs.
    - `why`: why the last attempt failed; '' if no attempt has failed.
    """

    boot: str
    ticket: Ticket | None = None
    failures: int = 0
    retry_at: Instant = Instant(0)
    done_at: Instant | None = None
    cancelled: bool = False
    ordered: bool = False
    why: str = ""


@dataclass(slots=True)
class Awaited:
    """The wait for a node that no member has seen since the cluster started.

    - `since`: when the wait began.
    - `until`: the earliest time at which the awaited node may be fenced.
    - `alive`: True if the awaited node showed signs of life at the last check.
    """

    since: Instant
    until: Instant
    alive: bool = False


@dataclass(slots=True)
class ForeignHold:
    """The hold that a lost node may have (core/fencing/holds).

    - `lease_ms`: how long a renewal lasts there.
    - `since`: the last moment at which it may have been renewed. That moves on while the hold is `renewable`.
    - `in_ring`: the node is in this ring.
    - `judge_at`: when to ask whether the hold must end for a move that waits (core/fencing/hold_ending).
    - `evict_at`: when the node may be evicted.
    """

    lease_ms: int
    since: Instant
    in_ring: bool = False
    lapsed: bool = False
    judge_at: Instant | None = None
    evict_at: Instant = Instant(0)

    @property
    def renewable(self) -> bool:
        return self.in_ring and not self.lapsed


@dataclass(slots=True)
class Fencing:
    """The data that this node keeps about lost nodes.

    - `gone`: when each node became unreachable.
    - `alive`: the nodes whose daemon was running when the node was lost.
    - `grace_until`: until when fencing is delayed, because a node may be restarting corosync, or reports are on their way.
    - `evidence`: observations that may become a proof, by node and kind. Each kind is stored separately, because the settings
      may reject a newer observation's kind, or that kind may become valid only later.
    - `attempts`: this node's fencing attempts, by lost node.
    - `met`: the nodes that a member has seen since the cluster started, or since the last outage of its quorum.
    - `awaited`: the nodes that no member has seen yet (core/fencing/start_grace).
    - `linked`: the nodes to which a knet link is connected.
    """

    gone: dict[NodeId, Instant] = field(default_factory=dict)
    alive: set[NodeId] = field(default_factory=set)
    grace_until: dict[NodeId, Instant] = field(default_factory=dict)
    evidence: dict[NodeId, dict[ProofKind, Proven]] = field(default_factory=dict)
    attempts: dict[NodeId, Attempt] = field(default_factory=dict)
    met: frozenset[NodeId] = frozenset()
    awaited: dict[NodeId, Awaited] = field(default_factory=dict)
    linked: frozenset[NodeId] = frozenset()
    inquorate_since: Instant | None = None
    outage: bool = False
    """True if this node has had no quorum for more than a moment, and no lease since. Its Hello then omits `met`."""
    unsaid: bool = False
    """True if the members must learn of the outage, and this node has sent no Hello since."""
    requested: set[NodeId] = field(default_factory=set)
    """The lost nodes that an operator has asked to fence."""
    given_up: set[NodeId] = field(default_factory=set)
    """The nodes in `requested` for which no operator has asked: their hold ends for a move."""
    all_managed: set[NodeId] = field(default_factory=set)
    """The nodes whose last inventory had no unmanaged VM."""
    cleanup_awaited_since: dict[NodeId, Instant] = field(default_factory=dict)
    """Members with outdated instances, and the time at which the master began to wait for their cleanup."""
    spared_until: dict[NodeId, Instant] = field(default_factory=dict)
    """Until when only an operator may fence each node: after a manual reload of corosync, or an outage of the storage."""
    restarts_until: dict[NodeId, Instant] = field(default_factory=dict)
    """The same for each node that has announced a restart, until it is a member again."""
    futile: set[NodeId] = field(default_factory=set)
    """The lost nodes whose VMs no member could run, for lack of their storage."""
    tokens: dict[NodeId, str] = field(default_factory=dict)
    """For each lost node that this node has sent a poison request in its current absence: the request's token."""
    resets: dict[NodeId, tuple[str, Instant]] = field(default_factory=dict)
    """In xapi mode, the last token that each node has answered, and the time by which the node is then reset."""
    holds: dict[NodeId, ForeignHold] = field(default_factory=dict)
    """The nodes in `gone` whose row announces holds."""
    logged_held: set[NodeId] = field(default_factory=set)
    watches_since: dict[NodeId, Instant] = field(default_factory=dict)
    """When each member last began its timeouts anew, because it was new or had missed a view. Only countdowns read this."""

    @property
    def has_absence_records(self) -> bool:
        """True if any node is recorded as unreachable, or if there is evidence that a node is off."""
        return bool(self.gone or self.evidence or self.tokens)

    def on_hello_sent(self) -> None:
        """Record that this node has sent a Hello."""
        self.unsaid = False

    def record_evidence(self, seen: Proven) -> None:
        """Record evidence that a node runs nothing."""
        self.evidence.setdefault(seen.node, {})[seen.kind] = seen

    def evidence_about(self, node: NodeId, boot: str, accepted: tuple[ProofKind, ...]) -> list[Proven]:
        """Return the evidence that a node is off, limited to this boot id and to the accepted kinds of proof."""
        return [seen for seen in self.evidence.get(node, {}).values() if seen.boot == boot and seen.kind in accepted]

    def request_fence(self, node: NodeId) -> None:
        """Record an operator's request to fence this lost node."""
        self.requested.add(node)
        self.given_up.discard(node)
        if node in self.attempts:
            self.attempts[node].ordered = True

    def withdraw_request(self, node: NodeId) -> None:
        """Drop the request to fence this node. An agent that runs is not stopped."""
        self.requested.discard(node)
        self.given_up.discard(node)

    def delay_fencing(self, nodes: Iterable[NodeId], until: Instant) -> None:
        """Delay the fencing of these nodes, in case they are lost before `until`."""
        self.spared_until.update(dict.fromkeys(sorted(nodes), until))

    def drop_pending_retries(self) -> None:
        """Drop the pending fencing retries, because this node is not master. Running fence agents are not stopped."""
        self.attempts = {node: each for node, each in self.attempts.items() if each.ticket is not None}

    def record_linked_nodes(self, nodes: Iterable[NodeId]) -> None:
        """Record the nodes to which this node has a connected knet link."""
        self.linked = frozenset(nodes)

    def forget_absence(self, node: NodeId) -> None:
        """Delete all records about a node's absence, because the node has returned."""
        self.gone.pop(node, None)
        self.holds.pop(node, None)
        self.alive.discard(node)
        self.grace_until.pop(node, None)
        self.evidence.pop(node, None)
        self.tokens.pop(node, None)
        self.withdraw_request(node)
        if node in self.futile:
            self.futile.remove(node)
            del self.spared_until[node]
        self.awaited.pop(node, None)

    def forget_all_absences(self) -> None:
        """Discard all deadlines and evidence about lost nodes, so that the timeouts start again. This node was outside the
        view, and lost nodes may have returned unnoticed in that time."""
        self.gone.clear()
        self.holds.clear()
        self.alive.clear()
        self.grace_until.clear()
        self.evidence.clear()
        self.tokens.clear()
        self.awaited.clear()


@dataclass(frozen=True, slots=True, kw_only=True)
class Loss:
    """The facts from which the proofs about one lost node follow. core/fencing/schedule gathers them.

    - `since`: the time from which timeouts and delays count.
    - `alive`: the node's daemon was running when the node was lost.
    - `seen`: the accepted evidence about the node's latest known boot.
    - `exclusive`: the lost node cannot have a quorum too.
    - `no_timeout_before`: a timeout that expires earlier becomes a proof at this time.
    """

    known: Known
    since: Instant
    alive: bool
    seen: Sequence[Proven]
    accepted: tuple[ProofKind, ...]
    exclusive: bool
    no_timeout_before: Instant = Instant(0)


def becomes_proof_at(seen: Proven, loss: Loss) -> Instant:
    """Return the time from which the observation `seen` proves that the lost node runs nothing."""
    return Instant(loss.since + KINDS[seen.kind].evidence_delay_ms(loss.known))


def _expected_proofs(loss: Loss, timing: Timing) -> Iterator[tuple[Instant, Proven]]:
    """Yield the accepted proofs for the node's latest known boot, each with the time at which the proof becomes valid."""
    known = loss.known
    for seen in loss.seen:
        yield becomes_proof_at(seen, loss), seen
    if not loss.exclusive:
        return  # the lost node may have quorum too, so a timeout does not prove that it has stopped its VMs
    for kind, rules in KINDS.items():
        waits = rules.timeout_ms(known, timing)
        if kind in loss.accepted and waits is not None and (loss.alive or not rules.needs_daemon):
            expires_at = Instant(loss.since + waits)
            yield max(expires_at, loss.no_timeout_before), Proven(known.node, known.boot, kind)


def first_valid_proof(loss: Loss, timing: Timing, now: Instant) -> Proven | None:
    """Return the first currently valid proof that a lost node runs nothing, or None."""
    return next((found for at, found in _expected_proofs(loss, timing) if now >= at), None)


def earliest_proof_at(loss: Loss, timing: Timing) -> Instant | None:
    """Return the earliest time at which a lost node can be proven to run nothing; None if no proof is expected."""
    return min((at for at, _ in _expected_proofs(loss, timing)), default=None)
