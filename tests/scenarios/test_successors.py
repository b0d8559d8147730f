"""The ledger's rows about a removed node do not reach a new node with its id."""

from corolistener.core.fencing import drill_results
from corolistener.core.protocol.requests import DrillRequest
from corolistener.sim.runs.script import Teller


def test_maintenance_and_drills_end_with_a_node_on_which_a_stopped_vm_stays():
    teller = Teller()
    teller.play(["nodes 3", "vms watchdog=10s", "boot", "advance 5s", "vm create a on n3", "advance 3s"])
    teller.play(["order n1 stop a", "advance 5s", "order n1 maintenance n3"])
    teller.vm_world.request(1, DrillRequest(3, "agent", passed=True))
    teller.play(["advance 1s", "kill n3", "advance 30s"])
    ledger = teller.vm_world.newest()
    assert ledger.maintenance
    assert drill_results.listed(ledger)

    teller.play(["remove n1 n3", "advance 5s"])
    ledger = teller.vm_world.newest()
    assert ledger.placements["a"].node == 3
    assert not ledger.maintenance
    assert not drill_results.listed(ledger)
