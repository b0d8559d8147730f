"""The reconciliation pass runs one step for each part of the core. The order is fixed; each step's docstring explains why.

Each step returns its deadlines: the times at which the step must run again, even without an event. Times that are not in the
future are ignored."""

from collections.abc import Callable, Iterable
from functools import partial

from corolistener.core import pass_gate, reactions
from corolistener.core.configuration import change_requests, coordinator, shared_settings
from corolistener.core.disk import arbiter, beats, paths
from corolistener.core.drill import orders as drill_orders
from corolistener.core.fencing import (
    agents,
    eviction,
    hold_ending,
    holds,
    poison_requests,
    proofs,
    schedule,
    start_grace,
    surviving_half,
    vm_witness,
)
from corolistener.core.hold import permit
from corolistener.core.ledger import abstention, forced_recovery, replication, resignation, sweep, sync
from corolistener.core.mastership import (
    ability,
    database,
    database_hosts,
    delegation,
    health,
    keeper,
    mastership,
    possible_holders,
    service_limits,
    standby,
)
from corolistener.core.membership import connectivity, recount, uplink, view_changes
from corolistener.core.mirrors import mirror_state, row_changes, scrub_schedule
from corolistener.core.model.lifecycle import Mode
from corolistener.core.model.rows import Rows
from corolistener.core.operators import grants, ledger_requests, results, vm_requests
from corolistener.core.recovery import disarming, migration, relocation, voluntary
from corolistener.core.state import State
from corolistener.core.status import forecast, reminders, tolerance
from corolistener.core.vms import (
    activation,
    departure,
    image_locks,
    inventory,
    mirror_access,
    outages,
    poison,
    reconciler,
    self_fencing,
)
from corolistener.core.vms.belongings import copy_status, custody, fetching, leftovers, receipts
from corolistener.core.vms.isolation import nfs_locks, stages, timeouts
from corolistener.core.vms.transfers import watch
from corolistener.core.vms.watchdog import device, feeding, proof_waiver
from corolistener.core.xapi import room as xapi
from corolistener.core.xapi import rows as xapi_rows
from corolistener.ids import Instant

Deadlines = Iterable[Instant | None]


def _read_mirror_rows(s: State, now: Instant) -> Deadlines:
    """Read the rows of the mirrors. This step decides nothing, and all others need its result."""
    mirror_state.refresh_from_ledger(s)
    return ()


def _advance_departure(s: State, now: Instant) -> Deadlines:
    """Advance a graceful leave. This step runs early, because every later step depends on whether this node is leaving."""
    departure.advance_graceful_leave(s, now)
    return departure.next_deadlines(s)


def _run_arbiter(s: State, now: Instant) -> Deadlines:
    """Decide between two halves. This step runs before membership, because the quorum depends on it."""
    before = s.arbiter.won, s.arbiter.refusal
    arbiter.bid_or_erase_mark(s, sync.nodes_in_state(s.replica.ledger, sync.OUT, sync.RETURNING) if s.arbitrated else (), now)
    if before != (s.arbiter.won, s.arbiter.refusal):
        reactions.dispatch_facts(s, view_changes.update_quorum(s), now)
    return arbiter.next_deadlines(s)


def _track_storage_outages(s: State, now: Instant) -> Deadlines:
    """Follow the outages of storage. This step runs before membership, which must know whether this node stays in the view."""
    outages.track_storage_failures(s, now)
    self_fencing.advance_self_fence(s, now)
    return *outages.expiry_times(s), *self_fencing.next_deadlines(s)


def _run_xapi_mode(s: State, now: Instant) -> Deadlines:
    """Run xapi mode. This step runs before membership, which announces whether the others may rely on the watchdog."""
    return xapi.run_step(s, now)


def _update_arming(s: State, now: Instant) -> Deadlines:
    """Follow `disarm`, `arm` and the accepted proofs. Membership then announces whether a timeout is a proof."""
    disarming.follow_arming_order(s, now)
    proof_waiver.advance_waiver(s)
    timeouts.choose_timeout_and_announce(s)
    permit.announce_ability_to_hold(s)
    return ()


def _track_quorum_outage(s: State, now: Instant) -> Deadlines:
    """Notice an outage of the quorum. This step runs before membership, whose Hello reports it."""
    return (start_grace.track_quorum_outage(s, now),)


def _maintain_view_and_lease(s: State, now: Instant) -> Deadlines:
    """Maintain the view and the lease. This step runs before all steps that need the lease. As a result, the heartbeat is also
    sent before any long message of those steps (safety rule 5)."""
    if not s.group.joined:
        return ()
    if s.role.farewell_at is None:
        reactions.dispatch_facts(s, view_changes.maintain_membership(s, now), now)
        coordinator.report_local_file(s)
        view_changes.declare_silent_nodes_absent(s, now)
    return *view_changes.next_deadlines(s, now), *uplink.end_doubt_if_all_present(s, now)


