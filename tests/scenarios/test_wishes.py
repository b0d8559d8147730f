"""Stops, starts and restarts on the README's pair (safety rule 50). The machines and the answers are judged."""

import re
from dataclasses import replace

import pytest

from corolistener.core.recovery import fulfilment, migration
from corolistener.core.vms import shutdowns
from corolistener.sim.machine.executions import Ending

from . import test_hold

CLEAN = [Ending.CLEAN]
CUT = [Ending.CUT]


class Site(test_hold.Site):
    """v2 has this kind of guest, and 20 s to shut down."""

    def __init__(self, guest="ends=6s", nodes=test_hold.PAIR, options=""):
        super().__init__(nodes, f"{test_hold.README} shutdown-timeout=20s {options}")
        self.play(f"guest v2 {guest}")

    def play(self, *commands):
        super().play(*(each.strip() for line in commands for each in line.split(";")))

    def ends(self):
        return [end.how for end in self.world.vm_world.executions.ends if end.vm == "v2"]

    def answers(self):
        return [line.partition("at last: ")[2] for line in self.told if "answers at last" in line]

    def order(self, words, limit_s=60):
        """Return the last answer as soon as it is there."""
        before = len(self.answers())
        self.play(f"order {words}")
        for step in ["1ms"] * 100 + ["500ms"] * 2 * limit_s:
            if len(self.answers()) > before:
                return self.answers()[before]
            self.play(f"advance {step}")
        raise AssertionError("\n".join(self.told))

    def logged(self, code):
        return [line for line in self.told if f" {code} " in line]


ENDINGS = {"stop v2": set(), "restart v2": {2}, "move v2 n1 cold": {1}}


@pytest.mark.parametrize("order", ENDINGS)
@pytest.mark.parametrize("state", ["guest v2 boots=10s", "vm suspend v2 on n2", "vm sleep v2 on n2"])
def test_a_guest_that_cannot_hear_the_first_press_shuts_down_cleanly(order, state):
    site = Site()
    site.play(state, "advance 1s")
    answer = site.order(f"n1 {order} wait=60s")
    assert answer.startswith("ok")
    assert "forced" not in answer
    assert (site.ends(), site.runs_on("v2")) == (CLEAN, ENDINGS[order])


@pytest.mark.parametrize("state", ["guest v2 boots=10s", "vm suspend v2 on n2", "vm sleep v2 on n2"])
def test_so_it_does_at_the_shutdown_of_its_host(state):
    site = Site()
    site.play(state, "order n1 maintenance n1; advance 1s; host-stops n2; advance 20s")
    assert site.ends() == CLEAN


@pytest.mark.parametrize("order", ENDINGS)
def test_a_deaf_guest_loses_its_power_only_by_force(order):
    site = Site("deaf")
    site.play(f"order n1 {order} wait=60s; advance 19s")
    assert site.answers() == []
    site.play("advance 3s")
    assert re.match(r"failed .* within 20 s; .* --force.* cuts the power", site.answers()[-1])
    site.told.clear()
    site.play("advance 25s")
    assert not [line for line in site.told if "ShutDownVm" in line]
    assert (site.ends(), site.runs_on("v2")) == ([], {2})
    assert site.order(f"n1 {order} force wait=10s").startswith("ok")
    assert (site.ends(), site.runs_on("v2")) == (CUT, ENDINGS[order])


LATE_ENDINGS = {"stop v2": set(), "restart v2": {2}, "move v2 n1 cold": {2}}


@pytest.mark.parametrize("order", LATE_ENDINGS)
@pytest.mark.parametrize("then", ["advance 1s", "daemon-kill n2; daemon-start n2"])
def test_a_guest_that_ends_late_stays_off_only_after_a_stop(order, then):
    site = Site("ends=35s")
    assert site.order(f"n1 {order} wait=60s").startswith("failed")
    site.play("advance 1s", then, "advance 25s")
    assert (site.ends(), site.runs_on("v2")) == (CLEAN, LATE_ENDINGS[order])
    assert not site.logged("vm-crashed")


@pytest.mark.parametrize("ends_ms", [19_999, 20_000, 20_002, 20_010, 20_040, 20_200])
def test_a_guest_that_ends_while_its_stop_is_withdrawn_stays_off(ends_ms):
    site = Site(f"ends={ends_ms}ms")
    site.play("order n1 stop v2; advance 30s")
    assert (site.ends(), site.runs_on("v2")) == (CLEAN, set())


@pytest.mark.parametrize("order", ENDINGS)
def test_a_command_can_allow_more_time(order):
    site = Site("ends=35s")
    assert site.order(f"n1 {order} time=40s wait=60s").startswith("ok")
    assert (site.ends(), site.runs_on("v2")) == (CLEAN, ENDINGS[order])


