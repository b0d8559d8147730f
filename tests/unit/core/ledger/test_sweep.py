"""Definitions are deleted only when the core has forgotten them, and lost ones come back. Simulated clusters."""

from dataclasses import replace

import pytest

from corolistener.core.model import origin
from corolistener.sim.runs.script import Teller


def cluster():
    teller = Teller()
    teller.play(["nodes 3", "vms boots=never", "boot", "settle", "vm create a on n2", "settle"])
    return teller


def stored(teller):
    return [len(machine.memory.definitions) for machine in teller.w.machines.values()]


def lose(teller, *nodes):
    for node in nodes:
        teller.w.machines[node].memory.definitions.clear()


def gaps(teller):
    return teller.w.daemons[3].pump.core.forecast_placements(frozenset([2]), False)["gaps"]


def restart(teller, node):
    teller.play([f"daemon-kill {node}", f"daemon-start {node}", "advance 5s"])


def test_a_definition_that_returns_after_its_deletion_is_stored_again(monkeypatch):
    monkeypatch.setattr(origin, "is_recorded", lambda vm: True)  # simulated hypervisors report no origin
    teller = cluster()
    hypervisor = teller.vm_world.nodes[2].hypervisor
    first = hypervisor.instances["a"].vm
    for vm, wait in ((replace(first, definition="other"), "125s"), (first, "1s")):
        assert stored(teller) == [1, 1, 1]
        hypervisor.instances["a"].vm = vm
        hypervisor.report_instance_change("a")
        teller.play([f"advance {wait}"])
    assert stored(teller) == [2, 2, 2]


def test_the_definition_of_a_deleted_vm_goes():
    teller = cluster()
    teller.play(["vm stop a", "settle"])
    teller.vm_world.nodes[2].hypervisor.set_definition("a", "")
    teller.play(["advance 125s"])
    assert stored(teller) == [0, 0, 0]


@pytest.mark.parametrize("nodes", [(1,), (1, 2, 3)])
def test_a_lost_file_comes_back(nodes):
    teller = cluster()
    lose(teller, *nodes)
    teller.play(["advance 70s"])
    assert stored(teller) == [1, 1, 1]
    assert not gaps(teller)


def test_plan_says_no_until_the_definition_is_back():
    teller = cluster()
    lose(teller, 1, 2, 3)
    teller.w.daemons[2].pump.core.state.definitions.local.clear()  # as in 0.4.0
    restart(teller, "n1")
    assert [each["why"] for each in gaps(teller)] == ["no-definition"]
    restart(teller, "n2")
    assert not gaps(teller)
    assert stored(teller)[:2] == [1, 1]
