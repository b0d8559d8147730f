"""A seed is a complete run: it is the same every time, as text, as a story, and in parts."""

from dataclasses import replace

import pytest
from gate import first_in_gate
from searches.shrink import shortest, shrink

from corolistener.core.membership import view_changes
from corolistener.ids import NodeId
from corolistener.sim.faults.conditions import CONDITIONS
from corolistener.sim.faults.nodelist import LIST_FAULTS
from corolistener.sim.faults.processes import PROCESS_FAULTS
from corolistener.sim.faults.registry import FAULTS, VOTES_FAULTS, Entry, parse_fault_entry, schedule_fault
from corolistener.sim.runs import script
from corolistener.sim.runs.seeds import Plan, Played, draw_plan, play_plan

SEEDS = range(6)


def _drawn(seed: int) -> Plan:
    """The first seed has a small cluster, because the gate plays it often."""
    return draw_plan(seed) if seed else draw_plan(seed, (3, 3))


def _heard(played: Played) -> list[tuple[int, NodeId, str]]:
    return [(now, node, repr(what)) for now, node, what in played.world.told]


@pytest.mark.long
@pytest.mark.parametrize("seed", first_in_gate(SEEDS))
def test_a_seed_is_the_same_run_every_time(seed: int) -> None:
    first, second = play_plan(_drawn(seed)), play_plan(_drawn(seed))
    assert first.plan == second.plan
    assert _heard(first) == _heard(second)
    assert first.world.struck == second.world.struck
    assert _heard(first) != _heard(play_plan(_drawn(seed + 1000)))


@pytest.mark.long
@pytest.mark.parametrize("seed", first_in_gate(SEEDS))
def test_a_part_of_the_faults_is_the_same_run_every_time(seed: int) -> None:
    plan = _drawn(seed)
    part = replace(plan, entries=plan.entries[::2])
    assert _heard(play_plan(part)) == _heard(play_plan(part))


@pytest.mark.long
@pytest.mark.parametrize("seed", first_in_gate(SEEDS))
def test_a_plan_reads_as_a_story_that_goes_the_same_way(seed: int) -> None:
    plan = _drawn(seed)
    played, teller = play_plan(plan), script.Teller()
    for block in script.parse(plan.format_as_story(f"seed {seed}")).blocks:
        teller.play(block.commands, block.line)
    assert [(now, node, repr(what)) for now, node, what in teller.w.told] == _heard(played)


def test_what_was_drawn_is_said_first() -> None:
    head = "\n".join(draw_plan(3).summary_lines())
    assert "seed 3:" in head
    assert "priority=" in head
    assert all(f"{name}=" in head for name in FAULTS)


def test_all_faults_and_conditions_are_drawn() -> None:
    drawn = [each for seed in range(100) for each in draw_plan(seed).entries]
    assert {each.fault for each in drawn} == {*FAULTS, *VOTES_FAULTS, *PROCESS_FAULTS, *LIST_FAULTS}
    assert {each.when for each in drawn} == {None, *CONDITIONS}


@pytest.mark.long
def test_all_conditions_come_true_in_some_run() -> None:
    """The test waits for each condition in a world with enough activity."""
    seen: set[str] = set()
    for seed in range(40):
        played = Played(draw_plan(seed))
        for name, condition in CONDITIONS.items():
            if name not in seen:
                played.world.call_when(condition, lambda node, name=name: seen.add(name))  # type: ignore[misc]
        played.play_to_end()
        if seen == set(CONDITIONS):
            return
    assert seen == set(CONDITIONS)


@pytest.mark.parametrize("seed", SEEDS)
def test_faults_are_read_back_as_they_are_written(seed: int) -> None:
    assert all(parse_fault_entry(str(each)) == each for each in draw_plan(seed).entries)


@pytest.mark.parametrize(
    ("text", "why"),
    [
        ("at noon power-off n1", "a fault reads"),
        ("at 5ms power-of n1", "no fault named 'power-of'"),
        ("at 5ms when hungry power-off n1", "no condition named 'hungry'"),
        ("at 5ms power-off it", "there is no `when`"),
    ],
)
def test_what_is_no_fault(text: str, why: str) -> None:
    with pytest.raises(ValueError, match=why):
        parse_fault_entry(text)


def test_a_fault_waits_for_its_moment_and_ends() -> None:
    played = Played(replace(draw_plan(1), entries=(), outage=""))
    world = played.world
    schedule_fault(world, Entry(0, "power-off", "it", (), 2000, "service-starting"))
    played.play_to_end()
    (struck, what), (ended, _) = world.struck
    master = NodeId(int(what.split("n")[-1]))
    assert what == f"power-off n{master}"
    assert ended == struck + 2000
    begun = [now for now, node, said in world.told if node == master and type(said).__name__ == "StartService"]
    assert begun[0] == struck


@pytest.mark.parametrize("needed", [{3}, {0, 19}, {4, 5, 6}, {1, 7, 13, 18}, set(range(20))])
def test_shortest(needed: set[int]) -> None:
    assert shortest(range(20), lambda items: needed <= set(items)) == sorted(needed)


def test_shortest_of_what_fails_without_anything() -> None:
    assert shortest(range(20), lambda items: True) == []


def _sabotaged(monkeypatch: pytest.MonkeyPatch) -> Plan:
    monkeypatch.setattr(view_changes, "end_lease", lambda s, reason: iter(()))
    return next(plan for seed in range(100) if play_plan(plan := draw_plan(seed, (3, 3), 20_000)).violation is not None)


@pytest.mark.long
def test_a_failing_seed_is_shrunk_and_its_story_fails_as_well(monkeypatch: pytest.MonkeyPatch) -> None:
    plan = _sabotaged(monkeypatch)
    short, violation = shrink(plan)
    assert 0 < len(short.entries) < len(plan.entries) / 3
    assert set(short.entries) <= set(plan.entries)
    assert play_plan(short).violation == violation
    teller = script.Teller()
    with pytest.raises(AssertionError) as caught:
        teller.play(script.parse(short.format_as_story(violation)).blocks[0].commands)
    assert violation.endswith(str(caught.value))


def test_what_does_not_fail_is_not_shrunk() -> None:
    with pytest.raises(ValueError, match="does not fail"):
        shrink(draw_plan(0, (2, 2), 5000))
