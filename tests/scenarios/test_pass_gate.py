"""Tests that one pass of the core is enough: a pass that the core skips would have found nothing to do.

The core relies on this: between passes only heartbeats and watchdog feeding continue (core/machine).
"""

import pytest
from gate import first_in_gate

from corolistener.core import pass_gate
from corolistener.core.protocol.events import Finished
from corolistener.sim.checkers.twins.passes import PassChecker
from corolistener.sim.runs.seeds import Played, draw_plan, play_plan

EVERY = 11


def repeated(seed: int, vms: int) -> Played:
    plan = draw_plan(seed, vms=vms)
    plan.options.repeats = EVERY
    return play_plan(plan)


@pytest.mark.long
@pytest.mark.parametrize("vms", [0, 8])
@pytest.mark.parametrize("seeds", first_in_gate((1, 4)))
def test_a_skipped_pass_had_nothing_to_do(vms: int, seeds: int) -> None:
    found = 0
    for seed in range(seeds):
        played = repeated(seed, vms)
        assert played.violation is None
        found += next(each for each in played.world.checker.rules if isinstance(each, PassChecker)).skipped // EVERY
    assert found > 25 * seeds


def test_a_gate_that_skips_too_much_is_noticed(monkeypatch: pytest.MonkeyPatch) -> None:
    usual = pass_gate.is_routine_event
    monkeypatch.setattr(pass_gate, "is_routine_event", lambda s, event: usual(s, event) or isinstance(event, Finished))
    assert any("a skipped pass had work to do" in (repeated(seed, 8).violation or "") for seed in range(1, 9))
