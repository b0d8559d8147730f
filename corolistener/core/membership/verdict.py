"""May this side of the cluster act? The decision, `plan` and every view ask these functions.

The rooms keep the facts. `plan` passes the same facts, less the lost nodes. Each function is a table: its first match decides.

The side acts if no row matches. It waits for the reasons of `Wait`, and needs an operator for those of `Need`.

| reason | the side |
|---|---|
| `corosync` | has no corosync, or one with another file |
| `removed` | has this node, which the others have removed |
| `outdated` | has missed a recovery by an operator (safety rule 30) |
| `ring` | is forming a ring or a view |
| `outdated` | has too few votes, and knows that absent nodes have gone on without it |
| `ballot` | is a half that bids on the heartbeat disk |
| `no-vote` | is a half without the vote of the disk or the device |
| `too-few` | has less than half of the votes |
| `outdated` | has booted alone, and is a minority, or sees on the heartbeat disk that the others have gone on |
| `no-network` | has booted alone, and its public link is dead |
| `listening` | has booted alone |
| `not-joined` | is a half whose other nodes are listed, but have never joined |
| `state-disk` | cannot store the ledger |
| `incomplete` | is a half that may lack committed changes, or has too old a release |
| `outdated` | is a half whose other nodes may have gone on alone (safety rule 25) |
| `no-daemon` | owes its quorum to nodes on which only corosync runs |
| `link-dead` | is a half that spares the other, because its own public link is dead |
| `no-proof` | lacks a proof that neither a timeout nor a working agent will give |
| `proof` | lacks a proof that will come |
| `held` | must leave the VMs of a node without a daemon alone, because they run on |
"""

from collections.abc import Sequence
from dataclasses import dataclass
from enum import Enum

from corolistener.ids import Instant, NodeId

Nodes = tuple[NodeId, ...]


class Wait(Enum):
    """What ends by itself. The values are keys of `status`."""

    RING = "ring"
    BALLOT = "ballot"
    LISTENING = "listening"
    PROOF = "proof"


class Need(Enum):
    """What only an operator or the return of a node ends. The values are keys of `status`."""

    COROSYNC = "corosync"
    REMOVED = "removed"
    TOO_FEW = "too-few"
    NO_VOTE = "no-vote"
    OUTDATED = "outdated"
    NO_NETWORK = "no-network"
    NO_DAEMON = "no-daemon"
    NOT_JOINED = "not-joined"
    STATE_DISK = "state-disk"
    INCOMPLETE = "incomplete"
    LINK_DEAD = "link-dead"
    NO_PROOF = "no-proof"
    HELD = "held"


@dataclass(frozen=True, slots=True)
class Acts:
    """The side may act."""


@dataclass(frozen=True, slots=True)
class Waits:
    """`until`: a guess of the end; core/fencing/countdown has the limit. `nodes`: the absent nodes that the wait is about."""

    why: Wait
    until: Instant
    nodes: Nodes = ()


@dataclass(frozen=True, slots=True)
class NeedsOperator:
    """No time ends this state. `nodes`: the absent nodes that it is about."""

    why: Need
    nodes: Nodes = ()


Verdict = Acts | Waits | NeedsOperator
ACTS = Acts()


@dataclass(frozen=True, slots=True)
class Boot:
    """A side without a majority, all of whose nodes have booted. The others may have been recovered without it (rule 30).

    - `beaten`: the heartbeat disk shows that they have gone on.
    - `minority`: the side has less than half of the votes, and no operator has recovered it.
    - `heard_at`: when the side has listened for them long enough.
    """

    beaten: bool
    minority: bool
    link_dead: bool
    heard_at: Instant


@dataclass(frozen=True, slots=True, kw_only=True)
class Votes:
    """What decides the quorum.

    - `corosync`: corosync runs with this cluster's file.
    - `counted`: corosync has reported the votes of this ring, or will have at `counted_at`.
    - `enough`: the ring has a majority of all votes, or all nodes that are in sync.
    - `half`: the vote of the quorum device or the disk would make it enough.
    - `ballot_ends`: when the disk will have decided; None if the side does not bid.
    - `left_out`: absent nodes have gone on without this side, by a ledger or a recovery.
    """

    absent: Nodes
    enough: bool
    corosync: bool = True
    removed: bool = False
    missed_recovery: bool = False
    counted: bool = True
    counted_at: Instant = Instant(0)
    half: bool = False
    ballot_ends: Instant | None = None
    left_out: Nodes = ()
    boot: Boot | None = None


