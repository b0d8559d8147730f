"""Finds the shortest list of faults that still fails, by delta debugging (Zeller and Hildebrandt, "Simplifying and Isolating
Failure-Inducing Input", 2002)."""

from collections.abc import Callable, Sequence
from dataclasses import replace
from typing import TypeVar

from corolistener.sim.runs.seeds import Plan, play_plan

T = TypeVar("T")


def shortest(items: Sequence[T], fails: Callable[[Sequence[T]], bool]) -> list[T]:
    """Return a minimal subsequence of `items` for which `fails` is true: removing any single item makes `fails` false.

    `fails(items)` must be true; otherwise `items` is returned unchanged.
    """
    left, parts = list(items), 2
    while len(left) >= 2:
        size = -(-len(left) // parts)
        for start in range(0, len(left), size):
            rest = left[:start] + left[start + size :]
            if fails(rest):
                left, parts = rest, max(parts - 1, 2)
                break
        else:
            if parts >= len(left):
                break
            parts = min(parts * 2, len(left))
    return [] if len(left) == 1 and fails([]) else left


def shrink(plan: Plan, most: int = 400) -> tuple[Plan, str]:
    """Reduce the plan to the fewest faults that still violate the same rule. Returns the reduced plan and its violation.

    At most `most` runs are played; then the shortest plan so far is returned. Raises ValueError if the plan does not fail.
    """
    first = play_plan(plan).violation
    if first is None:
        raise ValueError(f"seed {plan.seed} does not fail")
    kept, said, runs = plan, first, 0

    def fails(candidate: Plan) -> bool:
        nonlocal kept, said, runs
        runs += 1
        violation = play_plan(candidate).violation if runs <= most else None
        if violation is None or rule_of(violation) != rule_of(first):
            return False
        kept, said = candidate, violation
        return True

    shortest(plan.entries, lambda entries: fails(replace(plan, entries=tuple(entries))))
    return kept, said


def rule_of(violation: str) -> str:
    """Strip the time and all numbers from a violation message, so that violations of the same rule compare equal."""
    text = violation.partition(": ")[2]
    return "".join(letter for letter in text if not letter.isdigit()).partition(";")[0][:40]
