"""What the nodes of a move do with their instances, what they report, and what their hook admits (moves.md, "Moves")."""

from dataclasses import replace

import pytest

from corolistener.core.model.migration import moves
from corolistener.core.model.reports import OutgoingJob, Pause
from corolistener.core.model.rows import Panic, ProofKind, Proven, Rows
from corolistener.core.protocol.actions import MarkVm, MigrateVm, ResumeVm, StopVm, SuspendVm
from corolistener.core.protocol.events import TPM_KEPT, DefinitionSeen, Outcome, Result
from corolistener.core.vms import reconciler, start_check
from corolistener.core.vms.departure import EMPTYING_MS
from corolistener.core.vms.user_moves import CONFIRM_MS

from .sides import (
    BY_USER,
    DONE,
    FAILED,
    GENERATION,
    HOME,
    JOB,
    MOVING,
    RUNNING,
    SOURCE,
    SUSPENDED,
    TARGET,
    A,
    Side,
    observed,
    report,
    source,
)

OURS = OutgoingJob("ours", paused=True)


def migrating():
    side = source()
    side.records(MOVING)
    return side, side.does(MigrateVm)


def handed_over(outcome=DONE):
    side, migration = migrating()
    side.finishes(migration, outcome)
    side.acts()
    assert side.inventory.migrated == ("a",)
    return side


def consenting():
    side = source()
    side.sees(RUNNING, job=JOB)
    side.records(BY_USER)
    side.acts()
    return side


def stuck(side):
    return side.inventory.instances[0].stuck


def prove_target_off(side):
    side.state.replica.ledger.apply_rows(Rows(proven=(Proven(TARGET, "boot", ProofKind.AGENT),)))


# -- the source of the cluster's migration


def test_the_source_makes_one_attempt():
    side, migration = migrating()
    assert migration.paused
    side.finishes(migration, FAILED)
    assert not side.does(MigrateVm)


def test_a_move_that_has_failed_before_its_attempt_gets_none():
    """The master may be ending the move on that report."""
    side = source()
    side.records(MOVING)
    side.state.group.members = (1, SOURCE)
    assert not side.does(MigrateVm)
    assert stuck(side)
    side.state.group.members = (1, SOURCE, TARGET)
    assert not side.does(MigrateVm)


def test_a_new_daemon_neither_repeats_the_migration_nor_calls_it_failed():
    side = Side(SOURCE, observed(RUNNING, job=OURS), row=MOVING)
    side.state.group.members = (1, SOURCE)
    assert not side.does(MigrateVm)
    side.sees(SUSPENDED, Pause.BUSY, job=OURS)
    side.acts()
    assert not stuck(side)


def test_nor_does_a_proof_about_the_target_end_that_job():
    side = Side(SOURCE, observed(RUNNING, job=OURS), row=MOVING)
    prove_target_off(side)
    side.acts()
    assert not stuck(side)


def test_a_leaving_node_gives_its_migration_up_in_time_for_a_shutdown():
    side = Side(SOURCE, observed(RUNNING, job=OURS), row=MOVING)
    side.state.departure.emptying = side.now
    side.wait(EMPTYING_MS)
    assert side.aborts()


def test_no_failure_is_reported_before_the_call_returns():
    side, _ = migrating()
    side.acts()
    assert not stuck(side)


def test_a_job_that_outlasts_its_failure_is_aborted():
    side, migration = migrating()
    side.finishes(migration, FAILED)
    side.sees(RUNNING, job=OURS)
    assert side.aborts()


def test_a_suspended_source_with_a_migration_in_flight_is_not_quiet():
    side, _ = migrating()
    side.sees(SUSPENDED)
    side.state.lease.ends = None
    assert side.does(SuspendVm)


def test_a_guest_that_has_arrived_paused_is_reported_as_immovable():
    side = Side(TARGET, row=MOVING)
    side.sees(SUSPENDED, Pause.USER)
    assert "could crash" in side.inventory.instances[0].immovable


def test_a_guest_that_has_arrived_paused_from_outside_the_cluster_is_immovable_too():
    side = Side(SOURCE)
    for pause in (Pause.BUSY, Pause.CALL, Pause.USER):
        side.sees(SUSPENDED, pause)
    assert "could crash" in side.inventory.instances[0].immovable