@pytest.mark.parametrize("order", ENDINGS)
def test_a_repeated_command_asks_the_guest_again(order):
    site = Site("boots=25s")
    site.play("order n1 restart v2 force; advance 2s")
    assert site.order(f"n1 {order} wait=60s").startswith("failed")
    assert site.order(f"n1 {order} wait=60s").startswith("ok")
    assert (site.ends(), site.runs_on("v2")) == (CUT + CLEAN, ENDINGS[order])


@pytest.mark.parametrize("order", ENDINGS)
def test_a_guest_that_waits_for_room_on_its_storage_keeps_its_memory(order):
    site = Site()
    hypervisor = site.world.vm_world.nodes[2].hypervisor
    hypervisor.full = "space"
    hypervisor.pause_on_io_error(hypervisor.instances["v2"])
    site.play("advance 200ms")
    assert re.match(r"failed .* could not be asked .* --force", site.order(f"n1 {order} wait=60s"))
    hypervisor.full = ""
    site.play("advance 20s")
    assert (site.ends(), site.runs_on("v2")) == ([], {2})


def test_a_deaf_guest_whose_storage_has_failed_is_relocated_without_force():
    site = Site("deaf")
    site.play("fault storage-unmounted n2; advance 16s")
    assert site.order("n1 move v2 n1 cold wait=60s").startswith("ok")
    assert site.runs_on("v2") == {1}


def test_a_relocation_that_waits_for_its_guest_can_be_forced():
    site = Site("deaf")
    site.play("order n1 move v2 n1 cold time=600s; advance 2s")
    assert "relocate --force" in site.order("n1 stop v2 force")
    assert site.order("n1 move v2 cold force wait=10s").startswith("ok")
    assert (site.ends(), site.runs_on("v2")) == (CUT, {1})


def test_only_the_report_of_its_source_withdraws_a_relocation():
    site = Site("deaf")
    site.play("order n1 move v2 n1 cold; advance 15s; hypervisor n2 stop; advance 15s; hypervisor n2 start; advance 15s")
    assert not site.logged("vm-not-moved")
    site.play("advance 10s")
    assert len(site.logged("vm-not-moved")) == 1
    assert (site.ends(), site.runs_on("v2")) == ([], {2})


@pytest.mark.parametrize("order", ENDINGS)
def test_under_a_master_that_withdraws_nothing_the_command_stays_in_force(order, monkeypatch):
    """A master of 0.8.0 does not read that the shutdown was given up."""
    leaves_nothing_to_do = fulfilment._leaves_nothing_to_do
    monkeypatch.setattr(
        fulfilment, "_leaves_nothing_to_do", lambda report, wish: leaves_nothing_to_do(replace(report, unheeded=""), wish)
    )
    monkeypatch.setattr(migration, "_withdraw_cold_move", lambda *_: None)
    site = Site("ends=35s")
    assert re.match(r"failed .* stays in force", site.order(f"n1 {order} wait=25s"))
    site.play("advance 20s")
    assert (site.ends(), site.runs_on("v2")) == (CLEAN, ENDINGS[order])


@pytest.mark.parametrize("obstacle", ["nodes=n2", "memory=40G"])
def test_the_shutdown_of_a_host_asks_a_guest_that_cannot_move_at_once(obstacle):
    site = Site(options="memory=32G,64G")
    site.play(f"vm create tied on n2 {obstacle}; advance 2s; host-stops n2; advance 15s")
    assert [(end.vm, end.how) for end in site.world.vm_world.executions.ends] == [("tied", Ending.CLEAN)]
    assert site.runs_on("v2") == {1}
    assert 2 not in site.world.daemons


@pytest.mark.long
@pytest.mark.parametrize(
    ("late", "ready"),
    [
        ("hypervisor n2 stop", "hypervisor n2 start"),
        ("fault storage-unmounted n2", "fault-ends storage-unmounted n2"),
        ("lacks n2 bridge:br0", "lacks n2"),
    ],
)
def test_the_shutdown_of_a_host_waits_for_a_target_that_is_still_coming_up(late, ready):
    site = Site()
    site.play("vm create a on n1 needs=bridge:br0; advance 3s; fault host-shuts-down n2 reboots; advance 15s")
    site.play(f"fault host-shuts-down n1 reboots; advance 10s; power n2; {late}; advance 15s; {ready}; advance 60s")
    assert site.runs_on("a") == {2}
    assert not [line for line in site.told if "ShutDownVm" in line]


