"""A node is heard until its links are down, or silent for a whole ping interval in which this node has pinged."""

import asyncio

import pytest

from corolistener.effects.peer import hearing
from corolistener.effects.peer.hearing import Hearing, Traffic
from corolistener.ids import NodeId


def reading(at, received=7, pings=0, connected=True, took=0.0):
    return Traffic(connected, received, pings, 0.22, at, at + took)


@pytest.mark.parametrize(
    ("readings", "heard"),
    [
        pytest.param([reading(0, connected=False)], [False], id="down"),
        pytest.param([reading(0), reading(0.21, pings=1), reading(0.23, pings=1)], [True, True, False], id="silent"),
        pytest.param([reading(0), reading(9)], [True, True], id="this node has not pinged"),
        pytest.param([reading(0), reading(0.2, 8, 1), reading(0.4, 8, 2), reading(0.5, 8, 2)], [*[True] * 3, False], id="late"),
        pytest.param([reading(0), reading(1, 0, 1)], [True, True], id="counters cleared"),
        pytest.param([reading(0, took=1), reading(1.1, pings=1, took=1)], [True, True], id="slow readings"),
        pytest.param([reading(0), reading(1, pings=1), reading(2, 8, 2)], [True, False, True], id="back"),
    ],
)
def test_what_the_counters_say(monkeypatch, readings, heard):
    coming, ear = iter(readings), Hearing()
    monkeypatch.setattr(hearing, "read_traffic_counters", lambda node: next(coming))
    assert [asyncio.run(ear.is_node_heard(NodeId(2))) for _ in readings] == heard
