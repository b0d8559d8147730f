"""When the source of a move closes and releases its latch, and what it reports about its memory (safety rule 54)."""

from dataclasses import replace

import pytest

from corolistener.core.model.reports import OutgoingJob, Pause, SourceMemory
from corolistener.core.protocol.actions import LatchVm, MigrateVm, ResumeVm, StopVm
from corolistener.core.protocol.events import LATCHED, HypervisorLost, Outcome, Result
from corolistener.core.vms import reconciler

from .sides import ASKED, BY_USER, DONE, FAILED, HOME, JOB, MOVING, RUNNING, SOURCE, SUSPENDED, Side, observed, source


def said(side):
    return side.inventory.instances[0]


def after_a_failure(state=SUSPENDED, pause=Pause.OTHER):
    side = source()
    side.sees(state if pause is Pause.USER else RUNNING, pause)
    side.records(MOVING)
    migration = side.does(MigrateVm)
    side.sees(state, pause)
    side.finishes(migration, FAILED)
    return side


def after_the_last_page(pause=Pause.OTHER):
    """QEMU has completed the migration, so the release fails."""
    side = after_a_failure(pause=pause)
    side.finishes(side.does(LatchVm), FAILED)
    return side


def vouch(side, row=ASKED, unresumed=("a",), committed=True):
    side.records(row, committed)
    side.hears(unresumed=unresumed)
    side.wait(2000)
    assert not side.does(LatchVm)


def resume_at_home(side):
    side.records(HOME)
    resume = side.does(ResumeVm)
    assert resume is not None
    return resume


@pytest.mark.parametrize(
    ("word", "unlatch"),
    [({}, True), ({"unresumed": ()}, False), ({"row": MOVING}, False), ({"committed": False}, False)],
    ids=["never-ran", "may-have-run", "unasked", "uncommitted"],
)
def test_sent_memory_runs_again_only_on_the_targets_word_after_the_failure(word, unlatch):
    side = after_the_last_page()
    vouch(side, **word)
    assert resume_at_home(side).unlatch is unlatch


def test_the_word_of_the_target_ends_with_its_next_report():
    side = after_the_last_page()
    vouch(side)
    vouch(side, unresumed=())
    assert not resume_at_home(side).unlatch


def test_a_guest_that_the_latch_has_caught_boots_and_then_runs_on():
    side = after_the_last_page()
    side.finishes(resume_at_home(side), Outcome(Result.FAILED, "caught", facts=(LATCHED,)))
    side.finishes(side.does(StopVm))
    side.sees(RUNNING)
    assert not side.does(StopVm)


@pytest.mark.parametrize(("outcome", "memory"), [(DONE, SourceMemory.KEPT), (FAILED, SourceMemory.SENT)], ids=["kept", "sent"])
def test_only_qemu_knows_whether_a_suspended_source_has_sent_all(outcome, memory):
    side = after_a_failure()
    release = side.does(LatchVm)
    assert said(side).memory is SourceMemory.CHECKING
    assert not side.does(LatchVm), "one question at a time"
    side.finishes(release, outcome)
    assert said(side).memory is memory


@pytest.mark.parametrize(
    ("pause", "outcome", "resumed"),
    [(Pause.NODE, DONE, True), (Pause.NODE, FAILED, False), (Pause.IO_ERROR, DONE, False)],
    ids=["kept", "sent", "another-pause"],
)
def test_a_source_goes_on_during_its_move_only_if_the_latch_has_stopped_it_in_vain(pause, outcome, resumed):
    side = after_a_failure(pause=pause)
    side.finishes(side.does(LatchVm), outcome)
    side.wait(60_000)
    assert bool(side.does(ResumeVm)) is resumed


def test_a_paused_guest_waits_for_the_end_of_a_job_that_outlasts_its_failure():
    side = after_a_failure(pause=Pause.USER)
    side.sees(SUSPENDED, Pause.USER, job=OutgoingJob("ours", paused=True))
    assert said(side).memory is SourceMemory.CHECKING


@pytest.mark.parametrize("since", ["run", "job", "end-of-move", "end-of-instance"])
def test_kept_memory_is_no_promise_about_the_next_migration(since):
    side = after_a_failure()
    side.finishes(side.does(LatchVm))
    if since == "run":
        side.sees(RUNNING)
    elif since == "job":
        side.sees(SUSPENDED, Pause.BUSY, job=JOB)
    elif since == "end-of-move":
        side.records(HOME)
        side.acts()
    else:
        side.sees_end()
        side.sees(SUSPENDED)
    assert said(side).memory is not SourceMemory.KEPT


