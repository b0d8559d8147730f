"""When the target of a move resumes its instance, and when it vouches that the guest has never run (safety rule 54)."""

from dataclasses import replace

import pytest

from corolistener.core.model.migration.belongings import with_copy
from corolistener.core.model.reports import Pause
from corolistener.core.model.vm_later import Copy
from corolistener.core.protocol.actions import ResumeVm, StopVm, SuspendVm
from corolistener.core.protocol.events import ArrivalEnded, HypervisorLost, Listed
from corolistener.core.vms.failures import LATE_REPORT_MS

from .sides import BY_USER, FAILED, GENERATION, HOME, MOVING, RUNNING, SOURCE, SUSPENDED, TARGET, A, Side, observed, report


def expecting(row=MOVING):
    side = Side(TARGET)
    side.records(row)
    side.hears(report(RUNNING))
    side.acts()
    return side


def receiving(row=MOVING):
    side = expecting(row)
    side.sees(SUSPENDED, Pause.BUSY)
    assert not side.acts()
    return side


def arrived(row=MOVING):
    side = receiving(row)
    side.sees(SUSPENDED, Pause.CALL)
    return side


def handed_over():
    side = arrived()
    side.hears(migrated=("a",))
    return side


def vouches(side, row=MOVING):
    """Return whether the target answers the master's question with "never ran"."""
    side.records(replace(row, asked=True))
    return side.inventory.unresumed == ("a",)


# -- the resume


def test_an_arrival_waits_for_the_success_of_its_source():
    side = arrived()
    assert not side.does(ResumeVm)
    side.hears(report(SUSPENDED, pause="busy"), migrated=("a",))
    assert side.does(ResumeVm)


def stall(side):
    side.wait(side.state.lease.duration_ms - 1, heartbeats=False)


def stall_for_a_while(side):
    stall(side)
    side.acts()
    side.wait(0)


def test_the_success_of_an_earlier_move_does_not_count():
    side = Side(TARGET, observed(SUSPENDED, Pause.CALL))
    side.hears(migrated=("a",))
    side.records(MOVING)
    assert not side.does(ResumeVm)


def test_a_success_does_not_count_while_later_reports_may_be_unread():
    side = arrived()
    side.hears(migrated=("a",))
    stall(side)
    assert not side.does(ResumeVm)


def fail(side):
    side.hears(report(RUNNING, stuck="it has failed"), migrated=side.state.group.peers[SOURCE].inventory.migrated)


def fail_while_frozen(side):
    side.records(replace(MOVING, frozen="runs twice"))
    fail(side)


def start_by_hand(side):
    side.hears(report(RUNNING, generation=0), migrated=("a",))


def lose_the_source(side):
    side.state.group.members = (1, TARGET)


def bring_an_older_instance(side):
    side.sees(SUSPENDED, Pause.CALL, generation=3)


def pause_for_an_error(side):
    side.sees(SUSPENDED, Pause.IO_ERROR)
    side.wait(60_000)


def change_the_row_without_a_commit(side):
    side.records(MOVING, committed=False)


def make_it_cold(side):
    side.records(replace(MOVING, live=False))


@pytest.mark.parametrize(
    "doubt",
    [
        fail,
        fail_while_frozen,
        start_by_hand,
        lose_the_source,
        bring_an_older_instance,
        pause_for_an_error,
        change_the_row_without_a_commit,
        make_it_cold,
    ],
)
def test_memory_that_may_be_stale_is_not_resumed(doubt):
    side = handed_over()
    doubt(side)
    side.hears(*side.state.group.peers[SOURCE].inventory.instances, migrated=("a",))
    assert not side.does(ResumeVm)


def test_a_success_does_not_resume_an_instance_that_must_stay_suspended():
    side = arrived()
    side.hears(migrated=("a",))
    side.instance.rogue = True
    assert not side.does(ResumeVm)


# -- the end of an instance


def test_an_instance_that_was_last_seen_arriving_gets_time_to_run():
    side = receiving()
    fail(side)
    assert not side.does(StopVm)
    side.wait(LATE_REPORT_MS)
    assert side.does(StopVm)


def test_that_time_is_not_used_up_by_an_earlier_instance():
    side = receiving()
    fail(side)
    side.acts()
    side.hears(report(RUNNING))
    side.acts()
    side.wait(LATE_REPORT_MS)
    fail(side)
    assert not side.does(StopVm)


