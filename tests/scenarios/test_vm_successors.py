"""Nothing of a forgotten VM harms the next VM of its name, even if that has the same UUID."""

import pytest

from corolistener.core.model.reports import VmState
from corolistener.core.model.vm import Vm
from corolistener.core.protocol.events import ObservedInstance
from corolistener.core.vms.instances import Instances
from corolistener.sim.runs.script import Teller

FORGET = ["order n1 stop a force", "advance 3s", "order n1 forget a", "advance 3s"]


def cluster():
    teller = Teller()
    teller.play(["nodes 3", "vms progress", "boot", "settle", "vm create a on n2 nodes=n2", "settle"])
    return teller, teller.vm_world.nodes[2].hypervisor


def test_it_inherits_no_crashes():
    teller, n2 = cluster()
    teller.play([*["vm crash a on n2", "advance 8s"] * 3, *FORGET, "vm start a on n2"])
    first = n2.instances["a"]
    teller.play(["advance 5s"])
    assert n2.instances.get("a") is first


def test_it_is_adopted_with_the_label_that_it_brings():
    teller, n2 = cluster()
    teller.play([*FORGET, "hypervisor n2 stop"])
    n2.start_by_hand(teller.vm_world.users.vms["a"], rogue=False)
    first = n2.instances["a"]
    first.generation = 4
    teller.play(["hypervisor n2 start", "advance 5s"])
    assert n2.instances.get("a") is first


def test_it_does_not_count_as_undefined():
    teller, n2 = cluster()
    teller.play(["vm stop a", "advance 3s"])
    n2.set_definition("a", "")
    teller.play(["advance 3s"])
    assert not teller.w.daemons[2].pump.core.state.instances.undefined


def test_it_inherits_no_back_off():
    teller, _ = cluster()
    teller.play(["vm create b on n2", "settle", "order n1 move b n3", "advance 500ms", "order n1 cancel b", "advance 10s"])
    planning = teller.w.daemons[1].pump.core.state.planning
    assert "b" in planning.retry_at
    teller.play(["vm stop b", "advance 3s", "order n1 forget b", "advance 3s"])
    assert "b" not in planning.retry_at


def test_it_is_not_reported_with_the_former_definition():
    instances = Instances()
    for each in ("old", "new"):
        instances.on_instance_observed(
            ObservedInstance(Vm("a", 1, definition=each, uuid=each), VmState.RUNNING), {("a", "old")}
        )
    assert not instances.vms["a"].definition


@pytest.mark.long
def test_it_inherits_no_receipt() -> None:
    """n3 dies with a receipt. The checker notices a start with older TPM state."""
    teller = Teller()
    teller.play(["nodes 3", "vms state agents boots=never", "boot", "settle", "vm create a on n2 nodes=n2,n3", "advance 10s"])
    receipts = teller.vm_world.nodes[3].hypervisor.belongings.receipts
    teller.play(["order n1 move a n3"])
    for _ in range(2000):
        if receipts:
            break
        teller.play(["advance 5ms"])
    assert receipts
    teller.play(["kill n3", "advance 40s", *FORGET])
    assert "a" not in teller.vm_world.newest().placements
    teller.play(["power n3", "advance 20s", "vm start a on n2", "advance 10s", "order n1 move a n3 cold", "advance 30s"])
    assert teller.vm_world.newest().placements["a"].node == 3
