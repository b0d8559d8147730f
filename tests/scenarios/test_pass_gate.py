"""Tests that one pass of the core is enough: a second pass without a new event or deadline finds nothing to do.

The core relies on this: between passes only heartbeats and watchdog feeding continue (core/machine).
"""

import copy

import pytest

from corolistener.core.machine import Core
from corolistener.core.protocol.actions import FeedWatchdog, Multicast
from corolistener.core.protocol.events import TimePassed
from corolistener.core.protocol.messages import Heartbeat
from corolistener.ids import NodeId
from corolistener.sim.runs.seeds import FAULTS_MS, Played, draw
from corolistener.sim.world.world import World

EVERY = 7
"""One of this many passes without actions is repeated."""


class Again:
    """Repeats passes on a copy of the state. The world calls it after each event, as a condition that never becomes true."""

    def __init__(self) -> None:
        self.looked: dict[Core, int] = {}
        self.silent = 0

    def __call__(self, world: World) -> NodeId | None:
        for daemon in world.daemons.values():
            core = daemon.pump.core
            if core.state.replica.unshelved:
                continue  # rows arrived during a write: the end of the write causes a pass (pass_gate.changes_nothing)
            if (
                self.looked.get(core) != core.turns
                and core.state.pace.last_pass_was_idle
                and not core.state.out.hello
                and daemon.alive
            ):
                self.looked[core] = core.turns
                self.silent += 1
                if self.silent % EVERY == 0:
                    self.made_again(core)
        return None

    def made_again(self, core: Core) -> None:
        again = Core(core.state.config)
        again.state = copy.deepcopy(core.state)
        again.state.pace.last_pass_was_idle = False
        done = again.step(TimePassed(), core.state.pace.last_step)
        assert again.turns == 1
        assert [each for each in done if not _pulse(each)] == []


def _pulse(action: object) -> bool:
    """Return True for a periodic action, which may be due since the pass."""
    return isinstance(action, FeedWatchdog) or (isinstance(action, Multicast) and isinstance(action.message, Heartbeat))


@pytest.mark.parametrize("vms", [0, 8])
def test_a_pass_that_had_nothing_to_do_leaves_nothing_to_do(vms: int) -> None:
    found = 0
    for seed in range(4):
        played, again = Played(draw(seed, (2, 5), FAULTS_MS, vms)), Again()
        played.world.wait(again, lambda node: None)
        played.play()
        found += again.silent // EVERY
    assert found > 100
