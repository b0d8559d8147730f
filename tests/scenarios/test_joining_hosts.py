"""A host joins with a running VM that an old row places elsewhere (safety rule 56)."""

import pytest
from gate import first_in_gate

from corolistener.core.model import needs
from corolistener.core.model.migration.belongings import copy_of
from corolistener.core.model.migration.outside import mark_of
from corolistener.core.model.reports import Pause
from corolistener.sim.machine.ledger_disk import Memory
from corolistener.sim.runs.script import Teller

LEFT = "outside a n2 begins; advance 1s; outside a n2 ends; advance 5s"
ROWS = {
    "left": LEFT,
    "may-have-left": "outside a n2 begins; advance 1s; outside a n2 ends; kill n2; advance 40s",
    "off": "vm stop a; advance 5s",
    "left-and-its-node-is-dead": f"{LEFT}; kill n2; advance 40s",
    "forgotten": "vm stop a; advance 5s; order n1 forget a; advance 5s",
}
LATE = "cut n4; daemon-start n4; advance 30s; heal"
"""A firewall keeps the new host out at first."""


def play(teller, steps):
    return "\n".join(teller.play([each.strip() for each in steps.split(";")]))


def new_host(before, how="joins"):
    """Return a cluster beside n4, which runs `a` and has no daemon yet."""
    teller = Teller()
    play(teller, "nodes 5 no-cloud later=n4; vms state watchdog=10s boots=never; boot n1 n2 n3 n5; settle")
    play(teller, f"vm create a on n2; advance 10s; {before}")
    play(teller, f"add n1 172.31.224.4; advance 3s; copy-file n1 n4; power n4 no-daemon; outside a n4 {how}; advance 3s")
    return teller


def instance(teller):
    return teller.vm_world.nodes[4].hypervisor.instances.get("a")


def row(teller):
    return teller.w.daemons[1].pump.core.state.replica.ledger.placements["a"]


def assert_taken(teller, found):
    assert instance(teller) is found
    assert (row(teller).node, row(teller).on, row(teller).frozen, mark_of(row(teller).vm)) == (4, True, "", None)
    assert found.generation == row(teller).generation
    assert row(teller).vm.definition == found.vm.definition


@pytest.mark.long
@pytest.mark.parametrize("how", first_in_gate(["joins-booted", "joins"]))
@pytest.mark.parametrize("before", first_in_gate(ROWS, 3))
def test_the_guest_goes_on_and_fails_over_as_it_was_found(before, how):
    teller = new_host(ROWS[before], how)
    found = instance(teller)
    said = play(teller, "daemon-start n4; advance 15s")
    assert_taken(teller, found)
    assert found.running
    assert "vm-frozen" not in said
    assert "vm-rogue" not in said
    assert copy_of(row(teller).vm).node == 4
    assert "SuspendVm" not in said
    if 2 in teller.w.daemons:
        teller.vm_world.users.doubled.clear()  # the checkers judge its definition and its TPM at the next start
        play(teller, "kill n4; advance 40s")
        assert len(teller.vm_world.executions.now["a"]) == 1


@pytest.mark.long
def test_a_vm_that_waits_for_room_is_taken_from_the_new_host():
    closed = "; ".join(f"order n1 maintenance {node}" for node in ("n1", "n3", "n5"))
    teller = new_host(f"{closed}; advance 1s; kill n2; advance 40s", "joins-booted")
    found = instance(teller)
    play(teller, "daemon-start n4; advance 15s")
    assert_taken(teller, found)
    assert found.running
    assert copy_of(row(teller).vm).node == 4


@pytest.mark.parametrize(
    ("before", "how"), [("left", "joins"), ("left", "joins-booted"), ("off", "joins-booted"), ("forgotten", "joins")]
)
def test_the_guest_outlasts_a_join_that_fails_at_first(before, how):
    teller = new_host(ROWS[before], how)
    found = instance(teller)
    play(teller, f"{LATE}; advance 30s")
    assert_taken(teller, found)
    assert found.running


@pytest.mark.long
def test_a_guest_waits_suspended_while_the_cluster_might_start_its_vm():
    teller = new_host("panic n1 doubt; advance 1s; vm crash a on n2; advance 5s", "joins-booted")
    play(teller, "daemon-start n4; advance 2s")
    assert row(teller).on
    assert not instance(teller).running


