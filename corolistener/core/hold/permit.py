"""Writes the keeper's permit, and reads from the keeper's report how long the VMs that run here need no lease."""

from dataclasses import replace

from corolistener.core.ledger import replication
from corolistener.core.mastership.scope import MastershipScope
from corolistener.core.membership import admission, cluster_identity, votes
from corolistener.core.model.hold.local_hold import announces_holds
from corolistener.core.model.hold.records import NEVER, Permit, Voters, end_after_duration_change
from corolistener.core.model.lifecycle import Mode
from corolistener.core.protocol.actions import SetPermit
from corolistener.core.protocol.events import HoldSeen
from corolistener.ids import Instant


def on_ledger_recalled(s: MastershipScope) -> None:
    s.hold.recalled = True


def on_keeper_report(s: MastershipScope, event: HoldSeen) -> None:
    s.hold.report = event.report


def announce_ability_to_hold(s: MastershipScope) -> None:
    """Announce whether this node may hold. The hold begins only when the ledger has committed that."""
    wanted = s.config.vms.hold_ms != 0 and s.config.vms.hypervisor and s.config.xapi is None
    fences_itself = s.storages.fencing_since is not None  # the other nodes need not wait for the end of a hold then
    announced = wanted and not fences_itself
    if announced != s.hold.announced:
        s.hold.announced = announced
        s.out.hello = True


def pass_lease_to_keeper(s: MastershipScope, now: Instant) -> None:
    """Pass a renewed lease on to the keeper. That needs no pass."""
    if s.hold.announced and s.lease.ends != s.hold.lease_ends:
        update_permit(s, now)


def update_permit(s: MastershipScope, now: Instant) -> None:
    """Bring `OwnHold.until` and the permit up to date."""
    hold = s.hold
    if not hold.recalled:
        return
    voters = _confirming_voters(s)
    until = end_after_duration_change(hold.report.until, hold.report.lease_ms, s.lease.duration_ms)
    allowed = _is_hold_allowed(s, voters)
    admitted = allowed and s.lease.is_valid(now) and admission.is_admitted(s, replication.committed_index(s))
    granted = admitted or (allowed and _does_hold_continue(s, until, now))
    hold.until = until if granted else NEVER
    hold.lease_ends = s.lease.ends
    permit = Permit(
        voters=voters,
        lease_ms=s.lease.duration_ms,
        beat_ms=_keeper_beat_ms(s),
        granted=granted,
        leased_until=_permit_lease_end(s, admitted) if granted else NEVER,
        most_ms=s.config.vms.hold_ms,
        serves_until=_service_deadline(s),
        watchdog_ms=0 if s.watchdog.stopped else s.watchdog.timeout_ms,
    )
    if granted and (hold.permit is None or not hold.permit.granted):
        hold.granted_at = now
    if permit != hold.permit:
        hold.permit = permit
        s.out.emit_first(SetPermit(permit))


def revoke_permit(s: MastershipScope) -> None:
    """Let no hold begin, because the core is broken and suspends the VMs."""
    s.hold.until = NEVER
    if s.hold.permit is not None and s.hold.permit.granted:
        s.out.emit(SetPermit(replace(s.hold.permit, granted=False)))


def _confirming_voters(s: MastershipScope) -> Voters:
    """Return which keepers confirm a hold. With bare two_node, another node may act without this one."""
    outside = votes.is_own_node_removed(s) or votes.has_missed_recovery(s) or cluster_identity.describe_mismatch(s)
    if outside or not (s.quorum.exclusive or _has_no_rival(s)):
        return Voters()
    return Voters(s.quorum.wholes, s.quorum.without)


def _has_no_rival(s: MastershipScope) -> bool:
    """Return whether this is the only node, and no other can act. Nodes that were removed after a recovery may still be a
    quorum. Only a daemon could tell them of their removal."""
    only_node = all(whole.nodes == {s.me} for whole in s.quorum.wholes)
    return only_node and not s.replica.version.recovery


def _is_hold_allowed(s: MastershipScope, voters: Voters) -> bool:
    """Return whether this node may hold. The first match decides."""
    leaves = s.mode not in (Mode.ADOPTING, Mode.RUNNING) and not s.departure.keeps_hold
    if not s.hold.announced or leaves:
        return False
    if s.replica.overruled:
        return False  # the named nodes may be a quorum, and only a daemon tells them of the recovery
    if s.drill.node == s.me or s.isolation.active:
        return False  # this node may need its reset
    if s.disk.promise.since is not None:
        return False
    if not s.group.joined or s.group.ring.seq < s.hold.report.ring:
        return True  # the keeper knows the ring better than a daemon that starts, or wakes from a stall
    if s.quorum.ring.seq >= s.group.ring.seq and not s.quorum.said and not s.quorum.without:
        return False  # corosync may report that before the ring
    return voters.satisfied_by(s.group.reached)


def _does_hold_continue(s: MastershipScope, until: Instant, now: Instant) -> bool:
    """Return whether the hold goes on while this node is not admitted.

    It must end when the VMs are suspended, because the other nodes would wait for VMs that do not run.
    """
    if s.hold.permit is not None and not s.hold.permit.granted:
        return False
    return now < until or (s.lease.is_valid(now) and not s.instances.unadmitted)


def _permit_lease_end(s: MastershipScope, admitted: bool) -> Instant:
    former = s.hold.permit
    if admitted:
        return s.lease.ends or NEVER
    if former is None:
        return NEVER
    return end_after_duration_change(former.leased_until, former.lease_ms, s.lease.duration_ms)


def _service_deadline(s: MastershipScope) -> Instant | None:
    """Return the time after which the other nodes rely on the service's end (safety rule 4)."""
    if s.config.serving.absent or not s.hold.announced:
        return None
    lease_ends = s.lease.ends or s.lease.ended_at
    if lease_ends is None:
        return NEVER
    return Instant(lease_ends + s.role.serves_ms)


def _keeper_beat_ms(s: MastershipScope) -> int:
    """Return the keeper's beat interval, or 0 if no node may hold. A node that never holds must still confirm the others."""
    if s.hold.announced or any(map(announces_holds, s.replica.ledger.known.values())):
        return s.config.timing.send_ms
    return 0


def next_deadlines(s: MastershipScope, now: Instant) -> list[Instant]:
    """Return when to read the report again, if the VMs depend on it. The keeper may end the hold early."""
    if not s.hold.is_valid_at(now) or (s.lease.is_valid(now) and not s.instances.unadmitted):
        return []
    return [s.hold.until, Instant(now + s.config.timing.send_ms)]
