"""Commands about nodes and the cluster beside a held node, and the end of a hold that no operator has asked for."""

import pytest
from gate import first_in_gate

from corolistener.core.status.forecast import why_reset_would_harm

from .test_hold import AGENTS, README, Site
from .test_sequences import PAIR, THREE

HELD = "daemon-kill n2", "advance 20s"
STUCK = "sigstop n3", "order n1 move v2 n3"
"""v2 waits on n3, whose daemon hangs."""
FIVE = "nodes 5 no-cloud"


def answer(site, *commands):
    """Play the commands, and return the last answer."""
    site.told.clear()
    site.play(*commands)
    return [line.partition("answers at last: ")[2] for line in site.told if "answers at last" in line][-1]


def told(site):
    return "\n".join(site.told)


@pytest.mark.long
@pytest.mark.parametrize("fault", first_in_gate(["daemon-kill", "sigstop"]))
@pytest.mark.parametrize("after", ["500ms", "40s"])
def test_disarm_succeeds_only_when_the_held_node_has_stood_down(fault, after):
    site = Site(PAIR, README) if after == "40s" else Site()
    site.play(f"{fault} n2", f"advance {after}")
    assert answer(site, "disarm n1 switch", "advance 12s").startswith("ok late=2")
    site.play("daemon-kill n2" if fault == "sigstop" else "advance 1s", "daemon-start n2", "advance 5s")
    assert answer(site, "disarm n1 switch", "advance 2s") == "ok"
    site.play("cut n2", "advance 30s")
    site.assert_unharmed()


@pytest.mark.parametrize("before", [("kill n2", "advance 5s"), ("disarm n1 switch", "advance 3s", *HELD)])
def test_disarm_does_not_wait_for_a_node_that_the_work_cannot_harm(before):
    assert answer(Site(), *before, "disarm n1 switch", "advance 2s") == "ok"


def test_a_held_node_can_be_fenced_after_a_disarm_that_it_has_missed():
    site = Site()
    site.play(*HELD, "disarm n1 switch", "advance 12s", "arm n1", "advance 3s", "order n1 fence n2")
    assert site.failover_ms(2) < 30_000


def test_no_timeout_proves_a_held_node_off_that_has_stood_down():
    site = Site()
    site.play("disarm n1 switch", "advance 3s", *HELD, "arm n1", "advance 3s", "cut n2", "advance 40s")
    assert site.runs_on("v2") == {2}


@pytest.mark.long
def test_a_stuck_drain_resets_the_held_node_only_when_a_node_takes_its_vms():
    site = Site(PAIR, README)
    site.play("order n1 maintenance n1 drain", "advance 150ms", "daemon-kill n2", "advance 90s")
    assert site.runs_on("v2") == {2}
    assert "that host is not reset" in told(site)
    site.play("order n1 readmit n1", "advance 40s")
    assert site.runs_on("v1") == site.runs_on("v2") == {1}


@pytest.mark.long
@pytest.mark.parametrize("option", first_in_gate(["nodes=n3", "memory=55G"]))
def test_one_vm_that_fits_nowhere_else_keeps_the_hold(option):
    site = Site()
    site.play("vm create a on n1 memory=9G", "vm create b on n2 memory=12G", f"vm create bound on n3 {option}", "advance 3s")
    site.play(*STUCK, "advance 90s")
    assert not site.runs_on("v2")
    assert site.runs_on("bound") == {3}


@pytest.mark.long
@pytest.mark.parametrize(
    "story",
    [
        ("fault vm-let-go n3 v3", "advance 5s", *STUCK),
        ("fault vm-let-go n3 v3", "advance 5s", *STUCK, "advance 20s", "daemon-kill n1 n2", "daemon-start n1 n2"),
        (*STUCK, "advance 20s", "vm create new on n3"),
        ("order n1 stop v3 force", "advance 2s", *STUCK, "advance 20s", "vm start v3 on n3"),
    ],
)
def test_an_unmanaged_vm_keeps_the_hold(story):
    site = Site()
    site.play("vm create managed on n3", "advance 3s", *story, "advance 90s")
    assert "it may have VMs that are not protected" in told(site)
    assert not site.off()


@pytest.mark.long
def test_a_moving_vm_that_its_user_has_stopped_ends_no_hold():
    site = Site()
    site.play(*STUCK, "advance 200ms", "vm vanish v2 on n2", "advance 95s")
    assert not site.off()