def test_an_instance_whose_resume_is_in_flight_is_not_destroyed():
    side = handed_over()
    assert side.does(ResumeVm)
    fail(side)
    assert not side.does(StopVm)


def test_nor_is_it_by_a_restart_here_if_the_guest_may_write_its_state():
    """Only the outcome shows whether the files here are newer than the copy."""
    side = handed_over()
    resume = side.does(ResumeVm)
    side.records(replace(HOME, vm=with_copy(A, Copy("sha", SOURCE)), node=TARGET, generation=GENERATION + 1))
    assert not side.does(StopVm)
    side.finishes(resume)
    assert side.does(StopVm)


@pytest.mark.parametrize("unseen", [False, True])
@pytest.mark.parametrize(("source", "destroyed"), [(SUSPENDED, False), (RUNNING, True)], ids=["suspended", "running"])
def test_a_guest_that_has_run_here_gives_way_only_to_a_running_source(source, destroyed, unseen):
    side = receiving(BY_USER)
    if unseen:
        side.takes(ArrivalEnded("a", ran=True))
    else:
        side.sees(RUNNING)
    side.sees(SUSPENDED, Pause.CALL)
    side.hears(report(source, stuck="it has failed"))
    assert bool(side.does(StopVm)) is destroyed


def test_a_run_of_an_earlier_instance_does_not_count():
    """The source would destroy its own instance."""
    side = receiving(BY_USER)
    side.sees(RUNNING)
    side.sees_end()
    assert not any(each.has_run for each in side.inventory.instances)


@pytest.mark.parametrize("watched", [True, False])
def test_an_arrival_that_may_run_by_itself_is_stopped_without_a_lease(watched):
    side = receiving(BY_USER)
    if not watched:
        stall_for_a_while(side)
    side.sees(SUSPENDED, Pause.CALL)
    side.state.lease.ends = None
    assert side.does(SuspendVm)


# -- "never ran"


def test_the_target_vouches_only_when_it_is_asked():
    side = expecting()
    assert not side.inventory.unresumed
    assert vouches(side)


def test_a_failed_resume_counts_as_a_run():
    side = handed_over()
    side.finishes(side.does(ResumeVm), FAILED)
    side.sees_end()
    assert not vouches(side)


@pytest.mark.parametrize("gap", ["run", "hypervisor-lost"])
def test_so_does_a_run_that_this_daemon_has_not_caused(gap):
    side = arrived()
    if gap == "run":
        side.sees(RUNNING)
    else:
        side.takes(HypervisorLost())
    assert not vouches(side)


def test_a_change_of_the_row_does_not_forget_a_run():
    side = arrived()
    side.sees(RUNNING)
    side.sees_end(by_user=True)
    assert not vouches(side)


def test_what_was_known_about_one_move_says_nothing_about_the_next():
    side = arrived()
    side.records(HOME)
    side.records(MOVING)
    assert not vouches(side)


def test_a_move_that_begins_without_a_hypervisor_is_not_watched():
    side = Side(TARGET)
    side.takes(HypervisorLost())
    side.records(MOVING)
    assert not vouches(side)


def test_nor_is_one_that_begins_while_a_destroy_is_in_flight():
    """Its outcome would vouch for the instance of the earlier move."""
    side = arrived()
    fail(side)
    assert side.does(StopVm)
    side.sees_end()
    side.records(HOME)
    side.records(MOVING)
    assert not vouches(side)


def test_an_instance_that_a_list_shows_may_run_in_a_users_move():
    side = expecting(BY_USER)
    side.takes(Listed((observed(SUSPENDED, Pause.BUSY),)))
    assert not vouches(side, BY_USER)


def test_libvirts_events_do_not_take_back_a_resume_of_our_own():
    side = handed_over()
    assert side.does(ResumeVm)
    side.takes(ArrivalEnded("a", ran=False))
    assert not vouches(side)


# -- the hook


@pytest.mark.parametrize("word", ["asked", "no-instance"])
def test_no_user_migration_arrives_after_the_attempt_has_ended(word):
    side = expecting(BY_USER)
    side.hears(report(RUNNING, consent="first"))
    assert not side.refusal(followed=True)
    if word == "asked":
        side.records(replace(BY_USER, asked=True))
    else:
        side.hears()
    assert "has not confirmed" in side.refusal(followed=True)
