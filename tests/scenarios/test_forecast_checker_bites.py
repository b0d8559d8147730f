"""Tests the checker of `plan`'s promises: it must notice each of these false promises."""

from dataclasses import replace

import pytest
from searches import aimed, losses

from corolistener.core.placement import inputs
from corolistener.core.status import failover, forecast
from corolistener.sim.checkers.checker import Violated
from corolistener.sim.checkers.twins.forecast import check_tolerated_loss
from corolistener.sim.runs import script
from corolistener.sim.runs.seeds import play_plan

VMS = ("boot", "settle", "vm create a on n1", "vm create b on n2", "vm create c on n3", "settle")
SABOTAGES = {
    "any survivor can be master": (
        (failover, "gaps_after_loss", failover.basic_gaps),
        ("nodes 3", "boot", "settle", "fault read-only n2", "fault read-only n3"),
        "the service is down",
    ),
    "every loss can be proven": (
        (failover, "_unproven_absences", lambda s, nodes, heir, half: []),
        ("nodes 3", "vms watchdog=off", *VMS),
        "runs on \\[\\]",
    ),
    "the plan names another target": (
        (
            forecast,
            "plan_for_loss_or_drain",
            lambda s, lost, drained: inputs.choose_nodes(s, s.replica.ledger.placements_on(min(lost)), {*lost, 4}),
        ),
        ("nodes 4", "vms", *VMS),
        "runs on \\[4\\]",
    ),
}


def losing(commands: tuple[str, ...]) -> bool:
    """Return whether a loss was promised. This seed asks about the master first."""
    teller = script.Teller()
    teller.play(commands)
    return check_tolerated_loss(teller.w, 7)


@pytest.mark.parametrize("name", SABOTAGES)
def test_caught(name: str, monkeypatch: pytest.MonkeyPatch) -> None:
    sabotage, commands, said = SABOTAGES[name]
    losing(commands)
    monkeypatch.setattr(*sabotage)
    with pytest.raises(Violated, match=f"a promise is broken: .*{said}"):
        losing(commands)


def test_a_twin_reads_as_a_story_that_goes_the_same_way() -> None:
    plan, teller = losses.twin(aimed.draw("migration", 0)), script.Teller()
    plan = replace(plan, options=replace(plan.options, repeats=100))
    for block in script.parse(plan.format_as_story("a twin")).blocks:
        teller.play(block.commands, block.line)
    played = play_plan(plan)
    assert (played.promised, played.world.told) == (True, teller.w.told)
