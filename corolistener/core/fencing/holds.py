"""Follows the holds of lost nodes: their VMs may run on for as long as their keepers beat (safety rule 49).

The timeouts about a node's VMs count from the last moment at which it may have renewed its hold. A node outside this ring
cannot renew it while this node has a lease. About a node in this ring, only this node's keeper knows.

In a pair, a commit needs both daemons, so the healthy node could not even restart its own VMs beside a held node. It therefore
goes on alone (core/fencing/surviving_half), with the tie-breaker's vote, one deadline after the held node's daemon has left the
view. By then that daemon has had no lease for longer than the watchdog's timeout. So neither it nor a new daemon is current
(safety rule 25). No proof is needed, because no VM of the held node moves.
"""

from dataclasses import replace

from corolistener.core.fencing.evidence import ForeignHold
from corolistener.core.fencing.scope import FencingScope
from corolistener.core.membership import presence
from corolistener.core.model import origin
from corolistener.core.model.config import ProofKind
from corolistener.core.model.hold.drift import NO_DRIFT, Drift, vm_name_tag
from corolistener.core.model.hold.local_hold import announces_holds
from corolistener.core.model.hold.records import NEVER, Sighting
from corolistener.core.model.rows import Placed
from corolistener.core.protocol.log_codes import NoteCode
from corolistener.ids import Instant, NodeId


def update_foreign_holds(s: FencingScope, now: Instant) -> None:
    """Bring `Fencing.holds` up to date. Call this after every change of the ring."""
    holds = s.fencing.holds
    for node in s.fencing.gone:
        if not _may_hold(s, node):
            holds.pop(node, None)
            continue
        lease_ms = s.replica.ledger.known[node].lease_ms
        if node not in holds or holds[node].lease_ms != lease_ms or not s.lease.is_valid(now):
            holds[node] = ForeignHold(lease_ms, now)
        if not holds[node].lapsed:
            _update_foreign_hold(s, node, holds[node], now)
    _log_newly_held_nodes(s, now)


def _may_hold(s: FencingScope, node: NodeId) -> bool:
    known = s.replica.ledger.known.get(node)
    if known is None or s.fencing.evidence_about(node, known.boot, (ProofKind.FAREWELL,)):
        return False
    return announces_holds(known) and s.quorum.exclusive


def _update_foreign_hold(s: FencingScope, node: NodeId, hold: ForeignHold, now: Instant) -> None:
    """Update when the node may last have renewed its hold, and whether the hold has lapsed. A hold that was not renewed for a
    lease never resumes. So a node that boots without a daemon delays no proof."""
    report = s.hold.report
    in_ring = node in s.group.reached
    checked_upto = NEVER
    if hold.in_ring and not in_ring:
        hold.since = now
    elif hold.in_ring and report.ring == s.group.ring.seq:
        sighting = report.sighting_of(node)
        hold.since = max(hold.since, report.heard_from if sighting is None else sighting.before)
        checked_upto = report.heard_upto
    elif not hold.in_ring and s.lease.ends is not None:
        checked_upto = Instant(s.lease.ends - s.lease.duration_ms)
    hold.in_ring = in_ring
    hold.lapsed = checked_upto > hold.since + hold.lease_ms + s.config.timing.margin_ms
    if s.group.pending and not hold.lapsed:  # no event shows that a node without a daemon has been in another ring
        hold.since = max(hold.since, s.group.ring_since)


def may_still_renew(s: FencingScope, node: NodeId) -> bool:
    """Return whether a lost node may still renew its hold. No timeout runs then, and only an operator has it fenced."""
    hold = s.fencing.holds.get(node)
    return hold is not None and hold.renewable


def _sighting_in_this_ring(s: FencingScope, node: NodeId) -> Sighting | None:
    report = s.hold.report
    return report.sighting_of(node) if report.ring == s.group.ring.seq else None


def has_asked_to_hold_after(s: FencingScope, node: NodeId, at: int) -> bool:
    """Return whether a node's keeper has certainly asked to hold after this time. Its service did not overrun then."""
    sighting = _sighting_in_this_ring(s, node)
    return sighting is not None and sighting.after >= at


def is_held(s: FencingScope, node: NodeId, now: Instant) -> bool:
    """Return whether a node has no daemon in the view, and is heard to hold. No proof relies on this answer.

    If this node's keeper reports nothing, a hold cannot be ruled out, and counts too.
    """
    if presence.is_present(s, node) or node not in s.group.reached or not s.group.formed_once:
        return False
    if not _may_hold(s, node) or not (s.group.settled or node in s.fencing.gone):
        return False
    if _is_keeper_report_missing(s, node, now):
        return True
    sighting = _sighting_in_this_ring(s, node)
    if sighting is None or sighting.after < s.fencing.gone.get(node, NEVER):
        return False
    return now < sighting.before + s.config.timing.lease_ms


def _is_keeper_report_missing(s: FencingScope, node: NodeId, now: Instant) -> bool:
    """Return whether this node's keeper reports nothing about a hold that may go on."""
    hold = s.fencing.holds.get(node)
    return hold is not None and hold.renewable and now > hold.since + 2 * (hold.lease_ms + s.config.timing.margin_ms)


def drift_of(s: FencingScope, node: NodeId, now: Instant) -> Drift:
    """Return what has changed on an absent node while it had no daemon (safety rule 51)."""
    known = s.replica.ledger.known.get(node)
    if known is None or not announces_holds(known):
        return NO_DRIFT
    drift = s.hold.report.drift_of(node)
    if not is_held(s, node, now):
        return drift
    sighting = _sighting_in_this_ring(s, node)
    if sighting is None or _is_keeper_report_missing(s, node, now):
        return replace(drift, unknown=True)
    return drift


def has_undefined_disks(s: FencingScope, row: Placed) -> bool:
    """Return whether the keeper of the VM's node has seen its last instance with disks that no definition has."""
    known = s.replica.ledger.known.get(row.node)
    if known is None or not announces_holds(known):
        return False  # without beats, a stored drift would never end
    astray = s.hold.report.drift_of(row.node).astray
    return vm_name_tag(row.vm.name) in astray and not origin.is_elsewhere(row.vm, row.node)


def may_run_unprotected_vms(s: FencingScope, node: NodeId) -> bool:
    """Return whether a held node may run VMs that no other node would start: unmanaged ones, or those started since."""
    drift = drift_of(s, node, s.pace.last_step)
    protected = {vm_name_tag(row.vm.name) for row in s.replica.ledger.placements_on(node) if row.on}
    return node not in s.fencing.all_managed or drift.unknown or bool(drift.changed - drift.stopped - protected)


def held_nodes(s: FencingScope, now: Instant) -> tuple[NodeId, ...]:
    """Return the nodes for which `is_held` is true."""
    return tuple(node for node in s.group.ring_nodes if is_held(s, node, now))


def _log_newly_held_nodes(s: FencingScope, now: Instant) -> None:
    for node in held_nodes(s, now):
        if node not in s.fencing.logged_held:
            s.fencing.logged_held.add(node)
            s.out.log(NoteCode.NODE_HELD, node=node)
    s.fencing.logged_held.difference_update(s.group.peers)