@pytest.mark.long
def test_a_restart_elsewhere_ends_the_hold_of_its_source_only_when_the_guest_has_stopped():
    site = Site()
    site.play("sigstop n2", "order n1 move v2 n3 cold", "advance 90s")
    site.assert_unharmed()
    site.play("vm crash v2 on n2", "advance 90s")
    assert site.runs_on("v2") - {2}


@pytest.mark.long
def test_a_move_between_two_held_nodes_ends_no_hold():
    site = Site(FIVE)
    site.play("sigstop n2", *STUCK, "advance 90s")
    site.assert_unharmed()


@pytest.mark.long
def test_an_agent_is_not_retried_when_the_room_for_the_vms_is_gone():
    site = Site(THREE, f"{AGENTS} watchdog=off")
    site.play("agent n3 fails", *STUCK, "advance 75s")
    assert "hold-given-up" in told(site)
    site.play("order n1 maintenance n1", "order n1 maintenance n2", "advance 2s", "agent n3 works", "advance 40s")
    assert not site.off()


@pytest.mark.parametrize(
    ("between", "off"),
    [
        ((), {2}),
        (("disarm n1 switch", "advance 12s", "arm n1"), set()),
        (("panic n1 mistake", "advance 3s", "recover n1"), set()),
    ],
    ids=["nothing", "disarm", "panic"],
)
def test_a_later_command_ends_a_fence_whose_agent_fails(between, off):
    site = Site(THREE, f"{AGENTS} watchdog=off")
    site.play(*HELD, "agent n2 fails", "order n1 fence n2", "advance 3s", *between, "agent n2 works", "advance 30s")
    assert site.off() == off


@pytest.mark.long
def test_a_master_that_was_away_forgets_its_fence():
    """The node has been repaired meanwhile, and is held a second time."""
    site = Site(f"{FIVE} keep", f"{AGENTS} watchdog=off")
    site.play(*HELD, "agent n2 fails", "order n1 fence n2", "advance 3s", "agent n1 fails", "cut n1", "advance 8s")
    site.play("daemon-start n2", "advance 8s", "daemon-kill n2", "agent n2 works", "advance 8s", "heal", "advance 10s")
    assert not site.world.daemons[1].pump.core.state.fencing.requested
    assert not site.off()


def test_a_drain_does_not_wait_for_a_proof_about_a_held_node():
    site = Site()
    assert answer(site, *HELD, "order n1 maintenance n1 drain wait=20s", "advance 21s") == "ok node=1"
    assert site.runs_on("v1") == {3}
    assert "warning" not in told(site)


def test_the_commands_about_a_held_node_say_what_it_is():
    site = Site()
    site.play(*HELD)
    plan = site.world.daemons[1].pump.core.forecast_placements(frozenset({2}), drained=True)
    assert [each["vm"] for each in plan["owed"]] == ["v2"]
    assert "n2 has no working daemon" in answer(site, "order n1 balance 5", "advance 1s")
    assert "n2 is held" in answer(site, "fence --confirm n2 at n1", "advance 1s")
    assert "it is held" in answer(site, "recover n1 without n2", "advance 1s")
    assert "the drain then continues" in answer(site, "order n1 maintenance n2 drain wait=20s", "advance 1s")
    site.play("order n1 readmit n2", "advance 1s", "daemon-start n2", "settle")
    site.assert_unharmed()


def test_the_host_whose_shutdown_resets_the_held_one_is_drained_with_a_warning_and_not_drilled():
    site = Site(PAIR, README)
    site.play(*HELD, "advance 20s")
    assert site.world.daemons[1].pump.core.drill_prospect(1, site.world.clock(1))["refusal"]
    assert "a shutdown of n1 would reset the held n2" in answer(site, "order n1 maintenance n1 drain", "advance 1s")


def test_no_node_holds_while_a_recovery_names_nodes():
    site = Site()
    site.play("kill n2 n3", "advance 20s", "recover n1 without n2 n3", "advance 20s")
    assert site.runs_on("v2") == {1}
    site.play("daemon-kill n1", "advance 30s")
    assert not site.runs_on("v2")


@pytest.mark.long
def test_holds_return_with_the_named_nodes():
    site = Site()
    site.play("kill n2 n3", "advance 20s", "recover n1 without n2 n3", "advance 20s", "power n2", "power n3", "settle")
    site.play("advance 10s", "daemon-kill n1", "advance 30s")
    assert site.runs_on("v1") == {1}


def test_a_hold_does_not_end_if_another_would_end_with_it():
    site = Site(FIVE)
    site.play("daemon-kill n3 n4", "advance 10s", "kill n5 n2", "advance 10s")
    assert why_reset_would_harm(site.world.daemons[1].pump.core.state, 3, []) == "the hold of n4 would end too"