@pytest.mark.long
def test_a_stop_for_a_node_that_is_cut_off_outdates_its_instance():
    site = Site("deaf", "nodes 3 no-cloud", "watchdog=10s isolation=0s")
    site.play("cut n2; advance 1s; order n1 stop v2; advance 40s; heal; advance 20s")
    assert site.ends() == CUT


@pytest.mark.long
def test_a_stop_after_the_proof_outdates_the_instance_of_a_vm_that_cannot_fail_over():
    site = Site("deaf", "nodes 3 no-cloud", "watchdog=10s isolation=0s")
    site.play("vm create p on n2 nodes=n2; advance 5s; cut n2; advance 40s; order n1 stop p; heal; advance 20s")
    site.play("order n1 start p; advance 20s")
    assert site.logged("StopVm(p,")
    assert site.runs_on("p") == {2}


def test_the_shutdown_of_a_host_cuts_the_power_after_the_whole_time():
    site = Site("deaf")
    site.play("order n1 maintenance n1; order n1 stop v2 time=600s; advance 30s; host-stops n2; advance 18s")
    assert site.ends() == []
    site.play("advance 5s")
    assert site.ends() == CUT
    assert len(site.logged("vm-power-cut")) == 1


def test_a_start_during_the_shutdown_waits_for_the_next_boot():
    site = Site()
    site.play("order n1 stop v2; advance 1s")
    assert site.order("n1 start v2 wait=60s") == "ok node=2"
    assert (site.ends(), site.runs_on("v2")) == (CLEAN, {2})
    assert not site.logged("vm-crashed")


@pytest.mark.parametrize("rescue", ["order n1 start v2", "order n1 policy v2 manage=no"])
def test_a_stop_that_is_called_off_leaves_nothing_behind(rescue):
    site = Site("deaf")
    site.play("order n1 stop v2; advance 1s", rescue, "advance 25s; order n2 policy v2 manage=yes; advance 5s")
    site.play("daemon-kill n2; daemon-start n2; advance 8s")
    site.assert_unharmed()
    site.play("vm stop v2; advance 5s")
    assert not site.runs_on("v2")


@pytest.mark.parametrize(
    "interruption",
    [
        "order n1 start v2; advance 1s; order n1 stop v2",
        "panic n1; advance 30s; recover n1",
        "sigstop n2; advance 30s; sigcont n2",
    ],
)
def test_a_guest_gets_its_whole_time_after_an_interruption(interruption):
    site = Site("deaf")
    site.play("order n1 stop v2; advance 15s", interruption, "advance 15s")
    assert not site.logged("vm-not-shut-down")
    site.play("advance 15s")
    assert site.logged("vm-not-shut-down")


@pytest.mark.parametrize("fault", ["daemon-kill n2; daemon-start n2", "kill n2", "kill n1"])
def test_an_answered_stop_outlives_a_fault(fault):
    site = Site()
    assert site.order("n1 stop v2") == "ok node=2"
    assert all(machine.memory.ledger.wished for machine in site.world.machines.values())
    site.play(fault, "advance 60s")
    assert not site.runs_on("v2")
    assert len(site.ends()) == 1


def test_a_stopping_vm_does_not_start_elsewhere():
    site = Site()
    site.order("n1 stop v2")
    assert "still shutting down" in site.order("n1 start v2 n1")


def test_a_drain_waits_for_a_stop():
    site = Site()
    site.order("n1 stop v2")
    assert site.order("n1 maintenance n2 drain wait=60s") == "ok node=2"
    site.play("advance 5s")
    assert (site.ends(), site.runs_on("v2")) == (CLEAN, set())


def test_a_later_start_by_hand_wins():
    site = Site()
    site.play("order n1 stop v2; advance 1s; panic n1; advance 10s; hooked-start v2 n2; advance 3s; recover n1; advance 30s")
    assert (site.ends(), site.runs_on("v2")) == (CLEAN, {2})


def test_a_start_wakes_a_guest():
    site = Site()
    site.play("vm sleep v2 on n2; advance 1s")
    assert site.order("n1 start v2 wait=10s") == "ok node=2"
    assert not site.world.vm_world.nodes[2].hypervisor.instances["v2"].asleep


@pytest.mark.parametrize(("order", "ends"), [("stop", CLEAN), ("start", [])])
def test_a_command_for_a_held_node_waits_for_its_daemon(order, ends):
    site = Site()
    site.play("daemon-kill n2; advance 30s")
    assert "pending" in site.order(f"n1 {order} v2 wait=3s")
    site.play("daemon-start n2; advance 20s")
    assert site.ends() == ends
    assert bool(site.runs_on("v2")) == (order == "start")


