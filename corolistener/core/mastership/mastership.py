"""Decides which node is master and whether this node may act as master. Acquires and releases the master's duties."""

from corolistener.core.fencing import agents, eviction, proofs, surviving_half
from corolistener.core.ledger import adoption_marks, replication, resignation, sync
from corolistener.core.mastership import (
    address,
    database,
    database_hosts,
    delegation,
    differences,
    duties,
    duty_actions,
    election,
    health,
    keeper,
    possible_holders,
    service_limits,
    standby,
)
from corolistener.core.mastership.duties import Duty, DutyName
from corolistener.core.mastership.election import Candidate
from corolistener.core.mastership.role import Elected
from corolistener.core.mastership.scope import MastershipScope
from corolistener.core.membership.facts import CorosyncGone, Facts, MasterChanged, MessagesLost, ViewFormed
from corolistener.core.model import arming
from corolistener.core.model.config import CloudAddress, NodeEntry
from corolistener.core.model.lifecycle import Mode
from corolistener.core.protocol.actions import KillService, Leave, Multicast, Until
from corolistener.core.protocol.events import Outcome, Result
from corolistener.core.protocol.log_codes import NoteCode
from corolistener.core.protocol.messages import Farewell, Released, Verdict
from corolistener.core.protocol.outbox import Owner
from corolistener.core.protocol.reasons import Reason
from corolistener.core.vms import departure, image_locks, lease_exemption, mirror_access
from corolistener.core.vms.watchdog import closing, device, exposure
from corolistener.ids import Instant, NodeId, Ticket

FAREWELL_MS = 2000
NO_ADDRESS = CloudAddress("", 0, "")


def election_candidates(s: MastershipScope) -> tuple[Candidate, ...]:
    """Return the members whose daemon is present, as candidates for the election.

    The master stays eligible if its corosync.conf was edited without a version change, because it will raise the version.
    """
    found = []
    needs_server = database_hosts.must_master_have_server(s)
    for node in s.group.present:
        peer = s.group.peers[node]
        edited = node == s.elected.master and peer.file.version == s.in_force.file.version
        file = s.in_force.file if edited else peer.file
        candidate = Candidate(
            node,
            s.nodelist_entry(node),
            file,
            disallowed=peer.disallowed,
            unable=bool(peer.unable),
            gave_up=peer.health.gave_up,
            incumbent=node == s.elected.master,
            serverless=needs_server and not peer.health.server,
        )
        found.append(candidate)
    return tuple(found)


def must_prefer_replicas(s: MastershipScope) -> bool:
    """Return whether the election must prefer the nodes with a replica of the database."""
    return s.elected.database or database_hosts.must_master_have_server(s)


def on_view_formed(s: MastershipScope, fact: ViewFormed, now: Instant) -> None:
    """Record the master of the new view. If this node is the acting master, announce the cloud IP again."""
    formed = fact.formed
    s.elected = Elected(formed.database, formed.master, formed.starting, formed.first)
    s.role.verdicts.clear()
    if s.role.acting and s.duties.address.had:
        address.announce_cloud_ip(s)


def on_corosync_gone(s: MastershipScope, fact: CorosyncGone, now: Instant) -> None:
    """Clear the master: without a group there is no election."""
    s.elected.master = None


def on_messages_lost(s: MastershipScope, fact: MessagesLost, now: Instant) -> None:
    """Make this node send `Released` and `Able` again, because the first message may be lost."""
    s.role.released = s.ability.told = None