@pytest.mark.long
def test_a_paused_guest_stays_paused():
    teller = new_host(LEFT)
    found = instance(teller)
    play(teller, "vm suspend a on n4; daemon-start n4; advance 15s; daemon-kill n4; daemon-start n4; advance 15s")
    assert_taken(teller, found)
    assert found.as_observed().pause is Pause.USER


@pytest.mark.long
def test_the_old_copy_does_not_free_the_vm_from_its_new_host():
    teller = new_host(LEFT)
    play(teller, "hang n1 copies; hang n2 copies; hang n3 copies; hang n5 copies; daemon-start n4; advance 5s")
    assert row(teller).node == 4
    assert copy_of(row(teller).vm) is None
    assert needs.ties_of(row(teller).vm, needs.TPM_STATE)


@pytest.mark.long
def test_a_member_whose_daemon_was_stopped_keeps_a_vm_that_migrated_to_it():
    teller = new_host(LEFT)
    play(teller, "vm destroy a on n4; daemon-start n4; advance 10s; daemon-stop n4; advance 10s; outside a n4 joins")
    found = instance(teller)
    play(teller, "daemon-start n4; advance 15s")
    assert_taken(teller, found)
    assert found.running


@pytest.mark.long
def test_a_second_instance_is_suspended_and_never_resumed():
    teller = new_host("settle", "joins-booted")
    found = instance(teller)
    assert "vm-rogue" in play(teller, "daemon-start n4; advance 15s")
    assert list(teller.vm_world.executions.now["a"]) == [2]
    play(teller, "vm crash a on n2; advance 15s")
    assert not found.running


@pytest.mark.long
def test_a_guest_is_not_resumed_if_its_vm_may_have_run_while_the_new_host_was_away():
    teller = new_host(ROWS["off"], "joins-booted")
    found = instance(teller)
    play(teller, "hypervisor n3 stop; daemon-start n4; advance 5s")
    assert row(teller).frozen
    play(teller, "cut n4; hypervisor n3 start; advance 30s")
    teller.vm_world.users.redefined.clear()
    play(teller, "order n1 start a; advance 5s")
    assert list(teller.vm_world.executions.now["a"]) == [2]
    play(teller, "vm stop a; advance 5s; heal; advance 30s")
    assert not found.running


@pytest.mark.long
@pytest.mark.parametrize(
    "then", ["", LEFT, "vm stop a; advance 3s; order n1 forget a"], ids=["unforced", "leaves", "forgotten"]
)
def test_a_guest_that_has_left_outlasts_a_cut_unless_it_is_started_by_force(then):
    teller = new_host(f"{LEFT}; hypervisor n3 stop")
    found = instance(teller)
    play(teller, "daemon-start n4; advance 3s; cut n4; hypervisor n3 start; advance 20s")
    if then:
        teller.vm_world.users.redefined.clear()
        play(teller, f"order n1 start a force; advance 3s; {then}; advance 3s")
    play(teller, "heal; advance 15s")
    assert found.running is (not then)


@pytest.mark.long
def test_a_vm_that_is_off_on_the_new_host_starts_there_after_the_advised_command():
    teller = new_host(LEFT)
    said = play(teller, "vm destroy a on n4; daemon-start n4; advance 5s; hooked-start a n4")
    assert "run `corolistener vm forget a` and start it only on its new host" in said
    assert "boots it from its old definition, which lacks the writes after any later snapshot" in said
    play(teller, "order n1 forget a; advance 3s; hooked-start a n4; advance 5s")
    assert_taken(teller, instance(teller))


@pytest.mark.long
def test_a_node_that_has_lost_its_ledger_does_not_bring_its_outdated_instance():
    teller = new_host(ROWS["forgotten"])
    found = instance(teller)
    play(teller, "daemon-start n4; advance 15s; cut n4; advance 40s; vm stop a; advance 5s; daemon-kill n4")
    teller.w.machines[4].memory = Memory()
    play(teller, "heal; daemon-start n4; advance 30s")
    assert instance(teller) is None
    assert not found.running
    assert not row(teller).on
