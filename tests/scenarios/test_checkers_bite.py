"""Tests the checkers: a random run must detect each of these sabotaged cores."""

from collections.abc import Callable
from typing import Any

import pytest

from corolistener.core.configuration import coordinator
from corolistener.core.configuration.local_file import LocalFile
from corolistener.core.mastership import election, mastership
from corolistener.core.membership import view_changes
from corolistener.core.membership.lease import Lease
from corolistener.core.model.quorum import Quorum
from corolistener.sim.checkers.service import ServiceChecker
from corolistener.sim.runs.seeds import draw_plan, play_plan

SEEDS_MOST = 10

FIRST_TRIED = {
    "a lease needs no heartbeats of others": 207,
    "a lease needs no quorum": 15,
    "a lease never ends": 1,
    "the highest priority, whoever has what file": 1,
    "a member's text is not asked for": 1,
    "no rewrite but an operator's": 22,
    "nobody is admitted again": 1,
    "nobody says that it has let go": 3,
}
"""A seed that detects the sabotage, if the search takes long. Search again whenever the faults change."""

SABOTAGES: dict[str, tuple[Any, str, Callable[..., Any]]] = {
    "service does not wait for the former master's lease": (mastership, "is_service_stopped_elsewhere", lambda s, now: True),
    "nobody waits for a former master that is alive": (mastership, "may_reachable_node_serve", lambda s: False),
    "a lease never ends": (view_changes, "end_lease", lambda s, reason: iter(())),
    "a lease needs no quorum": (Quorum, "is_reached_by", lambda self, nodes: True),
    "a lease needs no heartbeats of others": (
        Lease,
        "renew_if_confirmed",
        lambda self, now, me, quorum, lease_ms: setattr(self, "ends", now + lease_ms),
    ),
    "the highest priority, whoever has what file": (election, "reasons_against", lambda candidate, agreed, replicated: ()),
    "a member's text is not asked for": (LocalFile, "request_target_file", lambda self, holders, now, out: None),
    "no rewrite but an operator's": (coordinator, "_start_masters_own_change", lambda s, files, now: None),
    "nobody is admitted again": (mastership, "_readmit_clean_nodes", lambda s: None),
    "nobody says that it has let go": (mastership, "_must_send_released", lambda s: False),
}


@pytest.mark.parametrize("sabotage", SABOTAGES)
def test_caught(sabotage: str, monkeypatch: pytest.MonkeyPatch) -> None:
    where, name, instead = SABOTAGES[sabotage]
    assert hasattr(where, name)
    monkeypatch.setattr(where, name, instead)
    first = FIRST_TRIED.get(sabotage, 0)
    for seed in [first, *range(SEEDS_MOST)]:
        violation = play_plan(draw_plan(seed)).violation
        if violation is not None:
            print(f"seed {seed}: {violation.splitlines()[0][:150]}")
            return
    pytest.fail(f"not caught by {SEEDS_MOST} seeds: search with a higher SEEDS_MOST, and put the seed into FIRST_TRIED")


def test_a_violation_at_the_start_of_an_action_ends_the_run(monkeypatch: pytest.MonkeyPatch) -> None:
    """A lane turns an exception of its effect into a failed action. That once hid every unsafe start of the service."""
    findings = iter(["the service runs twice"])
    monkeypatch.setattr(ServiceChecker, "check_before_effect", lambda *_: next(findings, None))
    assert "the service runs twice" in (play_plan(draw_plan(1)).violation or "")
