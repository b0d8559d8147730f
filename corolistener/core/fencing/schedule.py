"""The schedule of proofs about a lost node. The decisions, the verdict and the countdowns all read their times here.

| question | answer |
|---|---|
| From when do the timeouts about its VMs count? | `timeouts_start_at` |
| When is a timeout or the evidence a proof? | `proof_at`; `valid_proof` returns the proof from then on |
| When may the master send a poison request? | `poison_allowed_at` |
| When may the master run a fence agent? | `agent_allowed_at` |

A time that is not after `now` means "at once". A later time may still move, for example while the node shows signs of life.
`half` is True if the members need the proof to go on alone (core/fencing/surviving_half).

If no member has the storage for any VM of a lost node, agents and poison requests wait until `start_grace_s` after the storage
is back, unless a database needs the proof (safety rule 41).
"""

from dataclasses import replace

from corolistener.core.fencing import evidence, holds, kinds, proofs, start_grace
from corolistener.core.fencing.evidence import Loss
from corolistener.core.fencing.scope import FencingScope
from corolistener.core.ledger import replication, sync
from corolistener.core.membership import presence
from corolistener.core.model.config import ProofKind
from corolistener.core.model.needs import mirrors_of
from corolistener.core.model.reports import VmState
from corolistener.core.model.rows import Placed, Proven
from corolistener.core.placement import inputs
from corolistener.ids import Instant, NodeId

AT_ONCE = Instant(0)


# -- timeouts and evidence


def timeouts_start_at(s: FencingScope, node: NodeId) -> Instant:
    """Return from when the timeouts about the VMs of a node in `Fencing.gone` count. The service's count from the loss."""
    hold = s.fencing.holds.get(node)
    return s.fencing.gone[node] if hold is None else hold.since


def proof_at(s: FencingScope, node: NodeId, now: Instant, *, half: bool) -> Instant | None:
    """Return when a timeout or the evidence is a proof; None if never. A node that is not lost is taken to be lost now."""
    if holds.is_held(s, node, now) and node not in s.fencing.requested:
        return None
    return evidence.earliest_proof_at(_loss_facts_with_waits(s, node, half, now), s.config.timing)


def valid_proof(s: FencingScope, node: NodeId, now: Instant, *, half: bool) -> Proven | None:
    """Return the proof about a lost node that this node's evidence and timeouts give now, or None."""
    if node not in s.fencing.gone:
        return None
    return evidence.first_valid_proof(_loss_facts_with_waits(s, node, half, now), s.config.timing, now)


def proof_at_without_waits(s: FencingScope, node: NodeId) -> Instant | None:
    """Return `proof_at` without the waits of a start or a half; None also if the node is not lost."""
    if node not in s.fencing.gone:
        return None
    return evidence.earliest_proof_at(_loss_facts(s, node, timeouts_start_at(s, node)), s.config.timing)


def collect_new_proofs(s: FencingScope, now: Instant) -> tuple[Proven, ...]:
    """Return the valid proofs that lost nodes run nothing, except those that are already in the ledger."""
    found = []
    ledger = s.replica.ledger
    wanted = {*proofs.nodes_awaiting_recovery(s), *s.fencing.requested, *s.guard.live, *s.drill.struck}
    useful = {
        *proofs.absent_nodes_with_vms(s),
        *s.holders.unattended,
        *sync.nodes_in_state(ledger, sync.OUT),
        *_confirmed_mirror_hosts(s),
    }
    for node in sorted(wanted | useful):
        if node not in s.fencing.gone or presence.is_present(s, node) or ledger.proof_about(node) is not None:
            continue
        if (seen := valid_proof(s, node, now, half=False)) is not None:
            found.append(seen)
            proofs.log_proof(s, seen)
        elif node in wanted and start_grace.check_grace_over(s, node, now):
            proofs.log_missing_proof(s, node, now)
    return tuple(found)


def _confirmed_mirror_hosts(s: FencingScope) -> list[NodeId]:
    """Return the hosts of mirrors that an operator has called off. `mirror discard` needs that proof, even without VMs."""
    confirmed = (node for node, seen in s.fencing.evidence.items() if ProofKind.OPERATOR in seen)
    return [node for node in confirmed if any(node in row.hosts for row in s.mirrors.rows.values())]


def _loss_facts(s: FencingScope, node: NodeId, since: Instant) -> Loss:
    known = proofs.announcement_of(s, node)
    accepted = proofs.accepted_kinds(s, node)
    return Loss(
        known=known,
        since=since,
        alive=node in s.fencing.alive,
        seen=s.fencing.evidence_about(node, known.boot, accepted),
        accepted=accepted,
        exclusive=s.quorum.exclusive,
    )


def _loss_facts_with_waits(s: FencingScope, node: NodeId, half: bool, now: Instant) -> Loss:
    """Return the facts about a node, with the waits that delay its timeouts.

    A timeout waits for the start grace like a fence agent, because the node may be about to return with the memory of its
    VMs. A host of xapi has reset itself by then.
    """
    if node in s.fencing.gone:
        loss = _loss_facts(s, node, timeouts_start_at(s, node))
    else:
        loss = replace(_loss_facts(s, node, now), alive=True, seen=())
    waits = [AT_ONCE]
    if s.config.xapi is None:
        waits.append(_start_grace_ends_at(s, node, now))
    if holds.may_still_renew(s, node):
        waits.append(Instant(now + s.config.timing.send_ms))  # the keeper's next report may show the end of the hold
    if half:
        waits.append(stops_being_current_at(s, node, now))
    return replace(loss, no_timeout_before=max(waits))


