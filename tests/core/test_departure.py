"""Tests how a node handles a request to leave the cluster."""

from test_invariants import ME, NOW, ROW, A, acting

from corolistener.core.model.lifecycle import Mode
from corolistener.core.model.reports import VmState
from corolistener.core.protocol.log_codes import Note, NoteCode
from corolistener.core.vms import departure
from corolistener.core.vms.instance import Instance


def test_it_empties_first_and_who_asks_twice_has_no_time() -> None:
    s = acting(ROW).state
    s.instances.vms[A.name] = Instance(A, VmState.RUNNING, generation=4)
    departure.asked(s, NOW)
    assert (s.mode, s.departure.emptying, s.departure.ask_at) == (Mode.RUNNING, NOW, NOW)
    (note,) = s.out.take()
    assert isinstance(note, Note)
    assert note.code is NoteCode.EMPTYING
    departure.asked(s, NOW)
    assert s.mode is Mode.LEAVING
    departure.asked(s, NOW)
    assert s.mode is Mode.LEAVING
    assert s.out.take() == [], "the node is already leaving"
    assert s.elected.master == ME
