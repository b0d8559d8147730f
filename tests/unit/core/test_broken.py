"""After an invariant violation, a node still suspends its instances and feeds its watchdog."""

from dataclasses import replace

import pytest

from corolistener.core.broken import Broken, Suspension
from corolistener.core.model.config import VmConfig
from corolistener.core.model.quorum import Quorum
from corolistener.core.model.reports import VmState
from corolistener.core.model.rows import Placed
from corolistener.core.model.vm import Vm
from corolistener.core.protocol.actions import Action, FeedWatchdog, StopVm, SuspendVm
from corolistener.core.protocol.events import (
    Finished,
    GroupChanged,
    HypervisorLost,
    InstanceChanged,
    Listed,
    ObservedInstance,
    Outcome,
    Result,
    TimePassed,
)
from corolistener.core.protocol.outbox import Out
from corolistener.ids import Instant, NodeId, VmName

from .test_invariants import ROW, acting_master

A = VmName("a")
VM = Vm(A, 1024, 1)
DONE, FAILED = Outcome(Result.DONE), Outcome(Result.FAILED, "no")
OTHERS = (NodeId(2), NodeId(3))


def broken(**changes: object) -> Broken:
    votes = dict.fromkeys((NodeId(1), *OTHERS), 1)
    kept = Broken(
        out=Out(),
        quorum=Quorum(needed=2, votes=votes, expected=3),
        hypervisor=True,
        known=True,
        watchdog_ms=10_000,
        heartbeat_ms=500,
        retry_ms=1000,
        worthless_ms=18_000,
        placed={A: ""},
        suspensions={A: Suspension()},
    )
    for name, value in changes.items():
        setattr(kept, name, value)
    return kept


def kinds(actions: list[Action]) -> list[type[Action]]:
    return [type(action) for action in actions]


def suspended(kept: Broken, now: int = 0) -> list[Action]:
    """Complete the pending `SuspendVm` action successfully, and return the next actions."""
    (begun,) = [action for action in kept.next_actions(Instant(now)) if isinstance(action, SuspendVm)]
    return kept.step(Finished(begun.ticket, DONE), Instant(now))


def seen(state: VmState) -> InstanceChanged:
    return InstanceChanged(A, ObservedInstance(VM, state, 1))


def test_it_feeds_when_everything_is_suspended_and_not_before() -> None:
    kept = broken()
    begun, *others = kept.next_actions(Instant(0))
    assert kinds([begun, *others]) == [SuspendVm]
    assert kept.step(TimePassed(), Instant(500)) == []
    (fed,) = kept.step(Finished(begun.ticket, DONE), Instant(600))
    assert isinstance(fed, FeedWatchdog)
    assert fed.until is None
    assert kept.deadline == 1100
    assert kept.step(TimePassed(), Instant(1100)) == [], "one at a time"
    assert kinds(kept.step(Finished(fed.ticket, DONE), Instant(1101))) == [FeedWatchdog]


def test_what_fails_is_tried_again() -> None:
    kept = broken()
    (begun,) = kept.next_actions(Instant(0))
    assert isinstance(begun, SuspendVm)
    assert kept.step(Finished(begun.ticket, FAILED), Instant(10)) == []
    assert kinds(kept.step(TimePassed(), Instant(1010))) == [SuspendVm]


def test_what_runs_again_is_suspended_again() -> None:
    kept = broken()
    suspended(kept)
    assert kinds(kept.step(seen(VmState.RUNNING), Instant(9000))) == [SuspendVm]


def test_news_of_running_while_it_is_being_suspended_leave_a_doubt() -> None:
    kept = broken()
    (begun,) = kept.next_actions(Instant(0))
    assert isinstance(begun, SuspendVm)
    kept.step(seen(VmState.RUNNING), Instant(5))
    assert kinds(kept.step(Finished(begun.ticket, DONE), Instant(6))) == [SuspendVm]


def test_an_instance_that_is_new_is_suspended_whatever_it_is() -> None:
    kept = broken(suspensions={})
    assert kinds(kept.step(seen(VmState.SUSPENDED), Instant(0))) == [SuspendVm]


@pytest.mark.parametrize("listed", [(), (ObservedInstance(VM, VmState.SUSPENDED, 1),)])
def test_without_its_hypervisor_nothing_is_sure(listed: tuple[ObservedInstance, ...]) -> None:
    kept = broken()
    kept.step(Finished(suspended(kept)[0].ticket, DONE), Instant(1))  # type: ignore[union-attr]
    assert FeedWatchdog not in kinds(kept.step(HypervisorLost(), Instant(2000)))
    again = kept.step(Listed(listed), Instant(3000))
    assert (FeedWatchdog in kinds(again)) is (not listed)


@pytest.mark.parametrize(("there", "destroyed"), [(OTHERS, True), (OTHERS[:1], False), ((), False)])
def test_what_is_suspended_is_destroyed_only_where_the_others_go_on(there: tuple[NodeId, ...], destroyed: bool) -> None:
    kept = broken(watchdog_ms=0)
    suspended(kept)
    assert kept.step(GroupChanged(there, ()), Instant(1000)) == []
    assert kept.step(GroupChanged(there, ()), Instant(18_999)) == []
    assert kinds(kept.step(GroupChanged(there, ()), Instant(19_000))) == [StopVm] * destroyed


def test_a_gap_begins_the_wait_anew() -> None:
    kept = broken(watchdog_ms=0)
    suspended(kept)
    kept.step(GroupChanged(OTHERS, ()), Instant(1000))
    kept.step(GroupChanged((), ()), Instant(10_000))
    kept.step(GroupChanged(OTHERS, ()), Instant(11_000))
    assert kept.step(GroupChanged(OTHERS, ()), Instant(28_000)) == []
    assert kinds(kept.step(GroupChanged(OTHERS, ()), Instant(29_000))) == [StopVm]


@pytest.mark.parametrize(("rows", "quiet"), [((), True), ((ROW,), False)])
def test_who_sees_no_vms_may_have_those_that_the_ledger_places_here(rows: tuple[Placed, ...], quiet: bool) -> None:
    """A node whose hypervisor was removed from the settings may still run the VMs that the ledger places on it.

    Found by the simulator: seed 20125, with two to five nodes and eight VMs.
    """
    core = acting_master(*rows)
    core.state.config = replace(core.state.config, vms=VmConfig(hypervisor=False))
    core.state.instances.known = False
    core.enter_broken_mode()
    assert core.broken is not None
    assert core.broken.all_suspended is quiet


@pytest.mark.parametrize("fact", ["closed", "xapi_fences", "isolated"])
def test_suspended_vms_do_not_outweigh_an_earlier_row_of_the_table(fact: str) -> None:
    kept = broken(**{fact: True})
    assert suspended(kept) == []
    assert kept.deadline is None
