"""Every minute the master logs which VMs are waiting to run, with one line for each reason."""

import pytest

from corolistener.core.machine import Core
from corolistener.core.protocol.log_codes import Note, NoteCode
from corolistener.core.status.reminders import EVERY_MS, NAMES_MOST, log_waiting_vms_if_due
from corolistener.core.status.vms import Selection, build_vms_answer
from corolistener.ids import Instant, NodeId, VmName
from corolistener.sim.runs.script import Teller


def core(teller: Teller, node: int) -> Core:
    return teller.w.daemons[NodeId(node)].pump.core


def told(core: Core, at: int) -> list[Note]:
    log_waiting_vms_if_due(core.state, Instant(at))
    return [each for each in core.state.out.take_actions() if isinstance(each, Note) and each.code is NoteCode.VM_WAITS]


def frozen(vms: int) -> Teller:
    """Return a cluster in which VMs were started by hand on a second node, and the node they are placed on is lost."""
    names = " ".join(f"v{number}" for number in range(1, vms + 1))
    teller = Teller()
    start = [f"vm create {names} on n3 memory=1G", "settle", f"vm start {names} on n2", "advance 5s", "kill n3", "advance 5s"]
    teller.play(["nodes 3", "vms boots=never watchdog=off", "boot", "settle", *start])
    return teller


def test_the_master_tells_every_minute_and_the_others_never() -> None:
    teller = frozen(1)
    one, two = core(teller, 1), core(teller, 2)
    now = one.state.remind_at
    assert now is not None
    assert told(one, now - 1) == []
    for _ in range(2):
        (note,) = told(one, now)
        assert dict(note.fields) == {"why": "frozen", "vms": "1", "names": "v1"}
        assert told(one, now + EVERY_MS - 1) == []
        now = Instant(now + EVERY_MS)
    assert told(two, now) == []


def test_many_vms_are_one_line() -> None:
    teller = frozen(NAMES_MOST + 2)
    one = core(teller, 1)
    assert one.state.remind_at is not None
    (note,) = told(one, one.state.remind_at)
    fields = dict(note.fields)
    assert fields["vms"] == str(NAMES_MOST + 2)
    assert fields["names"].endswith(", v6, v7 and 2 more"), "the VMs are sorted by name"


def test_a_definition_that_cannot_be_kept_is_reported_to_all() -> None:
    teller = Teller()
    start = ["vm create a on n3", "settle", "identity vm-grows n3 a", "advance 3s"]
    teller.play(["nodes 3", "vms boots=never watchdog=off", "boot", "settle", *start])
    for node in (1, 2, 3):
        (seen,) = build_vms_answer(core(teller, node).state, Selection(frozenset({VmName("a")})))["vms"]
        assert "262144 at most" in seen["unkept"]
        assert build_vms_answer(core(teller, node).state, Selection(most=0))["owed"] == {"unkept": 1}
        assert seen["definition"], "the previous definition is kept"


@pytest.mark.long
@pytest.mark.parametrize("before", [[], ["vm create a on n2", "settle", "vm stop a", "settle"]], ids=["new", "shut-down"])
def test_a_vm_that_is_started_without_a_lease_is_told_until_it_is_adopted(before: list[str]) -> None:
    """A VM started without a lease is suspended, and writing its label fails. It is logged as waiting until it is adopted."""
    teller = Teller()
    teller.play(["nodes 3", "vms boots=never watchdog=off", "boot", "settle", *before, "kill n1", "kill n3", "advance 10s"])
    starts = "vm start a on n2" if before else "vm create a on n2"
    teller.play(["hang n2 vm-mark-lost", starts, "advance 5s", "power n1", "power n3", "advance 30s"])
    assert [build_vms_answer(core(teller, node).state, Selection(most=0))["owed"] for node in (1, 2, 3)] == [
        {"unplaced": 1}
    ] * 3
    one = core(teller, 1)
    assert one.state.remind_at is not None
    (note,) = told(one, one.state.remind_at)
    assert dict(note.fields) == {"why": "unplaced", "vms": "1", "names": "a"}
    teller.play(["works n2 vm-mark-lost", "advance 120s", "settle"])
    assert build_vms_answer(one.state, Selection(most=0))["owed"] == {}
    (seen,) = build_vms_answer(one.state, Selection(frozenset({VmName("a")})))["vms"]
    assert seen["state"] == "running"
