"""How the master begins and ends a move without losing memory or data (docs/internals/moves.md, "Moves")."""

from dataclasses import replace

import pytest

from corolistener.core.ledger import member_reports
from corolistener.core.model import needs
from corolistener.core.model.migration import moves
from corolistener.core.model.reports import Pause, Report, SourceMemory
from corolistener.core.model.ties import Tie
from corolistener.core.recovery import migration

from .test_migration import (
    ASKED,
    BACK,
    BACK_ANEW,
    HERE,
    LATE,
    ROW,
    RUNNING,
    SOURCE,
    SUSPENDED,
    TARGET,
    THERE,
    THERE_ANEW,
    VERSION,
    A,
    has,
    instance,
    line,
    outcome,
)

BY_USER = moves.with_job(ROW, "job")
SENT = replace(instance(SUSPENDED, stuck="it has failed"), memory=SourceMemory.SENT)
KEPT = replace(SENT, memory=SourceMemory.KEPT)
NEVER_RAN = has(unresumed=(A.name,))
TIED = needs.with_ties(A, [Tie(needs.VARIABLES)])
TIED_BY_TPM = needs.with_ties(A, [Tie(needs.TPM_STATE)])
COPIED = needs.with_copied_state(A, [needs.VARIABLES])
OLD = replace(VERSION, index=5)


def ending(s, lost=None):
    """Return the next row, at the latest after the wait for late reports."""
    return outcome(s, lost) or outcome(s, lost, LATE)


def paused(pause, **more):
    return replace(instance(SUSPENDED), pause=pause.value, **more)


@pytest.mark.parametrize(
    ("source", "target", "ended"),
    [
        (SENT, NEVER_RAN, BACK),
        (SENT, has(), BACK_ANEW),
        (KEPT, has(), BACK),
    ],
    ids=["never-ran", "may-have-run", "kept"],
)
def test_a_suspended_source_keeps_its_generation_only_if_its_memory_is_current(source, target, ended):
    assert ending(line(ASKED, source=has(source), target=target)) == ended


def test_the_last_word_of_a_lost_target_does_not_count():
    s = line(ASKED, source=has(SENT), target=NEVER_RAN)
    s.group.members = (HERE, SOURCE)
    assert ending(s, {TARGET}) == BACK_ANEW


@pytest.mark.parametrize(
    ("row", "there", "ended"),
    [
        (ROW, paused(Pause.USER), THERE),
        (ROW, paused(Pause.USER, generation=3), THERE_ANEW),
        (BY_USER, paused(Pause.BUSY, has_run=True), THERE),
        (BY_USER, paused(Pause.BUSY), THERE_ANEW),
        (ROW, paused(Pause.BUSY, has_run=True), THERE_ANEW),
    ],
    ids=["by-its-user", "older", "in-a-job", "incomplete", "our-move"],
)
def test_a_paused_target_keeps_its_generation_only_if_it_has_all_memory(row, there, ended):
    assert ending(line(row, target=has(there))) == ended


@pytest.mark.parametrize(("migrated", "ended"), [((A.name,), None), ((), THERE_ANEW)])
def test_a_job_after_a_users_migration_is_awaited(migrated, ended):
    assert ending(line(BY_USER, source=has(migrated=migrated), target=has(paused(Pause.BUSY)))) == ended


def test_a_namesake_on_the_target_is_no_arrival():
    row = replace(ASKED, vm=replace(A, uuid="ours"))
    namesake = Report(replace(A, uuid="another"), RUNNING, 4)
    assert ending(line(row, target=has(namesake))).generation == 5


def test_a_paused_guest_that_is_sent_again_voids_the_question():
    assert outcome(line(ASKED, source=has(paused(Pause.USER)))) == ROW


def test_a_suspended_source_of_a_cold_move_boots_if_its_target_is_lost():
    assert ending(line(replace(ROW, live=False), source=has(instance(SUSPENDED))), {TARGET}) == BACK_ANEW


def test_the_end_of_a_move_removes_its_marks():
    """The next move may have the same generation and the same target."""
    assert ending(line(replace(BY_USER, asked=True), source=has(KEPT))) == BACK


def test_the_marks_of_another_move_do_not_count():
    """A master of an earlier release leaves them in the row."""
    row = replace(moves.with_abandonment(BY_USER), generation=5)
    assert not moves.is_abandoned(row)
    assert not moves.user_job_of(row)


