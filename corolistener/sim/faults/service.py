"""Faults that affect the service and the master role: slow or hanging service stops, a wrong service status, a daemon that
stays down while its node runs, and a machine that cannot become master."""

from collections.abc import Sequence
from dataclasses import replace
from functools import partial
from random import Random

from corolistener.core.protocol.events import Departure
from corolistener.ids import NodeId
from corolistener.settings.words import parse_milliseconds
from corolistener.sim.faults.fault import Fault, Undo
from corolistener.sim.world import serving
from corolistener.sim.world.world import World

LETS_GO = "lets-go"
LONG = (4000, 9000, 20_000, 40_000)


def _slow_down_service_stop(world: World, node: NodeId, words: Sequence[str]) -> Undo:
    """Slow down clean stops of the service; `words` gives their duration. With the argument `hangs`, the stop never
    finishes."""
    machine = world.machines[node]
    if words[0] == "hangs":
        machine.hung.add("service-stop")
        return partial(machine.hung.discard, "service-stop")
    machine.stop_ms = parse_milliseconds(words[0], bare="ms")
    return partial(setattr, machine, "stop_ms", 0)


def _make_service_unkillable(world: World, node: NodeId, words: Sequence[str]) -> Undo:
    """Configure the service as not killable, with the stop time given in `words`.

    Kills begin to fail only after this setting has reached all nodes.
    """
    machine = world.machines[node]
    stop_ms = parse_milliseconds(words[0], bare="ms")
    machine.stop_ms = machine.unkillable_ms = stop_ms - 2000
    usual = replace(world.options.serving, hook=world.serving.get(node, world.options.serving).hook)
    serving.set_service_config(world, node, replace(usual, stop_ms=stop_ms, killable=False))

    def make_killable_again() -> None:
        machine.stop_ms = machine.unkillable_ms = 0
        serving.set_service_config(world, node, replace(world.options.serving, hook=world.serving[node].hook))

    return make_killable_again


def _make_kills_fail(world: World, node: NodeId, words: Sequence[str]) -> None:
    """Make the next `words[0]` kills on this node fail."""
    world.machines[node].failing_kills = int(words[0])


def _falsify_service_status(world: World, node: NodeId, words: Sequence[str]) -> Undo:
    """Make every status check of the service return the wrong result."""
    machine = world.machines[node]
    machine.status_lies = True
    return partial(setattr, machine, "status_lies", False)


def _kill_daemon_and_bar_restart(world: World, node: NodeId, words: Sequence[str]) -> Undo:
    """Terminate the daemon and prevent its restart while the node stays up. With the argument `lets-go`, the cleanup program
    (cli/let_go) releases the cloud IP, the locks and the service."""
    machine = world.machines[node]
    machine.barred = True
    world.daemon_ends(node, Departure.PROCDOWN)
    if LETS_GO in words:
        world.heap.after(world.chance.draw_between(600, 100, 3000), partial(serving.clean_up_after_final_exit, world, node))

    def allow_and_start_daemon() -> None:
        machine.barred = False
        world.start_daemon(node)

    return allow_and_start_daemon


def _power_cycle_with_late_daemons(world: World, node: NodeId, words: Sequence[str]) -> Undo:
    """Power-cycle all nodes. Their daemons then start one at a time, after corosync is already running."""
    for each in world.machines:
        world.power_off(each)

    def power_on_all() -> None:
        for each in world.machines:
            world.power_on(each, daemon=False)
            world.heap.after(world.chance.draw_between(300, 0, 1200), partial(world.start_daemon, each))

    return power_on_all


def _make_root_read_only(world: World, node: NodeId, words: Sequence[str]) -> Undo:
    """Make the root file system read-only, so that locks, files and the ledger cannot be written."""
    machine = world.machines[node]
    machine.read_only = True
    serving.schedule_probe(world, node)

    def make_writable() -> None:
        machine.read_only = False
        serving.schedule_probe(world, node)

    return make_writable


def _remove_service_hook(world: World, node: NodeId, words: Sequence[str]) -> Undo:
    """Remove the hook that starts the service."""
    machine = world.machines[node]
    machine.hook = False
    serving.schedule_probe(world, node)

    def restore_hook() -> None:
        machine.hook = True
        serving.schedule_probe(world, node)

    return restore_hook


def _disable_keeper(world: World, node: NodeId, words: Sequence[str]) -> Undo:
    """Keep the keeper from running."""

    def set_keeper_running(runs: bool) -> None:
        world.machines[node].keeper = runs
        world.keepers[node].report_to_daemon()
        serving.schedule_probe(world, node)

    set_keeper_running(False)
    return partial(set_keeper_running, True)


def clear_faults(world: World, node: NodeId) -> None:
    """Clear all faults that this module defines."""
    machine = world.machines[node]
    machine.stop_ms = machine.unkillable_ms = machine.failing_kills = 0
    machine.status_lies = machine.barred = machine.read_only = False
    machine.hook = True
    if node in world.daemons and world.daemons[node].config.serving != world.options.serving:
        serving.set_service_config(world, node, world.options.serving)
    serving.schedule_probe(world, node)


def _draw_slow_stop_words(dice: Random, nodes: Sequence[NodeId]) -> tuple[str, ...]:
    return (dice.choice(("hangs", "3000ms", "12000ms", "12000ms")),)


SERVICE_FAULTS: dict[str, Fault] = {
    "service-stops-slowly": Fault(_slow_down_service_stop, 3, LONG, _draw_slow_stop_words),
    "service-not-killable": Fault(_make_service_unkillable, 1, LONG, lambda dice, nodes: (dice.choice(("9000ms", "15000ms")),)),
    "service-status-lies": Fault(_falsify_service_status, 2, LONG),
    "daemon-stays-away": Fault(
        _kill_daemon_and_bar_restart, 3, (9000, 20_000, 40_000), lambda dice, nodes: dice.choice(((), (LETS_GO,)))
    ),
    "all-start-anew": Fault(_power_cycle_with_late_daemons, 1, (3000, 9000)),
    "read-only": Fault(_make_root_read_only, 1, (9000, 20_000, 60_000)),
    "hook-missing": Fault(_remove_service_hook, 1, (9000, 20_000, 60_000)),
}
KILLS_FAIL = Fault(_make_kills_fail, 1, (), lambda dice, nodes: (str(dice.randint(1, 2)),))
"""Random runs let at most two kills fail, because the other nodes assume that a kill works (safety rule 4)."""
KEEPER_FAULTS = {"keeper-missing": Fault(_disable_keeper)}
"""Only stories use this fault: if the keeper and the daemon fail together, nothing but the watchdog ends the service."""