def test_a_paused_guest_is_released_on_the_targets_word_when_its_move_has_ended():
    side = after_the_last_page(Pause.USER)
    vouch(side)
    side.records(HOME)
    release = side.does(LatchVm)
    assert release is not None
    assert release.vouched


def test_a_paused_guest_is_not_released_without_that_word():
    side = after_the_last_page(Pause.USER)
    vouch(side, unresumed=())
    side.records(HOME)
    release = side.does(LatchVm)
    assert release is None or not release.vouched


def test_a_new_daemon_has_not_heard_that_word():
    side = Side(SOURCE, observed(SUSPENDED, Pause.USER, latched=True))
    assert not any(each.vouched for each in side.acts() if isinstance(each, LatchVm))


@pytest.mark.parametrize("pause", [Pause.OTHER, Pause.USER])
def test_the_question_to_qemu_never_releases_by_force(pause):
    side = after_a_failure(pause=pause)
    side.records(ASKED)
    side.hears(unresumed=("a",))
    assert not side.does(LatchVm).vouched


def test_the_release_of_a_guest_that_seems_to_run_is_never_forced():
    """The report may be older than the last page of a user's next migration."""
    side = after_the_last_page()
    vouch(side)
    side.records(HOME)
    side.sees(RUNNING)
    assert not side.does(LatchVm).vouched


def test_a_guest_that_runs_on_is_released_and_a_failed_release_is_repeated():
    side = after_a_failure(RUNNING)
    side.finishes(side.does(LatchVm), FAILED)
    side.records(HOME)
    side.acts()
    due = [at for at in reconciler.next_deadlines(side.state) if at > side.now]
    assert due
    side.wait(min(due) - side.now)
    assert side.does(LatchVm)


def test_a_new_daemon_releases_the_latch_that_it_finds():
    assert Side(SOURCE, observed(RUNNING, latched=True)).does(LatchVm)


@pytest.mark.parametrize("doubt", ["job", "timeout"])
def test_nothing_is_released_while_the_migration_may_go_on(doubt):
    side = source()
    side.records(MOVING)
    side.finishes(side.does(MigrateVm), FAILED if doubt == "job" else Outcome(Result.TIMED_OUT))
    if doubt == "job":
        side.sees(RUNNING, job=OutgoingJob("ours", paused=True))
    assert not side.does(LatchVm)


# -- a user's migration


def asked_for_consent():
    side = source()
    side.sees(RUNNING, job=JOB)
    side.records(BY_USER)
    return side


def test_the_consent_follows_the_latch_which_then_stays_known():
    side = asked_for_consent()
    closing = side.does(LatchVm)
    side.acts()
    assert not said(side).consent
    side.finishes(closing)
    side.acts()
    assert said(side).consent == JOB.id
    side.sees(RUNNING)
    side.records(HOME)
    release = side.does(LatchVm)
    assert release is not None
    assert not release.closed


def test_a_refused_latch_refuses_the_consent():
    side = asked_for_consent()
    side.finishes(side.does(LatchVm), FAILED)
    side.acts()
    assert (said(side).consent, said(side).stuck) == ("", FAILED.why)


def test_each_job_gets_a_latch_of_its_own():
    """The release after the first job is in flight when the second asks."""
    side = after_a_failure(RUNNING)
    release = side.does(LatchVm)
    side.records(HOME)
    side.acts()
    side.finishes(release, FAILED)
    side.sees(RUNNING, job=JOB)
    side.records(BY_USER)
    closing = side.does(LatchVm)
    assert closing is not None
    assert (closing.closed, closing.job) == (True, JOB.id)


@pytest.mark.parametrize("change", ["another-job", "hypervisor-lost"])
def test_no_consent_is_given_to_a_job_that_may_have_ended(change):
    side = asked_for_consent()
    side.finishes(side.does(LatchVm))
    if change == "another-job":
        side.sees(RUNNING, job=replace(JOB, id="second"))
    else:
        side.takes(HypervisorLost())
    side.acts()
    assert not said(side).consent


def test_a_consent_ends_with_its_move():
    side = asked_for_consent()
    side.finishes(side.does(LatchVm))
    side.acts()
    side.records(HOME)
    side.acts()
    assert not said(side).consent
