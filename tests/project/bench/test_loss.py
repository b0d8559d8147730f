"""The cost of the loss of a node, by counts. No time is checked."""

import pytest
from bench import loss

from corolistener.core.vms import inventory
from corolistener.ids import NodeId


def test_a_started_vm_costs_few_inventories(monkeypatch):
    each, placed = 40, 20
    made = loss.filled(3 * each, room=placed / each, nodes=3)
    sent = []
    usual = inventory.send_whole_or_change
    monkeypatch.setattr(inventory, "send_whole_or_change", lambda s, said: sent.append(said) or usual(s, said))
    loss.lose(made, NodeId(3), loss.Meter(lambda: 0))
    assert 0 < len(sent) <= 2 * placed


@pytest.mark.long
def test_the_part_has_every_figure() -> None:
    figures = list(loss.figures(2, quick=True))
    assert len(figures) == 4
    assert all(value > 0 for figure in figures for value in figure.values)
