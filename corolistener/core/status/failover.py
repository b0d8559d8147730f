"""Whether the other members could take over from nodes that were lost now, for `corolistener plan` and `check`.

The votes, the commits and the proofs are judged by core/membership/verdict, which also decides after a real loss.
"""

from collections import defaultdict
from collections.abc import Callable, Collection, Hashable, Iterable, Iterator, Sequence, Set
from dataclasses import dataclass, replace
from enum import Enum

from corolistener.answers.status import Database
from corolistener.answers.vms import Gap, Loss
from corolistener.core.disk import arbiter
from corolistener.core.fencing import proofs, side, side_text
from corolistener.core.hold.hold_status import holds_endangered_by_loss
from corolistener.core.ledger import replication, state_disk, sync, witnesses
from corolistener.core.mastership import database_hosts, election, mastership
from corolistener.core.mastership.replicas import LAGGING, REPLAY_LAGGING
from corolistener.core.membership import uplink, verdict
from corolistener.core.membership.verdict import Absence, Members, Need, NeedsOperator, Verdict, Votes
from corolistener.core.mirrors import dependencies, mirror_state
from corolistener.core.model import arming, databases, needs
from corolistener.core.model.config import UNTIL_BOOT, ProofKind
from corolistener.core.model.vm import Vm
from corolistener.core.status import findings
from corolistener.core.status.database import database_status
from corolistener.core.status.scope import StatusScope
from corolistener.errors import RequestRefused
from corolistener.ids import NodeId

WORK_MOST = 2000
"""The limit of `find_bearable_losses`: the number of losses that it judges, times the number of members."""
FOLLOWING = (databases.PRIMARY, databases.STREAMING, databases.PAUSED, databases.UNKNOWN, LAGGING, REPLAY_LAGGING)
"""The states of a server that could take the database over. Another hook reports no state."""
Judge = Callable[[StatusScope, frozenset[NodeId], bool], list[Gap]]
"""`gaps` or `basic_gaps`."""


class Lack(Enum):
    """What would keep the other members from taking over."""

    DISARMED = "disarmed"
    NODES = "no-node-left"
    QUORUM = "no-quorum"
    DEVICE = "no-device"
    ARBITER = "no-arbiter"
    LEDGER = "no-ledger"
    STATE_DISK = "state-disk"
    SYNC = "not-in-sync"
    LINK = "link-dead"
    AGENT = "no-agent"
    PROOF = "no-proof"
    REPLICA = "no-replica"
    STANDBY = "no-standby"
    PANIC = "panic"
    MASTER = "no-master"
    STREAM = "not-streaming"
    LOCKS = "image-locks"
    DEFINITION = "no-definition"
    FINDING = "finding"
    HOLD = "hold-ends"
    MIRROR = "mirror-behind"
    UNKNOWN = "not-known-yet"


def _make_gap(why: Lack, nodes: Iterable[NodeId] = ()) -> Gap:
    return {"why": why.value, "nodes": sorted(nodes)}


@dataclass(frozen=True, slots=True)
class Bearable:
    """Any `losses` members can be lost without a gap. `lost` is a larger loss with its `gaps`, or () if none was found."""

    losses: int
    lost: tuple[NodeId, ...] = ()
    gaps: tuple[Gap, ...] = ()


def refuse_without_ledger(s: StatusScope) -> None:
    """Raise RequestRefused unless this node has a quorum and an open ledger."""
    if why := why_ledger_is_unusable(s):
        raise RequestRefused("no-quorum", f"nothing can be planned now: {why}")


def why_ledger_is_unusable(s: StatusScope) -> str:
    """Return why this node has no current ledger, and what ends that; '' if it has a quorum and an open ledger."""
    if not s.quorate:
        return "this node has no quorum; `corolistener status` says what is missing"
    if s.replica.open:
        return ""
    if why := side_text.why_cannot_go_on_alone(s, s.pace.last_step):
        return f"{why}; `corolistener status` shows what the cluster waits for"
    if why := why_ledger_waits(s):
        return f"the ledger is not open: {why}; `corolistener status` names the way out"
    return "the membership has just changed, and the members are still agreeing on it; ask again in a few seconds"


