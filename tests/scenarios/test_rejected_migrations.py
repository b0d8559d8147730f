"""A migration fails in its final pause, where QEMU has deactivated the latch (safety rule 54). The guest keeps its memory."""

import pytest

from corolistener.core.model.migration.outside import mark_of
from corolistener.sim.runs.script import Teller

BEGINS = {"cluster": "order n1 move a n3", "user": "fault user-migrates n3 a"}
QEMUS = {"old": "works n2 vm-new-qemu", "new": "hang n2 vm-new-qemu"}


def rejecting(qemu: str) -> Teller:
    teller = Teller()
    teller.play(["nodes 3", "vms progress boots=never", "boot", "settle", "vm create a on n2", "settle", "advance 6s"])
    teller.play([QEMUS[qemu], "hang n2 vm-migrate-rejected"])
    return teller


def reject(teller: Teller, by: str) -> None:
    """Play until the migration has just failed."""
    hypervisor = teller.vm_world.nodes[2].hypervisor
    teller.play([BEGINS[by]])
    for has_job in (True, False):
        for _ in range(900):
            if bool(hypervisor.outgoing_migration_job("a")) is has_job:
                break
            teller.play(["advance 10ms"])
        assert bool(hypervisor.outgoing_migration_job("a")) is has_job


def assert_runs_on(teller: Teller, node: int) -> None:
    assert list(teller.vm_world.executions.now.get("a", ())) == [node]
    assert not teller.vm_world.executions.ends


@pytest.mark.parametrize("by", BEGINS)
@pytest.mark.parametrize("qemu", QEMUS)
def test_the_guest_goes_on_before_the_move_ends(qemu: str, by: str) -> None:
    teller = rejecting(qemu)
    reject(teller, by)
    teller.play(["advance 2s"])
    assert_runs_on(teller, 2)
    teller.play(["works n2 vm-migrate-rejected", "advance 10s", BEGINS[by], "advance 15s"])
    assert_runs_on(teller, 3)


@pytest.mark.parametrize(
    ("qemu", "by", "node"), [("old", "user", "n2"), ("new", "user", "n2"), ("new", "cluster", "n2"), ("new", "cluster", "n3")]
)
def test_a_daemon_restarts_just_then(qemu: str, by: str, node: str) -> None:
    teller = rejecting(qemu)
    reject(teller, by)
    teller.play([f"daemon-kill {node}", "advance 100ms", f"daemon-start {node}", "advance 20s"])
    assert_runs_on(teller, 2)
    assert not teller.vm_world.nodes[2].hypervisor.instances["a"].latched


@pytest.mark.parametrize("by", BEGINS)
def test_the_guest_does_not_wait_for_a_dead_target(by: str) -> None:
    teller = rejecting("new")
    reject(teller, by)
    teller.play(["kill n3", "advance 10s"])
    assert_runs_on(teller, 2)


@pytest.mark.parametrize("to", [1, 3])
@pytest.mark.parametrize("qemu", QEMUS)
def test_a_user_retries_at_once(qemu: str, to: int) -> None:
    """The retry's job keeps a stuck QEMU from its dump. So it is refused, and without delay."""
    teller = rejecting(qemu)
    reject(teller, "user")
    teller.play(["works n2 vm-migrate-rejected", f"fault user-migrates n{to} a", "advance 4s"])
    assert_runs_on(teller, 2)
    teller.play(["advance 15s"])
    assert_runs_on(teller, to if qemu == "old" else 2)


def test_a_long_dump_at_once_trips_the_latch() -> None:
    """The target's new daemon does not know that the guest never ran there."""
    teller = rejecting("old")
    reject(teller, "user")
    teller.vm_world.nodes[2].hypervisor.pause_as_busy("a", 20_000)
    teller.play(["daemon-kill n3", "advance 100ms", "daemon-start n3", "advance 30s"])
    assert_runs_on(teller, 2)


@pytest.mark.parametrize("qemu", QEMUS)
def test_a_host_outside_rejects_the_guest(qemu: str) -> None:
    teller = rejecting(qemu)
    teller.play(["outside a n2 begins", "advance 1s", "outside a n2 rejected", "advance 3s"])
    assert_runs_on(teller, 2)
    assert mark_of(teller.w.daemons[1].pump.core.state.replica.ledger.placements["a"].vm) is None


def test_its_user_can_resume_a_guest_that_was_paused_just_then() -> None:
    teller = rejecting("old")
    hypervisor = teller.vm_world.nodes[2].hypervisor
    teller.play(["outside a n2 begins", "advance 1s", "daemon-kill n2", "outside a n2 rejected"])
    instance = hypervisor.suspend_by_hand("a")
    instance.labelled = True
    assert instance.refuses_user
    teller.play(["daemon-start n2", "advance 10s"])
    assert not instance.running
    assert not instance.refuses_user
