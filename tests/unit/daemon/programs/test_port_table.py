"""Tests the table of ports and barriers with packet orderings that are rare on a real ring."""

import pytest

from corolistener.daemon.programs.port_table import Arrived, BarrierEnded, PortChanged, PortTable
from corolistener.wire.ports import Messages, Packet, Reached, Withdrawn

RING, HELLO = 8, Messages(7, None, 0, [b"hello"])


@pytest.fixture
def table() -> PortTable:
    """Node 1 of three, with a listener on port 7."""
    table = PortTable(1)
    table.apply_group_change((1, 2, 3), True)
    table.ring = RING
    table.apply_packet(1, Packet(RING, True, b"\7", []))
    return table


def test_a_returning_node_counts_only_when_it_is_admitted(table: PortTable) -> None:
    assert table.apply_packet(2, Packet(RING - 4, True, b"\7", [HELLO])) == []
    assert table.apply_packet(2, Packet(RING, False, b"\7", [HELLO])) == []
    assert table.apply_packet(2, Packet(RING, True, b"\7", [HELLO])) == [PortChanged(2, 7, True), Arrived(2, HELLO)]


def test_a_new_ring_loses_no_message_of_a_node_that_stayed(table: PortTable) -> None:
    table.apply_packet(2, Packet(RING, True, b"", []))
    table.apply_group_change((1, 2), False)
    table.ring += 4
    assert table.apply_packet(2, Packet(RING, True, b"", [HELLO])) == [Arrived(2, HELLO)]


def test_a_disallowed_node_receives_nothing(table: PortTable) -> None:
    assert table.apply_packet(1, Packet(RING, False, b"\7", [])) == [PortChanged(1, 7, False)]
    assert table.apply_packet(2, Packet(RING, True, b"", [HELLO])) == []


def test_a_barrier_ends_if_a_member_was_lost_while_its_packet_was_in_flight(table: PortTable) -> None:
    reached = Reached("b", 0, 0, (1, 2, 3))
    table.apply_group_change((1, 2), False)
    assert table.apply_packet(1, Packet(RING, True, b"\7", [reached])) == [BarrierEnded(reached, (3,), True)]


def test_the_highest_count_holds_until_its_node_withdraws(table: PortTable) -> None:
    two = Reached("b", 0, 2, ())
    assert table.apply_packet(3, Packet(RING, True, b"", [Reached("b", 0, 4, ())])) == []
    assert table.apply_packet(2, Packet(RING, True, b"", [two])) == []
    assert table.apply_packet(1, Packet(RING, True, b"\7", [two])) == []
    assert table.apply_packet(3, Packet(RING, True, b"", [Withdrawn("b")])) == [BarrierEnded(two, (1, 2), False)]
