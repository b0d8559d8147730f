"""A daemon is killed during a write: the write completes or not, but never after the next process has read the disk."""

import pytest

from corolistener.core.model.rows import EMPTY, Version
from corolistener.core.protocol.actions import Record
from corolistener.core.protocol.events import Departure
from corolistener.ids import NodeId, Ticket
from corolistener.sim.runs.cluster import build_world
from corolistener.sim.world import actions

LATE = Record(Ticket(10**6), Version(10**6, 0, 0, "run-1"), EMPTY, whole=False)
ONE, SEEDS = NodeId(1), range(20)


def written(seed: int, again: bool) -> bool:
    """Return whether the write of a killed daemon completes on the disk. `again`: the next daemon starts at once."""
    w = build_world([50, 40, 30], seed=seed)
    for node in w.machines:
        w.power_on(node)
    w.pass_time(3000)
    actions.begin_action(w.daemons[ONE], lambda machine, action: None, LATE, lambda outcome: None)
    w.daemon_ends(ONE, Departure.PROCDOWN)
    if again:
        w.start_daemon(ONE)
    w.pass_time(200)
    return w.machines[ONE].memory.version == LATE.version


@pytest.mark.parametrize(("again", "outcomes"), [(False, {True, False}), (True, {False})])
def test_it_is_written_to_its_end_or_rolled_back(again: bool, outcomes: set[bool]) -> None:
    assert {written(seed, again) for seed in SEEDS} == outcomes
