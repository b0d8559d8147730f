"""Carries out the actions of a daemon, except those about VMs: when each action ends, and whether it outlives its daemon."""

from collections.abc import Callable

from corolistener.core.protocol.actions import (
    KeepDefinitions,
    KillService,
    Record,
    ReloadConfig,
    StartService,
    StopService,
    SweepDefinitions,
    TicketedAction,
)
from corolistener.core.protocol.events import (
    Outcome,
    Result,
)
from corolistener.core.protocol.lanes import LaneKind, lane_kind
from corolistener.engine.ports import Cancel, Finish
from corolistener.sim.machine.machines import CONFIG_MS, LATENCY_MS, Machine, execute_on_machine, fault_that_hangs
from corolistener.sim.world import corosync_lane, manager
from corolistener.sim.world.nodes import Daemon

LANE_KINDS: tuple[LaneKind, ...] = ("address", "lock", "service", "config", "store", "corosync")


def begin_action(
    daemon: Daemon, database: Callable[[Machine, TicketedAction], Outcome | None], action: TicketedAction, finish: Finish
) -> Cancel:
    """Begin an action. Returns the function that cancels it. `database` is the hook, which returns its failures."""
    daemon.count_down_to_crash()
    world = daemon.world
    machine = daemon.machine
    boot = daemon.machine.boot
    world.tell(machine.id, action)
    refused = machine.consume_kill_failure(action)
    if isinstance(action, KillService) and not refused:
        machine.kills = machine.kills + 1
        machine.jobs_until = 0
    kills = machine.kills
    over = False
    world.checker.begins(machine, action)

    def check_and_execute() -> Outcome:
        world.checker.before(machine, action)
        text = machine.disk.text
        file = machine.disk.load()[0].id if lane_kind(action) == "config" else None
        if isinstance(action, corosync_lane.Asked):
            return corosync_lane.execute_action(world, machine.id, action)
        machine.ailments.started = machine.ailments.started if machine.service else world.heap.now
        outcome = (
            manager.run_hook(world, machine.id, action)
            or database(machine, action)
            or execute_on_machine(machine, action, lambda: world.reload_corosync(machine.id))
        )
        if file is not None and machine.disk.text != text:
            world.checker.on_conf_changed(machine, action, file)
        return outcome

    def finish_action() -> None:
        nonlocal over
        if over or machine.boot != boot or not machine.powered:
            return
        over = True
        if machine.kills != kills and isinstance(action, StartService | StopService):
            daemon.run_in_daemon(lambda: finish(Outcome(Result.FAILED, "the service was killed")))
            return
        if not daemon.alive and not _draw_whether_it_survives(daemon, action):
            return
        if not daemon.alive and lane_kind(action) == "store" and machine.id in world.daemons:
            return  # the next daemon has opened the file, which rolled back the killed daemon's unfinished write
        outcome = _failed_kill_outcome(daemon, action, refused) or check_and_execute()
        if not (isinstance(action, ReloadConfig) and "reload-answer" in machine.hung):
            daemon.run_in_daemon(lambda: finish(outcome))

    def cancel() -> None:
        nonlocal over
        if (
            not over
            and not refused
            and daemon.alive
            and world.chance.happens(0.5)
            and not machine.hung & {fault_that_hangs(action)}
        ):
            check_and_execute()
        over = True

    if fault_that_hangs(action) not in machine.hung:
        takes_ms = _draw_duration_ms(daemon, action)
        when = world.heap.now + (machine.stop_ms or takes_ms if isinstance(action, StopService) else takes_ms)
        if isinstance(action, StartService | StopService):  # systemd runs one job at a time, regardless of the caller
            when = machine.jobs_until = max(when, machine.jobs_until + 1)
        world.heap.at(when, finish_action)
    return cancel


def _draw_duration_ms(daemon: Daemon, action: TicketedAction) -> int:
    if isinstance(action, SweepDefinitions):
        return 1  # without dice, so that the course of a seed does not depend on the interval of sweeps
    return daemon.world.chance.draw_between(*LATENCY_MS.get(type(action), CONFIG_MS))


def _draw_whether_it_survives(daemon: Daemon, action: TicketedAction) -> bool:
    """Return whether this action ends although its daemon has exited."""
    if isinstance(action, StopService) and daemon.machine.unkillable_ms:
        return True  # the stop goes on where the service runs
    may = isinstance(action, StartService | StopService | KillService | Record | KeepDefinitions)
    return may and daemon.world.chance.happens(0.5)


def _failed_kill_outcome(daemon: Daemon, action: TicketedAction, refused: bool) -> Outcome | None:
    """Return the outcome of a kill that fails, or None. An unkillable service survives if the other nodes wait for it."""
    kills = isinstance(action, KillService) and daemon.machine.service
    if kills and 0 < daemon.machine.unkillable_ms < daemon.pump.core.state.role.serves_ms:
        return Outcome(Result.FAILED, "it runs elsewhere")
    return Outcome(Result.FAILED, "operation not permitted") if refused else None
