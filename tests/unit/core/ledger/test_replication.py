"""Writing the ledger to disk."""

from dataclasses import replace

from hypothesis import given
from hypothesis import strategies as st

from corolistener.core.ledger import persistence, replication
from corolistener.core.model.rows import Rows
from corolistener.core.protocol.actions import Record
from corolistener.core.protocol.messages import Definition
from corolistener.ids import NodeId
from unit.core.test_invariants import NOW, ROW, VERSION, A, acting_master

TEXT = Definition(A.name, "5ha", b"<domain/>")


def test_a_row_is_written_after_the_text_that_it_names() -> None:
    """A majority that has the row must also have the definition. Otherwise nodes without it could have to start the VM."""
    s = acting_master().state
    s.replica.stored, s.replica.version = VERSION, replace(VERSION, index=VERSION.index + 1)
    row = replace(ROW, vm=replace(A, definition=TEXT.definition))
    s.replica.apply_rows(Rows(placed=(row,)))
    s.definitions.unwritten[A.name, TEXT.definition] = TEXT
    persistence.start_write_if_due(s, NOW)
    assert s.out.take_actions() == []
    assert s.replica.behind
    s.definitions.unwritten.clear()
    persistence.start_write_if_due(s, NOW)
    (record,) = s.out.take_actions()
    assert isinstance(record, Record)
    assert record.rows.placed == (row,)
    assert not s.replica.behind
    persistence.start_write_if_due(s, NOW)
    assert s.out.take_actions() == [], "only one write runs at a time"


@given(st.lists(st.tuples(st.integers(1, 5), st.integers(0, 9), st.booleans()), max_size=12), st.integers(1, 5))
def test_stable_is_what_a_majority_has_on_disk(said: list[tuple[int, int, bool]], expected: int) -> None:
    """The committed index is the highest index that a majority has on disk. Reports from another term do not count."""
    s = acting_master().state
    s.replica.open, s.replica.version, s.replica.committed = True, replace(VERSION, opener="us"), -1
    s.replica.acks.clear()
    s.quorum.expected, s.quorum.device = expected, 0
    s.quorum.votes = {NodeId(node): 1 for node in range(1, 6)}
    furthest = -1
    for node, index, ours in said:
        replication.on_heartbeat_delivered(s, NodeId(node), replace(VERSION, index=index, opener="us" if ours else "another"))
        here = sorted((ack.index for ack in s.replica.acks.values() if ack.opener == "us"), reverse=True)
        furthest = max([furthest, *here[expected // 2 : expected // 2 + 1]])
        assert replication.committed_index(s) == furthest