def run_election(s: MastershipScope) -> Facts:
    """Elect the master. A master whose daemon is being restarted stays master."""
    if not s.group.settled or s.elected.master in s.group.pending:
        return
    standing = election_candidates(s)
    # Repeat the election until the result is stable. `election_candidates` tolerates a hand-edited file only on the current
    # master, so a change of master can change the result again. The repetition cannot wait for a later step, because all
    # members must reach the result at the same position in the message order.
    for _ in range(len(standing) + 1):
        master = election.elect_master(standing, s.in_force.file, must_prefer_replicas(s), restarting_entries(s))
        if master == s.elected.master:
            break
        s.elected.master = master
        if master is not None:  # keep `first` while there is no master, because the same node may be elected again
            s.elected.first = master if s.elected.starting or master == s.elected.first else NodeId(0)
        s.role.verdicts.clear()  # members ignore readmissions that the former master still has in flight
        s.group.advance_epoch()
        yield MasterChanged()
        standing = election_candidates(s)
    if s.elected.master is not None:
        s.holders.possible.add(s.elected.master)
    if s.quorate:
        # Cluster startup ends only when a master can act. Being elected is not enough: the only daemon in a quorate ring is
        # elected, but cannot act until a quorum of daemons is present.
        s.elected.starting = s.elected.starting and (s.elected.master is None or not s.quorum.is_reached_by(s.group.present))
        _log_election(s, standing)


def restarting_entries(s: MastershipScope) -> tuple[NodeEntry | None, ...]:
    """Return the nodelist entries of the nodes whose daemon is restarting."""
    return tuple(s.nodelist_entry(node) for node in s.group.pending)


def _log_election(s: MastershipScope, standing: tuple[Candidate, ...]) -> None:
    view = s.current_view()
    differences.log_differences(s)
    s.log_if_changed("view", NoteCode.VIEW, ring=view.ring, members=",".join(str(node) for node in view.members))
    if s.elected.master is not None:
        s.log_if_changed("master", NoteCode.MASTER, node=s.elected.master)
    elif view.members:  # after the last member's farewell, no master is needed
        s.log_if_changed("master", NoteCode.NO_MASTER, ring=view.ring)
    replicated = election.has_eligible_replica(standing, s.in_force.file, must_prefer_replicas(s), restarting_entries(s))
    for candidate in standing:
        whys = [why.value for why in election.reasons_against(candidate, s.in_force.file, replicated)]
        if whys:
            s.log_if_changed(f"eligible-{candidate.id}", NoteCode.INELIGIBLE, node=candidate.id, why=" ".join(whys))
        elif f"eligible-{candidate.id}" in s.out.told:
            s.log_if_changed(f"eligible-{candidate.id}", NoteCode.ELIGIBLE, node=candidate.id)
    if must_prefer_replicas(s) and any(each.id == s.elected.master and not each.replica for each in standing):
        s.log_if_changed("replica", NoteCode.REPLICATION_OFF, node=s.elected.master)
    else:
        s.out.told.pop("replica", None)


def may_reachable_node_serve(s: MastershipScope) -> bool:
    """Return whether another reachable node may be serving clients.

    If two partitions can both have quorum, unreachable nodes count too, until this node has gone on without them."""
    others = (node for node in s.holders.possible if node != s.me and not address.is_cloud_ip_cut_off(s, node))
    return any(s.group.is_member_or_pending(n) or possible_holders.may_be_quorate(s, n) for n in others)


def is_service_stopped_elsewhere(s: MastershipScope, now: Instant) -> bool:
    """Return whether no other node can still run the service."""
    return not possible_holders.nodes_that_may_serve(s, now)


def may_act_as_master(s: MastershipScope, now: Instant) -> bool:
    """Return whether this node may act as master: it is elected, and has quorum, a lease and a keeper. Before the node starts
    to act, the view must also be settled, and no other reachable node may still be serving clients.
    """
    return (
        s.mode in (Mode.ADOPTING, Mode.RUNNING)
        and s.elected.master == s.me
        and s.me in s.group.peers
        and s.quorum.quorate
        and s.lease.is_valid(now)
        and keeper.allows_acting(s)
        and (s.holders.sole or not surviving_half.is_half_possibly_stale(s))
        and (
            s.role.acting
            or (s.matched and s.group.settled and s.quorum.is_reached_by(s.group.present) and not may_reachable_node_serve(s))
        )
    )


