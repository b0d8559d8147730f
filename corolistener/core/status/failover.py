"""Whether the other members could take over from nodes that were lost now, for `corolistener plan` and `check`.

The votes, the commits and the proofs are judged by the functions that decide after a real loss.
"""

from dataclasses import dataclass, replace
from enum import Enum

from corolistener.core.disk import arbiter
from corolistener.core.fencing import evidence, proofs
from corolistener.core.ledger import replication, sync
from corolistener.core.mastership import election, mastership
from corolistener.core.model.config import ProofKind
from corolistener.core.model.levels import ALONE_SINCE
from corolistener.core.status.database import database_of
from corolistener.core.status.scope import StatusScope
from corolistener.ids import Instant, NodeId


class Lack(Enum):
    """What would keep the other members from taking over."""

    QUORUM = "no-quorum"
    DEVICE = "no-device"
    ARBITER = "no-arbiter"
    LEDGER = "no-ledger"
    LEVEL = "old-release"
    SYNC = "not-in-sync"
    AGENT = "no-agent"
    PROOF = "no-proof"
    STANDBY = "no-standby"


@dataclass(frozen=True, slots=True)
class Gap:
    """One obstacle to a failover, with the nodes that it is about."""

    why: Lack
    nodes: tuple[NodeId, ...] = ()


def survey(s: StatusScope) -> list[tuple[tuple[NodeId, ...], tuple[Gap, ...]]]:
    """Return the loss of each member with its gaps, and of both halves of an even number of members.

    VMs and the mastership move, so each node counts as having them if it can.
    """
    present = s.group.present
    if not s.quorate or not s.replica.open or len(present) < 2:
        return []
    middle = len(present) // 2
    halves = [present[:middle], present[middle:]] if middle > 1 and len(present) % 2 == 0 else []
    return [(lost, gaps(s, frozenset(lost), any_time=True)) for lost in (*((node,) for node in present), *halves)]


def keeps_quorum(s: StatusScope, lost: frozenset[NodeId]) -> bool:
    """Return whether the other members would have a quorum. The device's vote counts only if each of them has it."""
    rest, quorum = frozenset(s.group.present) - lost, s.quorum
    if s.arbitrated:
        return replace(quorum, left_out=arbiter.NOBODY if arbiter.unready(s) else arbiter.every(s) - rest).holds(rest)
    votes = _device_votes(s) if quorum.device or quorum.unserved else 0
    return replace(quorum, device=votes if rest.isdisjoint(quorum.unserved) else 0).holds(rest)


def gaps(s: StatusScope, lost: frozenset[NodeId], any_time: bool = False) -> tuple[Gap, ...]:
    """Return what would prevent or spoil the failover after the loss of these nodes. `any_time`: see `survey`."""
    rest = frozenset(s.group.present) - lost
    if not keeps_quorum(s, lost):
        helps = replace(s.quorum, device=_device_votes(s), left_out=None).holds(rest)
        if helps and s.arbitrated:
            return (Gap(Lack.ARBITER),)
        return (Gap(Lack.DEVICE, tuple(sorted(rest.intersection(s.quorum.unserved) or rest))) if helps else Gap(Lack.QUORUM),)
    awaited = {node for node in lost if _needs_proof(s, node, any_time)}
    if awaited and not replication.enough(s, rest):
        if gap := _against_half(s, rest):
            return (gap,)
        awaited = {*lost, *sync.missing(s)}
    heir = _heir(s, rest)
    unproven = tuple(sorted(node for node in awaited if not _provable(s, node, heir)))
    found = [Gap(Lack.PROOF if s.quorum.exclusive else Lack.AGENT, unproven)] if unproven else []
    return (*found, *_standbys(s, rest))


def _device_votes(s: StatusScope) -> int:
    return max(s.quorum.offered, s.local_file.cluster.device)


def _needs_proof(s: StatusScope, node: NodeId, any_time: bool) -> bool:
    """Return whether VMs or the service would wait for a proof about the node (core/mastership/possible_holders)."""
    peer = s.group.peers.get(node)
    hosts = any(row.on for row in s.replica.ledger.on(node)) or (any_time and peer is not None and peer.capacity is not None)
    serves = any_time or node in s.holders.possible
    return hosts or (serves and (s.config.serving.promotes or not s.quorum.exclusive))


def _against_half(s: StatusScope, rest: frozenset[NodeId]) -> Gap | None:
    """Return why members that are too few to commit could not go on alone even with proofs (core/fencing/alone)."""
    if not sync.halves(s) or not replication.told(s, rest):
        return Gap(Lack.LEDGER)
    old = tuple(node for node in s.group.present if s.group.peers[node].protocol < ALONE_SINCE)
    behind = tuple(sorted(node for node in rest if node in old or not sync.listed(s, node, s.group.peers[node].boot)))
    return None if not behind else Gap(Lack.LEVEL, old) if old else Gap(Lack.SYNC, behind)


def _heir(s: StatusScope, rest: frozenset[NodeId]) -> NodeId | None:
    """Return the member that would be master, and so run the fence agents."""
    if s.elected.master in rest:
        return s.elected.master
    return election.elect((each for each in mastership.candidates(s) if each.id in rest), s.in_force.file, s.elected.database)


def _provable(s: StatusScope, node: NodeId, heir: NodeId | None) -> bool:
    """Return whether a proof about the node would come without an operator. An earlier release does not report its agents."""
    accepted, fences = proofs.accepted(s, node), s.group.peers[heir].fences if heir is not None else ()
    if ProofKind.AGENT in accepted and node in (s.config.vms.agents if fences is None else fences):
        return True
    supposed = evidence.Fencing(gone={node: Instant(0)}, alive={node})
    due = evidence.proof_due(node, proofs.announced(s, node), supposed, accepted, s.quorum.exclusive, s.config.timing)
    return due is not None or s.replica.ledger.proven(node) is not None


def _standbys(s: StatusScope, rest: frozenset[NodeId]) -> list[Gap]:
    database = database_of(s)
    if database is None or not database.sync:
        return []
    return [Gap(Lack.STANDBY)] if sum(each.server.node in rest for each in database.replicas) <= database.sync else []
