"""Random runs for tests. A failure shows the command that repeats the run, and the shortest story that still fails."""

from corolistener.sim.runs import aimed
from corolistener.sim.runs.seeds import FAULTS_MS, NODES_LEAST, Plan, draw, play
from corolistener.sim.runs.shrink import shrink


def passes(seed: int, vms: int = 0, nodes: tuple[int, int] = (NODES_LEAST, 5)) -> None:
    """Play one random run. Raises AssertionError if a checker finds a violation."""
    _passes(draw(seed, nodes, FAULTS_MS, vms), f"--nodes {nodes[0]}-{nodes[1]}" + f" --vms {vms}" * bool(vms))


def passes_aimed(aim: str, seed: int) -> None:
    """Play one run of an aimed generator. Raises AssertionError if a checker finds a violation."""
    _passes(aimed.draw(aim, seed), f"--aim {aim}")


def _passes(plan: Plan, options: str) -> None:
    if play(plan).violation is not None:
        shortest, violation = shrink(plan)
        again = f"scripts/sim --from {plan.seed} --seeds 1 {options}"
        raise AssertionError(f"{violation}\nagain: {again}\n{shortest.story(violation)}")