def update_acting(s: MastershipScope, now: Instant) -> None:
    """Start or stop acting as master. Leave the startup mode ADOPTING once the master is known."""
    acting = may_act_as_master(s, now)
    if s.mode is Mode.ADOPTING and (acting or _may_end_adopting(s, now)):
        s.mode = Mode.RUNNING
    s.holders.sole = s.holders.sole and (acting or s.mode is Mode.ADOPTING)
    if acting == s.role.acting:
        return
    s.role.acting = acting
    if acting:
        s.why_not = Reason.NOT_MASTER
        s.out.log(NoteCode.ROLE, role="master", ring=s.group.ring)
        return
    if s.mode is Mode.LEAVING:
        s.why_not = Reason.LEAVING
    elif s.lease.is_valid(now):
        peer = s.group.peers.get(s.me)
        # If the cluster continued without this node, it already has a new master: an orderly handover is not possible.
        s.why_not = Reason.DISALLOWED if peer is not None and peer.disallowed else Reason.SUPERSEDED_MASTER
    s.holders.former = s.me
    s.transaction.abandon()
    s.out.log(NoteCode.ROLE, role="slave" if s.quorate else "none", reason=s.why_not.value)


def _may_end_adopting(s: MastershipScope, now: Instant) -> bool:
    """Return whether the startup mode ADOPTING can end: this node is certainly not master, or the mode has timed out."""
    if s.adopt_until is not None and now >= s.adopt_until:
        return True
    if s.matched and not s.quorum.quorate:
        return True
    return s.quorate and s.group.settled and s.elected.master not in (None, s.me)


def _is_planned_handover(s: MastershipScope, now: Instant) -> bool:
    """Return whether this is a planned handover, in which the next master waits for this node to release its duties.

    The next master does not wait if the cluster has already continued without this node.
    """
    peer = s.group.peers.get(s.me)
    awaited = s.lease.is_valid(now) and not (peer is not None and peer.disallowed)
    return awaited and (s.mode is Mode.LEAVING or s.why_not is Reason.SUPERSEDED_MASTER)


def reconcile_duties(s: MastershipScope, now: Instant) -> None:
    """Start an action for each duty whose actual state differs from the wanted state."""
    if s.mode in (Mode.ADOPTING, Mode.LEFT, Mode.BROKEN):
        return
    clear = s.role.acting and is_service_stopped_elsewhere(s, now)
    addressed = s.config.cloud is not None
    if not s.role.acting and s.config.serving.promotes and s.duties.database.may_be_held:
        # stop the service even if it never started: that also stops the primary database
        s.duties.service.force_release_again()
    planned = _is_planned_handover(s, now)
    service_limits.set_kill_deadline(s, planned, now)
    wanted = duties.wanted_duties(s.duties, s.role.acting, clear, planned, addressed)
    if not s.role.acting and address.is_cloud_ip_cut_off(s, s.me):
        wanted[DutyName.ADDRESS] = False
    delegation.adjust_wanted_locks(s, wanted, now)
    if not wanted[DutyName.DATABASE] and s.duties.database.ticket is None:
        s.duties.database.had = False
    _start_due_duty_actions(s, wanted, clear, now)
    served = not s.config.serving.absent
    _log_service_wait(s, served and s.role.acting and not clear and not s.duties.service.keeps, now)
    phase = duty_actions.phase_of(s.duties, s.role.acting, clear, addressed, not s.transaction.idle, served)
    if phase is not s.role.phase:
        s.role.phase = phase
        s.out.log(NoteCode.PHASE, phase=phase.value)


def _start_due_duty_actions(s: MastershipScope, wanted: dict[DutyName, bool], clear: bool, now: Instant) -> None:
    """Start an action for each duty that must be acquired, released or verified. Kill the service if its stop is overdue."""
    unwatched = device.must_hold_work_back(s) and not s.guard.mute
    for duty in s.duties.controlled_duties():
        if unwatched and wanted[duty.name] and duty.name in (DutyName.DATABASE, DutyName.SERVICE):
            continue  # the other nodes would take the watchdog's timeout as proof that this duty has ended
        again = s.role.acting and duty.found and duty.ticket is None and (clear or duty is not s.duties.service)
        late = duty is s.duties.service and service_limits.is_stop_overdue(s, now) and not duty.hard
        if again or late or duty.is_action_due(wanted[duty.name], now):
            _start_duty_action(s, duty, wanted[duty.name], now)


