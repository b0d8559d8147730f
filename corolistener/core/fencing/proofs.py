"""Collects proofs that lost nodes run nothing, and tracks the VMs that cannot be restarted until such a proof exists."""

from corolistener.core.fencing import drill_results, holds, kinds, start_grace
from corolistener.core.fencing.scope import FencingScope
from corolistener.core.ledger import adoption_marks, member_reports, replication, settings_row, sync
from corolistener.core.membership import old_daemons, presence
from corolistener.core.membership.facts import LeaseExpired, NodeLeft, NodesLost, RestartAnnounced, ViewFormed
from corolistener.core.model import arming
from corolistener.core.model.config import ProofKind
from corolistener.core.model.reports import Inventory, VmState
from corolistener.core.model.rows import Known, Proven
from corolistener.core.model.view import Epoch
from corolistener.core.protocol.log_codes import NoteCode
from corolistener.core.protocol.messages import Confirm
from corolistener.ids import Instant, NodeId

RESTART_MS = 60_000
"""For this time after an announced restart, the node is neither switched off nor asked to give its VMs up."""
REMIND_MS = 60_000
REPORTS_MS = 1000
"""A broken ring holds the members' reports up. If this node's storage has failed, theirs may show that a fence is futile."""


def absent_nodes_with_vms(s: FencingScope) -> tuple[NodeId, ...]:
    """Return the absent nodes that have VMs in the ledger. VMs that are shut down count too, because an operator may want to
    start them on another node."""
    return tuple(sorted(node for node, names in s.replica.ledger.at.items() if names and not presence.is_present(s, node)))


def nodes_awaiting_recovery(s: FencingScope) -> tuple[NodeId, ...]:
    """Return the absent nodes that may have VMs that should run. The cluster must still start these VMs elsewhere."""
    ledger = s.replica.ledger
    gone = [node for node in ledger.at if not presence.is_present(s, node)]
    return tuple(sorted(node for node in gone if any(ledger.placements[name].on for name in ledger.at[node])))


def record_absences(s: FencingScope, now: Instant) -> None:
    """Record when each absent node became unreachable. Only a member of the primary view can know that time."""
    if s.fencing.has_absence_records or s.fencing.requested:
        for node in s.group.peers:
            s.fencing.forget_absence(node)
        for node in old_daemons.ignored_nodes(s):
            if old_daemons.may_have_lease(s, node):
                s.fencing.forget_absence(node)
    if s.quorate and s.group.settled and s.me in s.group.peers and not s.standing.lease_expired:
        absent = (*absent_nodes_with_vms(s), *s.fencing.requested, *_nodes_outside_view(s), *nodes_needing_proof(s))
        for node in absent:
            s.fencing.gone.setdefault(node, now)
        if s.lease.is_valid(now):
            start_grace.start_or_extend_grace(s, sorted(set(absent)), now)


def nodes_needing_proof(s: FencingScope) -> set[NodeId]:
    """Return the absent nodes about which a VM, the service, a drill or a half of the cluster needs a proof."""
    half = sync.absent_in_sync_nodes(s) if replication.is_quorate_but_cannot_commit(s) else []
    hosts = s.guard.fenceable & s.guard.live.union(half) if s.config.xapi is not None else half
    nodes = (*s.holders.unattended, *hosts, *s.drill.struck)
    return {*nodes_awaiting_recovery(s), *(node for node in nodes if not presence.is_present(s, node))}


def _nodes_outside_view(s: FencingScope) -> list[NodeId]:
    """Return the nodes outside the view that are listed or may run the service, unless they may have a lease."""
    nodes = (*(entry.id for entry in s.in_force.nodes), *s.holders.possible)
    return [node for node in nodes if not s.group.is_member_or_pending(node) and not old_daemons.may_have_lease(s, node)]


# -- proofs


def has_evidence(s: FencingScope, node: NodeId) -> bool:
    """Return whether this node has accepted evidence that `node` runs nothing."""
    return bool(s.fencing.evidence_about(node, announcement_of(s, node).boot, accepted_kinds(s, node)))


def log_proof(s: FencingScope, proof: Proven) -> None:
    """Log a proof that this node is about to record."""
    s.out.log(NoteCode.PROVEN, node=proof.node, proof=proof.kind.value, by=proof.by or s.me)
    s.out.told.pop(f"owed-{proof.node}", None)


def announcement_of(s: FencingScope, node: NodeId) -> Known:
    """Return the boot id and timeouts that `node` announced in the ledger. The default is '' and this node's timeouts."""
    return s.replica.ledger.known.get(node) or Known(node, "", s.config.timing.lease_ms, s.config.timing.grace_ms)


def accepted_kinds(s: FencingScope, node: NodeId) -> tuple[ProofKind, ...]:
    """Return the valid kinds of proof for this lost node. If the node has announced nothing, only an operator's confirmation is
    valid."""
    return drill_results.trusted_proof_kinds(s.replica.ledger, node, _suitable_kinds(s, node))


