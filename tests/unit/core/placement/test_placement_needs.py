"""Tests that no plan, operator request or drain places a VM on a node that lacks something the VM's definition needs."""

from dataclasses import replace

import pytest

from corolistener.core.model import needs
from corolistener.core.model.vm import Capacity, Vm
from corolistener.core.model.vm_later import NOTHING
from corolistener.core.placement.inputs import choose_nodes, plan_for_loss_or_drain
from corolistener.core.placement.obstacles import Obstacle, Refusal
from corolistener.core.placement.planner import plan_placements
from corolistener.core.state import State
from corolistener.core.status.vms import Selection, build_vms_answer
from corolistener.ids import NodeId, VmName
from corolistener.sim.runs.script import Teller
from corolistener.wire.later import OF_VM

N1, N2, N3 = map(NodeId, (1, 2, 3))
BEGIN = ("nodes 3", "vms boots=never watchdog=off agents", "boot", "settle")
WEB = VmName("web")


def cluster(*words: str) -> Teller:
    teller = Teller()
    teller.play([*BEGIN, *words])
    return teller


def state(teller: Teller, node: NodeId = N1) -> State:
    return teller.w.daemons[node].pump.core.state


def status(teller: Teller):
    (found,) = build_vms_answer(state(teller), Selection(frozenset({WEB})))["vms"]
    return found


def refusals(s: State, node: NodeId, drained: bool = False) -> tuple[Refusal, ...]:
    (owed,) = plan_for_loss_or_drain(s, [node], drained).owed
    return owed.refusals


# -- values


def test_needs_come_back_as_they_were_stored() -> None:
    vm = Vm(WEB, 1, later=needs.build_vm_later(["network b", "bridge a", "bridge a"]))
    assert needs.needs_of(vm) == {"bridge a", "network b"}
    assert needs.needs_of(Vm(WEB, 1)) == frozenset()


def test_too_many_or_too_long_needs_are_ignored() -> None:
    many = Vm(WEB, 1, later=needs.build_vm_later(f"bridge {number:05}" for number in range(10_000)))
    assert len(needs.needs_of(many)) == needs.NEEDS_MOST
    assert needs.needs_of(Vm(WEB, 1, later=needs.build_vm_later(["file /" + "a" * 5000]))) == frozenset()


@pytest.mark.parametrize("text", ["", "{", "7", "null", '{"a": 1}', '[1, ["x"]]', "[" * 50_000])
def test_what_another_version_wrote_does_no_harm(text: str) -> None:
    later = OF_VM.decode((("needs", text), ("other", "x")))
    assert needs.needs_of(Vm(WEB, 1, later=later)) == frozenset()


def test_a_node_that_lacks_very_much_reports_only_kinds() -> None:
    lacks = needs.limit_lacks(f"file /{number}" for number in range(needs.LACKS_MOST + 1))
    assert lacks == {"file"}
    assert needs.unmet_needs(frozenset({"file /x", "bridge a"}), lacks) == {"file /x"}


# -- the planner


def test_the_planner_passes_over_a_node_that_lacks_something() -> None:
    small, big = Capacity(N1, 64, 4), Capacity(N2, 128, 4, lacks=frozenset({"bridge a"}))
    vm = Vm(WEB, 1, later=needs.build_vm_later(["bridge a", "machine pc"]))
    (placed,) = plan_placements([small, big], [], [vm]).placements
    assert placed.node == N1
    assert placed.reason is not None
    assert placed.reason.passed == (Refusal(Obstacle.NEED, 1, "bridge a"),)
    (owed,) = plan_placements([big], [], [vm]).owed
    assert owed.refusals == (Refusal(Obstacle.NEED, 1, "bridge a"),)
    assert plan_placements([big], [], [replace(vm, later=NOTHING)]).owed == (), "an older daemon reports no needs for its VMs"


# -- the cluster