def _log_service_wait(s: MastershipScope, waits: bool, now: Instant) -> None:
    """Log the nodes that delay the start of the service.

    The log entry gives the full length of the wait in ms. If only a fencing proof can end the wait, the entry gives
    the minutes waited so far instead.
    """
    others = possible_holders.nodes_that_may_serve(s, now) if waits else []
    silent = [node for node in others if node in s.holders.unattended]
    if not waits:
        s.out.told.pop("waits", None)
    elif silent:
        since = min(s.fencing.gone.get(node, now) for node in silent)
        minutes = max(0, now - since) // proofs.REMIND_MS
        s.log_if_changed("waits", NoteCode.SERVICE_WAITS_FOR_PROOF, former=",".join(map(str, silent)), minutes=minutes)
    else:
        left_ms = max(possible_holders.service_wait_ms(s, node) for node in others)
        s.log_if_changed("waits", NoteCode.SERVICE_WAITS, former=",".join(map(str, others)), ms=left_ms)


def _start_duty_action(s: MastershipScope, duty: Duty, wanted: bool, now: Instant) -> None:
    reason = Reason.RETRIED if duty.failures and duty.toward == wanted else s.why_not
    ticket = s.out.new_ticket(Owner.DUTIES)
    cloud = s.config.cloud or NO_ADDRESS
    if wanted:
        assert s.lease.ends is not None
        if reason is not Reason.RETRIED:
            had_before = duty.toward and duty.tried
            if duty.found:
                reason = Reason.ADOPTED
            elif had_before:
                reason = Reason.RESTORED
            else:
                reason = Reason.ELECTED
        until = Until(s.group.ring, s.lease.ends)
        former = s.holders.former if s.holders.former != s.me else None
        ports = s.local_file.cluster.ports
        replicas = standby.other_replica_addresses(s)
        known = database.begin_promotion_attempt(s, now) if duty is s.duties.database else ""
        action = duty_actions.acquire_action(
            duty, ticket, until, reason, cloud, ports, former, replicas, standby.lacks_needed_replica(s), known
        )
    elif duty is s.duties.service and service_limits.is_stop_overdue(s, now):
        action = KillService(ticket, reason)
        s.out.log(NoteCode.SERVICE_KILLED, reason=reason.value)
    else:
        action = duty_actions.release_action(duty.name, ticket, reason, cloud)
    duty.begin_action(ticket, wanted, isinstance(action, KillService))
    s.out.emit(action)


def send_announcements(s: MastershipScope, now: Instant) -> None:
    """Send the messages that other members wait for: `Released` (duties), `Verdict` (readmission) or `Farewell` (leave)."""
    held = not s.duties.nothing_serves
    if s.mode is Mode.LEAVING:
        _leave_when_ready(s, held, now)
        return
    if not s.group.settled:
        return
    if s.mode is Mode.RUNNING and not s.role.acting and not held and s.elected.master != s.me and _must_send_released(s):
        s.role.released = s.group.epoch
        s.out.emit(Multicast(Released(s.group.epoch)))
    # Readmit returned nodes even while the service start waits for a proof. Otherwise their VMs would stay suspended.
    ready = s.duties.is_first_attempt_over(s.config.cloud is not None) or not is_service_stopped_elsewhere(s, now)
    if s.role.acting and ready and s.transaction.idle:
        _readmit_clean_nodes(s)


def _leave_when_ready(s: MastershipScope, held: bool, now: Instant) -> None:
    """Leave the group once no duty or VM is active on this node, or at once if this node cannot check its VMs.

    `held` is True if this node may still hold a duty of the master, such as the service.
    """
    still = not held and _vms_may_stay(s, now)
    if _must_leave_without_farewell(s) and not s.guard.storing:
        s.mode = Mode.LEFT  # send no `Farewell`: it would count as proof that no VM runs here, and this node cannot check that
        s.out.emit(Leave())
    elif s.guard.engaged or s.guard.storing:
        return
    elif s.role.farewell_at is not None or (
        still and all([resignation.announce_leave(s, now), closing.disarm_before_farewell(s)])
    ):
        _send_farewell_or_leave(s, now)


