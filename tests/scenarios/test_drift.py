"""No VM boots from a definition or state that a held host may have outdated (safety rule 51).

A change goes unnoticed in three windows:

- Before the reset. On a node that is cut off, that lasts for the watchdog's timeout. `fence` without an agent ends corosync,
  and the keeper reports changes only if corosync restarts and rejoins before the reset.
- Without a master, if the next master's keeper has not heard the change either. Or if only the ended instance had other disks,
  and no master ties the VM within 30 s of the daemon's return, as in a panic.
- In a live migration, if the VM changed while it was paused or had no instance there. Or if both nodes were lost, the VM
  changed on the target, and the source returns first.

A VM can also be tied needlessly, and `vm start --force` then loses nothing. That happens after a change just before the
daemon's end, and if the master's keeper was off while the daemon recorded the change. A keeper cannot tell a guest's shutdown
from a crash, so both fail over.
"""

from dataclasses import replace

import pytest
from gate import first_in_gate

from corolistener.core.model.hold.drift import Drift, vm_name_tag
from corolistener.core.placement import inputs
from corolistener.core.protocol.requests import StartRequest
from corolistener.core.status.vms import Selection, build_vms_answer
from corolistener.sim.faults import user
from corolistener.sim.world.holds import HUNG

from .test_hold import AGENTS, Site
from .test_sequences import PAIR, THREE

CONFIRMED = ("kill n2", "advance 8s", "fence --confirm n2 at n1")


def site_with_two(nodes=THREE, options=AGENTS):
    """n2 has v2, and the VM `same`, which nobody changes."""
    site = Site(nodes, options)
    site.play("vm create same on n2", "advance 2s")
    return site


def snapshot(site, wait="2s"):
    user._redefine_running_vm(site.world, 2, ["v2"])
    site.play(f"advance {wait}")


def state(site):
    return site.world.daemons[min(site.world.daemons)].pump.core.state


def shown(site, name="v2"):
    return build_vms_answer(state(site), Selection(frozenset({name})))["vms"][0]


def assert_only_v2_waits(site):
    site.play("advance 30s")
    assert site.runs_on("same") - {2}, "\n".join(site.told)
    assert not site.runs_on("v2")
    assert "start --force" in shown(site)["advice"]


def fail_the_comparisons(site):
    site.world.holds.survey = lambda node, before: replace(before, unknown=before.unknown or node not in site.world.daemons)


@pytest.mark.long
@pytest.mark.parametrize(
    "story",
    first_in_gate(
        [
            (PAIR, "", "daemon-kill", ["order n1 fence n2"]),
            (THREE, AGENTS, "sigstop", ["kill n2"]),
            (THREE, AGENTS, "daemon-kill", ["order n1 fence n2"]),
            (THREE, "proofs=operator", "daemon-kill", CONFIRMED),
            (THREE, "hold=20s", "daemon-kill", ["advance 30s"]),
            (THREE, "", "daemon-kill", ["kill n2", "kill n3", "advance 30s", "recover n1 without n2 n3"]),
        ],
        2,
    ),
)
def test_a_changed_vm_waits_for_force_however_the_hold_ends(story):
    nodes, options, fault, end = story
    site = site_with_two(nodes, options)
    site.play(f"{fault} n2", "advance 18s")
    snapshot(site)
    assert [each.vm.name for each in inputs.plan_for_loss_or_drain(state(site), {2}).owed] == ["v2"]
    site.play(*end)
    assert_only_v2_waits(site)
    version = state(site).replica.version
    site.play("order n1 start v2", "order n1 start v2 n1", "advance 2s")
    assert state(site).replica.version == version
    site.world.vm_world.request(1, StartRequest("v2", force=True))
    assert site.failover_ms(2) < 5000


@pytest.mark.long
def test_a_host_that_dies_before_it_counts_as_held():
    site = site_with_two()
    site.play("sigstop n2")
    snapshot(site, "3s")
    site.play("kill n2")
    assert_only_v2_waits(site)


