"""`Core` takes one event and returns a list of actions. It only makes decisions and never blocks.

Read `step` first. One handler applies the event to the state. Then one reconciliation pass elects the master and decides
whether this node may act as master. The pass also computes the actions that lead from the actual state to the wanted state."""

from dataclasses import replace
from typing import assert_never

from corolistener.core import delivery, outcomes, pass_gate, reactions, steps
from corolistener.core.broken import EXPLANATION, Broken, Release, Suspension
from corolistener.core.configuration import change_requests, coordinator, reloads, shared_settings
from corolistener.core.disk import beats
from corolistener.core.drill import orders as drill_orders
from corolistener.core.hold import permit
from corolistener.core.ledger import replication, state_disk
from corolistener.core.mastership import ability, address, database, health, keeper, mastership, service_limits
from corolistener.core.membership import admission, cluster_identity, connectivity, recount, transport, uplink, view_changes
from corolistener.core.mirrors import local_copies
from corolistener.core.model.config import Config
from corolistener.core.model.lifecycle import Mode
from corolistener.core.operators import ledger_requests, results, vm_requests
from corolistener.core.operators.pending import LedgerRequest
from corolistener.core.protocol.actions import Action, DropAddress, KillService, Lock, ReleaseLock
from corolistener.core.protocol.events import (
    AddressAppeared,
    AddressConflict,
    AddressGone,
    AlarmAsked,
    BadMessage,
    BelongingsChanged,
    ChangeAsked,
    Configured,
    ConfirmAsked,
    CorosyncConfigVersion,
    CorosyncLost,
    CorosyncReloaded,
    DatabaseSeen,
    DataReplaced,
    Defined,
    DefinitionsListed,
    Delivered,
    DeviceCame,
    DrillAsked,
    DrillPrepared,
    DutyChecked,
    Event,
    Finished,
    GroupChanged,
    HoldingsFound,
    HoldSeen,
    HypervisorEvent,
    KeeperActed,
    KeeperSeen,
    LeaveAsked,
    LedgerAsked,
    LedgerRecalled,
    Linked,
    LinksSurveyed,
    Probed,
    QuorumChanged,
    RecoveryAsked,
    RequestMade,
    RingChanged,
    RingLinksChanged,
    SelfChecked,
    SendingLost,
    SettingsAsked,
    Speaking,
    StoragesChanged,
    TimePassed,
    UplinksChanged,
    VotesCounted,
    WatchdogArmed,
    XapiAsked,
    XapiRecalled,
)
from corolistener.core.protocol.mirrors import MirrorsSeen
from corolistener.core.protocol.reasons import Reason
from corolistener.core.questions import Questions
from corolistener.core.recovery import disarming
from corolistener.core.state import State
from corolistener.core.vms import abandonment, departure, outages, reconciler
from corolistener.core.vms.belongings import custody
from corolistener.core.vms.isolation import stages
from corolistener.core.vms.watchdog import device, exposure, feeding, proof_waiver
from corolistener.core.xapi import room as xapi
from corolistener.ids import Instant

STALL_HEARTBEATS = 4
Watched = (
    DatabaseSeen
    | DataReplaced
    | DutyChecked
    | UplinksChanged
    | RingLinksChanged
    | KeeperSeen
    | KeeperActed
    | StoragesChanged
    | SelfChecked
)