def test_plan_placement_and_orders_say_the_same() -> None:
    teller = cluster("lacks n2 bridge:a", "vm create web needs=bridge:a on n3", "settle")
    assert [each.node for each in plan_for_loss_or_drain(state(teller), [N3]).placements] == [N1]
    assert (status(teller)["lacks"], status(teller)["bound"]) == ([{"node": N2, "need": "bridge a"}], "")
    told = teller.play(["order n1 move web n2", "advance 2s"])
    assert "missing there: bridge a" in "\n".join(told)
    teller.play(["kill n3", "advance 20s"])
    assert state(teller).replica.ledger.placements[WEB].node == N1


def test_a_vm_that_fits_nowhere_is_known_before_its_node_is_lost() -> None:
    teller = cluster("lacks n1 bridge:a", "lacks n2 bridge:a", "vm create web needs=bridge:a on n3", "settle")
    assert refusals(state(teller), N3) == (Refusal(Obstacle.NEED, 2, "bridge a"),)
    assert status(teller)["bound"] == "bridge a"
    assert build_vms_answer(state(teller), Selection(most=0))["owed"] == {"bound": 1}
    teller.play(["kill n3", "advance 20s"])
    assert status(teller)["refusals"] == [{"obstacle": Obstacle.NEED.value, "nodes": 2, "subject": "bridge a"}]
    teller.play(["lacks n2", "advance 20s"])
    assert state(teller).replica.ledger.placements[WEB].node == N2, "it starts as soon as the bridge is there"


def test_a_live_migration_takes_along_what_only_its_node_has() -> None:
    """A VM's firmware variables must never be reset silently. So no other node restarts the VM, but a drain can migrate it."""
    teller = cluster("vm create web needs=its:variables on n3", "settle")
    assert refusals(state(teller), N3) == (Refusal(Obstacle.NEED, 2, "its variables"),)
    assert plan_for_loss_or_drain(state(teller), [N3], drained=True).owed == ()
    teller.play(["order n1 maintenance n3 drain", "advance 30s"])
    home = state(teller).replica.ledger.placements[WEB].node
    assert home in (N1, N2)
    teller.play([f"kill n{home}", "advance 30s"])
    assert state(teller, N3).replica.ledger.placements[WEB].node == home, "it waits for its node"


@pytest.mark.parametrize("home_lacks", [False, True])
def test_the_cpu_of_the_instance_counts_only_for_a_migration(home_lacks: bool) -> None:
    """Reports of a missing CPU feature are ignored if the node that is running the VM also reports it as missing."""
    lacks = [f"lacks n{node} cpu-feature:avx2" for node in ((1, 2, 3) if home_lacks else (1, 2))]
    s = state(cluster(*lacks, "vm create web on n3", "settle"))
    row = s.replica.ledger.placements[WEB]
    row = replace(row, vm=replace(row.vm, later=needs.build_vm_later([], "Nehalem -hle +aes +avx2")))
    assert choose_nodes(s, [row], [N3]).owed == ()
    refused = [each.refusals[0] for each in choose_nodes(s, [row], [N3], live=True).owed]
    assert refused == ([] if home_lacks else [Refusal(Obstacle.NEED, 2, "cpu-feature avx2")])


def test_a_vm_that_was_given_up_starts_as_soon_as_its_node_has_the_pool():
    teller = cluster("vm create web needs=pool:vms on n3", "settle")

    def lack(node, *lacks):
        vms = teller.w.daemons[node].config.vms
        teller.w.reconfigure_daemon(node, vms=replace(vms, capacity=replace(vms.capacity, lacks=frozenset(lacks))))

    for node in (N1, N2, N3):
        lack(node, "pool vms")
    told = teller.play(["hang n3 vm-start-fails", "fault vm-crashes n3 web", "advance 20s", "works n3 vm-start-fails"])
    assert "vm-given-up" in "".join(told)
    lack(N3)
    teller.play(["advance 3s"])
    assert status(teller)["state"] == "running"
