"""With VMs too, a seed is a complete run: it is the same every time, also as a story."""

import pytest
from gate import first_in_gate
from searches import aimed

from corolistener.ids import NodeId
from corolistener.sim.faults.registry import ALL_CONDITIONS, ALL_FAULTS, parse_fault_entry
from corolistener.sim.faults.vm_conditions import VM_CONDITIONS
from corolistener.sim.runs import script
from corolistener.sim.runs.seeds import FAULTS_MS, Plan, Played, draw_plan, play_plan

SEEDS = range(4)


def _drawn(seed: int) -> Plan:
    return draw_plan(seed, (2, 5) if seed else (3, 3), FAULTS_MS, 8)


def _heard(played: Played) -> list[tuple[int, NodeId, str]]:
    return [(now, node, repr(what)) for now, node, what in played.world.told]


@pytest.mark.long
@pytest.mark.parametrize("seed", first_in_gate(SEEDS))
def test_a_seed_is_the_same_run_every_time(seed: int) -> None:
    first, second = play_plan(_drawn(seed)), play_plan(_drawn(seed))
    assert _heard(first) == _heard(second)
    assert first.world.vm_world is not None
    assert second.world.vm_world is not None
    assert first.world.vm_world.executions.past == second.world.vm_world.executions.past


@pytest.mark.long
@pytest.mark.parametrize("seed", first_in_gate(SEEDS))
def test_a_plan_reads_as_a_story_that_goes_the_same_way(seed: int) -> None:
    plan = _drawn(seed)
    played, teller = play_plan(plan), script.Teller()
    for block in script.parse(plan.format_as_story(f"seed {seed}")).blocks:
        teller.play(block.commands, block.line)
    assert _heard(played) == [(now, node, repr(what)) for now, node, what in teller.w.told]


@pytest.mark.long
def test_all_faults_and_conditions_are_drawn() -> None:
    drawn = [each for seed in range(80) for each in _drawn(seed).entries]
    drawn += [each for name in aimed.AIMS for seed in range(400) for each in aimed.draw(name, seed).entries]
    for_stories = {
        "card-missing",
        "data-lost",
        "disk-blank",
        "disk-foreign",
        "failures-cleared",
        "keeper-missing",
        "loss-accepted",
        "mirror-disk-hangs",
        "mirror-group-full",
        "mirror-wiped",
        "watching-paused",
    }
    assert {each.fault for each in drawn} == ALL_FAULTS.keys() - for_stories
    assert {each.when for each in drawn} == {None, *ALL_CONDITIONS}
    assert all(parse_fault_entry(str(each)) == each for each in drawn)
    assert {bool(_drawn(seed).absent) for seed in range(80)} == {True, False}


@pytest.mark.long
def test_all_conditions_about_vms_come_true_in_some_run() -> None:
    seen: set[str] = set()
    for seed in range(40):
        played = Played(_drawn(seed))
        for name, condition in VM_CONDITIONS.items():
            if name not in seen:
                played.world.call_when(condition, lambda node, name=name: seen.add(name))  # type: ignore[misc]
        played.play_to_end()
        if seen == set(VM_CONDITIONS):
            return
    assert seen == set(VM_CONDITIONS)


def test_without_vms_nothing_of_them_is_drawn() -> None:
    plan = draw_plan(3)
    assert plan.options.vms is None
    assert Played(plan).world.vm_world is None
