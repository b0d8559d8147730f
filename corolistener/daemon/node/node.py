"""Runs one node: connects the core's event pump and the effects to the asyncio event loop. This module makes no decisions."""

import asyncio
import os
import secrets
import time
import traceback
from collections.abc import Callable, Mapping, Sequence
from dataclasses import replace
from functools import partial
from pathlib import Path

from corolistener.answers.status import RolledBack, Status
from corolistener.core.mastership.address import REMEMBERED_MS
from corolistener.core.model.config import Cluster, Config, Timing
from corolistener.core.model.hold.records import HoldReport, Permit
from corolistener.core.protocol import events
from corolistener.core.protocol.actions import Answer, TicketedAction
from corolistener.core.protocol.lanes import LaneKind
from corolistener.core.protocol.log_codes import Note
from corolistener.core.questions import Questions
from corolistener.daemon.node import journal_file
from corolistener.daemon.node.async_effect import AsyncEffect, ImmediateEffect, Perform
from corolistener.daemon.node.settings_effect import SettingsEffect
from corolistener.daemon.node.shared_settings import settings_after_reload, settings_that_must_match, shared_settings_use
from corolistener.daemon.node.vm_effects import VmEffects
from corolistener.daemon.node.xapi_effects import XapiEffects
from corolistener.daemon.process.alarm import Alarm
from corolistener.daemon.process.clock import boot_id, now
from corolistener.daemon.process.log import Log
from corolistener.daemon.process.sdnotify import Notifier
from corolistener.daemon.process.waiting import StepCallbacks, Turned, wait_until
from corolistener.daemon.ring.membership import Membership, Timers
from corolistener.effects.addresses.cloud import Addresses
from corolistener.effects.config.distribution import ConfigFile
from corolistener.effects.disk.heartbeat import Heartbeat
from corolistener.effects.fencing.watchdog import Device
from corolistener.effects.keeper.link import Keeper
from corolistener.effects.keys.keys import AUTHKEY
from corolistener.effects.ledger.store import Memory
from corolistener.effects.peer import removal
from corolistener.effects.peer.links import Links
from corolistener.effects.peer.pull import Pull
from corolistener.effects.service.checks import Checks
from corolistener.effects.service.database import DatabaseReports
from corolistener.effects.service.held import Claim, Held, read_if_abandoned
from corolistener.effects.service.lockfiles import LockFiles
from corolistener.effects.service.probes import Needs, Probes, required_directories
from corolistener.effects.service.service import Service
from corolistener.effects.store.record import Moment
from corolistener.engine.lanes import DEADLINES_MS
from corolistener.engine.ports import Effect
from corolistener.engine.pump import Pump, violation_from_exception
from corolistener.engine.transport import Heard
from corolistener.errors import ConfigError, EffectError, InvariantViolation
from corolistener.ids import Instant, NodeId, VmName
from corolistener.settings.schema import Settings

UNKNOWN_TIMERS = Timers(token=3650, consensus=4380, device=0)
"""corosync's defaults for three nodes, used until corosync reports its timers."""
NOTES_S = 0.01
RETIMING_S = 10.0
STATUS_SHARE = 0.3
"""The part of restart_ms for which a restarting daemon waits for the `status` hooks."""


