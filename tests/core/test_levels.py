"""The protocol level of a view: what the master may write while members of different versions run together."""

from dataclasses import replace

import msgspec
import pytest

from corolistener.core.model.config import ConfigId
from corolistener.core.model.levels import FIRST, PROTOCOL
from corolistener.core.model.view import Epoch, RingId
from corolistener.core.protocol.messages import Heartbeat, Hello
from corolistener.core.state import State
from corolistener.ids import NodeId
from corolistener.sim.script import Teller
from corolistener.wire import ring as wire

MASTER = NodeId(1)
RING = RingId(8, MASTER)
HEAD = 4
"""The size of a message header in bytes: magic, version and type."""
COLOUR_SINCE = 2


def row(s: State) -> tuple[str, ...]:
    """Return an example row as a master would write it. Its colour field requires protocol level 2."""
    return ("web", "green") if s.group.level >= COLOUR_SINCE else ("web",)


def state(levels: dict[str, int]) -> State:
    """Return the master's state in a view of nodes with these levels."""
    teller = Teller()
    teller.play([f"nodes {len(levels)}", *(f"install {level} {node}" for node, level in levels.items()), "boot", "settle"])
    return teller.w.daemons[MASTER].pump.core.state


@pytest.mark.parametrize(
    ("levels", "level", "held_back_by", "written"),
    [
        ({"n1": 2, "n2": 2, "n3": 2}, 2, (), ("web", "green")),
        ({"n1": 2, "n2": 2, "n3": 1}, 1, (3,), ("web",)),
        ({"n1": 1, "n2": 2, "n3": 1}, 1, (1, 3), ("web",)),
        ({"n1": 1, "n2": 1, "n3": 1}, 1, (), ("web",)),
        ({"n1": 3, "n2": 2, "n3": 3}, 2, (2,), ("web", "green")),
    ],
)
def test_the_master_writes_what_every_member_knows(
    levels: dict[str, int], level: int, held_back_by: tuple[int, ...], written: tuple[str, ...]
) -> None:
    s = state(levels)
    assert (s.group.level, s.group.held_back_by, row(s)) == (level, held_back_by, written)


def test_without_a_view_only_the_first_level_is_sure() -> None:
    s = state({"n1": 2, "n2": 2})
    s.group.disconnected()
    assert (s.group.level, s.group.held_back_by) == (FIRST, ())


@pytest.mark.parametrize(
    "message",
    [
        Hello(RING, (MASTER,), "boot", "run", Epoch(), ConfigId(), ConfigId(), (), protocol=PROTOCOL),
        Heartbeat(RING, 1, protocol=PROTOCOL),
    ],
    ids=["Hello", "Heartbeat"],
)
def test_a_daemon_that_reports_no_level_has_the_first(message: Hello | Heartbeat) -> None:
    data = wire.encode(message)
    assert wire.decode(data, MASTER) == message
    fields = msgspec.msgpack.decode(data[HEAD:])
    del fields["protocol"]
    assert wire.decode(data[:HEAD] + msgspec.msgpack.encode(fields), MASTER) == replace(message, protocol=FIRST)
