"""Builds the answer to `status`: this node, and what it knows about the other nodes."""

import corolistener
from corolistener.answers.status import Address, Debt, DrillResult, Ledger, Node, OwnNode, Panic, RolledBack, Status, Verdict
from corolistener.core.fencing import (
    agents,
    countdown,
    drill_results,
    proofs,
    schedule,
    side,
    side_text,
    start_grace,
    vm_witness,
)
from corolistener.core.hold import hold_status
from corolistener.core.ledger import replication, sync
from corolistener.core.mastership import address, differences, election, mastership, possible_holders
from corolistener.core.membership import cluster_identity, old_daemons, waiver
from corolistener.core.membership.links import find_broken_pairs
from corolistener.core.membership.verdict import Acts, Waits
from corolistener.core.model import arming
from corolistener.core.model.config import NodeEntry, ProofKind
from corolistener.core.model.health import Condition
from corolistener.core.model.levels import PROTOCOL
from corolistener.core.model.view import NO_RING
from corolistener.core.status import disk, failover
from corolistener.core.status.database import database_status
from corolistener.core.status.health import cluster_health, master_duty_health
from corolistener.core.status.mirrors import describe_groups, describe_mirrors
from corolistener.core.status.scope import StatusScope
from corolistener.core.vms.isolation.status import describe_isolation
from corolistener.core.vms.watchdog.status import watchdog_status
from corolistener.ids import Instant, NodeId

HELD = {True: "held", False: "none", None: "in-doubt"}
RUNS = {True: "running", False: "stopped", None: "in-doubt"}


def build_status(s: StatusScope, now: Instant) -> Status:
    """Return the status. Only the daemon knows `uptime_ms`, `unusable` and `hook`, so these are empty."""
    group = s.group
    agreed = s.in_force.file
    file = s.local_file.file
    had = {duty.name.value: duty.had for duty in s.duties.all_duties()}
    lease_ms = max(0, s.lease.ends - now) if s.lease.ends is not None else 0
    status: Status = {
        "version": corolistener.__version__,
        "protocol": PROTOCOL,
        "level": group.level,
        "held_back_by": list(group.held_back_by),
        "uptime_ms": 0,
        "cluster": s.local_file.cluster.name,
        "node": _describe_own_node(s),
        "role": _own_role(s),
        "mode": s.mode.value,
        "phase": s.role.phase.value,
        "acting": s.role.acting,
        "quorate": s.quorum.quorate,
        "ring": str(group.ring) if group.ring != NO_RING else None,
        "epoch": str(s.standing.epoch) if s.standing.epoch.seq else None,
        "master": master_if_quorate(s),
        "waits_for": list(possible_holders.nodes_that_may_serve(s, now))
        if s.role.acting and not s.config.serving.absent
        else [],
        "lease": {"valid": lease_ms > 0, "ms_left": lease_ms, "duration_ms": s.config.timing.lease_ms},
        "nodes": _describe_nodes(s, now),
        "config": {"version": agreed.version, "sha256": agreed.sha256, "rewriting": s.transaction.stage.value},
        "file": {"version": file.version, "sha256": file.sha256},
        "address": _describe_cloud_address(s, now, had["address"]),
        "service": {"state": _service_state(s)},
        "health": cluster_health(s),
        "database": database_status(s),
        "locks": {"service": had["service-lock"] is True, "relocated": had["relocated-lock"] is True},
        "bad_messages": sum(s.bad.values()),
        "ledger": _describe_ledger(s),
        "owed": [
            _describe_pending_recovery(s, node, now)
            for node in sorted({*proofs.nodes_awaiting_recovery(s), *side.nodes_with_failed_fence(s)})
        ],
        "proven": [{"node": node, "proof": proof.kind.value} for node, proof in sorted(s.replica.ledger.proofs.items())],
        "alone": side_text.why_cannot_go_on_alone(s, now) or None,
        "verdict": _describe_verdict(s, now),
        "watchdog": watchdog_status(s, now),
        "foreign": cluster_identity.describe_mismatch(s) or None,
        "unusable": None,
        "hook": None,
        "differences": differences.find_setting_differences(s),
        "missing_links": [{"node": a, "other": b, "heard_by": by} for a, b, by in find_broken_pairs(s.connectivity.links)],
        "corosync_stopped": s.connectivity.out,
        "rolled_back": _describe_recent_rollback(s, now),
        "panic": _describe_panic(s),
        "drills": _drill_results(s),
    }
    if (arbiter := disk.arbiter_status(s, now)) is not None:
        status["arbiter"] = arbiter
    if s.mirrors.rows:
        status["mirrors"] = describe_mirrors(s)
    if groups := describe_groups(s):
        status["mirror_groups"] = groups
    hold_status.add_holds_to_status(s, status, now)
    describe_isolation(s, status, now)
    return status


