"""The cost of the loss of a node, by counts. No time is checked."""

from collections import Counter

import pytest
from bench import loss

from corolistener.core.placement import planner
from corolistener.core.recovery import adoption
from corolistener.core.vms import inventory, reconciler
from corolistener.ids import NodeId

WORK = (
    (reconciler, "_reconcile_instance"),
    (inventory, "_build_report"),
    (inventory, "send_whole_or_change"),
    (adoption, "_apply_instance_report"),
    (planner, "plan_placements"),
)


def test_the_work_for_a_lost_vm_does_not_depend_on_the_vms_that_stay_or_find_no_room(monkeypatch: pytest.MonkeyPatch) -> None:
    each, placed = 40, 20
    made, counts = loss.filled(3 * each, room=placed / each, nodes=3), Counter[str]()

    def counting(name, function):
        return lambda *given: counts.update([name]) or function(*given)

    for module, name in WORK:
        monkeypatch.setattr(module, name, counting(name, getattr(module, name)))
    loss.lose(made, NodeId(3), loss.Meter(lambda: 0))
    most = {
        "_reconcile_instance": 40 * each,
        "_build_report": 20 * each,
        "send_whole_or_change": 2 * placed,
        "_apply_instance_report": 5 * each,
        "plan_placements": 3,
    }
    assert {name: counts[name] for name in most if not 0 < counts[name] <= most[name]} == {}


@pytest.mark.long
def test_the_part_has_every_figure() -> None:
    figures = list(loss.figures(2, quick=True))
    assert len(figures) == 4
    assert all(value > 0 for figure in figures for value in figure.values)
