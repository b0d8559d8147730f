"""Decides when a fence agent is run against a lost node, and when the agent's success proves that the node is off.

An agent is cancelled when its node returns or gives a proof itself, in a panic, and when the master loses its quorum. Only the
node's return cancels the agent of `corolistener fence` or of a drill.

QEMU is not started while the proof is awaited, because it opens and locks the disks first of all. libvirt's definition could be
written earlier, but takes less than a twentieth of the failover.
"""

from corolistener.core.fencing import drill_results, holds, kinds, proofs, schedule, start_grace, surviving_half, vm_witness
from corolistener.core.fencing.evidence import Attempt
from corolistener.core.fencing.scope import FencingScope
from corolistener.core.ledger import replication, settings_row, sync
from corolistener.core.membership import presence
from corolistener.core.model.config import ProofKind
from corolistener.core.model.rows import Proven
from corolistener.core.protocol.actions import CancelFence, Fence, Until
from corolistener.core.protocol.events import Outcome, Result
from corolistener.core.protocol.log_codes import NoteCode
from corolistener.core.protocol.outbox import Owner
from corolistener.ids import Instant, NodeId, Ticket

WHY_MOST = 300
"""Maximum length, in characters, of a fence agent's error message that is sent to the members."""


def reconcile_fence_agents(s: FencingScope, now: Instant) -> None:
    """Cancel the agents whose reason has ended. On the master, fence lost nodes unless the cluster is in a panic, or
    the proof could not be committed."""
    cancel_needless_agents(s, now)
    _drop_disproved_successes(s)
    _drop_stale_requests(s)
    if replication.is_quorate_but_cannot_commit(s) and _is_quorum_undecided(s):
        return  # an agent's success must outlast that moment
    if not (surviving_half.is_leading_half(s, now) if replication.is_quorate_but_cannot_commit(s) else s.role.acting):
        s.fencing.drop_pending_retries()
    elif (sync.can_half_be_quorate(s) or s.quorum.offered) and not (s.quorate and s.group.settled):
        return  # the master keeps its lease until the new ring has been counted, but may be the part that loses
    elif _too_few_to_commit_proof(s):
        return
    elif s.replica.ledger.panic is None and not settings_row.are_settings_outdated(s):
        fence_lost_nodes(s, now)


def _is_quorum_undecided(s: FencingScope) -> bool:
    """Return whether a half waits for the count of a new ring, or for a restarting daemon that its quorum needs."""
    return s.quorum.awaits_count or (bool(s.group.pending) and not s.quorum.is_reached_by(s.group.present))


def _drop_disproved_successes(s: FencingScope) -> None:
    """Drop an agent's success if the node has returned. It would count as a proof when the node is lost again."""
    for node, attempt in sorted(s.fencing.attempts.items()):
        if attempt.done_at is not None and presence.is_present(s, node):
            del s.fencing.attempts[node]


def _drop_stale_requests(s: FencingScope) -> None:
    """Drop the requests that have had no effect before a panic or another master. They would strike long afterwards."""
    if s.replica.ledger.panic is None and s.elected.master in (None, s.me):
        return
    for node in sorted(s.fencing.requested):
        attempt = s.fencing.attempts.get(node)
        switched_off = attempt is not None and attempt.done_at is not None
        if not (switched_off or is_agent_running(s, node) or proofs.has_evidence(s, node)):
            s.fencing.withdraw_request(node)


def _too_few_to_commit_proof(s: FencingScope) -> bool:
    """Return whether the members could not commit a proof. A quorum also counts a device, and nodes without a daemon."""
    if replication.is_quorate_but_cannot_commit(s):
        return not s.quorum.is_reached_by({*s.group.present, *s.group.pending})
    return not replication.can_commit(s, s.group.present)


def next_deadlines(s: FencingScope) -> list[Instant]:
    """Return when a fence agent may be retried, and when a fenced node must have left the ring."""
    attempts = s.fencing.attempts.values()
    at = [each.retry_at for each in attempts if each.ticket is None and each.done_at is None]
    at += [Instant(each.done_at + s.config.timing.agent_ms) for each in attempts if each.done_at is not None]
    return at


def fence_lost_nodes(s: FencingScope, now: Instant) -> None:
    vms = s.config.vms
    fencing = s.fencing
    ledger = s.replica.ledger
    if ProofKind.AGENT not in vms.proofs:
        return
    fencing.requested -= {
        node for node in fencing.requested if presence.is_present(s, node) or ledger.proof_about(node) is not None
    }
    wanted = _nodes_to_fence(s)
    for node in [node for node, each in fencing.attempts.items() if node not in wanted and each.ticket is None]:
        del fencing.attempts[node]
    for node in wanted:
        if node not in fencing.requested:
            start_grace.log_wait(s, node, now)
    for node in [node for node in wanted if now >= schedule.agent_allowed_at(s, node, now)]:
        _advance_attempt(s, node, now)


def _nodes_to_fence(s: FencingScope) -> list[NodeId]:
    """Return the lost nodes that need a proof and have a fence agent, sorted by id.

    An agent that has failed its drill may switch another machine off.
    """
    vms = s.config.vms
    fencing = s.fencing
    ledger = s.replica.ledger
    gone = sorted({*proofs.nodes_needing_proof(s), *fencing.requested})
    gone = [node for node in gone if not drill_results.has_failed(ledger, node, drill_results.AGENT)]
    return [n for n in gone if n in vms.agents and n in ledger.known and ledger.proof_about(n) is None]