def master_if_quorate(s: StatusScope) -> NodeId | None:
    """Return the master; None without a quorum."""
    return s.elected.master if s.quorum.quorate else None


def _describe_own_node(s: StatusScope) -> OwnNode:
    entry = s.nodelist_entry(s.me)
    return {"id": s.me, "name": entry.name if entry else "", "address": entry.address if entry else ""}


def _own_role(s: StatusScope) -> str:
    if (master := master_if_quorate(s)) is None:
        return "none"
    return "master" if master == s.me else "slave"


def _describe_cloud_address(s: StatusScope, now: Instant, had: bool | None) -> Address | None:
    if (cloud := s.config.cloud) is None:
        return None
    return {
        "ip": cloud.ip,
        "prefix": cloud.prefix,
        "device": cloud.device,
        "state": HELD[had],
        "appeared": [{"device": name, "times": times, "ms_ago": ms} for name, times, ms in address.recent_appearances(s, now)],
    }


def _service_state(s: StatusScope) -> str:
    if s.config.serving.absent:
        return "none"
    if s.role.acting and any(each.duty == "service" and each.condition is Condition.FAILED for each in master_duty_health(s)):
        return "stopped"
    return RUNS[s.duties.service.had]


def _describe_nodes(s: StatusScope, now: Instant) -> list[Node]:
    standing = {candidate.id: candidate for candidate in mastership.election_candidates(s)}
    replicated = election.has_eligible_replica(
        standing.values(), s.in_force.file, mastership.must_prefer_replicas(s), mastership.restarting_entries(s)
    )
    obstacles = {
        node: [why.value for why in election.reasons_against(each, s.in_force.file, replicated)]
        for node, each in standing.items()
    }
    return [
        _describe_node(s, entry, obstacles.get(entry.id), now) for entry in sorted(s.in_force.nodes, key=lambda entry: entry.id)
    ]


def _describe_node(s: StatusScope, entry: NodeEntry, obstacles: list[str] | None, now: Instant) -> Node:
    """`obstacles`: why the node cannot be master; None if it is no member."""
    peer = s.group.peers.get(entry.id)
    joined = entry.id in s.group.ring_nodes
    role = "-"
    if joined and obstacles is not None and s.quorum.quorate:
        role = "M" if entry.id == s.elected.master else "S"
    node: Node = {
        "id": entry.id,
        "name": entry.name,
        "ip": entry.address,
        "status": "joined" if joined else "left",
        "role": role,
        "priority": entry.priority,
        "replication": entry.replication,
        "config_version": peer.file.version if peer is not None else None,
        "member": obstacles is not None,
        "eligible": obstacles == [],
        "why": obstacles if obstacles is not None else ["no-daemon" if joined else "left"],
        "unable": peer.unable or None if peer is not None else None,
        "fences": None if peer is None or peer.fences is None else list(peer.fences),
        "watchdog_ms": _watchdog_timeout_ms(s, entry.id),
    }
    if notice := arming.notice_of(s.replica.ledger.known.get(entry.id)):
        node["disarmed"] = notice.step
    if (level := old_daemons.ignored_nodes(s).get(entry.id)) is not None:
        node["refused_protocol"] = level
    _add_farewell_flag(s, node)
    disk.add_to_node_status(s, node, now)
    return node


def _add_farewell_flag(s: StatusScope, node: Node) -> None:
    """Mark a node that has left with a farewell. The ledger has that proof only if a decision has needed it."""
    node_id = NodeId(node["id"])
    known = s.replica.ledger.known.get(node_id)
    if not node["member"] and known is not None and s.fencing.evidence_about(node_id, known.boot, (ProofKind.FAREWELL,)):
        node["farewell"] = True