@pytest.mark.parametrize("fault", ["daemon-kill n2; advance 30s", "daemon-kill n2; advance 30s; cut n2; advance 5s"])
def test_a_vm_that_may_run_is_not_forgotten(fault):
    site = Site(nodes=test_hold.THREE)
    site.play(fault)
    assert site.order("n1 forget v2").startswith("no-proof")


@pytest.mark.parametrize(
    ("then", "node"),
    [
        ("daemon-kill n2; daemon-start n2", 2),
        ("order n1 move v2 n1", 1),
        ("vm suspend v2 on n2; advance 2s; vm resume v2 on n2", 2),
    ],
)
def test_a_slow_guest_whose_stop_is_called_off_boots_again(then, node):
    site = Site("ends=40s")
    site.play("order n1 stop v2; advance 1s; order n1 start v2; advance 25s", then, "advance 25s")
    assert (site.ends(), site.runs_on("v2")) == (CLEAN, {node})
    assert not site.logged("vm-crashed")


def test_a_press_that_the_guest_has_ignored_is_forgotten(monkeypatch):
    monkeypatch.setattr(shutdowns, "IGNORED_MS", 30_000)
    site = Site("boots=10s")
    site.play("order n1 stop v2; advance 1s; order n1 start v2; advance 31s; vm shutdown v2 on n2; advance 8s")
    assert (site.ends(), site.runs_on("v2")) == (CLEAN, set())


def test_a_destroy_wins_over_the_start_that_called_a_stop_off():
    site = Site("deaf")
    site.play("order n1 stop v2; advance 1s; order n1 start v2; advance 2s; vm vanish v2 on n2; advance 8s")
    assert not site.runs_on("v2")


def test_a_stop_wins_over_an_earlier_start_on_a_held_node():
    site = Site()
    site.play("daemon-kill n2; advance 30s; vm destroy v2 on n2; vm start v2 on n2; order n1 stop v2; advance 2s")
    site.play("daemon-start n2; advance 20s")
    assert not site.runs_on("v2")


def test_a_stop_never_boots_a_vm():
    site = Site()
    site.play("order n1 stop v2 force; advance 2s; hypervisor n2 stop; advance 2s; order n1 stop v2; advance 1s")
    site.play("install 10 n1; advance 8s; hypervisor n2 start; advance 5s")
    assert not site.runs_on("v2")


def test_outdated_memory_is_not_resumed_for_a_shutdown():
    site = Site()
    site.play("vm suspend v2 on n2; advance 1s; daemon-kill n2; advance 30s; order n1 stop v2; advance 1s")
    site.world.vm_world.nodes[2].hypervisor.instances["v2"].generation += 1
    site.play("daemon-start n2; advance 10s")
    assert site.ends() == CUT


@pytest.mark.long
def test_a_stop_that_has_timed_out_in_the_queue_does_not_strike_later():
    site = Site(nodes=test_hold.THREE)
    site.play("memory n1 full; memory n2 full; memory n3 full; daemon-kill n3; daemon-start n3; advance 3s")
    assert site.order("n2 stop v2").startswith("timed-out why=no answer")
    site.play("advance 1s; memory n1 room; memory n2 room; memory n3 room; advance 45s")
    assert site.ends() == []


def test_a_shutdown_by_hand_counts_once_a_stop_is_cancelled():
    site = Site("deaf")
    site.play("order n1 stop v2; advance 5s")
    assert site.order("n1 cancel v2 stop wait=60s").startswith("ok")
    site.play("guest v2 ends=1s")
    site.world.vm_world.users.wanted["v2"] = False
    hypervisor = site.world.vm_world.nodes[2].hypervisor
    hypervisor.press_power_button(hypervisor.instances["v2"])
    site.play("advance 30s")
    assert (site.ends(), site.runs_on("v2")) == (CLEAN, set())


def test_a_forced_stop_can_be_cancelled_while_the_hypervisor_is_away():
    site = Site("deaf")
    site.play("hypervisor n2 stop; advance 2s; order n1 stop v2 force; advance 2s")
    assert site.order("n1 cancel v2 stop wait=0s").startswith("ok")
    site.play("hypervisor n2 start; advance 30s")
    assert (site.ends(), site.runs_on("v2")) == ([], {2})


def test_a_guest_that_has_never_run_is_not_booted_for_its_shutdown():
    site = Site()
    site.play("order n1 stop v2 force; advance 2s; hang n2 vm-start; order n1 start v2; advance 1s")
    site.play("order n1 stop v2 wait=60s; advance 1s")
    site.told.clear()
    site.play("works n2 vm-start; advance 10s")
    assert not [line for line in site.told if "ResumeVm" in line]
    assert site.answers()[-1].startswith("ok")
    assert "forced" not in site.answers()[-1]
    assert not site.world.vm_world.nodes[2].hypervisor.instances