def test_a_guest_that_was_started_paused_can_migrate():
    side = Side(SOURCE)
    side.sees(SUSPENDED, Pause.USER)
    assert not side.inventory.instances[0].immovable


def test_no_label_waits_behind_a_job():
    side = source()
    side.sees(RUNNING, Pause.USER, job=JOB)
    assert not side.does(MarkVm)


@pytest.mark.parametrize(
    ("here", "there", "destroyed"),
    [(SUSPENDED, RUNNING, True), (SUSPENDED, SUSPENDED, False), (RUNNING, RUNNING, False)],
    ids=["outdated", "both-wait", "both-run"],
)
def test_the_source_gives_way_only_to_a_target_that_has_run(here, there, destroyed):
    side, _ = migrating()
    side.sees(here)
    side.hears(report(there))
    assert bool(side.does(StopVm)) is destroyed


def test_a_success_outlasts_a_lapse_of_the_lease():
    side = handed_over()
    side.state.lease.ends = None
    side.acts()
    assert side.inventory.migrated == ("a",)


@pytest.mark.parametrize("since", ["end-of-move", "start-by-hand"])
def test_a_success_is_reported_only_while_it_is_true(since):
    side = handed_over()
    if since == "end-of-move":
        side.records(replace(HOME, generation=GENERATION + 1, on=False))
        side.acts()
        side.records(replace(MOVING, generation=GENERATION + 1))
    else:
        side.sees(RUNNING, generation=0)
    assert not side.inventory.migrated


@pytest.mark.parametrize(
    ("facts", "defined", "kept"), [((TPM_KEPT,), False, ("a",)), ((), True, ("a",)), ((), False, ())], ids=str
)
def test_the_source_reports_whether_it_still_has_the_tpm_state(facts, defined, kept):
    side = handed_over(Outcome(Result.DONE, facts=facts))
    side.takes(DefinitionSeen("a", A.uuid if defined else ""))
    assert side.inventory.tpm_kept == kept


# -- the source of a user's migration


def outdated():
    side = consenting()
    side.sees(SUSPENDED, Pause.BUSY, job=JOB)
    side.hears(report(SUSPENDED, pause=Pause.USER.value, has_run=True))
    assert not side.does(StopVm)
    return side


def test_libvirt_gets_a_short_time_to_end_an_outdated_source():
    side = outdated()
    assert side.now + CONFIRM_MS in reconciler.next_deadlines(side.state)
    side.wait(CONFIRM_MS)
    assert side.does(StopVm)


def test_an_outdated_source_that_runs_again_gets_none():
    side = outdated()
    side.sees(RUNNING, job=JOB)
    side.hears(report(SUSPENDED))
    assert side.does(StopVm)


def test_nor_does_that_time_delay_a_suspend():
    side = outdated()
    side.state.lease.ends = None
    assert side.does(SuspendVm)


def test_the_next_instance_is_not_outdated():
    side = outdated()
    side.sees_end()
    side.acts()
    side.sees(RUNNING)
    assert not side.does(StopVm)


@pytest.mark.parametrize("proven", [False, True])
def test_a_users_job_counts_as_failed_only_after_a_proof_about_its_target(proven):
    side = consenting()
    side.state.group.members = (1, SOURCE)
    if proven:
        prove_target_off(side)
    side.acts()
    assert bool(stuck(side)) is proven


def test_a_users_job_is_aborted_if_its_target_has_no_daemon():
    side = consenting()
    side.state.group.members = (1, SOURCE)
    del side.state.group.peers[TARGET]
    assert side.aborts()


def test_the_consent_waits_for_what_the_target_must_prepare(monkeypatch):
    monkeypatch.setattr(reconciler.mirror_access, "check_operation_may_begin", lambda *_: False)
    side = source()
    side.sees(RUNNING, job=JOB)
    side.records(BY_USER)
    side.acts()
    assert not side.inventory.instances[0].consent


def test_our_own_job_is_not_offered_as_a_users():
    side, _ = migrating()
    side.sees(RUNNING, job=OURS)
    assert side.inventory.instances[0].job is None