def why_ledger_waits(s: StatusScope) -> str:
    """Return why the ledger stays closed although the members are enough to commit, or ''."""
    settled = s.quorate and s.group.settled and s.group.present
    if not settled or s.replica.open or replication.is_quorate_but_cannot_commit(s):
        return ""
    return witnesses.why_ledger_must_stay_closed(s, replication.can_commit, replication.intersects_every_quorum)


def find_bearable_losses(s: StatusScope, most: int, judge: Judge) -> Bearable:
    """Return how many members, up to `most`, can be lost. A later loss is judged together with the earlier ones."""
    left = WORK_MOST // max(1, len(s.group.present))
    kinds = _group_interchangeable_members(s)
    for count in range(1, most + 1):
        for lost in _distinct_loss_sets(kinds, count):
            if (left := left - 1) < 0:
                return Bearable(count - 1)
            if found := judge(s, frozenset(lost), True):
                return Bearable(count - 1, tuple(sorted(lost)), tuple(found))
    return Bearable(most)


def _provability_by_node(s: StatusScope) -> dict[NodeId, bool] | None:
    """Return for each node whether a proof about it would come; None if that depends on which member is master."""
    sure = {node: _is_provable_without_agent(s, node) for node in (*s.group.present, *sync.absent_in_sync_nodes(s))}
    by_agent = [node for node in sure if not sure[node] and ProofKind.AGENT in proofs.accepted_kinds(s, node)]
    for node in by_agent:
        able = {node in side.nodes_fenceable_by(s, heir) for heir in s.group.present if heir != node}
        if len(able) > 1:
            return None
        sure[node] = True in able
    return sure


def _group_interchangeable_members(s: StatusScope) -> list[list[NodeId]]:
    """Group the members that `gaps` cannot tell apart."""
    present = s.group.present
    quorum = s.quorum
    database = database_status(s)
    sure = _provability_by_node(s)
    if sure is None:
        return [[each] for each in present]
    replicas = {each["node"] for each in database["replicas"]} if database is not None else set()
    eligible = {
        each.id
        for each in mastership.election_candidates(s)
        if election.elect_master([each], s.in_force.file, mastership.must_prefer_replicas(s))
    }
    sets = (frozenset(replicas), frozenset(eligible), frozenset(quorum.unserved), *quorum.without, *sync.joint_voter_sets(s))
    sets += (
        frozenset(state_disk.unwritable_members(s)),
        _members_with_replica(s),
        _members_fit_to_serve(s),
        _broken_standbys(database),
    )
    sets += (frozenset(node for node in present if s.group.peers[node].health.uplinks),)
    sets += tuple({frozenset({node}) for row in s.mirrors.rows.values() for node in row.hosts})
    votes = (quorum.votes, *(dict(whole.votes) for whole in quorum.wholes))
    kinds = defaultdict[Hashable, list[NodeId]](list)
    for node in present:
        peer = s.group.peers[node]
        alone = sync.is_boot_in_sync(s, node, peer.boot)
        counted = *(node in each for each in sets), *(each.get(node) for each in votes)
        kinds[sure[node], _needs_proof(s, node, any_time=True), alone, counted].append(node)
    return list(kinds.values())


def _distinct_loss_sets(kinds: Sequence[list[NodeId]], count: int) -> Iterator[tuple[NodeId, ...]]:
    """Yield one set of `count` members for each way to take them from these groups."""
    if not count:
        yield ()
        return
    for at, kind in enumerate(kinds):
        for taken in range(min(count, len(kind)), 0, -1):
            yield from ((*kind[:taken], *rest) for rest in _distinct_loss_sets(kinds[at + 1 :], count - taken))


def survey_losses(s: StatusScope) -> list[Loss]:
    """Return the loss of each member with its gaps, and of both halves of an even number of members.

    VMs and the mastership move, so each node counts as having them if it can.
    """
    present = s.group.present
    if not s.quorate or not s.replica.open or len(present) < 2:
        return []
    middle = len(present) // 2
    halves = [present[:middle], present[middle:]] if middle > 1 and len(present) % 2 == 0 else []
    losses = (*((node,) for node in present), *halves)
    return [{"lose": list(lost), "gaps": gaps_after_loss(s, frozenset(lost), any_time=True)} for lost in losses]