def test_a_stop_that_is_older_than_the_row_switches_nothing_off():
    s = line(ASKED, source=has(ended=(A.name,), at=OLD))
    assert ending(s, {SOURCE}).on


# -- where the VM boots


@pytest.mark.parametrize(
    ("row", "source", "target", "node"),
    [
        (replace(ASKED, vm=TIED), has(dormant=(A.name,)), has(), SOURCE),
        (replace(ASKED, vm=TIED), has(), has(), TARGET),
        (replace(ASKED, vm=TIED), has(dormant=(A.name,), migrated=(A.name,)), has(), TARGET),
        (replace(BY_USER, vm=TIED, asked=True), has(dormant=(A.name,), migrated=(A.name,)), has(), SOURCE),
        (replace(ASKED, vm=TIED, live=False), has(), has(), SOURCE),
        (replace(ASKED, vm=COPIED), has(), NEVER_RAN, SOURCE),
        (replace(ASKED, vm=TIED_BY_TPM), has(), NEVER_RAN, TARGET),
        (replace(ASKED, vm=needs.with_ties(A, [Tie(needs.LAST_DISKS)])), has(dormant=(A.name,)), has(), SOURCE),
        (moves.with_abandonment(ASKED), has(), has(), SOURCE),
        (replace(ASKED, vm=TIED), has(dormant=(A.name,), ended=(A.name,)), has(), SOURCE),
        (replace(ASKED, vm=TIED), has(), has(ended=(A.name,)), TARGET),
    ],
    ids=[
        "incomplete",
        "undefined",
        "reported",
        "guessed",
        "not-live",
        "never-resumed",
        "tpm-deleted",
        "own-disks",
        "abandoned",
        "stopped-half-way",
        "stopped-after-it",
    ],
)
def test_a_vm_without_an_instance_belongs_where_its_data_is(row, source, target, node):
    assert ending(line(row, source=source, target=target)).node == node


@pytest.mark.parametrize(
    ("vm", "source", "node"),
    [
        (TIED_BY_TPM, has(), TARGET),
        (TIED_BY_TPM, has(tpm_kept=(A.name,)), SOURCE),
        (TIED_BY_TPM, has(dormant=(A.name,)), SOURCE),
        (TIED, has(), SOURCE),
        (needs.with_ties(A, [needs.DRIFTED]), has(), TARGET),
    ],
    ids=["tpm-deleted", "tpm-kept", "incomplete", "no-tpm", "changed-in-a-hold"],
)
def test_it_waits_for_a_lost_target_only_if_its_data_is_there(vm, source, node):
    assert ending(line(replace(ROW, vm=vm), source=source), {TARGET}).node == node


def test_the_target_is_asked_before_a_vm_with_state_boots_there():
    row = replace(ROW, vm=COPIED)
    assert ending(line(row, target=has(instance(SUSPENDED)))) == replace(row, asked=True)


@pytest.mark.parametrize(("state", "ended"), [("unsaved", None), ("failed", SOURCE)])
def test_a_cold_move_does_not_leave_the_last_state_behind(state, ended):
    said = {"unsaved": (A.name,)} if state == "unsaved" else {"failed": ((A.name, "no room"),)}
    source = has(belongings=replace(has().belongings, **said))
    row = ending(line(replace(ROW, vm=COPIED, live=False), source=source))
    assert (row and row.node) == ended


def test_the_name_of_a_moving_vm_is_not_free():
    row = replace(ROW, on=False)
    assert not member_reports.is_name_reusable(line(row), row)


# -- the beginning


@pytest.mark.parametrize(
    "source",
    [has(complete=False), has(instance(None)), has(paused(Pause.BUSY)), has(paused(Pause.OTHER))],
    ids=["unlisted", "in-doubt", "in-a-job", "suspended-by-its-node"],
)
def test_a_drain_waits_for_a_guest_that_it_would_have_to_shut_down(source):
    assert migration.why_not_movable_yet(line(BACK, source=source), BACK)


@pytest.mark.parametrize(("found", "live"), [(Report(A, RUNNING, 4), True), (paused(Pause.IO_ERROR), False)])
def test_a_new_move_is_unasked_and_live_only_if_the_guest_can_migrate(found, live):
    row = replace(BACK, asked=True)
    assert migration.begin_move(line(row, source=has(found)), row, TARGET, live=True) == replace(ROW, live=live)
