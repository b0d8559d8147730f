"""What the source of a move reports about its memory and its consent (safety rules 53 and 54)."""

from dataclasses import replace

import pytest

from corolistener.core.model.reports import OutgoingJob, Pause, SourceMemory
from corolistener.core.protocol.actions import MigrateVm, StopVm
from corolistener.core.protocol.events import HandedOver, HypervisorLost

from .sides import BY_USER, FAILED, HOME, JOB, MOVING, RUNNING, SOURCE, SUSPENDED, TARGET, Side, source


def said(side):
    return side.inventory.instances[0]


def after_a_failure(pause=Pause.OTHER, sent=False):
    side = source()
    side.sees(SUSPENDED if pause is Pause.USER else RUNNING, pause)
    side.records(MOVING)
    migration = side.does(MigrateVm)
    side.sees(SUSPENDED, pause, sent=sent)
    side.finishes(migration, FAILED)
    return side


@pytest.mark.parametrize(("sent", "memory"), [(False, SourceMemory.KEPT), (True, SourceMemory.SENT)])
def test_a_suspended_source_says_whether_it_has_sent_all(sent, memory):
    assert said(after_a_failure(sent=sent)).memory is memory


def test_a_paused_guest_waits_for_the_end_of_a_job_that_outlasts_its_failure():
    side = after_a_failure(Pause.USER)
    side.sees(SUSPENDED, Pause.USER, job=OutgoingJob("ours", paused=True))
    assert said(side).memory is SourceMemory.CHECKING


@pytest.mark.parametrize("in_flight", [True, False])
def test_only_the_migration_in_flight_is_reported_before_its_call_returns(in_flight):
    side = source()
    side.records(MOVING)
    migration = side.does(MigrateVm)
    if not in_flight:
        side.finishes(migration, FAILED)
    side.takes(HandedOver("a"))
    assert bool(side.inventory.migrated) is in_flight


# -- a user's migration


def asked_for_consent():
    side = source()
    side.sees(RUNNING, job=JOB)
    side.records(BY_USER)
    return side


@pytest.mark.parametrize("change", ["another-job", "hypervisor-lost"])
def test_no_consent_is_given_to_a_job_that_may_have_ended(change):
    side = asked_for_consent()
    if change == "another-job":
        side.sees(RUNNING, job=replace(JOB, id="second"))
    else:
        side.takes(HypervisorLost())
    side.acts()
    assert not said(side).consent


def test_a_consent_ends_with_its_move():
    side = asked_for_consent()
    side.acts()
    assert said(side).consent == JOB.id
    side.records(HOME)
    side.acts()
    assert not said(side).consent


@pytest.mark.parametrize(("sent", "away", "destroyed"), [(True, True, True), (True, False, False), (False, True, False)])
def test_a_source_that_has_sent_all_does_not_outlast_its_targets_lock(sent, away, destroyed):
    side = asked_for_consent()
    side.acts()
    side.sees(SUSPENDED, Pause.BUSY, job=JOB, sent=sent)
    if away:
        side.state.group.members = (1, SOURCE)
        del side.state.group.peers[TARGET]
    assert bool(side.does(StopVm)) is destroyed


def test_a_users_job_is_refused_for_an_instance_that_has_arrived_paused():
    """QEMU before 10.0 would abort. The label may not show the arrival, so the hypervisor's report names no obstacle."""
    side = Side(TARGET, row=BY_USER)
    side.sees(SUSPENDED, Pause.USER)
    side.records(replace(HOME, node=TARGET))
    side.sees(SUSPENDED, Pause.USER, job=replace(JOB, id="second"))
    assert "QEMU could crash" in said(side).job.why

    side.sees(RUNNING)
    side.sees(SUSPENDED, Pause.USER, job=replace(JOB, id="third"))
    assert not said(side).job.why
