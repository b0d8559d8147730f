"""Random runs for tests. A failure shows the command that repeats the run, and the shortest story that still fails."""

from dataclasses import replace

from searches import aimed, losses
from searches.shrink import shrink

from corolistener.sim.runs.seeds import FAULTS_MS, NODES_LEAST, Plan, draw_plan, play_plan
from corolistener.sim.runs.seeds_defaults import FIRST_SEED

REPEATS = 200
"""With `copies`, one of this many skipped passes is repeated, and the run's twin is played too."""


def usual(count: int) -> range:
    """Return seeds that draw all kinds of faults. Three of four have the default settings."""
    return range(FIRST_SEED, FIRST_SEED + count)


def passes(seed: int, vms: int = 0, nodes: tuple[int, int] = (NODES_LEAST, 5), copies: bool = False) -> None:
    """Play one random run. Raises AssertionError if a checker finds a violation."""
    _passes(draw_plan(seed, nodes, FAULTS_MS, vms), f"--nodes {nodes[0]}-{nodes[1]}" + f" --vms {vms}" * bool(vms), copies)


def passes_aimed(aim: str, seed: int, copies: bool = False) -> None:
    """Play one run of an aimed generator. Raises AssertionError if a checker finds a violation."""
    _passes(aimed.draw(aim, seed), f"--aim {aim}", copies)


def _passes(plan: Plan, options: str, copies: bool) -> None:
    plan = replace(plan, options=replace(plan.options, repeats=REPEATS * copies))
    for each in (plan, losses.twin(plan)) if copies else (plan,):
        if play_plan(each).violation is not None:
            shortest, violation = shrink(each)
            again = f"scripts/sim --from {plan.seed} --seeds 1 {options}"
            raise AssertionError(f"{violation}\nagain: {again}\n{shortest.format_as_story(violation)}")
