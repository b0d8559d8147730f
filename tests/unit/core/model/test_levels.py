"""The protocol level of a view: what the master may write while members of different versions run together."""

from dataclasses import replace

import msgspec
import pytest

from corolistener.core.ledger import replication
from corolistener.core.model.config import ConfigId
from corolistener.core.model.edits import AddNode
from corolistener.core.model.levels import FIRST, PROTOCOL
from corolistener.core.model.rows import Rows
from corolistener.core.model.view import Epoch, RingId
from corolistener.core.protocol.actions import Answer, Multicast
from corolistener.core.protocol.events import ChangeAsked, RequestMade
from corolistener.core.protocol.messages import Heartbeat, Hello, Term
from corolistener.core.protocol.requests import ForgetRequest
from corolistener.core.state import State
from corolistener.ids import NodeId
from corolistener.sim.runs.script import Teller
from corolistener.wire import ring as wire

MASTER = NodeId(1)
RING = RingId(8, MASTER)
HEAD = 4
"""The size of a message header in bytes: magic, version and type."""
COLOUR_SINCE = 11


def row(s: State) -> tuple[str, ...]:
    """Return an example row as a master would write it. Its colour field requires protocol level 11."""
    return ("web", "green") if not s.group.has_member_below_level(COLOUR_SINCE) else ("web",)


def state(levels: dict[str, int]) -> State:
    """Return the master's state in a view of nodes with these levels."""
    teller = Teller()
    teller.play([f"nodes {len(levels)}", *(f"install {level} {node}" for node, level in levels.items()), "boot", "settle"])
    return teller.w.daemons[MASTER].pump.core.state


@pytest.mark.parametrize(
    ("levels", "level", "held_back_by", "written"),
    [
        ({"n1": 11, "n2": 11, "n3": 11}, 11, (), ("web", "green")),
        ({"n1": 11, "n2": 11, "n3": 10}, 10, (3,), ("web",)),
        ({"n1": 10, "n2": 11, "n3": 10}, 10, (1, 3), ("web",)),
        ({"n1": 10, "n2": 10, "n3": 10}, 10, (), ("web",)),
    ],
)
def test_the_master_writes_what_every_member_knows(
    levels: dict[str, int], level: int, held_back_by: tuple[int, ...], written: tuple[str, ...]
) -> None:
    s = state(levels)
    assert (s.group.level, s.group.held_back_by, row(s)) == (level, held_back_by, written)


def test_without_a_view_there_is_no_level() -> None:
    s = state({"n1": 11, "n2": 11})
    s.group.on_corosync_lost()
    assert (s.group.has_view, s.group.level, s.group.held_back_by) == (False, None, ())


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


@pytest.mark.parametrize("kind", [*wire.REQUESTS.values(), *wire.CHANGES.values()])
def test_every_request_states_its_level(kind: type) -> None:
    assert "level" in vars(kind), "an older master would ignore what it does not know: see core/protocol/requests.py"


@pytest.mark.parametrize(("lowest", "refused"), [(PROTOCOL - 1, True), (PROTOCOL, False)])
@pytest.mark.parametrize("event", [RequestMade(7, ForgetRequest("web")), ChangeAsked(7, AddNode("192.0.2.9"))])
def test_a_request_is_refused_beside_a_member_below_its_level(monkeypatch, event, lowest, refused):
    monkeypatch.setattr(ForgetRequest, "level", PROTOCOL)
    monkeypatch.setattr(AddNode, "level", PROTOCOL)
    teller = Teller()
    teller.play(["nodes 3", f"install {lowest} n3", "boot", "settle"])
    actions = teller.w.daemons[MASTER].pump.core.step(event, teller.w.heap.now)
    whys = [dict(each.fields)["why"] for each in actions if isinstance(each, Answer)]
    assert any(why.endswith("upgrade all nodes first") for why in whys) == refused


def without_owner(node):
    """Return the state of the first node before a term. Level 1 has written the ledger of `node`, which so has no owner."""
    s = state({"n1": 11, "n2": 11, "n3": 11})
    s.group.on_ledger_opened(s.replica.version, "ours", True)
    s.group.peers[node] = replace(s.group.peers[node], owner="", owned=False)
    s.replica.ledger.cluster, s.replica.ledger.owned = s.group.peers[MASTER].owner, s.group.peers[MASTER].owned
    s.replica.close()
    return s


@pytest.mark.parametrize("node", [1, 3], ids=["opener", "member"])
def test_a_ledger_that_level_1_wrote_is_replaced_although_its_version_is_the_newest(node):
    s = without_owner(node)
    replication.maintain_replica(s, s.lease.ends - 1)
    (term,) = [each.message for each in s.out.take_actions() if isinstance(each, Multicast)]
    assert (term.whole, term.rows.cluster, term.rows.owned) == (True, "ours", True)


@pytest.mark.parametrize(("node", "whole"), [(1, False), (3, False), (3, True)])
def test_a_term_of_level_1_leaves_the_owner_on_the_disk(node, whole):
    s = without_owner(node)
    replication.on_term_delivered(s, 2, Term(s.group.epoch, s.replica.version, "another", Rows(), whole))
    written = Rows.merge(s.replica.unwritten)
    assert (written.cluster, written.owned) == ("ours", True)