def _suitable_kinds(s: FencingScope, node: NodeId) -> tuple[ProofKind, ...]:
    if node not in s.replica.ledger.known:
        return tuple(kind for kind in s.config.vms.proofs if kind is ProofKind.OPERATOR)
    disarmed = arming.notice_of(s.replica.ledger.known[node]) is not None
    if settings_row.are_settings_outdated(s):
        usable = kinds.proof_kinds_if_disarmed(s.config.vms) if disarmed else s.config.vms.proofs
        return tuple(kind for kind in usable if kind in (ProofKind.FAREWELL, ProofKind.OPERATOR))
    if disarmed:
        return kinds.proof_kinds_if_disarmed(s.config.vms)
    weak = s.replica.ledger.known[node].weak
    if s.config.xapi is not None:
        return kinds.proof_kinds_for_xapi(s.config.vms, s.replica.ledger.known[node])
    return kinds.valid_proof_kinds(
        s.config.vms, weak, member_reports.has_incoming_vm(s, node), bool(adoption_marks.unstored_rows(s, node))
    )


def log_missing_proof(s: FencingScope, node: NodeId, now: Instant) -> None:
    """Log once a minute that a lost node's VMs cannot be restarted until there is a proof that the node runs nothing."""
    if holds.may_still_renew(s, node):
        return
    vms = sum(1 for row in s.replica.ledger.placements_on(node) if row.on)
    minute = (now - s.fencing.gone[node]) // REMIND_MS
    s.log_if_changed(f"owed-{node}", NoteCode.PROOF_MISSING, node=node, vms=vms, minutes=minute)


def on_nodes_lost(s: FencingScope, fact: NodesLost, now: Instant) -> None:
    """Start the timeouts of the lost nodes. When its timeout expires, a node is assumed to run nothing.

    If a node's daemon left before the node was lost, the node may only be restarting corosync, so fencing is delayed.
    Without a lease here, the lost nodes may still have the quorum. Then `record_absences` starts the timeouts later.
    """
    for node in fact.nodes:
        s.fencing.holds.pop(node, None)
        if s.lease.is_valid(now):
            s.fencing.gone[node] = now
        else:
            s.fencing.gone.pop(node, None)
        if node in fact.alive:
            s.fencing.alive.add(node)
        if node in fact.pending:
            s.fencing.grace_until[node] = Instant(fact.pending[node] + s.config.timing.restart_ms)
        elif s.storages.failed:
            s.fencing.grace_until[node] = Instant(now + REPORTS_MS)


def on_restart_announced(s: FencingScope, fact: RestartAnnounced, now: Instant) -> None:
    s.fencing.restarts_until[fact.node] = Instant(now + RESTART_MS)


def on_lease_expired(s: FencingScope, fact: LeaseExpired, now: Instant) -> None:
    """Reset the timeouts of all lost nodes: without a lease, this node might not notice that a lost node returns."""
    s.fencing.forget_all_absences()


def on_view_formed(s: FencingScope, fact: ViewFormed, now: Instant) -> None:
    """Reset the timeouts of all lost nodes if this node missed the previous view. They may have been members of that view."""
    if s.me in fact.formed.left_behind or s.standing.epoch == Epoch():
        s.fencing.forget_all_absences()
    s.fencing.met = fact.formed.met
    for node in s.group.peers:
        s.fencing.restarts_until.pop(node, None)
        if node in fact.formed.left_behind or node not in fact.formed.remembering:
            s.fencing.watches_since[node] = now


def on_farewell(s: FencingScope, fact: NodeLeft, now: Instant) -> None:
    """Record a graceful leave as evidence that the node runs nothing. The evidence is valid only if the node has reported all
    of its instances, all of them are suspended, and no VM may be on its way to the node."""
    sender = fact.node
    peer = s.group.peers.get(fact.node)
    if peer is None or not sync.does_farewell_count(s, sender):
        return
    if not member_reports.has_incoming_vm(s, sender) and _are_all_vms_suspended(s, sender, peer.inventory):
        s.fencing.record_evidence(Proven(sender, peer.boot, ProofKind.FAREWELL, f"node {sender}"))


def _are_all_vms_suspended(s: FencingScope, node: NodeId, inventory: Inventory) -> bool:
    """Return whether the ledger has no VMs on the node, or the node's complete inventory shows its managed VMs as suspended.

    A daemon that does not know of an adoption may omit the VM from its inventory, although the VM runs.
    """
    rows = s.replica.ledger
    if not rows.at.get(node):
        return True
    omitted = (row for row in adoption_marks.unstored_rows(s, node) if inventory.instance_of(row.vm) is None)
    if not all(member_reports.has_seen_current_row(s, row.vm.name, node) for row in omitted):
        return False
    mine = [each for each in inventory.instances if rows.row_of(each.vm) is not None]
    return inventory.complete and all(each.state is VmState.SUSPENDED for each in mine)


def on_operator_confirmation(s: FencingScope, message: Confirm, now: Instant) -> None:
    """Record an operator's confirmation that a node is off. Ignore the confirmation if the node is present."""
    if not presence.is_present(s, message.node) and message.node not in s.group.ring_nodes:
        s.fencing.record_evidence(Proven(message.node, message.boot, ProofKind.OPERATOR, message.by))
        s.fencing.gone.setdefault(message.node, now)


def reminder_deadlines(s: FencingScope, now: Instant) -> list[Instant | None]:
    """Return when the next reminders about missing proofs are due."""
    at: list[Instant | None] = []
    for node, since in s.fencing.gone.items():
        if s.replica.ledger.proof_about(node) is None:
            at.append(Instant(since + ((now - since) // REMIND_MS + 1) * REMIND_MS))
    return at
