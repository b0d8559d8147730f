"""Tests for mutants of the core (`scripts/mutate`) that previously only random simulations detected."""

from dataclasses import replace

import pytest
from test_invariants import ME, NOW, OTHER, ROW, A, acting

from corolistener.core.mastership.duties import Duty, DutyName
from corolistener.core.membership import view_changes
from corolistener.core.membership.lease import Sent
from corolistener.core.model.config import Timing
from corolistener.core.model.reports import VmState
from corolistener.core.protocol.events import Outcome, Result
from corolistener.core.recovery import adoption
from corolistener.core.status import reminders
from corolistener.core.vms import reconciler
from corolistener.core.vms.instance import SHUT_DOWN_MS, Instance
from corolistener.ids import Instant, Ticket


def test_the_end_of_an_orderly_shutdown_is_a_deadline() -> None:
    s = acting(ROW).state
    s.instances.vms[A.name] = Instance(A, VmState.RUNNING, generation=4, asked_at=NOW)
    assert Instant(NOW + SHUT_DOWN_MS) in reconciler.deadline(s)
    s.instances.vms[A.name] = Instance(A, asked_at=NOW)
    assert Instant(NOW + SHUT_DOWN_MS) not in reconciler.deadline(s), "the instance no longer exists"


def test_the_next_reminder_is_a_deadline_of_the_master_only() -> None:
    s = acting(ROW).state
    assert reminders.deadline(s) == []
    s.remind_at = Instant(9000)
    assert reminders.deadline(s) == [9000]
    s.role.acting = False
    assert reminders.deadline(s) == []


def test_kills_that_fail_are_repeated_ever_more_seldom() -> None:
    duty, timing = Duty(DutyName.SERVICE, had=True), Timing()
    for number in (1, 2, 3):
        duty.begin(Ticket(number), wanted=False, hard=True)
        duty.end(Ticket(number), Outcome(Result.FAILED, "it hangs"), NOW, timing)
        assert duty.failures == number
    duty.begin(Ticket(4), wanted=True)
    duty.begin(Ticket(5), wanted=False, hard=True)
    assert duty.failures == 0


@pytest.mark.parametrize("member", [True, False])
def test_only_a_member_of_the_view_gets_a_lease(member: bool) -> None:
    s = acting().state
    s.quorum.needed, s.quorum.votes = 2, dict.fromkeys((ME, OTHER), 1)
    s.lease.ends, s.lease.stirred, s.lease.returned = None, True, [Sent(NOW, {OTHER})]
    if not member:
        del s.group.peers[ME]
    view_changes.beat(s, NOW)
    assert (s.lease.ends is not None) is member


def test_a_row_that_changes_in_this_pass_is_thawed_in_the_next_one() -> None:
    frozen = replace(ROW, frozen="runs twice")
    s = acting(frozen).state
    for peer in s.group.peers:
        s.group.peers[peer] = replace(s.group.peers[peer], inventory=replace(s.group.peers[peer].inventory, complete=True))
    draft, changed = adoption.Draft(s), replace(frozen, vm=replace(A, cpus=2))
    draft.place(changed)
    adoption._thaw(draft)
    assert draft.placed == {A.name: changed}
    draft = adoption.Draft(s)
    adoption._thaw(draft)
    assert draft.placed == {A.name: ROW}