def stops_being_current_at(s: FencingScope, node: NodeId, now: Instant) -> Instant:
    """Return the time by which a lost node has stopped counting itself as current (`sync.update_unproven_flag`), whatever its
    settings."""
    waits_ms = kinds.deadline_ms(proofs.announcement_of(s, node), s.config.timing)
    return Instant(s.fencing.gone.get(node, now) + waits_ms)


def _start_grace_ends_at(s: FencingScope, node: NodeId, now: Instant) -> Instant:
    left_ms = start_grace.remaining_ms(s, node, now)
    return Instant(now + left_ms) if left_ms else AT_ONCE


# -- poison requests and fence agents


def poison_allowed_at(s: FencingScope, node: NodeId, now: Instant) -> Instant:
    """Return when the master may ask a lost node to give its VMs up."""
    return max(spared_until(s, node), _start_grace_ends_at(s, node, now))


def agent_allowed_at(s: FencingScope, node: NodeId, now: Instant) -> Instant:
    """Return when the master may run a node's fence agent. The VM witness is asked only then, and may hold the agent back.

    An agent waits at least as long as a poison request, unless an operator has ordered the fence.
    """
    if node in s.fencing.requested:
        return s.fencing.grace_until.get(node, AT_ONCE)
    return max(poison_allowed_at(s, node, now), _fencing_turn_at(s, node), _xapi_timeout_ends_at(s, node, now))


def spared_until(s: FencingScope, node: NodeId) -> Instant:
    """Return until when a restart, a reload of corosync or an outage of the storage may explain a node's absence."""
    waits = (s.fencing.grace_until, s.fencing.spared_until, s.fencing.restarts_until)
    return max(each.get(node, AT_ONCE) for each in waits)


def _fencing_turn_at(s: FencingScope, node: NodeId) -> Instant:
    """Return when it is this node's turn to fence. With two_node, the lost node may fence too, so the former master is first.

    A node whose storage has failed is last.
    """
    if s.quorum.exclusive or node not in s.fencing.gone:
        return AT_ONCE
    turn = 1 if node in s.holders.possible else 0
    if presence.has_any_storage_failed(s):
        turn += 2
    return Instant(s.fencing.gone[node] + turn * s.config.timing.slave_delay_ms)


def _xapi_timeout_ends_at(s: FencingScope, node: NodeId, now: Instant) -> Instant:
    """Return when xapi's timeout ends for a lost host. A slave's delay follows it. xapi mode makes a pass every second."""
    if not s.guard.patience_ms or node not in s.guard.live:
        return AT_ONCE
    return Instant(max(s.fencing.gone.get(node, now), _fencing_turn_at(s, node)) + s.guard.patience_ms)


def is_agent_useful(s: FencingScope, node: NodeId) -> bool:
    """Return whether a fence agent would be of use: no accepted evidence exists yet, and something could run afterwards."""
    return not proofs.has_evidence(s, node) and not is_fencing_needless(s, node)


def is_fencing_needless(s: FencingScope, node: NodeId) -> bool:
    """Return whether a fence or a poison request would destroy the VMs of a lost node, and let nothing else run.

    That is so if no member can take one of them, and no VM of a half waits for its ledger. A timeout then gives
    the proof. It is also so while the node may hold, because its VMs then run.
    """
    if holds.may_still_renew(s, node) and node not in s.fencing.requested:
        return True
    if (
        node in s.fencing.requested
        or node in s.holders.unattended
        or s.config.xapi is not None
        or proof_at_without_waits(s, node) is None
    ):
        return False
    rows = _rows_to_run_on(s, node)
    smallest = sorted(rows, key=lambda row: row.vm.memory_kib)[:1]  # it usually fits, which saves the plan of all
    if not rows or inputs.choose_nodes(s, smallest, sure=True).placements or inputs.choose_nodes(s, rows, sure=True).placements:
        return False
    own = (row for member in s.group.present for row in _rows_to_run_on(s, member))
    return not replication.is_quorate_but_cannot_commit(s) or all(
        _is_reported_running(s, row) and not mirrors_of(row.vm) for row in own
    )


def _rows_to_run_on(s: FencingScope, node: NodeId) -> list[Placed]:
    return [row for row in s.replica.ledger.placements_on(node) if row.on and row.node == node]


def _is_reported_running(s: FencingScope, row: Placed) -> bool:
    report = s.group.peers[row.node].inventory.instance_of(row.vm)
    return report is not None and report.state is VmState.RUNNING


def next_deadlines(s: FencingScope, now: Instant) -> list[Instant | None]:
    """Return the ends of the timeouts and waits above."""
    fencing = s.fencing
    at: list[Instant | None] = [*start_grace.next_deadlines(s)]
    for waits in (fencing.grace_until, fencing.spared_until, fencing.restarts_until):
        at += waits.values()
    for node in fencing.gone:
        if s.replica.ledger.proof_about(node) is None:
            at.append(proof_at_without_waits(s, node))
        if sync.can_half_be_quorate(s):
            at += (_fencing_turn_at(s, node), stops_being_current_at(s, node, now))
    return at
