"""What the source concludes about a migration out of the cluster, from reports in any order (safety rule 55)."""

from dataclasses import replace

import pytest

from corolistener.core.model.migration.outside import Mark, mark_of, with_mark
from corolistener.core.model.reports import UNKNOWN_JOB, OutgoingJob, Pause
from corolistener.core.protocol.actions import MigrateVm, ResumeVm, StopVm
from corolistener.core.protocol.events import HypervisorLost, Listed, MigratedAway
from corolistener.core.vms import emigration
from corolistener.core.vms.emigration import COMMIT_MS
from corolistener.core.vms.transfers import watch

from .sides import (
    BY_USER,
    FAILED,
    GENERATION,
    HOME,
    JOB,
    MOVING,
    RUNNING,
    SOURCE,
    SUSPENDED,
    A,
    Side,
    observed,
    source,
)

MAY_HAVE_LEFT = replace(HOME, vm=with_mark(A, Mark.MAY_HAVE_LEFT))
LEFT = replace(HOME, vm=with_mark(A, Mark.LEFT), on=False)
AWAY = MigratedAway("a", A.uuid, GENERATION)
OUTSIDE = OutgoingJob("outside")


def mark(side):
    return emigration.mark_for(side.state, side.state.replica.ledger.placements["a"])


def send(side):
    side.sees(RUNNING, job=OUTSIDE, transfers=True)


def sending():
    side = source()
    send(side)
    return side


# -- the commit of the mark


@pytest.mark.parametrize("committed", [True, False])
def test_a_migration_goes_on_only_under_a_committed_mark(committed):
    side = sending()
    side.records(MAY_HAVE_LEFT, committed)
    assert not side.aborts()
    side.wait(COMMIT_MS)
    assert side.aborts() is not committed


def test_a_mark_that_has_left_the_row_is_not_committed():
    side = sending()
    side.records(MAY_HAVE_LEFT)
    side.acts()
    side.records(HOME)
    side.wait(COMMIT_MS)
    assert side.aborts()


def test_a_commit_counts_also_while_a_new_term_hides_it():
    side = sending()
    side.records(MAY_HAVE_LEFT)
    side.acts()
    side.state.replica.committed = -1
    side.wait(COMMIT_MS)
    send(side)
    assert not side.aborts()


def test_further_reports_do_not_postpone_the_abort():
    side = sending()
    due = side.now + COMMIT_MS
    side.wait(COMMIT_MS - 1)
    send(side)
    assert due in watch.watch_migrations(side.state, side.now)
    side.wait(1)
    assert side.aborts()


def test_the_abort_is_also_due_after_a_pause():
    side = sending()
    side.sees(SUSPENDED, Pause.BUSY, job=OUTSIDE, transfers=True)
    side.wait(COMMIT_MS)
    assert side.aborts()


# -- the result


@pytest.mark.parametrize(("by_user", "expected"), [(False, None), (None, Mark.MAY_HAVE_LEFT)], ids=["crash", "unknown"])
def test_only_an_end_with_a_cause_shows_that_the_vm_has_not_left(by_user, expected):
    side = sending()
    side.sees_end(by_user)
    assert mark(side) is expected


@pytest.mark.parametrize("gap", ["last-pause", "hypervisor-lost"])
def test_after_the_last_pause_even_a_crash_does_not(gap):
    side = sending()
    if gap == "last-pause":
        side.sees(SUSPENDED, Pause.BUSY, job=OUTSIDE, transfers=True)
    else:
        side.takes(HypervisorLost())
    side.sees_end(by_user=False)
    assert mark(side) is Mark.MAY_HAVE_LEFT


@pytest.mark.parametrize("pause", [Pause.BUSY, Pause.OTHER])
def test_an_instance_that_stays_paused_after_the_job_keeps_the_mark(pause):
    side = sending()
    side.sees(SUSPENDED, pause)
    assert mark(side) is Mark.MAY_HAVE_LEFT
    assert not side.does(ResumeVm)


@pytest.mark.parametrize(
    ("found", "expected"),
    [((), Mark.MAY_HAVE_LEFT), ((observed(SUSPENDED),), Mark.MAY_HAVE_LEFT), ((observed(RUNNING),), None)],
    ids=["gone", "paused", "runs"],
)
def test_a_new_daemon_ends_the_mark_only_if_the_guest_is_still_here(found, expected):
    assert mark(Side(SOURCE, *found, row=MAY_HAVE_LEFT)) is expected


def test_a_namesake_does_not_end_the_mark():
    namesake = observed(RUNNING, vm=replace(A, uuid="another"))
    assert mark(Side(SOURCE, namesake, row=MAY_HAVE_LEFT)) is Mark.MAY_HAVE_LEFT


def test_a_new_daemon_finds_the_transfer_in_its_list():
    assert mark(Side(SOURCE, observed(RUNNING, job=OUTSIDE, transfers=True))) is Mark.MAY_HAVE_LEFT