def _advance_attempt(s: FencingScope, node: NodeId, now: Instant) -> None:
    """Check the result if the node's fence agent has succeeded. Otherwise run the agent when the next attempt is due."""
    fencing = s.fencing
    ledger = s.replica.ledger
    attempt = fencing.attempts.setdefault(node, Attempt(ledger.known[node].boot))
    if attempt.done_at is not None:
        _accept_success_or_retry(s, node, attempt, now)
    elif attempt.ticket is None and now >= attempt.retry_at and s.lease.ends is not None:
        if not schedule.is_agent_useful(s, node) or vm_witness.check_agents_must_wait(s, node, now):
            return
        attempt.boot = ledger.known[node].boot
        attempt.ticket = s.out.new_ticket(Owner.AGENTS)
        attempt.cancelled = False
        attempt.ordered = node in fencing.requested or node in s.drill.struck
        s.out.log(NoteCode.FENCING, node=node, tries=attempt.failures + 1)
        s.out.emit(Fence(attempt.ticket, node, attempt.boot, Until(s.group.ring, s.lease.ends)))


def cancel_needless_agents(s: FencingScope, now: Instant) -> None:
    """Cancel each running agent that would take a node's power, and let nothing run by that."""
    for node, attempt in sorted(s.fencing.attempts.items()):
        if attempt.ticket is not None and not attempt.cancelled and (why := _why_needless(s, node, attempt, now)):
            attempt.cancelled = True
            s.out.log(NoteCode.FENCE_REFUSED, node=node, why=why)
            s.out.emit(CancelFence(s.out.new_ticket(), node))


def _why_needless(s: FencingScope, node: NodeId, attempt: Attempt, now: Instant) -> str:
    """Return what has ended the reason for an agent, or ''.

    A timeout does not end it: the node may hang, or keep the images of its suspended VMs locked. Nor does a
    confirmation: the operator may be wrong.
    """
    if presence.is_present(s, node):
        return "returned"  # otherwise a node that boots faster than its agent would be switched off after every boot
    if attempt.ordered:
        return ""
    if holds.is_held(s, node, now):
        return "held"
    proof = s.replica.ledger.proof_about(node)
    if proof is not None and proof.kind is not ProofKind.OPERATOR and not kinds.KINDS[proof.kind].needs_clock:
        return "proven"
    if s.replica.ledger.panic is not None:
        return "panic"
    if not s.lease.is_valid(now) or (s.quorate and s.group.settled and _too_few_to_commit_proof(s)):
        return "no-quorum"
    return ""


def _accept_success_or_retry(s: FencingScope, node: NodeId, attempt: Attempt, now: Instant) -> None:
    """Accept a fence agent's success once the node has left the ring. If the node does not leave in time, fence it again."""
    assert attempt.done_at is not None
    if node not in s.group.ring_nodes:
        s.fencing.record_evidence(Proven(node, attempt.boot, ProofKind.AGENT, f"agent at node {s.me}"))
        del s.fencing.attempts[node]
    elif now >= attempt.done_at + s.config.timing.agent_ms:
        attempt.why = "corosync still sees it"
        s.out.log(NoteCode.FENCE_REFUSED, node=node, why=attempt.why)
        _schedule_retry(s, attempt, now)


def _schedule_retry(s: FencingScope, attempt: Attempt, now: Instant) -> None:
    timing = s.config.timing
    attempt.done_at = None
    attempt.failures += 1
    attempt.retry_at = Instant(now + timing.retry_delay_ms(attempt.failures))


def on_fence_finished(s: FencingScope, ticket: Ticket, outcome: Outcome, now: Instant) -> bool:
    """Process the outcome of a fence agent. Return False if the ticket belongs to another action.

    The agent's success does not count as a proof if the node has rejoined meanwhile."""
    node, attempt = next(((n, each) for n, each in s.fencing.attempts.items() if each.ticket == ticket), (NodeId(0), None))
    if attempt is None:
        return False
    attempt.ticket = None
    if outcome.result is Result.DONE and not presence.is_present(s, node):
        attempt.done_at = now
        s.out.log(NoteCode.FENCED, node=node)
    elif outcome.result is Result.SUPERSEDED:
        attempt.retry_at = now
    else:
        attempt.why = "returned" if outcome.result is Result.DONE else outcome.why or outcome.result.value
        s.out.log(NoteCode.FENCE_REFUSED, node=node, why=attempt.why)
        _schedule_retry(s, attempt, now)
    return True


def fence_failures(s: FencingScope) -> tuple[tuple[NodeId, str], ...]:
    """Return the lost nodes that this node's agents could not switch off, with the error messages of the agents."""
    return tuple((node, each.why[-WHY_MOST:]) for node, each in sorted(s.fencing.attempts.items()) if each.why)


def last_fence_error(s: FencingScope, node: NodeId) -> str:
    """Return the last error from fencing this lost node, with the name of the member that ran the agent; '' if none failed."""
    told = ((member, why) for member, peer in sorted(s.group.peers.items()) for lost, why in peer.unfenced if lost == node)
    return next((f"{presence.node_name(s, member)}: {why}" for member, why in told), "")


def is_agent_running(s: FencingScope, node: NodeId) -> bool:
    """Return whether this node is running a fence agent against `node`. `node` must not be readmitted until the agent exits."""
    attempt = s.fencing.attempts.get(node)
    return attempt is not None and attempt.ticket is not None