def test_the_keepers_remember_what_no_daemon_has_heard_even_through_a_boot():
    site = site_with_two()
    site.each("daemon-kill")
    snapshot(site, "4s")
    site.each("kill")
    site.world.power_on(1)
    site.world.power_on(3)
    site.play("advance 10s", "fence --confirm n2 at n1")
    assert_only_v2_waits(site)


def test_the_outdated_report_of_a_hung_keeper_frees_no_vm():
    site = site_with_two()
    site.play("daemon-kill n2", "vm crash same on n2", "advance 8s")
    site.world.machines[1].hung.add(HUNG)
    snapshot(site, "20s")
    site.play("kill n2", "advance 30s")
    assert shown(site)["why"] == "no-room"


@pytest.mark.long
def test_a_master_that_has_heard_nothing_keeps_the_tie():
    site = site_with_two("nodes 5")
    site.play("kill n1", "advance 20s", "daemon-kill n2", "advance 8s")
    snapshot(site)
    site.play("kill n2", "kill n3")
    site.world.power_on(1)
    assert_only_v2_waits(site)


def test_a_repaired_daemon_records_the_change_and_frees_the_vm():
    site = Site(THREE, AGENTS)
    site.play("daemon-kill n2", "advance 8s")
    snapshot(site)
    site.play("daemon-start n2", "advance 5s", "kill n2")
    assert site.failover_ms(2) < 15_000
    assert shown(site)["definition"] == site.world.vm_world.users.vms["v2"].definition


@pytest.mark.parametrize("held", [True, False])
def test_tpm_state_without_a_copy_ties_a_vm_only_on_a_held_host(held):
    site = Site(THREE, f"{AGENTS} state")
    if held:
        site.play("daemon-kill n2")
    else:
        site.world.machines[1].hung.add("copies")
        site.world.machines[3].hung.add("copies")
    site.play("advance 6s", "kill n2", "advance 20s")
    assert bool(site.runs_on("v2")) is not held


def test_a_crashed_guest_is_not_said_to_run_on_and_fails_over():
    site = site_with_two()
    site.play("daemon-kill n2", "advance 8s", "vm crash v2 on n2", "advance 2s")
    assert shown(site, "same")["state"] == "held"
    assert shown(site)["state"] == "in-doubt"
    assert "has stopped" in shown(site)["advice"]
    site.play("order n1 fence n2")
    assert site.failover_ms(2) < 15_000


@pytest.mark.parametrize("manner", first_in_gate(["", "cold"], 1))
def test_a_move_takes_no_changed_vm_from_its_held_source(manner):
    site = site_with_two()
    site.play("sigstop n2", f"order n1 move v2 n3 {manner}", "advance 18s")
    snapshot(site)
    site.play("kill n2")
    assert_only_v2_waits(site)


def test_a_vm_that_has_changed_on_its_held_target_does_not_boot_on_its_source():
    site = Site(THREE, AGENTS)
    site.play("sigstop n3", "order n1 move v2 n3", "advance 20s", "vm start v2 on n3")
    snapshot(site)
    site.play("kill n3", "advance 30s")
    assert site.runs_on("v3")
    assert not site.runs_on("v2")


@pytest.mark.long
def test_an_unchanged_vm_that_has_left_its_held_source_boots_on_its_target():
    site = Site(THREE, AGENTS)
    site.play("order n1 move v2 n3", "advance 500ms", "daemon-kill n2", "advance 15s", "kill n2", "advance 20s")
    assert site.runs_on("v2") == {3}
    assert not shown(site)["bound"]


@pytest.mark.long
def test_a_stuck_move_resets_no_host_whose_changed_vm_would_stay_down():
    site = Site(THREE, AGENTS)
    site.play("sigstop n2", "order n1 move v3 n2", "advance 20s")
    snapshot(site, "70s")
    assert not site.runs_on("v3")
    assert site.runs_on("v2") == {2}


