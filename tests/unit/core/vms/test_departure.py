"""Tests how a node handles a request to leave the cluster."""

from dataclasses import replace

from corolistener.core.model.lifecycle import Mode
from corolistener.core.model.reports import VmState
from corolistener.core.protocol.events import LeaveAsked
from corolistener.core.protocol.log_codes import Note, NoteCode
from corolistener.core.vms import departure
from corolistener.core.vms.instance import Instance
from corolistener.ids import Instant
from unit.core.test_invariants import ME, NOW, OTHER, ROW, A, acting_master


def test_it_empties_first_and_who_asks_twice_has_no_time() -> None:
    s = acting_master(ROW).state
    s.instances.vms[A.name] = Instance(A, VmState.RUNNING, generation=4)
    departure.on_leave_asked(s, LeaveAsked(), NOW)
    assert (s.mode, s.departure.emptying, s.departure.ask_at) == (Mode.RUNNING, NOW, NOW)
    (note,) = s.out.take_actions()
    assert isinstance(note, Note)
    assert note.code is NoteCode.EMPTYING
    departure.on_leave_asked(s, LeaveAsked(), NOW)
    assert s.mode is Mode.LEAVING
    departure.on_leave_asked(s, LeaveAsked(), NOW)
    assert s.mode is Mode.LEAVING
    assert s.out.take_actions() == [], "the node is already leaving"
    assert s.elected.master == ME


def test_the_source_of_a_live_migration_waits_180_seconds_for_the_ledger() -> None:
    """The instance has left this node, but the ledger still shows the migration."""
    s = acting_master(replace(ROW, to=OTHER, live=True)).state
    s.lease.ends = Instant(10**9)
    departure.on_leave_asked(s, LeaveAsked(), NOW)
    assert not departure.is_emptying_over(s, Instant(NOW + 179_999))
    assert departure.is_emptying_over(s, Instant(NOW + 180_000))