def _vms_may_stay(s: MastershipScope, now: Instant) -> bool:
    """Return whether the instances allow a farewell. They may run if this node has stood down: its farewell is no proof."""
    if mirror_access.delays_farewell(s, now):
        return False
    if s.arming.spares:
        return s.group.has_view
    still = (
        exposure.is_no_vm_running(s) or exposure.are_all_suspended_or_exempt(s, now)
    ) and not image_locks.has_locks_to_release(s)
    return (
        still
        and (departure.has_reported_vms_at_rest(s) or not lease_exemption.are_new_vms_reported(s))
        and not departure.awaits_adoption(s, now)
    )


def _must_leave_without_farewell(s: MastershipScope) -> bool:
    """Return whether this node has released all duties, but cannot vouch for its VMs: it has no hypervisor, xapi runs them, or
    it has stood down, and has no view in which to say farewell. VMs that stay held run on too."""
    if s.departure.keeps_hold:
        return s.duties.nothing_held
    if s.arming.spares and not s.group.has_view:
        return s.duties.nothing_held and s.watchdog.switching is None
    if s.guard.engaged:
        return s.duties.nothing_held and (s.guard.armed or not s.watchdog.timeout_ms or _is_watchdog_resting(s))
    return s.duties.nothing_held and not s.config.vms.hypervisor and bool(s.replica.ledger.at.get(s.me))


def _is_watchdog_resting(s: MastershipScope) -> bool:
    return s.watchdog.resting and s.watchdog.switching is None


def _must_send_released(s: MastershipScope) -> bool:
    """Return whether this node must still send `Released` in this view, because other members assume that it holds duties."""
    peer = s.group.peers.get(s.me)
    return peer is not None and (peer.holding or s.me in s.holders.possible) and s.role.released != s.group.epoch


def _readmit_clean_nodes(s: MastershipScope) -> None:
    if arming.is_ordinary_panic(s.replica.ledger.panic):
        return
    for node, peer in sorted(s.group.peers.items()):
        clean = not peer.holding and peer.file == s.in_force.file
        if peer.disallowed and clean and node not in s.role.verdicts and _may_be_readmitted(s, node):
            s.role.verdicts.add(node)
            s.out.emit(Multicast(Verdict(node, peer.incarnation)))


def _may_be_readmitted(s: MastershipScope, node: NodeId) -> bool:
    """Return whether `node` has destroyed its instances of VMs that are placed elsewhere, and is not being fenced.

    A node that a recovery has named must also have stored the ledger, because its own may say that it can go on alone.
    """
    if agents.is_agent_running(s, node) or (
        node in sync.nodes_named_in_recovery(s.replica.ledger) and not adoption_marks.has_stored_term(s, node)
    ):
        return False
    if not s.group.peers[node].inventory.instances:
        return True
    return not eviction.outdated_instances(s, node) and replication.committed_index(s) >= 0


def _send_farewell_or_leave(s: MastershipScope, now: Instant) -> None:
    if not s.group.joined or (s.role.farewell_at is not None and now >= s.role.farewell_at):
        s.mode = Mode.LEFT
        s.out.emit(Leave())
    elif s.role.farewell_at is None:
        s.role.farewell_at = Instant(now + FAREWELL_MS)
        s.out.emit(Multicast(Farewell(s.departure.reboots)))


def on_duty_action_finished(s: MastershipScope, ticket: Ticket, outcome: Outcome, now: Instant) -> bool:
    """Record the outcome of a duty's action. Return False if a newer action has superseded that action."""
    for duty in s.duties.all_duties():
        if duty.record_outcome(ticket, outcome, now, s.config.timing):
            if duty is s.duties.address or outcome.result is not Result.DONE or not s.config.serving.absent:
                duty_actions.log_outcome(duty, outcome, now, s.out)
            health.on_duty_action_finished(s, duty, outcome, now)
            return True
    return False


def next_deadlines(s: MastershipScope) -> list[Instant | None]:
    """Return the deadlines of mastership: the timeout of mode ADOPTING, duty retries, and the waits for former masters."""
    retries = [duty.retry_deadline(duty.toward) for duty in s.duties.all_duties()]
    waits = possible_holders.next_deadlines(s) if s.role.acting else ()
    return [s.adopt_until if s.mode is Mode.ADOPTING else None, *retries, *waits]