def keeps_quorum_without(s: StatusScope, lost: frozenset[NodeId]) -> bool:
    """Return whether the other members would have a quorum. The device's vote counts only if each of them has it."""
    rest = frozenset(s.group.present) - lost
    quorum = s.quorum
    if s.arbitrated:
        return replace(
            quorum, left_out=arbiter.NOBODY if arbiter.why_not_ready_for_split(s) else arbiter.all_voters(s) - rest
        ).is_reached_by(rest)
    votes = _device_votes(s) if quorum.device or quorum.unserved else 0
    return replace(quorum, device=votes if rest.isdisjoint(quorum.unserved) else 0).is_reached_by(rest)


def gaps_after_loss(s: StatusScope, lost: frozenset[NodeId], any_time: bool = False) -> list[Gap]:
    """Return what would prevent or spoil the failover after the loss of these nodes. `any_time`: see `survey_losses`."""
    return _cluster_gaps(s, lost, any_time) + mirror_gaps(s, lost)


def gaps_after_shutdown(s: StatusScope, node: NodeId) -> list[Gap]:
    """Return what the other nodes would lack after a clean shutdown of this member. That needs no proof, and ends its locks."""
    lost = frozenset({node})
    if not s.quorate or not s.replica.open:
        return [_make_gap(Lack.UNKNOWN, lost)]
    if len(s.group.present) == 1:
        return []
    if not keeps_quorum_without(s, lost):  # a harmless gap would hide this one
        return [_make_gap(Lack.QUORUM)]
    harmless = {each.value for each in (Lack.AGENT, Lack.PROOF, Lack.LINK, Lack.LOCKS, Lack.DISARMED, Lack.PANIC)}
    return [each for each in hold_gaps(s, lost) + gaps_after_loss(s, lost) if each["why"] not in harmless]


def mirror_gaps(s: StatusScope, lost: frozenset[NodeId]) -> list[Gap]:
    """Return a gap if a VM would be left without a current copy of a mirror, wherever that VM runs."""
    needed = set[NodeId]()
    awaited = set[NodeId]()
    for row, _ in dependencies.mirrors_in_use(s):
        rest = set(row.hosts) - lost
        if lost.isdisjoint(row.hosts) or any(mirror_state.is_copy_current(s, row, node) for node in rest):
            continue
        if any(dependencies.may_count_after_report(s, row, node) for node in rest):
            awaited |= rest
        else:
            needed.update(node for node in row.hosts if node in lost and not row.excludes_copy_on(node))
    if needed:
        return [_make_gap(Lack.MIRROR, needed)]
    return [_make_gap(Lack.UNKNOWN, awaited)] if awaited else []


def _cluster_gaps(s: StatusScope, lost: frozenset[NodeId], any_time: bool) -> list[Gap]:
    found = basic_gaps(s, lost, any_time)
    rest = frozenset(s.group.present) - lost
    if found:
        return found
    if s.replica.ledger.panic is not None:
        return [_make_gap(Lack.PANIC)]
    if (any_time or s.elected.master not in rest) and _election_winner(s, rest) not in _members_fit_to_serve(s):
        return [_make_gap(Lack.MASTER, rest)]
    # even if the ledger has not recorded a database yet
    if s.config.serving.promotes and rest.isdisjoint(_members_with_replica(s)):
        return [_make_gap(Lack.REPLICA)]
    database = database_status(s)
    if database is not None and (broken := rest & _broken_standbys(database)):
        working = sum(each["node"] in rest - broken for each in database["replicas"])
        return [_make_gap(Lack.STREAM, broken)] if working <= database["synchronous"] else []
    return []


def _broken_standbys(database: Database | None) -> frozenset[NodeId]:
    """Return the nodes whose server is known not to receive the WAL of the primary."""
    servers = database["replicas"] if database is not None and database["primary"] is not None else ()
    return frozenset(NodeId(each["node"]) for each in servers if each["state"] not in FOLLOWING)


def basic_gaps(s: StatusScope, lost: frozenset[NodeId], any_time: bool = False) -> list[Gap]:
    """Return the gaps in votes, proofs and replicas. The others do not keep `[vms] tolerate` from guarding the room for VMs."""
    rest = frozenset(s.group.present) - lost
    if arming.disarm_order_of(s.replica.ledger.panic) is not None:
        return [_make_gap(Lack.DISARMED)]
    if all(entry.id in lost for entry in s.in_force.nodes):  # no vote, proof or device could help
        return [_make_gap(Lack.NODES)]
    found = verdict_after_loss(s, lost, any_time)
    if not isinstance(found, NeedsOperator):
        return _standby_gaps(s, rest)
    gap = _gap_for_verdict(s, found, rest)
    return [gap, *_standby_gaps(s, rest)] if found.why is Need.NO_PROOF else [gap]