@dataclass(frozen=True, slots=True, kw_only=True)
class Members:
    """What decides whether the daemons of a quorate ring can change the ledger (safety rule 25).

    - `missing`: the absent nodes that are in sync.
    - `voted`: the daemons have the quorum without the nodes on which only corosync runs.
    - `stores`: the members that must store a change can do that.
    - `commits`: they are enough for a commit. If not, they are a half, and the other facts count.
    - `joined`: a missing node has been a member before.
    - `complete`: they have every committed change, and their release can go on alone.
    - `current`: they know that the missing nodes have not gone on alone.
    """

    missing: Nodes
    voted: bool
    stores: bool
    commits: bool
    joined: bool = True
    complete: bool = True
    current: bool = True


@dataclass(frozen=True, slots=True)
class Absence:
    """A lost node about which the side needs a proof.

    - `spared`: the side is a half whose own public link is dead (safety rule 41).
    - `proof_at`: when a timeout or the evidence will be a proof; None if never.
    - `agent_at`: when a fence agent may have answered; None if there is none, or it has failed.
    - `held`: its VMs run on without a daemon (safety rule 49).
    """

    node: NodeId
    spared: bool
    proof_at: Instant | None
    agent_at: Instant | None
    held: bool = False

    @property
    def due(self) -> Instant | None:
        return min((at for at in (self.proof_at, self.agent_at) if at is not None), default=None)


def judge_side(votes: Votes, members: Members, absences: Sequence[Absence], now: Instant) -> Verdict:
    """Return whether the side may run its own VMs, and take over those of the lost nodes."""
    for found in (judge_quorum(votes, now), judge_ledger(members), judge_proofs(absences)):
        if found != ACTS:
            return found
    return ACTS


def judge_quorum(votes: Votes, now: Instant) -> Verdict:
    """Return whether the side has a quorum, so that its nodes get leases and run their own VMs."""
    if not votes.corosync:
        return NeedsOperator(Need.COROSYNC)
    if votes.removed:
        return NeedsOperator(Need.REMOVED, votes.absent)
    if votes.missed_recovery:
        return NeedsOperator(Need.OUTDATED, votes.absent)
    if not votes.counted:
        return Waits(Wait.RING, votes.counted_at)
    if not votes.enough:
        return _judge_missing_votes(votes)
    if votes.boot is not None:
        return _judge_after_boot(votes.boot, votes.absent, now)
    return ACTS


def _judge_missing_votes(votes: Votes) -> Verdict:
    if votes.left_out:
        return NeedsOperator(Need.OUTDATED, votes.left_out)
    if votes.ballot_ends is not None:
        return Waits(Wait.BALLOT, votes.ballot_ends, votes.absent)
    if votes.half:
        return NeedsOperator(Need.NO_VOTE, votes.absent)
    return NeedsOperator(Need.TOO_FEW, votes.absent)


def _judge_after_boot(boot: Boot, absent: Nodes, now: Instant) -> Verdict:
    if boot.beaten or boot.minority:
        return NeedsOperator(Need.OUTDATED, absent)
    if boot.link_dead:
        return NeedsOperator(Need.NO_NETWORK, absent)
    if now < boot.heard_at:
        return Waits(Wait.LISTENING, boot.heard_at, absent)
    return ACTS


def judge_ledger(members: Members) -> Verdict:
    """Return whether the members can commit, or could as a half that has a proof about each missing node."""
    if not members.commits and not members.joined:
        return NeedsOperator(Need.NOT_JOINED, members.missing)
    if not members.stores:
        return NeedsOperator(Need.STATE_DISK, members.missing)
    if not members.commits and not members.complete:
        return NeedsOperator(Need.INCOMPLETE, members.missing)
    if not members.commits and not members.current:
        return NeedsOperator(Need.OUTDATED, members.missing)
    if not members.voted:
        return NeedsOperator(Need.NO_DAEMON, members.missing)
    return ACTS


def judge_proofs(absences: Sequence[Absence]) -> Verdict:
    """Return whether the side has the proofs that it needs, and when it will have the last of them."""
    held = tuple(each.node for each in absences if each.held)
    found = _judge_lost_nodes([each for each in absences if not each.held])
    if found == ACTS and held:
        return NeedsOperator(Need.HELD, held)
    return found


def _judge_lost_nodes(absences: Sequence[Absence]) -> Verdict:
    if spared := tuple(each.node for each in absences if each.spared):
        return NeedsOperator(Need.LINK_DEAD, spared)
    if endless := tuple(each.node for each in absences if each.due is None):
        return NeedsOperator(Need.NO_PROOF, endless)
    if dues := [each.due for each in absences if each.due is not None]:
        return Waits(Wait.PROOF, max(dues), tuple(each.node for each in absences))
    return ACTS
