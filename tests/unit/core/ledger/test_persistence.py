"""A member acknowledges the row of a new VM only when it has the VM's definition, or after a timeout."""

from dataclasses import replace

import pytest

from corolistener.core.ledger import persistence, replication
from corolistener.core.model.rows import Rows
from corolistener.core.protocol.actions import KeepDefinitions, Record
from corolistener.core.protocol.messages import Append, Definition
from corolistener.core.state import State
from corolistener.ids import Instant, VmName
from unit.core.test_invariants import NOW, ROW, acting_master

NEW = replace(ROW, vm=replace(ROW.vm, name=VmName("new"), uuid="uuid-of-new", definition="sha"))


@pytest.fixture
def s() -> State:
    """Return the state of a member that has just applied the ledger row of a new VM."""
    s = acting_master().state
    s.replica.open = True
    assert s.elected.master is not None
    assert replication.on_append_delivered(s, s.elected.master, Append(s.replica.version, Rows(placed=(NEW,))))
    s.out.take_actions()
    return s


def kinds(s: State, at: int) -> list[type]:
    persistence.start_write_if_due(s, Instant(NOW + at))
    return [type(action) for action in s.out.take_actions()]


def test_the_row_waits_for_the_definition(s: State) -> None:
    assert kinds(s, 0) == []
    assert NOW + persistence.TEXTS_MS in replication.next_deadlines(s)
    s.definitions.on_definitions_delivered(Definition(NEW.vm.name, "sha", b"<domain/>"), False, s.out)
    assert kinds(s, 10) == [KeepDefinitions, Record], "the disk writes them in this order"


def test_it_does_not_wait_for_ever(s: State) -> None:
    assert kinds(s, 0) == []
    assert kinds(s, persistence.TEXTS_MS - 1) == []
    assert kinds(s, persistence.TEXTS_MS) == [Record]


def test_a_definition_that_a_row_named_before_is_not_waited_for(s: State) -> None:
    kinds(s, persistence.TEXTS_MS)
    kinds(s, 2 * persistence.TEXTS_MS)
    s.replica.writing = None
    assert s.elected.master is not None
    moved = replace(NEW, generation=NEW.generation + 1)
    assert replication.on_append_delivered(s, s.elected.master, Append(s.replica.version, Rows(placed=(moved,))))
    assert kinds(s, 3 * persistence.TEXTS_MS) == [Record]