def verdict_after_loss(s: StatusScope, lost: frozenset[NodeId], any_time: bool) -> Verdict:
    """Return the verdict that the other members would have after the loss of these nodes."""
    rest = frozenset(s.group.present) - lost
    awaited = {node for node in lost if _needs_proof(s, node, any_time)}
    commits = bool(awaited or dependencies.vms_stalled_by_loss(s, lost))
    half = commits and not replication.can_commit(s, rest)
    if half:
        awaited = {*lost, *sync.absent_in_sync_nodes(s)}
    absent = tuple(sorted(awaited))
    unwritable = rest.intersection(state_disk.unwritable_members(s))
    votes = Votes(absent=absent, enough=keeps_quorum_without(s, lost), half=_would_device_give_quorum(s, rest))
    members = Members(
        missing=absent,
        voted=True,
        stores=not (commits and unwritable) or replication.can_commit(s, rest - unwritable),
        commits=not half,
        complete=not half or (sync.can_half_be_quorate(s) and replication.intersects_every_quorum(s, rest)),
        current=not half or not _members_not_known_in_sync(s, rest),
    )
    return verdict.judge_side(votes, members, _unproven_absences(s, absent, _next_master(s, rest), half), s.pace.last_step)


def _unproven_absences(s: StatusScope, nodes: Iterable[NodeId], heir: NodeId | None, half: bool) -> list[Absence]:
    """Return the facts about those nodes that have no proof. A half with a dead public link needs the disk's vote."""
    peer = s.group.peers[heir] if heir is not None else None
    spared = (
        half and not s.arbitrated and peer is not None and uplink.is_public_link_dead(s, peer.health.uplinks, peer.networks)
    )
    unproven = (node for node in nodes if s.replica.ledger.proof_about(node) is None)
    return [replace(side.absence_facts(s, node, heir, half, s.pace.last_step), spared=spared) for node in unproven]


def _gap_for_verdict(s: StatusScope, found: NeedsOperator, rest: frozenset[NodeId]) -> Gap:
    match found.why:
        case Need.NO_VOTE if s.arbitrated:
            return _make_gap(Lack.ARBITER)
        case Need.NO_VOTE:
            return _make_gap(Lack.DEVICE, rest.intersection(s.quorum.unserved) or rest)
        case Need.STATE_DISK:
            return _make_gap(Lack.STATE_DISK, rest.intersection(state_disk.unwritable_members(s)))
        case Need.INCOMPLETE:
            return _make_gap(Lack.LEDGER)
        case Need.OUTDATED:
            return _make_gap(Lack.SYNC, _members_not_known_in_sync(s, rest))
        case Need.LINK_DEAD:
            return _make_gap(Lack.LINK, rest)
        case Need.NO_PROOF:
            return _make_gap(Lack.PROOF if s.quorum.exclusive else Lack.AGENT, found.nodes)
        case _:
            return _make_gap(Lack.QUORUM, (entry.id for entry in s.in_force.nodes if entry.id not in s.group.present))


def members_yet_to_check_needs(s: StatusScope) -> frozenset[NodeId]:
    """Return the members that have not yet examined what the VMs need."""
    vms = [row.vm for row in s.replica.ledger.placements.values()]
    examined = ("", needs.checksum_of(needs.all_need_texts(vms)))
    tried = ("", needs.checksum_of_definitions(vms))
    reports = {node: s.group.peers[node].health for node in s.group.present}
    return frozenset(node for node, report in reports.items() if report.examined not in examined or report.tried not in tried)


def start_gaps(s: StatusScope, vms: Collection[Vm], targets: Set[NodeId], silent: Set[NodeId]) -> list[Gap]:
    """Return why these VMs might not start although the planner gives them to these members. `silent`:
    `members_yet_to_check_needs`."""
    found = []
    config = s.config.vms
    if not config.releases and any(config.lock_duration_ms(vm.storages) == UNTIL_BOOT for vm in vms):
        found.append(_make_gap(Lack.LOCKS))
    if lacking := _members_lacking_definition(s, vms):
        found.append(_make_gap(Lack.DEFINITION, lacking))
    if targets & silent and any(map(needs.needs_of, vms)):
        found.append(_make_gap(Lack.UNKNOWN, targets & silent))
    return found


