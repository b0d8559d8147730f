"""No message from a peer, however wrong, stops the core or breaks its invariants."""

import copy
from typing import Any

import pytest
from gate import examples
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st
from support.ring_messages import ANY

from corolistener.core.invariants import check_invariants
from corolistener.core.machine import Core
from corolistener.core.model import config, edits, view
from corolistener.core.protocol import messages
from corolistener.core.protocol.events import Delivered, Finished, Outcome, Result, TimePassed
from corolistener.ids import Instant, NodeId, Ticket
from corolistener.sim.runs.cluster import build_world


def _lived(node: int) -> tuple[Core, Instant]:
    w = build_world([50, 40, 30])
    for each in w.machines:
        w.power_on(each)
    w.pass_time(5000)
    return w.daemons[NodeId(node)].pump.core, w.clock(NodeId(node))


LIVED = {node: _lived(node) for node in (1, 2)}


def _near(core: Core) -> st.SearchStrategy[messages.Message]:
    """Generate plausible messages, which refer to the core's current ring, group and configuration files."""
    s = core.state
    nodes = st.sampled_from([NodeId(0), NodeId(1), NodeId(2), NodeId(3), NodeId(9)])
    rings = st.sampled_from([s.group.ring, view.RingId(s.group.ring.seq + 4, NodeId(2))])
    members = st.just(s.group.here) | st.lists(nodes, max_size=3).map(tuple)
    files = st.sampled_from(
        [
            s.in_force.file,
            config.ConfigId(s.in_force.file.version, "x"),
            config.ConfigId(s.in_force.file.version + 1, "y"),
            config.ConfigId(),
        ]
    )
    epochs = st.sampled_from([s.standing.epoch, view.Epoch(), view.Epoch(s.standing.epoch.seq + 4, 0)])
    table = st.just(s.in_force.nodes) | st.just(s.in_force.nodes[:1]) | st.just(())
    flags = {name: st.booleans() for name in ("lease_expired", "held_resources", "disallowed", "holding", "database")}
    return st.one_of(
        st.builds(
            messages.Hello,
            ring=rings,
            members=members,
            boot=st.just("b"),
            incarnation=st.just("i"),
            epoch=epochs,
            file=files,
            agreed=files,
            nodes=table,
            master=nodes,
            claims=members,
            pending=members,
            **flags,
        ),
        st.builds(messages.Heartbeat, rings, st.integers(0, 20)),
        st.builds(messages.Released, st.just(s.group.epoch) | epochs),
        st.builds(messages.Absent, rings, nodes),
        st.builds(messages.Farewell),
        st.builds(messages.Verdict, nodes, st.just("run-1")),
        st.builds(messages.Offer, files, files, st.text(max_size=3), table),
        st.builds(messages.ConfigRequest, files, nodes),
        st.builds(messages.ConfigContent, files, st.binary(max_size=3)),
        st.builds(messages.Stored, files, st.integers(0, 3)),
        st.builds(messages.Unstored, files, st.text(max_size=3)),
        st.builds(messages.Committed, files, files, table, st.booleans()),
        st.builds(messages.Withdrawn, files, files, st.text(max_size=3)),
        st.builds(messages.Proposed, st.integers(0, 3), st.just(edits.BumpVersion())),
    )


@pytest.mark.parametrize("node", LIVED)
@settings(max_examples=examples(150), deadline=None, suppress_health_check=[HealthCheck.too_slow])
@given(data=st.data())
def test_any_messages_in_any_order(node: int, data: st.DataObject) -> None:
    lived, now = LIVED[node]
    core = Core(lived.state.config)
    core.state = copy.deepcopy(lived.state)
    senders = st.sampled_from([NodeId(1), NodeId(2), NodeId(3), NodeId(9)])
    outcomes = st.sampled_from([Outcome(Result.DONE), Outcome(Result.FAILED, "no"), Outcome(Result.SUPERSEDED)])
    happenings: st.SearchStrategy[Any] = st.one_of(
        st.builds(Delivered, senders, _near(core)),
        st.builds(Delivered, senders, ANY),
        st.builds(Finished, st.integers(0, 30).map(Ticket), outcomes),
        st.just(TimePassed()),
    )
    for event in data.draw(st.lists(happenings, max_size=30)):
        now = Instant(now + data.draw(st.sampled_from([0, 1, 400, 3000, 6000])))
        before = core.state.mode
        actions = core.step(event, now)
        check_invariants(core, actions, before, now)
        deadline = core.next_deadline()
        assert deadline is None or deadline > now
        core.status(now)
