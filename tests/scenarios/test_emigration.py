"""A migration out of the cluster meets a move or a start by hand (safety rule 55)."""

import pytest

from corolistener.core.model import origin
from corolistener.core.model.migration.outside import Mark, has_left, mark_of
from corolistener.core.protocol.events import MigratedAway
from corolistener.sim.machine.guests import OUTSIDE
from corolistener.sim.machine.instances import with_disks
from corolistener.sim.runs.script import Teller


def told(*lines):
    teller = Teller()
    teller.play(["nodes 3", "vms progress", "boot", "settle", "vm create a on n2", "settle", *lines])
    return teller


def row(teller):
    return teller.w.daemons[1].pump.core.state.replica.ledger.placements["a"]


def test_a_relocation_does_not_resume_the_source():
    sending = ["order n1 move a n3 cold", "advance 50ms", "outside a n2 begins", "advance 50ms"]
    teller = told(*sending, "outside a n2 hands-over", "advance 30s")
    assert mark_of(row(teller).vm) is Mark.MAY_HAVE_LEFT


def test_a_boot_without_the_hook_is_not_resumed():
    teller = told("outside a n2 ends", "advance 5s", "vm start a on n3", "advance 10s")
    assert row(teller).frozen
    assert mark_of(row(teller).vm) is Mark.LEFT
    teller.play(["vm crash a on n3", "advance 10s"])
    assert has_left(row(teller))


@pytest.mark.parametrize("ms", [1, 2, 3])
def test_a_move_does_not_take_the_job_for_its_own(ms):
    teller = told("order n1 move a n3", f"advance {ms}ms", "outside a n2 begins", "advance 50ms")
    teller.play(["outside a n2 ends", "advance 30s"])
    assert has_left(row(teller))


@pytest.mark.parametrize("trouble", [("disarm n1 work", "advance 5s", "cut n2"), ("panic n1 doubt",), ("settle",)])
def test_a_long_migration_is_not_aborted(trouble):
    teller = told(*trouble, "outside a n2 begins", "advance 20s")
    assert teller.vm_world.nodes[2].hypervisor.instances["a"].emigrates


def test_the_loss_of_the_master_does_not_abort_a_recorded_migration():
    teller = told("outside a n2 begins", "advance 1s", "kill n1", "advance 20s")
    assert teller.vm_world.nodes[2].hypervisor.instances["a"].emigrates


def test_a_migration_that_fails_in_a_panic_leaves_no_mark():
    teller = told("panic n1 doubt", "outside a n2 begins", "advance 1s", "outside a n2 fails", "advance 1s")
    assert mark_of(row(teller).vm) is None


@pytest.mark.parametrize("ms", [2, 3, 7])
def test_a_move_does_not_take_an_unseen_job_for_its_own(ms):
    teller = told("hang n2 vm-migrate", "order n1 move a n3", f"advance {ms}ms", "outside a n2 ends")
    teller.play(["works n2 vm-migrate", "advance 30s"])
    assert has_left(row(teller))


def test_a_migration_to_a_disarmed_member_without_the_hook_is_followed() -> None:
    teller = told("disarm n1 work", "advance 5s", "outside a n2 begins", "advance 1s", "outside a n2 ends")
    vm_world = teller.vm_world
    vm_world.executions.end_interval("a", OUTSIDE, teller.w.heap.now)
    vm_world.start_vm_by_hand("a", 3)
    vm_world.nodes[3].hypervisor.instances["a"].generation = 1  # a migration brings the label
    teller.play(["advance 5s", "arm n1", "advance 30s"])
    assert list(vm_world.executions.now["a"]) == [3]
    assert mark_of(row(teller).vm) is None


def test_an_old_migration_without_a_label_does_not_block_a_start() -> None:
    """The VM has left n2 before its adoption on n3. The daemon of n2 restarts just before the VM starts there again."""
    teller = told("order n1 move a n3", "advance 10s")
    hypervisor = teller.vm_world.nodes[3].hypervisor
    instance = hypervisor.instances["a"]
    instance.vm = origin.with_origin_at(with_disks(instance.vm), 3, instance.vm.definition)
    hypervisor.report_instance_change("a")
    teller.vm_world.nodes[2].hypervisor.migrated["a"] = MigratedAway("a", instance.vm.uuid, 0)
    teller.play(["advance 2s", "order n1 stop a", "advance 10s", "hang n2 vm-start-fails", "order n1 start a n2"])
    teller.play(["advance 500ms", "daemon-kill n2", "works n2 vm-start-fails", "daemon-start n2", "advance 20s"])
    assert mark_of(row(teller).vm) is None
    assert list(teller.vm_world.executions.now["a"]) == [2]


def test_a_frozen_vm_that_leaves_unseen_does_not_follow_its_second_instance() -> None:
    teller = told("vm start a on n3", "advance 5s", "daemon-kill n2", "outside a n2 ends", "daemon-start n2", "advance 30s")
    assert mark_of(row(teller).vm) is Mark.LEFT
    assert list(teller.vm_world.executions.now["a"]) == [OUTSIDE]


@pytest.mark.parametrize("before", [(), ("outside a n2 begins", "advance 1s", "outside a n2 fails", "advance 1s")])
def test_a_source_that_has_handed_over_unseen_is_not_resumed(before: tuple[str, ...]) -> None:
    teller = told(*before, "daemon-kill n2", "outside a n2 begins", "outside a n2 hands-over", "daemon-start n2", "advance 30s")
    assert mark_of(row(teller).vm) is Mark.MAY_HAVE_LEFT


def after_a_move_without_its_last_answer() -> Teller:
    """The source has yet to resume the VM."""
    teller = told("hang n2 vm-migrate-halves", "hang n2 vm-resume-fails", "order n1 move a n3", "advance 500ms")
    teller.play(["sigstop n3", "advance 2s", "sigcont n3", "advance 6s"])
    assert not row(teller).to
    return teller


def test_a_new_daemon_cannot_tell_a_failed_move_from_a_migration_out_of_the_cluster() -> None:
    teller = after_a_move_without_its_last_answer()
    teller.play(["daemon-kill n2", "advance 100ms", "works n2 vm-resume-fails", "daemon-start n2", "advance 10s"])
    assert mark_of(row(teller).vm) is Mark.MAY_HAVE_LEFT


def test_the_last_page_of_a_failed_move_leaves_no_mark() -> None:
    teller = after_a_move_without_its_last_answer()
    teller.vm_world.nodes[2].hypervisor.report_instance_change("a")
    teller.play(["advance 100ms", "works n2 vm-resume-fails", "advance 10s"])
    assert list(teller.vm_world.executions.now["a"]) == [2]


def test_a_forced_start_runs_the_vm_after_a_new_view() -> None:
    """The node's record of the VM then comes from the marked row."""
    teller = told("outside a n2 begins", "advance 1s", "outside a n2 ends", "advance 5s")
    teller.vm_world.executions.end_interval("a", OUTSIDE, teller.w.heap.now)
    teller.play(["daemon-kill n3", "daemon-start n3", "advance 10s", "order n1 start a force", "advance 10s"])
    assert mark_of(row(teller).vm) is None
    assert list(teller.vm_world.executions.now["a"]) == [2]
