"""The simulated world of a run: the nodes, their external systems and their VMs. sim/runs/cluster adds the checkers."""

from collections.abc import Callable
from dataclasses import dataclass, replace
from functools import partial

from corolistener.core.model.config import Config, XapiConfig
from corolistener.core.model.hold.drift import NO_DRIFT, Drift
from corolistener.core.protocol.events import DutyChecked
from corolistener.core.protocol.lanes import LaneKind
from corolistener.engine.ports import Effect
from corolistener.ids import Instant, NodeId
from corolistener.sim.machine.machines import Port
from corolistener.sim.world import actions, corosync_lane, drift, serving
from corolistener.sim.world.databases import Databases
from corolistener.sim.world.disk_lane import DiskLane
from corolistener.sim.world.holds import Holds
from corolistener.sim.world.keeper import Keeper
from corolistener.sim.world.nodes import Daemon, Nodes
from corolistener.sim.world.options import Options
from corolistener.sim.world.shared_settings import SharedSettings
from corolistener.sim.world.vms import VmWorld
from corolistener.sim.world.xapi import Xapi

Predicate = Callable[["World"], NodeId | None]
"""A condition on the simulated cluster. Returns the node for which the condition holds, or None."""


@dataclass(frozen=True, slots=True, eq=False)
class Moment:
    """A callback that waits for a condition."""

    predicate: Predicate
    call: Callable[[NodeId], None]


class World(Nodes):
    """A simulated cluster. `cluster.add_vms_and_checkers` sets `vm_world` if the cluster has VMs."""

    def __init__(self, texts: dict[NodeId, bytes], options: Options, seed: int | None = None) -> None:
        super().__init__(texts, options, seed)
        self.vm_world: VmWorld | None = None
        self.databases = Databases(self, options.commits) if options.commits is not None else None
        self.shared_disk = DiskLane(self) if options.disk is not None else None
        self.xapi = Xapi(self) if options.xapi else None
        self.shared = SharedSettings(self)
        self.moments: list[Moment] = []
        self.keepers = {node: Keeper(self, machine) for node, machine in self.machines.items()}
        self.holds = Holds(self, seed, self._feed_watchdog, self._compare_vms_with_ledger)
        self.totem.wake_keeper = self.holds.wake_keeper

    def _feed_watchdog(self, node: NodeId) -> None:
        if self.vm_world is not None:
            self.vm_world.nodes[node].watchdog.feed()

    def _compare_vms_with_ledger(self, node: NodeId, before: Drift) -> Drift:
        if self.vm_world is None:
            return NO_DRIFT
        return drift.compare_with_ledger(self.vm_world.nodes[node].hypervisor, self.vm_world.newest(), before)

    def changed(self, pulse: bool = False) -> None:
        """Run the checkers after an event, and call the callbacks whose condition now holds."""
        super().changed(pulse)
        for moment in list(self.moments):
            if (node := moment.predicate(self)) is not None:
                self.moments.remove(moment)
                self.heap.after(0, partial(moment.call, node))

    def call_when(self, predicate: Predicate, call: Callable[[NodeId], None]) -> None:
        """Run the callback `call` once, when `predicate` first returns a node. Other events of that ms may be handled first."""
        self.moments.append(Moment(predicate, call))

    def complete_config(self, config: Config) -> Config:
        agents = self.vm_world is not None and self.vm_world.options.agents
        xapi = XapiConfig(not agents, patient=bool(self.options.xapi_timeout_ms)) if self.options.xapi else None
        config = replace(config, disk=self.options.disk, xapi=xapi)
        config = self.shared.apply_installed_version(config)
        return config if self.vm_world is None else self.vm_world.complete_config(config)

    def effects_for(self, daemon: Daemon) -> dict[LaneKind, Effect]:
        hook = self.databases.run_hook if self.databases is not None else lambda machine, action: None
        ports: dict[LaneKind, Effect] = {
            kind: Port(partial(actions.begin_action, daemon, hook), self.heap) for kind in actions.LANE_KINDS
        }
        ports["settings"] = Port(partial(self.shared.begin_action, daemon), self.heap)
        if self.shared_disk is not None:
            ports["disk"] = Port(partial(self.shared_disk.begin_beat, daemon), self.heap)
        if self.xapi is not None:
            ports["xapi"] = Port(partial(self.xapi.begin_action, daemon), self.heap)
        return ports if self.vm_world is None else ports | self.vm_world.effects_for(daemon)

    def set_keeper_deadline(self, node: NodeId, at: Instant) -> None:
        self.keepers[node].set_deadline(at)

    def run_cleanup_program(self, node: NodeId) -> None:
        serving.release_duties(self, node)

    def _on_daemon_started(self, daemon: Daemon) -> None:
        if not daemon.machine.keeper:
            self.keepers[daemon.machine.id].report_to_daemon()
        serving.schedule_probe(self, daemon.machine.id)
        daemon.stepped = Checks(daemon).start_required_checks
        daemon.take(daemon.machine.ailments.uplinks_event())
        if self.databases is not None:
            self.databases.report_to_daemon(daemon.machine.id)
        if daemon.machine.out:  # systemd starts corosync with the daemon
            corosync_lane.restart_stopped_corosync(self, daemon.machine.id)
        if self.xapi is not None:
            self.xapi.on_daemon_started(daemon)
        if self.vm_world is not None:
            self.vm_world.on_daemon_started(daemon)

    def _on_daemon_ended(self, node: NodeId) -> None:
        if self.vm_world is not None:
            self.vm_world.on_daemon_ended(node)

    def _on_powered_off(self, node: NodeId) -> None:
        self.holds.keepers[node].drop_process_state()
        if self.databases is not None:
            self.databases.mark_server_stopped(node)
        if self.xapi is not None:
            self.xapi.on_powered_off(node)
        if self.vm_world is not None:
            self.vm_world.on_power_off(node)

    def _on_frozen_changed(self, node: NodeId, frozen: bool) -> None:
        if self.vm_world is not None:
            self.vm_world.set_machine_frozen(node, frozen)


# -- Simulates the checks of the master's service and database (effects/service/checks).


CHECK_MS = 1000
FIRST_MS = 10


class Checks:
    """Polls the duties that the core of one daemon wants checked, and reports each change."""

    def __init__(self, daemon: Daemon) -> None:
        self._daemon = daemon
        self._runs: dict[str, int] = {}

    def start_required_checks(self) -> None:
        """Begin the checks that the core requires since its last step."""
        before, self._runs = self._runs, self._daemon.pump.core.duties_to_check()
        for duty, run in sorted(self._runs.items() - before.items()):
            self._schedule_check(FIRST_MS, duty, run, None)

    def _schedule_check(self, ms: int, duty: str, run: int, told: DutyChecked | None) -> None:
        self._daemon.world.heap.after(ms, lambda: self._check_duty_and_repeat(duty, run, told))

    def _check_duty_and_repeat(self, duty: str, run: int, told: DutyChecked | None) -> None:
        daemon = self._daemon
        if not daemon.alive or self._runs.get(duty) != run:
            return
        event = (
            DutyChecked(duty, run, *daemon.machine.duty_check_result(duty, daemon.world.heap.now))
            if daemon.responsive
            else told
        )
        self._schedule_check(CHECK_MS, duty, run, event)
        if event is not None and event != told:
            daemon.take(event)