@pytest.mark.parametrize(
    ("state", "generation", "expected"),
    [(RUNNING, GENERATION, None), (SUSPENDED, GENERATION, Mark.LEFT), (RUNNING, GENERATION - 1, Mark.LEFT)],
    ids=["back", "half-back", "old-label"],
)
def test_a_vm_is_back_when_it_runs_with_a_new_label(state, generation, expected):
    side = Side(SOURCE, observed(state, Pause.CALL, generation), row=replace(LEFT, on=True))
    assert mark(side) is expected
    assert not side.does(StopVm)


@pytest.mark.parametrize("other", [{"uuid": "another"}, {"generation": GENERATION - 1}], ids=["namesake", "earlier"])
def test_the_migration_of_another_instance_switches_nothing_off(other):
    side = source()
    side.takes(replace(AWAY, **other))
    assert mark(side) is None


def test_the_result_counts_also_after_a_stop_by_an_operator():
    side = sending()
    side.records(replace(MAY_HAVE_LEFT, on=False))
    side.takes(AWAY)
    assert mark(side) is Mark.LEFT


def test_a_vm_that_has_left_with_its_definition_stays_in_the_ledger():
    side = source()
    side.takes(AWAY)
    side.sees_end(by_user=False)
    side.state.instances.undefined.add("a")
    assert not side.inventory.undefined
    assert [mark_of(each.vm) for each in side.inventory.edited] == [Mark.LEFT]


# -- beside a move


@pytest.mark.parametrize("row", [MOVING, BY_USER], ids=["ours", "a-users"])
def test_another_job_than_that_of_the_move_gets_the_mark(row):
    side = source()
    side.records(row)
    send(side)
    assert mark(side) is Mark.MAY_HAVE_LEFT


def test_a_move_that_is_not_live_has_no_job():
    side = source()
    side.records(replace(MOVING, live=False))
    side.sees(RUNNING, job=OutgoingJob(UNKNOWN_JOB), transfers=True)
    assert mark(side) is Mark.MAY_HAVE_LEFT


def test_a_job_that_outlasts_its_move_is_no_emigration():
    side = Side(SOURCE, observed(RUNNING, job=JOB), row=BY_USER)
    side.acts()
    side.records(HOME)
    side.sees(RUNNING, job=JOB, transfers=True)
    assert mark(side) is None


def test_an_earlier_move_hides_no_new_job():
    side = source()
    side.records(MOVING)
    side.finishes(side.does(MigrateVm), FAILED)
    side.sees(SUSPENDED, sent=True, transfers=True)
    side.acts()
    side.records(HOME)
    side.acts()
    send(side)
    assert mark(side) is Mark.MAY_HAVE_LEFT


@pytest.mark.parametrize(
    "row", [replace(MOVING, vm=MAY_HAVE_LEFT.vm), replace(MOVING, live=False)], ids=["marked-before", "not-live"]
)
def test_a_migration_that_cannot_be_that_of_the_move_has_left(row):
    side = Side(SOURCE, row=row)
    side.takes(AWAY)
    assert mark(side) is Mark.LEFT


@pytest.mark.parametrize("end_first", [False, True])
def test_so_has_an_instance_that_last_ran_without_a_job(end_first):
    side = source()
    side.records(MOVING)
    if end_first:
        side.sees_end()
    side.takes(AWAY)
    assert mark(side) is Mark.LEFT


@pytest.mark.parametrize(
    ("event", "migrated"),
    [(AWAY, ("a",)), (replace(AWAY, uuid="another"), ()), (replace(AWAY, generation=GENERATION - 1), ())],
    ids=["its-own", "namesake", "earlier"],
)
def test_a_new_daemon_reports_the_success_only_of_this_move(event, migrated):
    side = Side(SOURCE, row=MOVING)
    side.takes(event)
    assert side.inventory.migrated == migrated


def test_the_job_of_a_users_move_is_no_emigration():
    side = source()
    side.records(BY_USER)
    side.takes(Listed((observed(RUNNING, job=JOB, transfers=True),)))
    side.takes(AWAY)
    assert mark(side) is None


# -- the hook


@pytest.mark.parametrize(
    ("row", "followed", "refused"),
    [(LEFT, False, True), (LEFT, True, False), (MAY_HAVE_LEFT, True, True)],
    ids=["start", "return", "still-in-doubt"],
)
def test_a_vm_that_has_left_comes_back_only_by_a_migration(row, followed, refused):
    assert bool(Side(SOURCE, row=row).refusal(followed=followed)) is refused


def test_the_hook_obeys_a_mark_before_the_ledger_has_it():
    side = source()
    side.takes(AWAY)
    side.sees_end(by_user=False)
    assert side.refusal()


def test_no_other_vm_gets_the_disks_of_one_that_has_left():
    side = Side(SOURCE, row=LEFT)
    assert "belongs to a" in side.core.reason_not_to_start("rescue", side.now, "uuid-of-rescue", ("a",))
