"""The table that ends a move. The stories in tests/scenarios/migration and tests/scenarios/virsh play its rows."""

from dataclasses import replace

import pytest

from corolistener.core.model.reports import SourceMemory, VmState
from corolistener.core.vms import move_table
from corolistener.core.vms.move_table import Destination, Ending, Source

from .test_user_moves import HalfWay


@pytest.mark.parametrize(
    ("memory", "source"),
    [
        (SourceMemory.PENDING, Source.SENT),
        (SourceMemory("of a later release"), Source.SENT),
        (SourceMemory.CHECKING, Source.SENDING),
        (SourceMemory.KEPT, Source.KEPT),
    ],
)
def test_a_suspended_source_has_sent_all_unless_it_knows_better(memory, source):
    move = HalfWay()
    move.source_reports(state=VmState.SUSPENDED, stuck="it has failed", memory=memory)
    assert move_table.source_state(move.state, move.incoming().row) is source


def test_a_target_that_is_proven_off_vouches_for_nothing():
    move = HalfWay()
    row = replace(move.incoming().row, to=4)
    assert move_table.destination_state(move.state, row, lost={4}) is Destination.EMPTY
    assert move_table.ending_for(Source.SENT, Destination.EMPTY) is Ending.BOOT