def test_a_change_after_the_eviction_is_heard_when_corosync_is_back():
    site = site_with_two(PAIR, "watchdog=30s")
    site.play("daemon-kill n2", "advance 8s", "order n1 fence n2", "advance 500ms")
    assert 2 not in site.world.totem.nodes
    snapshot(site, "30s")
    assert_only_v2_waits(site)


def force(site):
    site.world.vm_world.request(1, StartRequest("v2", force=True))
    site.play("advance 2s")


def test_force_during_the_hold_accepts_no_later_change():
    site = site_with_two()
    site.play("daemon-kill n2", "advance 8s")
    snapshot(site)
    force(site)
    snapshot(site)
    site.play("kill n2")
    assert_only_v2_waits(site)


def test_force_without_a_proof_leaves_the_tie_as_it_is():
    site = Site(THREE, "proofs=operator")
    fail_the_comparisons(site)
    site.play("daemon-kill n2", "advance 8s", "kill n2", "advance 10s")
    force(site)
    assert "could not check" in shown(site)["bound"]


def test_a_stop_withdraws_a_force_that_has_found_no_node():
    site = Site(THREE, AGENTS)
    site.play("daemon-kill n2", "advance 8s")
    snapshot(site)
    site.play("kill n2", "advance 30s")
    assert state(site).replica.ledger.proof_about(2)
    site.play("order n1 start v2 force", "order n1 stop v2", "advance 5s")
    assert not shown(site)["on"]
    assert "hold" in shown(site)["bound"]


def test_the_tie_of_a_stopped_vm_ends_when_its_node_has_nothing_to_report():
    site = site_with_two()
    site.play("order n1 stop v2", "advance 10s")
    fail_the_comparisons(site)
    site.play("daemon-kill n2", "advance 8s")
    assert shown(site)["bound"]
    site.play("daemon-start n2", "advance 5s")
    assert not shown(site)["bound"]


def test_a_vm_that_was_started_by_hand_is_not_forgotten_and_its_stop_waits():
    site = site_with_two()
    site.play("order n1 stop v2", "advance 10s", "daemon-kill n2", "advance 8s", "vm start v2 on n2", "advance 3s")
    site.play("order n1 forget v2", "advance 1s", "order n1 stop v2", "advance 1s")
    assert site.runs_on("v2") == {2}
    assert shown(site)["on"]
    site.play("daemon-start n2", "advance 15s")
    assert not site.runs_on("v2")


@pytest.mark.parametrize("boots", [False, True])
def test_other_disks_of_an_ended_instance_are_not_forgotten_without_a_master(boots):
    site = site_with_two()
    site.each("daemon-kill")
    site.play("advance 5s", "vm crash v2 on n2")
    tags = frozenset({vm_name_tag("v2")})
    # simulated instances have no disks
    site.world.holds.keepers[2].hold.on_survey_result(Drift(tags, tags), site.world.clock(2))
    site.play("advance 2s")
    if boots:
        site.play("kill n2")
        site.world.power_on(2)
    else:
        site.play("daemon-start n2")
    site.play("advance 5s", "daemon-start n1", "daemon-start n3", "advance 40s")
    assert shown(site)["why"] == "disks"
    site.play("daemon-kill n2", "advance 8s", "daemon-start n2", "advance 5s")
    assert not site.runs_on("v2")
    force(site)
    assert site.runs_on("v2") == {2}


def test_the_disks_of_an_ended_instance_keep_it_from_its_own_node_too():
    site = site_with_two()
    site.play("daemon-kill n2", "advance 8s", "vm crash v2 on n2", "advance 1s")
    tags = frozenset({vm_name_tag("v2")})
    site.world.holds.keepers[2].hold.on_survey_result(Drift(tags, tags, tags), site.world.clock(2))
    site.play("advance 5s", "daemon-start n2", "advance 10s")
    assert shown(site)["why"] == "disks"