def _reconcile_mastership(s: State, now: Instant) -> Deadlines:
    """Decide whether this node acts as master, and take or release duties. This step runs early, because all other work of the
    master depends on that decision. As a result, the cloud IP also moves before slower work begins."""
    service_limits.raise_limit_if_committed(s)
    ability.update_ability(s, now)
    mastership.update_acting(s, now)
    device.stop_or_arm_as_needed(s)  # before any duty or VM is started, because both wait for the watchdog
    possible_holders.track_unattended(s, now)
    proofs.record_absences(s, now)
    holds.update_foreign_holds(s, now)
    keeper.renew_deadline(s, now)  # before any duty is taken
    possible_holders.drop_stopped_holders(s, now)
    delegation.call_due_hooks(s, now)
    health.supervise_duties(s, now)  # before the duties are taken, so that a repair begins in this pass
    database.report_and_retry_promotion(s, now)
    mastership.reconcile_duties(s, now)
    health.update_duty_report(s, now)
    ability.send_able_if_changed(s)
    keeper.renew_deadline(s, now)  # the service may have begun to stop
    standby.follow_primary_if_due(s, now)
    return (
        *mastership.next_deadlines(s),
        service_limits.kill_deadline(s),
        *ability.next_deadlines(s, now),
        *health.next_deadlines(s),
        s.standby.next_deadline(),
        *delegation.next_deadlines(s),
    )


def _advance_config_changes(s: State, now: Instant) -> Deadlines:
    """Advance changes of corosync.conf and of the shared settings. This step follows mastership, because the master must take
    its duties first."""
    coordinator.advance_transaction(s, now)
    return *coordinator.next_deadlines(s), *shared_settings.advance_changes(s, now)


def _answer_requests(s: State, now: Instant) -> Deadlines:
    """Answer operator requests that have ended or have timed out. No other step depends on this step."""
    grants.answer_settled_grants(s, now)
    vm_requests.refuse_orphaned_requests(s)
    change_requests.abandon_orphaned_requests(s)
    unanswered = *s.changes.requests.expire_overdue(now, s.out), *s.requests.asked.expire_overdue(now, s.out)
    return *unanswered, *ledger_requests.answer_finished_requests(s, now), *results.answer_finished_requests(s, now)


def _send_announcements(s: State, now: Instant) -> Deadlines:
    """Send `Released`, `Verdict` and `Farewell`. This step follows configuration, because the master must not readmit a
    quarantined node while corosync.conf is being changed."""
    mastership.send_announcements(s, now)
    return s.role.farewell_at, s.departure.adoption_until


def _replicate_ledger(s: State, now: Instant) -> Deadlines:
    """Replicate the ledger. This step runs before the VM step, so that new placements are written to disk early."""
    replication.maintain_replica(s, now)
    sweep.start_if_due(s, now)
    return (
        *replication.next_deadlines(s),
        *abstention.next_deadlines(s),
        *s.definitions.next_deadlines(),
        s.definitions.sweep_at,
    )


def _sync_belongings(s: State, now: Instant) -> Deadlines:
    """Copy and restore the belongings of VMs. This step runs before the VM step, because starts and moves wait for it."""
    if not s.config.vms.hypervisor:
        return ()
    fetching.start_due_fetches(s, now)
    receipts.store_for_arrived_vms(s)
    custody.start_due_copies_and_restores(s, now)
    leftovers.clear_departed_vms(s, now)
    copy_status.refresh_copies_report(s)
    return custody.next_deadlines(s)


def _advance_drill(s: State, now: Instant) -> Deadlines:
    """Follow a drill. This step runs before the VM step, which feeds the watchdog."""
    return drill_orders.obey_or_expire_order(s, now)


def _update_hold(s: State, now: Instant) -> Deadlines:
    """Grant or end this node's hold. This step runs before the VM step, which suspends the VMs that nothing covers."""
    permit.update_permit(s, now)
    return permit.next_deadlines(s, now)


def _tend_mirrors(s: State, now: Instant) -> Deadlines:
    """Tend this host's copies of mirrors. This step runs before the VM step, so that no VM starts beside a demotion."""
    return mirror_access.tend_local_mirrors(s, now)


def _reconcile_vms(s: State, now: Instant) -> Deadlines:
    """Reconcile the VMs, then feed the watchdog and send the inventory.

    Reconciling comes first because it can begin an operation that makes a VM run. The watchdog decision and the inventory must
    take that operation into account.
    """
    poison.obey_request(s, now)
    reconciler.reconcile_instances(s, now)
    stages.advance_isolation(s, now)
    image_locks.track_and_free_lost_locks(s, now)
    nfs_locks.report_dead_nodes(s, now)
    looks = watch.watch_migrations(s, now)
    activation.reconcile_volumes(s, reconciler.is_awaiting_first_quorum(s, now), now)
    poison.update_answer(s, now)
    feeding.feed_or_starve(s, now)
    if device.must_hide_instances(s):
        device.stop_or_arm_as_needed(s)  # an instance may have become managed in this step, and no other pass need follow
    else:
        inventory.send_if_changed(s, now)
    isolating = stages.next_deadline(s), *nfs_locks.next_deadlines(s)
    return *looks, *reconciler.next_deadlines(s), *activation.next_deadlines(s), *poison.next_deadlines(s), *isolating


