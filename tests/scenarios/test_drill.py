"""The cluster's part of a drill, under the simulator's checkers. The tests give the command's orders."""

import pytest

from corolistener.core.protocol.drill import DrillOrder, DrillStep
from corolistener.core.protocol.events import DrillAsked, DrillPrepared, RequestMade
from corolistener.core.protocol.requests import DrillRequest
from corolistener.sim.runs.script import Teller

CLUSTERS = {
    "three": ("nodes 3", "vms boots=never"),
    "agents": ("nodes 3", "vms boots=never agents"),
    "pair": ("nodes 2 two_node disk arbiter", "vms boots=never"),
}


class Drilled:
    """n1 drills n2, which has a VM."""

    def __init__(self, kind):
        self.teller = Teller()
        self.play(*CLUSTERS[kind], "boot", "advance 60s", "vm create web on n2", "settle")
        self.world = self.teller.w
        self.boot = self.prospect()["boot"]

    def play(self, *commands):
        self.teller.play(list(commands))

    def prospect(self):
        return self.world.daemons[1].pump.core.drill_prospect(2, self.world.daemons[1].now())

    def status(self):
        return self.world.daemons[1].pump.core.status(self.world.daemons[1].now())

    def ledger(self):
        return self.world.daemons[1].pump.core.state.replica.ledger

    def order(self, step, seconds):
        for _ in range(2 * seconds):
            self.world.post_event(1, DrillAsked(DrillOrder(2, "token", step, self.boot)))
            self.play("advance 500ms")
            self.world.post_event(2, DrillPrepared())

    def drain(self):
        self.order(DrillStep.WAIT, 1)
        self.play("order n1 maintenance n2 drain")
        self.order(DrillStep.PREPARE, 15)
        assert self.prospect()["echo"]["why"] == ""

    def store(self, *result):
        self.world.post_event(1, RequestMade(999, DrillRequest(2, *result), "root"))
        self.play("advance 10s")


@pytest.fixture(params=CLUSTERS)
def drilled(request):
    return Drilled(request.param)


@pytest.mark.long
def test_an_empty_node_is_reset_and_proven_and_its_next_boot_does_not_obey(drilled):
    drilled.drain()
    drilled.teller.vm_world.to_fence.add(2)  # an operator wants its reset
    drilled.order(DrillStep.STARVE, 45)
    echo = drilled.prospect()["echo"]
    assert echo["watchdog_ms"] - 300 < echo["starved_ms"] <= echo["watchdog_ms"] + 20
    assert [each["node"] for each in drilled.status()["proven"]] == [2]
    drilled.play("power n2")
    drilled.order(DrillStep.STARVE, 40)
    assert drilled.prospect()["boot"] not in ("", drilled.boot)
    assert 2 in drilled.ledger().maintenance
    drilled.order(DrillStep.END, 1)
    assert not drilled.ledger().maintenance


@pytest.mark.long
def test_a_node_with_a_vm_does_not_obey_and_an_operators_maintenance_stays(drilled):
    drilled.play("order n1 maintenance n2", "advance 2s")
    drilled.order(DrillStep.STARVE, 20)
    assert drilled.prospect()["echo"]["why"] == "it has the VM web"
    drilled.drain()
    drilled.order(DrillStep.END, 1)
    assert 2 in drilled.ledger().maintenance


@pytest.mark.long
def test_the_order_of_a_dead_command_lapses(drilled):
    drilled.drain()
    drilled.order(DrillStep.STARVE, 5)
    assert drilled.prospect()["echo"]["starved_ms"] > 4000
    drilled.play("advance 30s")
    assert (drilled.prospect()["boot"], drilled.ledger().maintenance) == (drilled.boot, {})


@pytest.mark.long
def test_the_node_feeds_again_if_another_one_is_lost():
    drilled = Drilled("three")
    drilled.drain()
    drilled.order(DrillStep.STARVE, 1)
    drilled.play("kill n3")
    drilled.order(DrillStep.STARVE, 30)
    assert drilled.prospect()["boot"] == drilled.boot


def test_failed_means_give_no_proof_and_a_cut_off_node_keeps_its_vm():
    drilled = Drilled("agents")
    drilled.store("watchdog")
    drilled.store("agent")
    assert drilled.ledger().known[2].watchdog_ms == 0
    drilled.play("agent n2 fails", "cut n2", "advance 60s")
    assert (drilled.status()["verdict"]["why"], "agent_said" in drilled.status()["owed"][0]) == ("no-proof", False)
    drilled.play("heal", "advance 20s")
    assert drilled.ledger().placements["web"].generation == 1
    drilled.store("watchdog", True)
    drilled.play("kill n2", "advance 40s")
    assert drilled.status()["proven"] == [{"node": 2, "proof": "watchdog"}]