# -- the target


@pytest.mark.parametrize("abandoned", [True, False])
def test_the_only_instance_is_destroyed_only_if_the_master_has_abandoned_the_move(abandoned):
    side = Side(TARGET, observed(SUSPENDED, Pause.CALL), row=moves.with_abandonment(MOVING) if abandoned else MOVING)
    side.hears()
    assert bool(side.does(StopVm)) is abandoned


def test_a_panic_does_not_keep_an_arrival_paused():
    side = Side(TARGET, observed(SUSPENDED, Pause.CALL), row=MOVING)
    side.state.replica.ledger.apply_rows(Rows(panic=Panic("doubt")))
    side.hears(migrated=("a",))
    assert side.does(ResumeVm)


@pytest.mark.parametrize(
    ("row", "source_says", "is_users"),
    [
        (MOVING, {"job": OURS}, False),
        (MOVING, {"job": JOB}, True),
        (MOVING, {"stuck": "it has failed"}, True),
        (BY_USER, {}, True),
    ],
    ids=["ours", "another-job", "ours-has-failed", "a-users"],
)
def test_a_users_migration_does_not_pass_as_the_clusters(row, source_says, is_users):
    """It would run at its arrival, without the consent of its source."""
    side = Side(TARGET, row=row)
    side.hears(report(RUNNING, **source_says))
    assert side.core.incoming_migration("a", A.uuid, GENERATION).is_user_migration() is is_users


@pytest.mark.parametrize(
    ("name", "generation", "words"), [("b", GENERATION, "--dname"), ("a", 0, "lacks the cluster's metadata")]
)
def test_an_instance_that_the_cluster_would_destroy_is_refused(name, generation, words):
    assert words in Side(TARGET).core.incoming_migration(name, A.uuid, generation).why_refused()


def test_a_namesake_does_not_use_the_move():
    assert not Side(TARGET, row=BY_USER).core.incoming_migration("a", "another", GENERATION).is_followed_user_move()


@pytest.mark.parametrize(("me", "row"), [(1, BY_USER), (TARGET, MOVING)], ids=["third-node", "our-move"])
def test_only_the_target_of_a_users_move_follows_it(me, row):
    assert not Side(me, row=row).core.incoming_migration("a", A.uuid, GENERATION).is_followed_user_move()


@pytest.mark.parametrize(
    ("row", "found", "waits"),
    [
        (MOVING, (), False),
        (replace(MOVING, asked=True), (), True),
        (replace(MOVING, to=1), (), True),
        (replace(MOVING, live=False), (), True),
        (moves.with_job(MOVING, "earlier"), (), True),
        (HOME, (observed(SUSPENDED),), True),
    ],
    ids=["not-begun", "ending", "elsewhere", "not-live", "another-job", "leftover"],
)
def test_a_users_migration_waits_for_the_end_of_the_last_move(row, found, waits):
    side = Side(TARGET, *found, row=row)
    side.hears(report(RUNNING, job=JOB))
    assert bool(side.core.incoming_migration("a", A.uuid, GENERATION).why_must_wait()) is waits


def test_an_operation_in_flight_opens_the_hook_only_if_it_is_our_start():
    side, _ = migrating()
    assert "on its way" in side.refusal()


@pytest.mark.parametrize(
    ("room", "check"),
    [
        ("activation", "why_volumes_not_ready"),
        ("mirror_access", "why_mirrors_not_ready"),
        ("copy_status", "why_files_not_ready"),
    ],
)
def test_nothing_arrives_before_its_disks_and_its_state(monkeypatch, room, check):
    side = Side(TARGET, row=MOVING)
    assert not side.refusal()
    monkeypatch.setattr(getattr(start_check, room), check, lambda *_: "not ready")
    assert side.refusal() == "not ready"


def test_no_other_vm_gets_the_disks_of_an_instance_that_is_still_there():
    side = Side(TARGET, row=replace(HOME, on=False))
    side.hears(report(SUSPENDED))
    assert "belongs to a" in side.core.reason_not_to_start("rescue", side.now, "uuid-of-rescue", ("a",))