class Core(Questions):
    """The decision logic of one node. It is stateful but deterministic: the same config and events produce the same actions."""

    def __init__(self, config: Config) -> None:
        self.state = State.from_config(config)
        self.broken: Broken | None = None
        self.turns = 0
        """The number of steps that were not routine. A routine step only updates the lease and the times of last messages."""

    def step(self, event: Event, now: Instant) -> list[Action]:
        """Handle one event at local time `now` (ms) and return the resulting actions. Never raises an exception on purpose."""
        s = self.state
        if self.broken is not None:
            return self.broken.step(event, now)
        if s.mode is Mode.LEFT:
            return []
        if s.adopt_until is None:
            s.adopt_until = Instant(now + s.config.timing.restart_ms)
        self._restart_timeouts_after_stall(now)
        if s.lease.ends is not None and now >= s.lease.ends:
            reactions.dispatch_facts(s, view_changes.end_lease(s, Reason.LEASE_ENDED), now)
        is_routine = pass_gate.is_routine_event(s, event)
        can_wait = is_routine or pass_gate.can_event_wait(s, event)
        self._take_in(event, now)
        transport.track_ring_stall(s, now)
        if isinstance(event, TimePassed):  # after a pause of this process, the result of the beat may still be queued
            beats.mark_slow_if_overdue(s, now)
        if is_routine and pass_gate.may_skip_pass(s, now):
            self._send_beats_and_feed(now)
        elif can_wait and pass_gate.may_postpone_pass(s, now):
            if not is_routine:
                self.turns += 1
            s.pace.postpone_pass()
            self._send_beats_and_feed(now)
        else:
            self.turns += 1
            reactions.dispatch_facts(s, view_changes.update_quorum(s), now)
            if pass_gate.may_affect_election(event):
                reactions.dispatch_facts(s, mastership.run_election(s), now)
            steps.run_pass(s, now)
        actions = s.out.take_actions()
        s.pace.deadline = steps.next_deadline(s)
        return actions

    def _send_beats_and_feed(self, now: Instant) -> None:
        """Do the work that needs no full pass: heartbeat, keeper's deadline and permit, watchdog, and heartbeat disk."""
        view_changes.heartbeat_and_renew_lease(self.state, now)
        if self.state.keeper.deadline:
            keeper.renew_deadline(self.state, now)
        feeding.feed_or_starve(self.state, now)
        permit.pass_lease_to_keeper(self.state, now)
        beats.start_beat_if_due(self.state, now)

    def _restart_timeouts_after_stall(self, now: Instant) -> None:
        """If this process was stalled, restart the other members' timeouts, because it could not receive their messages."""
        s = self.state
        if s.pace.last_step and now - s.pace.last_step > STALL_HEARTBEATS * s.config.timing.heartbeat_ms:
            s.group.restart_member_timeouts(now)
        s.pace.last_step = now

    def _take_in(self, event: Event, now: Instant) -> None:
        """Turn an event about processes into events about nodes, and dispatch them."""
        for each in self.state.processes.to_node_events(event, self.state.out):
            self._dispatch_event(each, now)

    def _dispatch_event(self, event: Event, now: Instant) -> None:
        s = self.state
        match event:
            case Delivered(sender, message):
                delivery.dispatch_message(s, sender, message, now)
            case TimePassed():
                pass
            case Finished():
                outcomes.dispatch_outcome(s, event, now)
            case RingChanged() | GroupChanged() | QuorumChanged() | VotesCounted() | CorosyncLost() | CorosyncReloaded():
                self._on_corosync_event(event, now)
            case BadMessage(sender, why):
                transport.on_bad_message(s, sender, why)
            case SendingLost() | Speaking():
                reactions.dispatch_facts(s, transport.on_transport_event(s, event, now), now)
            case (
                HoldingsFound()
                | Probed()
                | SelfChecked()
                | CorosyncConfigVersion()
                | WatchdogArmed()
                | Linked()
                | LinksSurveyed()
                | DutyChecked()
                | DatabaseSeen()
                | DataReplaced()
                | UplinksChanged()
                | StoragesChanged()
                | RingLinksChanged()
                | KeeperSeen()
                | KeeperActed()
            ):
                self._on_local_change(event, now)
            case AddressGone() | AddressAppeared() | DeviceCame() | AddressConflict():
                address.on_address_event(s, event, now)
            case Configured(config, reloaded):
                self._on_config_changed(config, reloaded, now)
            case (
                LeaveAsked()
                | ChangeAsked()
                | SettingsAsked()
                | RequestMade()
                | LedgerAsked()
                | RecoveryAsked()
                | ConfirmAsked()
                | AlarmAsked()
                | DrillAsked()
                | DrillPrepared()
            ):
                self._on_local_request(event, now)
            case XapiRecalled() | XapiAsked():
                xapi.on_xapi_event(s, event, now)
            case LedgerRecalled() | DefinitionsListed() | HoldSeen():
                self._on_stored_state_read(event)
            case _ if isinstance(event, HypervisorEvent):
                reconciler.on_hypervisor_event(s, event, now)
            case Defined() | BelongingsChanged() | MirrorsSeen():
                self._on_vm_file_event(event)
            case _:
                assert_never(event)

    def _on_vm_file_event(self, event: Defined | BelongingsChanged | MirrorsSeen) -> None:
        s = self.state
        match event:
            case Defined():
                s.definitions.on_local_definition(event, s.out)
            case BelongingsChanged():
                custody.on_belongings_changed(s, event)
            case MirrorsSeen():
                local_copies.on_mirrors_seen(s, event)

    def _on_stored_state_read(self, event: LedgerRecalled | DefinitionsListed | HoldSeen) -> None:
        """Handle what the daemon has found in its files."""
        s = self.state
        if isinstance(event, HoldSeen):
            permit.on_keeper_report(s, event)
            return
        if isinstance(event, DefinitionsListed):
            s.definitions.on_definitions_listed(event)
            return
        replication.on_ledger_recalled(s, event)
        view_changes.on_ledger_recalled(s)
        service_limits.on_ledger_recalled(s)
        disarming.restore_stage_from_ledger(s)
        proof_waiver.restore_waiver_step(s)
        permit.on_ledger_recalled(s)

    def _on_corosync_event(
        self, event: RingChanged | GroupChanged | QuorumChanged | VotesCounted | CorosyncLost | CorosyncReloaded, now: Instant
    ) -> None:
        s = self.state
        match event:
            case RingChanged():
                reactions.dispatch_facts(s, view_changes.on_ring_changed(s, event, now), now)
            case GroupChanged():
                reactions.dispatch_facts(s, view_changes.on_group_changed(s, event, now), now)
            case QuorumChanged():
                reactions.dispatch_facts(s, view_changes.on_quorum_changed(s, event), now)
                recount.on_quorum_changed(s, event, now)
            case VotesCounted():
                reactions.dispatch_facts(s, view_changes.on_votes_counted(s, event), now)
            case CorosyncLost():
                reactions.dispatch_facts(s, view_changes.on_corosync_lost(s, now), now)
            case CorosyncReloaded():
                reloads.on_corosync_reloaded(s, now)
            case _:
                assert_never(event)

    def _on_local_request(
        self,
        event: LeaveAsked | ChangeAsked | SettingsAsked | RequestMade | DrillAsked | DrillPrepared | LedgerRequest,
        now: Instant,
    ) -> None:
        """Handle a request that was made at this node, or the end of a drill's preparation."""
        s = self.state
        match event:
            case LeaveAsked():
                departure.on_leave_asked(s, event, now)
            case ChangeAsked():
                change_requests.on_change_requested(s, event, now)
            case SettingsAsked():
                shared_settings.on_change_requested(s, event, now)
            case DrillAsked():
                drill_orders.on_drill_asked(s, event)
            case DrillPrepared():
                drill_orders.on_drill_prepared(s, event)
            case RequestMade():
                vm_requests.on_request_made(s, event, now)
            case LedgerAsked() | RecoveryAsked() | ConfirmAsked() | AlarmAsked():
                ledger_requests.on_request(s, event, now)
            case _:
                assert_never(event)

    def _on_local_change(
        self,
        event: HoldingsFound | Probed | CorosyncConfigVersion | WatchdogArmed | Linked | LinksSurveyed | Watched,
        now: Instant,
    ) -> None:
        """Handle an event that reports a change on the local machine."""
        s = self.state
        match event:
            case HoldingsFound():
                s.duties.adopt_holdings(event, s.out)
                keeper.on_holdings_found(s, event)
            case Probed():
                ability.on_machine_probed(s, event, now)
                state_disk.on_probed(s, event)
            case SelfChecked():
                ability.on_self_checked(s, event)
            case CorosyncConfigVersion():
                s.recount.record_running_config(event)
                s.local_file.record_running_version(
                    0 if cluster_identity.describe_mismatch(s) else event.version
                )  # another cluster's version means nothing
            case WatchdogArmed(timeout_ms, fresh, isolated, feeds_slowly):
                device.record_timeout(s, timeout_ms, fresh, feeds_slowly)
                stages.continue_isolation(s, isolated)
            case Linked(nodes):
                s.fencing.record_linked_nodes(nodes)
            case LinksSurveyed():
                connectivity.on_links_surveyed(s, event, now)
            case KeeperSeen() | KeeperActed():
                keeper.on_keeper_event(s, event, now)
            case DatabaseSeen() | DataReplaced():
                database.on_database_event(s, event, now)
            case DutyChecked():
                health.on_duty_checked(s, event, now)
            case StoragesChanged():
                outages.on_storages_changed(s, event)
            case UplinksChanged():
                ability.on_uplinks_changed(s, event, now)
                uplink.on_uplinks_changed(s, event, now)
            case RingLinksChanged():
                connectivity.on_ring_links_changed(s, event)
            case _:
                assert_never(event)

    def _on_config_changed(self, config: Config, reloaded: bool, now: Instant) -> None:
        s = self.state
        announced = admission.own_announcement(self.state)
        old, s.config = s.config, config
        view_changes.shorten_lease(s, config.timing.lease_ms)
        service_limits.lower_limit(s)
        address.on_config_changed(s, old.cloud)
        health.on_config_changed(s, old.serving)
        uplink.recheck_if_networks_changed(s, now)
        if reloaded:
            ability.clear_duty_failures(s)
        s.out.hello = s.out.hello or old.database != config.database or old.vms.capacity != config.vms.capacity
        s.out.hello = s.out.hello or announced != admission.own_announcement(s) or old.relied_on != config.relied_on
        s.out.hello = s.out.hello or (old.vms.fences, old.vms.agents_by_name) != (config.vms.fences, config.vms.agents_by_name)
        coordinator.on_file_changed_externally(s, config.cluster)

    def enter_broken_mode(self) -> list[Action]:
        """After an invariant violation, stop making decisions and return the actions that release everything.

        The node suspends all its VMs, whatever state was last reported for them. From then on it only keeps them suspended
        (core/broken; safety rule 10).
        """
        s = self.state
        least = abandonment.memory_kept_ms(s)
        closed = s.mode is Mode.LEFT or s.watchdog.closed
        stopping_until = service_limits.may_be_stopping_until(s)
        s.mode = Mode.BROKEN
        s.role.stop_acting()
        s.lease.give_up()
        s.out.take_actions()
        permit.revoke_permit(s)
        drop = DropAddress(s.out.new_ticket(), s.config.cloud, Reason.BROKEN) if s.config.cloud is not None else None
        releases: list[Release] = [drop] if drop is not None else []
        releases += [ReleaseLock(s.out.new_ticket(), lock, Reason.BROKEN) for lock in Lock]
        # Kill the service instead of stopping it gracefully: a broken node enforces no stop timeout, and the other nodes rely
        # on the service stopping in time.
        releases.append(KillService(s.out.new_ticket(), Reason.BROKEN))
        for action in releases:
            s.out.emit(action)
        for requests in (s.requests.asked, s.changes.requests, s.shared.requests):
            requests.abandon_all("broken", EXPLANATION, s.out)
        results.answer_all_as_pending(s)
        timing = s.config.timing
        self.broken = Broken(
            out=s.out,
            quorum=replace(s.quorum),
            hypervisor=s.config.vms.hypervisor or s.me in s.replica.ledger.at,
            known=s.instances.known,
            watchdog_ms=s.watchdog.timeout_ms,
            heartbeat_ms=timing.feed_interval_ms(s.watchdog.timeout_ms),
            retry_ms=timing.retry_first_ms,
            worthless_ms=s.lease.duration_ms + least if least is not None else None,
            unlocked={name for name, row in s.replica.ledger.placements.items() if not s.config.vms.may_lock_disks(row.vm)},
            guards_vms=exposure.may_lose_vms_by_timeout(s),
            closed=closed,
            xapi_fences=s.guard.must_starve_watchdog(leased=False),
            isolated=s.isolation.active,
            placed={name: row.vm.uuid for name, row in s.replica.ledger.placements.items()},
            suspensions={name: Suspension(each.vm.uuid) for name, each in s.instances.vms.items() if not each.foreign},
            feeding=s.watchdog.feeding,
            serving=not s.duties.service_stopped,
            stopping_until=stopping_until,
            dropping=drop,
            releasing={each.ticket: each for each in releases},
        )
        return [*self.broken.next_actions(s.pace.last_step), *ledger_requests.answers_after_breakdown(s)]

    def next_deadline(self) -> Instant | None:
        """Return the time by which `step(TimePassed())` must be called, or None if no call is needed.

        The time can be earlier than necessary, but is never too late.
        """
        return self.state.pace.deadline if self.broken is None else self.broken.deadline
