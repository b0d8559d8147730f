"""When the master removes a wish, and what becomes of the VM's row (safety rule 50)."""

from dataclasses import replace

import pytest

from corolistener.core.model.later import with_fields
from corolistener.core.model.migration import moves
from corolistener.core.model.reports import Inventory, Pause
from corolistener.core.model.rows import Placed
from corolistener.core.model.wish import Goal, TermWish, Wish
from corolistener.core.recovery import fulfilment
from corolistener.ids import NodeId

from .test_migration import BACK, BACK_ANEW, ROW, RUNNING, SOURCE, SUSPENDED, TARGET, VERSION, A, has, instance, line, outcome

OFF = replace(BACK, on=False)
BEFORE_THE_ROW = replace(VERSION, index=5)
UNHEEDED = replace(instance(RUNNING), ending=True, unheeded="its guest has not shut down within 300 s")
RELOCATING = moves.with_relocation(replace(ROW, live=False), False, 0)


def row_after(goal: Goal, source: Inventory, lost: set[NodeId] | None = None) -> Placed | None:
    wish = TermWish(Wish(goal), VERSION.seq, VERSION.term, VERSION.opener)
    s = line(replace(BACK, later=with_fields(BACK.later, wish=wish)), source=source)
    return fulfilment.rows_of_fulfilled_wishes(s, lost or set()).get(A.name)


@pytest.mark.parametrize(("goal", "row"), [(Goal.RUN, BACK), (Goal.STOP, OFF), (Goal.RESTART, BACK_ANEW)])
def test_a_wish_ends_with_the_instance(goal: Goal, row: Placed) -> None:
    assert row_after(goal, has()) == row


@pytest.mark.parametrize("goal", Goal)
def test_no_wish_boots_over_saved_memory(goal: Goal) -> None:
    assert row_after(goal, has(saved=(A.name,))) == OFF
    assert row_after(goal, has(saved=(A.name,), ended=(A.name,))) == OFF


@pytest.mark.parametrize("goal", Goal)
@pytest.mark.parametrize("source", [has(at=BEFORE_THE_ROW), has(complete=False), has(ended=(A.name,)), has(instance(None))])
def test_a_wish_outlasts_an_uncertain_report(goal: Goal, source: Inventory) -> None:
    assert row_after(goal, source) is None


@pytest.mark.parametrize(("goal", "row"), [(Goal.RUN, BACK), (Goal.STOP, replace(OFF, generation=5)), (Goal.RESTART, BACK)])
def test_only_a_stop_keeps_the_vm_of_a_lost_node_off(goal: Goal, row: Placed) -> None:
    assert row_after(goal, has(instance(RUNNING)), {SOURCE}) == row


@pytest.mark.parametrize("goal", [Goal.STOP, Goal.RESTART])
def test_a_shutdown_that_was_given_up_leaves_the_instance_alone(goal: Goal) -> None:
    assert row_after(goal, has(replace(UNHEEDED, unheeded=""))) is None
    assert row_after(goal, has(UNHEEDED, at=BEFORE_THE_ROW)) is None
    assert row_after(goal, has(UNHEEDED)) == BACK


def test_a_start_lasts_until_the_guest_is_awake() -> None:
    assert row_after(Goal.RUN, has(replace(instance(SUSPENDED), pause=Pause.USER.value))) is None
    assert row_after(Goal.RUN, has(replace(instance(RUNNING), pause=Pause.ASLEEP.value))) is None
    assert row_after(Goal.RUN, has(instance(RUNNING))) == BACK


def test_only_a_current_report_withdraws_a_relocation() -> None:
    assert outcome(line(RELOCATING, source=has(replace(UNHEEDED, unheeded="")))) is None
    assert outcome(line(RELOCATING, source=has(UNHEEDED, at=BEFORE_THE_ROW))) is None
    assert outcome(line(RELOCATING, source=has(UNHEEDED))) == BACK


def test_a_paused_guest_keeps_its_memory_if_the_target_of_its_relocation_is_lost() -> None:
    assert outcome(line(RELOCATING, source=has(instance(SUSPENDED))), {TARGET}) == BACK


def test_the_force_of_an_earlier_relocation_does_not_count() -> None:
    """A master of 0.8.0 leaves the order in the row."""
    forced = moves.with_relocation(RELOCATING, True, 0)
    assert moves.relocation_of(forced) is not None
    assert moves.relocation_of(replace(forced, generation=forced.generation + 1)) is None
    assert moves.relocation_of(replace(forced, live=True)) is None
