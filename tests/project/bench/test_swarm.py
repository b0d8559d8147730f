"""Cost against size, by counts: the simulator part of scripts/bench with small clusters. No time is checked."""

import itertools
from collections import Counter

import pytest
from bench import swarm

from corolistener.core import steps
from corolistener.core.protocol.actions import MarkVm
from corolistener.core.recovery import adoption
from corolistener.core.vms import inventory, reconciler, rogues
from corolistener.sim.machine.hypervisor import Hypervisor

WORK = (
    (steps, "run_pass"),
    (reconciler, "_reconcile_instance"),
    (rogues, "_update_foreign_flag"),
    (inventory, "_build_report"),
    (adoption, "_apply_instance_report"),
)
"""The pass, and the functions that a pass or an event calls once for each VM."""


def counted(vms: int) -> Counter[str]:
    made, counts = swarm.booted(3), Counter[str]()

    def counting(name, function):
        return lambda *given: counts.update([name]) or function(*given)

    with pytest.MonkeyPatch.context() as patch:
        for module, name in WORK:
            patch.setattr(module, name, counting(name, getattr(module, name)))
        before = swarm.sent(made)
        swarm.adopt(made, vms)
    counts["bytes"] = swarm.sent(made) - before
    return counts


@pytest.mark.long
def test_three_times_the_vms_cost_at_most_linearly_more_and_no_more_passes() -> None:
    few, many = counted(100), counted(300)
    assert len(few) == len(WORK) + 1
    assert {name: (few[name], many[name]) for name in few if many[name] > 3 * 1.2 * few[name]} == {}
    assert many["run_pass"] < 1.5 * few["run_pass"]


@pytest.mark.long
def test_labels_that_are_written_one_by_one_cost_no_pass_each(monkeypatch: pytest.MonkeyPatch) -> None:
    schedule, turns = Hypervisor._schedule_job_end, itertools.count()

    def schedule_in_turn(hypervisor, name, job):
        delay_ms = 50 * next(turns) if isinstance(job.action, MarkVm) else 0
        hypervisor.heap.after(delay_ms, lambda: schedule(hypervisor, name, job))

    monkeypatch.setattr(Hypervisor, "_schedule_job_end", schedule_in_turn)
    counts = counted(300)
    assert counts["run_pass"] < 300 * 3, "fewer than one for each label and node"


def test_the_traffic_for_one_more_vm_does_not_depend_on_the_others() -> None:
    def traffic(vms: int) -> int:
        made = swarm.booted(3)
        swarm.adopt(made, vms)
        made.pass_time(4000)
        before, until = swarm.sent(made), made.heap.now + 1500
        swarm.adopt(made, 1)
        made.heap.run_until(until)
        return swarm.sent(made) - before

    assert traffic(150) < 1.2 * traffic(30)


@pytest.mark.long
def test_the_part_has_every_figure() -> None:
    figures = list(swarm.figures(1, quick=True))
    assert len(figures) == 3 * len(swarm.COSTS)
    assert all(value > 0 for figure in figures for value in figure.values)