class Node:
    """Owns the pump, the effects and the other objects that live as long as the daemon.

    - `answered`: is called with each answer of the core to an operator request.
    - `left`: an event that is set when the process may exit.
    """

    def __init__(
        self,
        settings: Settings,
        me: NodeId,
        cluster: Cluster,
        log: Log,
        notifier: Notifier,
        device: Device,
        kept: Mapping[str, int],
    ) -> None:
        self.settings = settings
        self.log = log
        self.notifier = notifier
        # some changes take effect only after a restart
        self._started = settings
        self._use = shared_settings_use(settings, settings)
        self.shared = SettingsEffect(lambda: self.settings, self.pull_parameters, lambda: self.timers)
        self.boot = boot_id()
        self.timers = UNKNOWN_TIMERS
        self.answered: Callable[[Answer], None] = lambda answer: None
        self.stepped: StepCallbacks = []
        """Callbacks that run after the core has handled events. They must not change the core."""
        self.turned = Turned()
        self._listed = cluster.nodes
        self.left = asyncio.Event()
        self.started_ms = now()
        self.alarm = Alarm(self._on_deadline_timer)
        self._armed: Instant | None = None
        self._running = self._told_broken = False
        self._notes: list[tuple[Moment, Note]] = []
        self._links: asyncio.Task[None] | None = None
        self._status: asyncio.Task[bool] | None = None
        self.addresses = Addresses(settings.address, self.post_event)
        self.locks = LockFiles(settings.locks.directory, me, self.boot)
        facts = settings.database.hook_facts(), settings.hook_facts()
        self.service = Service(settings.service, settings.cluster.corosync_conf, settings.paths.run, *facts, log.say)
        self.database = DatabaseReports(self.service, self.post_event)
        self.membership = Membership(self.process_events, self._on_corosync_timers, log)
        self.config_file = ConfigFile(settings.cluster.corosync_conf, me, self.membership, cluster.id)
        self.config_file.asking = self.pull_parameters
        self.memory = Memory(settings.paths.state, settings.paths.run, self._log_damaged_ledger)
        self.vms = VmEffects(settings, me, cluster, log, notifier, self.post_event, self._on_capacity_changed, device, kept)
        self.vms.asking = self.pull_parameters
        self.keeper = Keeper(settings.paths.run, self.post_event)
        heartbeat = partial(
            Heartbeat, run=settings.paths.run, cluster=lambda: self.core.config_file_states().own, master=self._is_acting_master
        )
        self.disk = heartbeat(settings.disk.device or "")
        self.xapi = XapiEffects(settings, me, log, heartbeat)
        self._restart_ms = 0
        self.probes = Probes(self._master_prerequisites(), self.post_event, self._keeper_and_service_problems)
        self.claim = Claim(settings.paths.run)
        self.unusable = ""
        """The error in the settings file while the last valid settings are used instead. Empty if the file is valid."""
        self.incarnation = secrets.token_hex(8)
        self.config = self._build_config(me, cluster)
        self.pump = Pump(
            self.config,
            self._create_effects(),
            self.membership,
            self,
            self._lane_timeouts_ms(),
            self.vms.starts.should_extend_timeout,
        )
        self.core: Questions = self.pump.core
        self.checks = Checks(self.service, self.core.duties_to_check, self.post_event)
        log.nodes = lambda: self.core.config_file_states().own.nodes

    async def _perform_service_action(self, action: TicketedAction) -> events.Outcome:
        perform: Perform = self.service.perform
        return events.Outcome(events.Result.DONE) if self.config.serving.absent else await perform(action)

    def _create_effects(self) -> dict[LaneKind, Effect]:
        return {
            "address": ImmediateEffect(self.addresses.perform, self._run_pump, self.log),
            **{name: AsyncEffect(perform, self._run_pump, self.log) for name, perform in self._performers_by_lane().items()},
        }

    def _performers_by_lane(self) -> dict[LaneKind, Perform]:
        return {
            "lock": self.locks.perform,
            "service": self.keeper.with_deadline_guard(self._perform_service_action),
            "config": self.config_file.perform,
            "settings": self.shared.perform,
            "store": self.vms.store_lane_performer(self.memory.perform),
            "corosync": self.membership.perform,
            "disk": partial(self.vms.isolating.beat_disk, self.disk) if self.settings.disk.device else self.xapi.perform,
            "xapi": self.xapi.perform,
            **self.vms.performers_by_lane(),
        }

    def _is_acting_master(self) -> bool:
        return self.core.status(now())["acting"]

    async def open(self) -> None:
        """Open the effects, and give the core the stored ledger and the duties that the previous daemon process left behind.

        Raises EffectError if an effect cannot be opened. Raises ConfigError if a newer version of corolistener wrote the
        ledger, because a node must not start with an unreadable ledger.
        """
        self.keeper.restore_stored_drifts(self.settings.paths.state)
        deadline = self.keeper.open()
        recalled = await self.memory.load_ledger()
        if why := removal.why_ledger_is_untrusted(Path(self.settings.cluster.corosync_conf)):
            recalled = replace(recalled, doubt=recalled.doubt or why, removed=True)
        await self.addresses.open()
        await self.locks.open()
        await self.service.open()
        runs, probed = await asyncio.gather(self._probe_service_at_start(), self.probes.probe_at_startup())
        found = events.HoldingsFound(
            address=self.settings.address is not None and await self.addresses.is_on_this_machine(self.settings.address),
            locks=await self.locks.find_own_locks(),
            service=runs,
            deadline=deadline,
        )
        checkpoint = [self.xapi.load_checkpoint(self.boot)] if self.config.xapi is not None else []
        has_booted = any(row.node == self.config.me and row.boot != self.boot for row in recalled.rows.known)
        told = await self.vms.open(has_booted)  # last, because it arms the watchdog
        self._write_held_file()
        if self.locks.cleared:
            self.log.say("locks-cleared", **dict(self.locks.cleared))
        self.config = self._build_config(self.config.me, self.config.cluster)  # add the properties of the opened watchdog
        self.process_events([events.Configured(self.config), recalled, *checkpoint, *told, found, probed])
        self._configure_duty_checks()
        self._links = asyncio.create_task(
            Links(self.core.nodes_in_start_grace, self.post_event).poll_forever(self.turned.wait_until)
        )

    def _configure_duty_checks(self) -> None:
        """Apply the settings for watching the duties."""
        cloud = self.settings.address
        self.checks.every_s = self.settings.service.check_interval_s
        self.addresses.uplinks.configure(*((cloud.device, self.settings.cloud.probe or "") if cloud is not None else ("", "")))
        self.addresses.uplinks.report_changed_faults()

    def _keeper_and_service_problems(self) -> tuple[str, ...]:
        return (*filter(None, [self.keeper.problem]), *self.service.recent_follow_failures())

    async def extend_deadline_for_restart(self) -> None:
        """Before a planned restart, get a deadline that lasts for restart_ms. The other nodes must first agree to wait."""
        timing = self.config.timing
        if self.config.vms.isolation is not None:  # the short watchdog would not outlast an upgrade on a busy host
            self.vms.isolating.restarting = True
            self._on_capacity_changed()
            await wait_until(self.stepped, lambda: not self.core.retimes, RETIMING_S)
        if self.keeper.would_end_service_by(now() + timing.restart_ms + timing.heartbeat_ms):
            self._restart_ms = timing.restart_ms + timing.grace_ms
            self._configure_core(self.core.config_file_states().own)
            await self.keeper.wait_for_later_deadline(now() + self._restart_ms)

    def pull_parameters(self) -> Pull:
        """Return the parameters with which this node asks the other nodes for their corosync.conf."""
        cluster = self.settings.cluster
        return Pull(Path(cluster.corosync_conf), (Path(cluster.key_file), AUTHKEY), cluster.pull_port, me=self.config.me)

    def _master_prerequisites(self) -> Needs:
        """Return the directories, device, hooks and systemd unit that this node needs in order to be master."""
        settings = self.settings
        return Needs(
            required_directories(settings.locks.directory, settings.paths.state),
            settings.address.device if settings.address is not None else "",
            settings.master_hooks(),
            settings.service.systemd_unit(),
            settings.paths.state,
        )

    def _write_held_file(self) -> None:
        """Write a file that lists what `corolistener let-go` must release if this process dies, including inherited duties."""
        cloud = self.settings.address
        settings = self.settings
        held = Held(
            boot=self.boot,
            node=self.config.me,
            run=settings.paths.run,
            locks=settings.locks.directory,
            hook=settings.service.hook,
            unit=settings.service.unit,
            database=settings.database.hook_facts(),
            facts=settings.hook_facts(),
            corosync_conf=settings.cluster.corosync_conf,
            orderly_ms=self.config.timing.orderly_ms if settings.service.killable else int(settings.service.timeout_s * 1000),
            address=cloud.ip if cloud is not None else "",
            prefix=cloud.prefix if cloud is not None else 0,
            device=cloud.device if cloud is not None else "",
            invocation=os.environ.get("INVOCATION_ID", ""),
            kills=self.service.kill_calls() if settings.service.killable else (),
            status=self.service.status_call(),
            serves=not self.config.serving.absent,
        )
        try:
            self.claim.write_and_lock(held)
        except OSError as error:
            self.log.say("held-not-written", why=error.strerror or error)

    def _log_damaged_ledger(self, path: Path, why: str) -> None:
        self.log.say("ledger-damaged", path=path, why=why)

    async def _probe_service_at_start(self) -> bool:
        """Return whether the service is running. During a restart, wait for the hooks only for a part of restart_ms.

        Hooks have ordinary priority, so they are slow on a busy host. Without their answer, the core relies on the service lock
        and on the keeper's deadline, which the previous daemon process has left.
        """
        self._status = asyncio.create_task(self._is_service_running())
        limit_s = (
            self.settings.fencing.restart_ms / 1000 * STATUS_SHARE
            if read_if_abandoned(self.settings.paths.run) is not None
            else 0
        )
        if not (await asyncio.wait([self._status], timeout=limit_s or None))[0]:
            self.log.say("service-status-unknown", why=f"no answer within {limit_s:.1f} s, and the other nodes are waiting")
            return False
        return self._status.result()

    async def _is_service_running(self) -> bool:
        """Return whether the service is running on this node.

        If the hook fails, return False. With True, the master could wait for this node to stop a service that does not even
        exist here.
        """
        try:
            return await self.service.is_running_here()
        except EffectError as error:
            self.log.say("service-status-unknown", why=error.why)
            return False

    async def close(self) -> None:
        """Close the effects. The cloud IP, the locks and the service are not released."""
        self.alarm.set(None)
        for task in filter(None, (self._links, self._status)):
            task.cancel()
        self.checks.close()
        self.disk.close()
        self.xapi.close()
        self._flush_log_notes()
        await self.addresses.close()
        await self.service.close()
        await self.locks.close()
        await self.vms.close()
        await self.memory.close()
        self.probes.close()
        self.keeper.close()

    def _current_moment(self) -> Moment:
        return Moment(time.time(), now(), self.core.ring)

    # Events and timers that run the pump

    def process_events(self, happened: Sequence[Heard]) -> None:
        """Handle new events in the given order."""
        self.log.stamp = self._current_moment()
        for event in happened:
            self.pump.post_event(event)
        self._run_pump()
        self.log.stamp = None

    def post_event(self, event: events.Event) -> None:
        """Post an event from an effect. The event is processed later, because the effect may be in the middle of an action."""
        self.pump.post_event(event)
        asyncio.get_running_loop().call_soon(self._run_pump)

    def _run_pump(self) -> None:
        """Run the pump, and set the timer for the pump's next deadline. A nested call does nothing.

        After an error in this method or in the pump, this node stops making decisions and releases its duties (cloud IP, locks,
        service). Otherwise the timer might stay unset, and the node would silently keep these duties forever.
        """
        if self._running:
            return
        self._running = True
        stamped = self.log.stamp
        turned = False
        self.log.stamp = stamped or self._current_moment()
        try:
            self.pump.process_events(now())
            self._arm_deadline_timer()
            if turned := self.turned.check_for_new_turn(self.pump.core.turns):
                self.vms.update_managed_vms(*self.core.version_and_placements())
        except Exception as error:  # noqa: BLE001 - every error that stops event processing must be logged
            self.log.say("bug", action="kick", trace=traceback.format_exc())
            self.pump.mark_broken(violation_from_exception("node-runs", error))
            self.pump.process_events(now())
        finally:
            self._running = False
            self.log.stamp = stamped
        if self.pump.broken is not None and not self._told_broken:
            self._told_broken = True
            self._report_broken_and_retire(self.pump.broken)
        if turned or self.pump.broken is not None:
            self._apply_nodelist_change()
            self.checks.start_and_cancel_tasks()
            self.turned.run_callbacks()
        while self.pump.errors:
            place, trace = self.pump.errors.pop(0)
            self.log.say("bug", action=place, trace=trace)
        for callback in self.stepped:
            callback()

    def _apply_nodelist_change(self) -> None:
        """Pass a changed nodelist to the fence agents, which select nodes by id and by name."""
        own = self.core.config_file_states().own
        if own.nodes is self._listed:
            return
        self._listed = own.nodes
        self.vms.configure(self.settings, own)
        if self.vms.core_config() != self.config.vms:
            self.pump.deadlines_ms = self._lane_timeouts_ms()
            self._configure_core(own)

    def try_step_core(self) -> bool:
        """Run a step of the core, and return True if the step ran.

        Also return True if the core has stopped after an internal error, because no step is expected in that state.
        """
        before = self.pump.steps
        self.process_events([events.TimePassed()])
        return self.pump.steps > before or self.pump.broken is not None

    def on_background_task_ended(self, name: str, task: asyncio.Future[None]) -> None:
        """Log the unexpected end of a background task. If the task fed systemd's watchdog, systemd will restart the daemon."""
        if not task.cancelled() and not self.left.is_set():
            self.log.say("bug", action=name, why=repr(task.exception()))

    def _arm_deadline_timer(self) -> None:
        if (deadline := self.pump.next_deadline()) != self._armed:
            self._armed = deadline
            self.alarm.set(None if deadline is None else deadline - now())

    def _on_deadline_timer(self) -> None:
        self._armed = None
        deadline = self.pump.next_deadline()
        instant = now()
        if deadline is not None and instant >= deadline:
            self.pump.post_event(events.TimePassed())
            self._run_pump()
        else:
            self._arm_deadline_timer()  # the timer fired early, because asyncio's clock and now() round differently: wait again

    def _report_broken_and_retire(self, violation: InvariantViolation) -> None:
        path = self.save_journal("broken")
        self.log.say("broken", name=violation.name, evidence=violation.evidence, journal=path)
        self.notifier.send_status(f"broken: {violation}; VMs are kept suspended, nothing else is decided")
        self.membership.leave_group_for_good()

    # Callbacks that the pump calls (the `Teller` interface in engine/ports)

    def log_note(self, note: Note) -> None:
        """Log the entry with a delay of NOTES_S seconds, so that the logging thread does not take the GIL during a takeover."""
        if not self._notes:
            asyncio.get_running_loop().call_later(NOTES_S, self._flush_log_notes)
        moment = self.log.stamp or self._current_moment()
        self._notes.append((moment._replace(ring=self.core.ring), note))

    def _flush_log_notes(self) -> None:
        notes, self._notes, stamp = self._notes, [], self.log.stamp
        for self.log.stamp, note in notes:
            self.log.write_note(note)
        self.log.stamp = stamp

    def send_answer(self, answer: Answer) -> None:
        self.answered(answer)

    def set_deadline(self, at: Instant) -> None:
        self.keeper.set_deadline(at)

    def set_permit(self, permit: Permit) -> None:
        self.keeper.set_permit(permit)

    def hold_report(self) -> HoldReport:
        return self.keeper.read_hold_report()

    def save_journal_and_abort(self, violation: InvariantViolation) -> None:
        """Exit without closing anything, even if the evidence cannot be saved."""
        try:
            self._flush_log_notes()
            path = journal_file.save_before_abort(self.pump.journal, self.settings.paths.state)
            self.log.say("broken", name=violation.name, evidence=violation.evidence, journal=path)
            self.log.close()
        finally:
            os._exit(os.EX_SOFTWARE)

    def allow_exit(self) -> None:
        self.left.set()

    # Settings and corosync's timers

    def _build_config(self, me: NodeId, cluster: Cluster) -> Config:
        settings = self.settings
        return Config(
            me=me,
            boot=self.boot,
            incarnation=self.incarnation,
            cluster=cluster,
            timing=self._build_timing(),
            cloud=settings.address,
            on_takeover=settings.cluster.on_takeover,
            database=settings.replicated,
            vms=self.vms.core_config(),
            relied_on=settings_that_must_match(settings),
            serving=replace(settings.service_config(), restart_ms=self._restart_ms),
            pid=os.getpid(),
            disk=settings.disk.core_config(settings.xapi.config is not None),
            xapi=settings.xapi_config(),
            shared=self._use,
        )

    def _build_timing(self) -> Timing:
        try:
            return self.settings.derive_timing(*self.timers)
        except ConfigError as error:
            self.log.say("lease-too-short", why=error)
            return self.settings.with_least_lease().derive_timing(*self.timers)

    def _on_corosync_timers(self, timers: Timers) -> None:
        if timers == self.timers:
            return
        self.timers = timers
        self._configure_core(self.core.config_file_states().own)

    def _on_capacity_changed(self) -> None:
        """Update the core's configuration after the hypervisor has reported a change in this node's capacity."""
        self.config = self._build_config(self.config.me, self.core.config_file_states().own)
        self.process_events([events.Configured(self.config, False)])

    def _configure_core(self, cluster: Cluster, reloaded: bool = False) -> None:
        self.config = self._build_config(self.config.me, cluster)
        self.log.say("settings", lease_ms=self.config.timing.lease_ms, cloud=_format_cloud_address(self.config))
        self.process_events([events.Configured(self.config, reloaded)])

    def apply_settings(self, fresh: Settings, cluster: Cluster) -> None:
        """Apply new, valid settings, together with the cluster configuration from the current corosync.conf."""
        self._use = shared_settings_use(fresh, self._started)
        self.unusable = ""
        settings = self.settings = settings_after_reload(fresh, self._started)
        self.service.configure(settings.service, settings.database.hook_facts(), settings.hook_facts())
        self.database.request_report()
        self.disk.path = settings.disk.device or ""
        self.probes.needs = self._master_prerequisites()
        self._write_held_file()
        self.vms.configure(settings, cluster)
        self.pump.deadlines_ms = self._lane_timeouts_ms()
        self._configure_core(cluster, reloaded=True)
        self._configure_duty_checks()
        # The core must be configured first, because this call may immediately report that the new cloud IP is present.
        self.addresses.configure(settings.address)

    def _lane_timeouts_ms(self) -> dict[LaneKind, int]:
        """Return the action timeout of each lane in ms, based on the current settings."""
        fence_ms = max(self.vms.agents.max_fence_duration_ms(), DEADLINES_MS["fence"])
        return {**DEADLINES_MS, "service": int(self.settings.service.timeout_s * 1000), "fence": fence_ms}

    # Information for operators

    def status(self) -> Status:
        """Return the core's status, with the cloud IP's real prefix, and a rollback that an earlier process has recorded."""
        status = self.core.status(now())
        last = self.config_file.undone
        if status["rolled_back"] is None and last is not None and last.ms_ago < REMEMBERED_MS:
            status["rolled_back"] = RolledBack(
                version=last.version, to=last.to, lost=list(last.lost), ms_ago=last.ms_ago, done=True
            )
        if status["address"] is not None and (prefix := self.addresses.held_prefix()):
            status["address"]["prefix"] = prefix
        return status

    def reason_not_to_start(self, name: VmName, uuid: str, sharing: tuple[VmName, ...], followed: bool = False) -> str:
        return self.core.reason_not_to_start(name, now(), uuid, sharing, followed)

    def save_journal(self, why: str, secrets: bool = False) -> str:
        """Write the core's journal to the state directory (see `journal_file.save`)."""
        return journal_file.save(self.pump.journal, self.settings.paths.state, why, secrets)


def _format_cloud_address(config: Config) -> str:
    cloud = config.cloud
    return f"{cloud.ip}/{cloud.prefix}%{cloud.device}" if cloud is not None else "none"