def _log_reminders(s: State, now: Instant) -> Deadlines:
    """Log reminders about VMs that are waiting to run. This step only writes to the log."""
    reminders.log_waiting_vms_if_due(s, now)
    return reminders.next_deadlines(s)


def _fence_lost_nodes(s: State, now: Instant) -> Deadlines:
    """Fence lost nodes. This step runs before recovery, so that one ledger change can record both the proof that a
    node is off and the new placements of its VMs."""
    vm_witness.drop_ended_hearings(s)
    poison_requests.send_and_check_requests(s, now)
    agents.reconcile_fence_agents(s, now)
    surviving_half.go_on_alone_if_proven(s, now)
    return (
        *schedule.next_deadlines(s, now),
        *agents.next_deadlines(s),
        *proofs.reminder_deadlines(s, now),
        *surviving_half.next_deadlines(s),
        *vm_witness.next_deadlines(s),
    )


def _propose_ledger_change(s: State, now: Instant) -> Deadlines:
    """Propose the next ledger change. This step follows the VM step, so that this node first suspends its VMs if necessary."""

    def next_requested_rows() -> Rows:
        judge = partial(tolerance.objection_to_change, s)
        rows = (
            resignation.next_sync_change(s) or row_changes.next_mirror_changes(s) or forced_recovery.rows_for_returning_nodes(s)
        )
        rows = rows or vm_requests.serve_queued_requests(s, judge, now)
        rows = rows or database.next_lineage_rows(s) or database_hosts.next_host_list_rows(s)
        rows = (
            rows
            or xapi_rows.next_host_rows(s)
            or shared_settings.rows_for_accepted_offer(s)
            or drill_orders.clean_up_after_drill(s, now)
        )
        return rows or scrub_schedule.next_upkeep_changes(s)

    relocation.propose_next_change(s, now, next_requested_rows, partial(tolerance.is_kept_after, s))
    resignation.propose_as_leaving_master(s)
    return (*migration.recheck_times(s), *voluntary.recheck_times(s), *s.requests.held.values()) if s.role.acting else ()


def _beat_on_disk(s: State, now: Instant) -> Deadlines:
    """Beat on the heartbeat disk. This step follows VMs and fencing, because the beat carries their promise and requests."""
    beats.start_beat_if_due(s, now)
    paths.report_and_track_paths(s, now)
    return paths.next_deadlines(s)


def _control_corosync(s: State, now: Instant) -> Deadlines:
    """Evict members, correct votequorum, and stop or start corosync. This step runs last, because these actions change
    the ring on which all other steps based their decisions."""
    eviction.evict_overdue_member(s, now)
    hold_ending.end_due_holds(s, partial(forecast.why_reset_would_harm, s), now)
    recount.correct_expected_votes(s, now)
    connectivity.stop_or_restart_corosync(s, now)
    return *eviction.cleanup_deadlines(s), *recount.next_deadlines(s), *connectivity.next_deadlines(s)


STEPS: tuple[Callable[[State, Instant], Deadlines], ...] = (
    _read_mirror_rows,
    _advance_departure,
    _run_arbiter,
    _track_storage_outages,
    _run_xapi_mode,
    _update_arming,
    _track_quorum_outage,
    _maintain_view_and_lease,
    _reconcile_mastership,
    _advance_config_changes,
    _answer_requests,
    _send_announcements,
    _replicate_ledger,
    _sync_belongings,
    _advance_drill,
    _update_hold,
    _tend_mirrors,
    _reconcile_vms,
    _log_reminders,
    _fence_lost_nodes,
    _propose_ledger_change,
    _beat_on_disk,
    _control_corosync,
)


def run_pass(s: State, now: Instant) -> None:
    """Run all steps, and record when the next pass is due."""
    before = len(s.out.actions)
    s.pace.due = _earliest_after([at for step in STEPS for at in step(s, now)], now)
    s.pace.record_pass(pass_gate.pass_interval_ms(s), now)
    s.pace.last_pass_was_idle = all(map(pass_gate.needs_no_follow_up_pass, s.out.actions[before:]))


def next_deadline(s: State) -> Instant | None:
    """Return when the core must be called again: for a heartbeat, the watchdog, the end of the lease, or a full pass."""
    if s.mode is Mode.LEFT:
        return None
    beat_at = s.lease.next_at if s.lease.in_flight is None and s.group.joined else None
    feed_at = s.watchdog.feed_at if s.watchdog.timeout_ms and s.watchdog.feeding is None else None
    stalls_at = s.lease.stalls_at(s.config.timing.stalled_ms)
    return _earliest_after((s.pace.due, s.lease.ends, beat_at, feed_at, stalls_at, beats.next_deadline(s)), s.pace.last_step)


def _earliest_after(at: Deadlines, last: Instant) -> Instant | None:
    """Return the earliest deadline after `last`. This must be fast, because it runs for every event."""
    found = None
    for instant in at:
        if instant is not None and instant > last and (found is None or instant < found):
            found = instant
    return found