def _members_lacking_definition(s: StatusScope, vms: Collection[Vm]) -> list[NodeId]:
    """Return the members that lack a definition of these VMs.

    Any member counts: it asks in vain only if the targets lack the file too.
    """
    names = {vm.name for vm in vms}
    return [node for node in s.group.present if not names.isdisjoint(s.group.peers[node].inventory.requested)]


def finding_gaps(s: StatusScope, lost: Collection[NodeId], vms: Collection[Vm]) -> list[Gap]:
    """Return what the self-checks of the other members have against the failover of these VMs."""
    doubted = findings.nodes_with_blocking_finding(s, lost, vms)
    return [_make_gap(Lack.FINDING, doubted)] if doubted else []


def hold_gaps(s: StatusScope, lost: frozenset[NodeId]) -> list[Gap]:
    """Return the gap of the held nodes, if too few keepers would be left to confirm their holds."""
    held = holds_endangered_by_loss(s, lost)
    return [_make_gap(Lack.HOLD, held)] if held else []


def _would_device_give_quorum(s: StatusScope, rest: frozenset[NodeId]) -> bool:
    return replace(s.quorum, device=_device_votes(s), left_out=None).is_reached_by(rest)


def _device_votes(s: StatusScope) -> int:
    return max(s.quorum.offered, s.local_file.cluster.device)


def _needs_proof(s: StatusScope, node: NodeId, any_time: bool) -> bool:
    """Return whether VMs or the service would wait for a proof about the node (core/mastership/possible_holders)."""
    peer = s.group.peers.get(node)
    hosts = any(row.on for row in s.replica.ledger.placements_on(node)) or (
        any_time and peer is not None and peer.capacity is not None
    )
    serves = any_time or node in s.holders.possible
    return hosts or (
        serves and (s.config.serving.promotes or database_hosts.has_cluster_a_database(s) or not s.quorum.exclusive)
    )


def _members_not_known_in_sync(s: StatusScope, rest: frozenset[NodeId]) -> list[NodeId]:
    """Return the members that could not know whether the lost nodes have gone on alone (core/ledger/sync)."""
    peers = s.group.peers
    return [node for node in rest if not sync.is_boot_in_sync(s, node, peers[node].boot)]


def _next_master(s: StatusScope, rest: frozenset[NodeId]) -> NodeId | None:
    """Return the member that would be master, and so run the fence agents."""
    if s.elected.master in rest:
        return s.elected.master
    return _election_winner(s, rest)


def _election_winner(s: StatusScope, rest: frozenset[NodeId]) -> NodeId | None:
    """Return the result of an election. A member whose state disk has failed reports itself as unable only some time later."""
    fit = _members_fit_to_serve(s)
    standing = (each for each in mastership.election_candidates(s) if each.id in rest)
    standing = (each if each.id in fit else replace(each, unable=True) for each in standing)
    return election.elect_master(standing, s.in_force.file, mastership.must_prefer_replicas(s))


def _members_fit_to_serve(s: StatusScope) -> frozenset[NodeId]:
    """Return the members that report nothing that would keep them from running the service."""
    return frozenset(node for node in s.group.present if not s.group.peers[node].unable).difference(
        state_disk.unwritable_members(s)
    )


def _is_provable_without_agent(s: StatusScope, node: NodeId) -> bool:
    """Return whether a proof about the node would come without an agent or an operator."""
    return not isinstance(verdict.judge_proofs(_unproven_absences(s, (node,), None, half=False)), NeedsOperator)


def _members_with_replica(s: StatusScope) -> frozenset[NodeId]:
    """Return the members that could run the cluster's database."""
    entries = ((node, s.nodelist_entry(node)) for node in s.group.present if database_hosts.has_server(s, node))
    return frozenset(node for node, entry in entries if entry is not None and entry.replicated)


def _standby_gaps(s: StatusScope, rest: frozenset[NodeId]) -> list[Gap]:
    if database_hosts.has_cluster_a_database(s) and rest.isdisjoint(_members_with_replica(s)):
        return [_make_gap(Lack.REPLICA)]
    database = database_status(s)
    if database is None or not database["synchronous"]:
        return []
    return (
        [_make_gap(Lack.STANDBY)]
        if sum(each["node"] in rest for each in database["replicas"]) <= database["synchronous"]
        else []
    )