def _watchdog_timeout_ms(s: StatusScope, node: NodeId) -> int | None:
    if node == s.me:
        return s.watchdog.timeout_ms
    peer = s.group.peers.get(node)
    known = peer.known if peer is not None else s.replica.ledger.known.get(node)
    return None if known is None or arming.notice_of(known) else waiver.watchdog_timeout_ms(known)


def _drill_results(s: StatusScope) -> list[DrillResult]:
    """Return the results of drills, without those that are only kept for the return of an unlisted node."""
    nodes = {*s.replica.ledger.known, *(entry.id for entry in s.in_force.nodes)}
    return [each for each in drill_results.last_results(s.replica.ledger) if each["node"] in nodes]


def _describe_recent_rollback(s: StatusScope, now: Instant) -> RolledBack | None:
    last = s.changes.last_rollback
    if last is None or now >= last.at + address.REMEMBERED_MS:
        return None
    return {
        "version": last.config.version,
        "to": last.base.version,
        "lost": list(last.lost),
        "ms_ago": now - last.at,
        "done": s.local_file.file != last.config,
    }


def _describe_panic(s: StatusScope) -> Panic | None:
    if (row := s.replica.ledger.panic) is None:
        return None
    panic: Panic = {"reason": row.reason, "evidence": row.evidence, "at": row.at}
    if (order := arming.disarm_order_of(row)) is not None:
        panic["disarmed_by"] = order.by
    return panic


def _describe_verdict(s: StatusScope, now: Instant) -> Verdict:
    found = side.current_verdict(s, now)
    if isinstance(found, Acts):
        return {"state": "acts", "why": None, "text": "", "nodes": []}
    told: Verdict = {
        "state": "needs-operator",
        "why": found.why.value,
        "text": side_text.describe_verdict(s, found),
        "nodes": list(found.nodes),
    }
    if isinstance(found, Waits):
        told["state"] = "waits"
        limit = countdown.wait_ends_by(s, found, now)
        told["wait_ms"] = max(0, (limit or found.until) - now)
        told["limited"] = limit is not None
    return told


def _describe_ledger(s: StatusScope) -> Ledger:
    replica = s.replica
    committed = replication.committed_index(s) >= replica.version.index
    return {
        "version": str(replica.version),
        "stored": str(replica.stored),
        "open": replica.open,
        "committed": committed,
        "placements": len(replica.ledger.placements),
        "doubt": replica.doubt or None,
        "waits": failover.why_ledger_waits(s) or None,
        "owner": replica.ledger.cluster or None,
        "without": sorted(sync.nodes_named_in_recovery(replica.ledger)),
    }


def _describe_pending_recovery(s: StatusScope, node: NodeId, now: Instant) -> Debt:
    proof = s.replica.ledger.proof_about(node)
    debt: Debt = {
        "node": node,
        "vms": sum(row.on for row in s.replica.ledger.placements_on(node)),
        "proof": proof.kind.value if proof is not None else None,
        "agent_waits_ms": start_grace.remaining_ms(s, node, now) if proof is None else 0,
    }
    if said := agents.last_fence_error(s, node):
        debt["agent_said"] = said
    if finding := vm_witness.why_agents_wait(s, node):
        debt["witness"] = finding
        debt["witness_ms"] = vm_witness.remaining_delay_ms(s, node, now)
    if (awaited_until := countdown.grace_ends_by(s, node, now)) is not None:
        debt["grace_ms"] = awaited_until - now
    if proof is None and s.quorate and node in s.fencing.gone:
        _add_proof_countdown(s, debt, now)
    return debt


def _add_proof_countdown(s: StatusScope, debt: Debt, now: Instant) -> None:
    node = NodeId(debt["node"])
    if (proof_at := schedule.proof_at(s, node, now, half=start_grace.are_members_a_half(s))) is not None:
        debt["proof_ms"] = max(0, proof_at - now)
    if (proven_by := countdown.proof_expected_by(s, node, now)) is not None:
        debt["limit_ms"] = proven_by - now
