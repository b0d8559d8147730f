"""A migration fails in its final pause (safety rule 54). The guest keeps its memory."""

import pytest

from corolistener.sim.runs.script import Teller

BEGINS = {"cluster": "order n1 move a n3", "user": "fault user-migrates n3 a"}


def rejecting() -> Teller:
    teller = Teller()
    teller.play(["nodes 3", "vms progress locks boots=never", "boot", "settle", "vm create a on n2", "settle", "advance 6s"])
    teller.play(["hang n2 vm-migrate-rejected"])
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
def test_the_guest_goes_on_before_the_move_ends(by: str) -> None:
    teller = rejecting()
    reject(teller, by)
    teller.play(["advance 2s"])
    assert_runs_on(teller, 2)
    teller.play(["works n2 vm-migrate-rejected", "advance 10s", BEGINS[by], "advance 15s"])
    assert_runs_on(teller, 3)


@pytest.mark.parametrize(("by", "node"), [("user", "n2"), ("cluster", "n2"), ("cluster", "n3")])
def test_a_daemon_restarts_just_then(by: str, node: str) -> None:
    teller = rejecting()
    reject(teller, by)
    teller.play([f"daemon-kill {node}", "advance 100ms", f"daemon-start {node}", "advance 20s"])
    assert_runs_on(teller, 2)


@pytest.mark.parametrize("by", BEGINS)
def test_the_guest_does_not_wait_for_a_dead_target(by: str) -> None:
    teller = rejecting()
    reject(teller, by)
    teller.play(["kill n3", "advance 10s"])
    assert_runs_on(teller, 2)


@pytest.mark.parametrize("to", [1, 3])
def test_a_user_retries_at_once(to: int) -> None:
    teller = rejecting()
    reject(teller, "user")
    teller.play(["works n2 vm-migrate-rejected", f"fault user-migrates n{to} a", "advance 20s"])
    assert_runs_on(teller, to)
