"""The pump: order of events and messages, messages that the ring does not accept, broken invariants, limits."""

import pytest

from corolistener.core import invariants
from corolistener.core.model.config import CloudAddress, Cluster, Config, ConfigId, NodeEntry
from corolistener.core.model.edits import RevertTo
from corolistener.core.model.lifecycle import Mode
from corolistener.core.model.view import RingId
from corolistener.core.protocol.actions import (
    DropAddress,
    HoldAddress,
    KillService,
    Record,
    ReleaseLock,
    SuspendVm,
    TicketedAction,
)
from corolistener.core.protocol.events import (
    BadMessage,
    ChangeAsked,
    Delivered,
    GroupChanged,
    HoldingsFound,
    LeaveAsked,
    Outcome,
    QuorumChanged,
    Result,
    RingChanged,
    SendingLost,
    TimePassed,
    VotesCounted,
)
from corolistener.core.protocol.lanes import LaneKind
from corolistener.core.protocol.log_codes import NoteCode
from corolistener.core.protocol.messages import ConfigRequest, Heartbeat, Hello
from corolistener.core.protocol.reasons import Reason
from corolistener.engine.journal import Entry
from corolistener.engine.lanes import DEADLINES_MS
from corolistener.engine.pump import MOST_EVENTS, MOST_SENDING, SEND_AGAIN_MS, Pump
from corolistener.engine.transport import decode_delivery
from corolistener.ids import Instant, NodeId, Ticket, VmName

from .neighbours import Listener, Prompt, Radio, Slow

ME, RING = NodeId(1), RingId(8, NodeId(1))
FILE = ConfigId(1, "a" * 64)
CONFIG = Config(
    ME, "boot", "run", Cluster(FILE, "vm", (NodeEntry(ME, priority=5),)), cloud=CloudAddress("192.0.2.10", 32, "vmbr0")
)
LANES: tuple[LaneKind, ...] = ("address", "lock", "service", "config", "store")


class Node:
    """A pump with fake effects, alone in its cluster. The ring returns its messages to it."""

    def __init__(self, effect: type[Slow] = Prompt, lanes: tuple[LaneKind, ...] = LANES) -> None:
        self.radio, self.listener = Radio(), Listener()
        self.effects = {lane: effect() for lane in lanes}
        self.pump = Pump(CONFIG, self.effects, self.radio, self.listener)

    def join(self, now: int) -> None:
        self.pump.post_event(GroupChanged((ME,), (ME,)))
        self.pump.post_event(RingChanged(RING, (ME,)))
        self.pump.post_event(QuorumChanged(RING, True))
        self.pump.post_event(VotesCounted(1, ((ME, 1),), 1))
        self.pump.process_events(Instant(now))

    def echo(self, now: int) -> None:
        """Let the ring deliver all messages that were sent."""
        while self.radio.said:
            self.pump.post_event(decode_delivery(ME, self.radio.said.pop(0)))
            self.pump.process_events(Instant(now))

    @property
    def begun(self) -> list[TicketedAction]:
        """The actions that effects have started, except writes of the ledger."""
        return [each for effect in self.effects.values() for each in effect.begun if not isinstance(each, Record)]

    @property
    def written(self) -> list[Record]:
        return [each for effect in self.effects.values() for each in effect.begun if isinstance(each, Record)]


def test_alone_in_a_cluster_of_one() -> None:
    node = Node()
    node.join(1000)
    node.echo(1001)
    assert node.pump.core.state.role.acting
    assert [type(action).__name__ for action in node.begun] == [
        "HoldAddress",
        "TakeLock",
        "TakeLock",
        "TakeDatabase",
        "StartService",
    ]
    assert node.pump.idle


def test_what_the_ring_does_not_take_is_offered_again() -> None:
    node = Node()
    node.radio.takes = False
    node.join(1000)
    assert len(node.pump.speech) == 2
    assert node.pump.next_deadline() == 1000 + SEND_AGAIN_MS
    node.pump.process_events(Instant(1000 + SEND_AGAIN_MS))
    assert node.radio.said == []
    node.radio.takes = True
    node.pump.process_timeouts(Instant(1000 + 2 * SEND_AGAIN_MS))
    node.echo(1050)
    assert [type(message) for message in node.radio.heard[:2]] == [Heartbeat, Hello]
    assert not node.pump.speech


def test_too_much_unsent_is_told_to_the_core_which_begins_anew() -> None:
    node = Node()
    node.join(1000)
    node.echo(1001)
    node.radio.takes = False
    node.pump.process_events(Instant(1002))
    for _ in range(MOST_SENDING + 1):
        node.pump._queue_and_send(ConfigRequest(FILE, ME), Instant(1003))
    assert isinstance(node.pump.events[-1], SendingLost)
    node.radio.heard.clear()
    node.pump.process_events(Instant(1004))
    assert len(node.pump.speech) < 5
    node.radio.takes = True
    node.pump.process_events(Instant(1030))
    node.echo(1031)
    assert any(isinstance(message, Hello) for message in node.radio.heard)
    assert node.pump.core.state.role.acting
    node.radio.heard.clear()
    node.pump.process_timeouts(Instant(1600))
    assert any(isinstance(message, Heartbeat) for message in node.radio.heard), "a lost heartbeat must not be waited for"


def test_events_that_nobody_handles_end_in_surrender() -> None:
    node = Node()
    for _ in range(MOST_EVENTS + 1):
        node.pump.post_event(BadMessage(NodeId(2), "x"))
    node.pump.process_events(Instant(1000))
    assert node.pump.broken is not None
    assert node.pump.broken.name == "events-bounded"
    assert {type(action) for action in node.begun} == {DropAddress, ReleaseLock, KillService}


class Deaf(Radio):
    """A ring whose `send` raises an unexpected exception."""

    def send(self, *said: object) -> bool:
        raise RuntimeError("no such thing")


def surrendered(node: Node) -> None:
    assert node.pump.broken is not None
    assert {type(action) for action in node.begun} == {DropAddress, ReleaseLock, KillService}
    assert node.pump.core.state.mode is Mode.BROKEN
    node.pump.process_timeouts(Instant(9000))
    assert node.pump.idle


def test_what_escapes_from_the_ring_ends_in_surrender() -> None:
    node = Node()
    node.pump.ring = Deaf()
    node.join(1000)
    surrendered(node)


def test_a_message_that_cannot_be_encoded_ends_in_surrender() -> None:
    node = Node()
    node.join(1000)
    node.echo(1001)
    for effect in node.effects.values():
        effect.begun.clear()
    node.pump.post_event(ChangeAsked(1, RevertTo(2**64)))
    node.pump.process_events(Instant(1002))
    surrendered(node)


def test_what_escapes_from_a_lane_or_a_teller_ends_in_surrender(monkeypatch: pytest.MonkeyPatch) -> None:
    node = Node()
    monkeypatch.setattr(node.listener, "log_note", lambda note: 1 / 0)
    node.join(1000)
    surrendered(node)


def test_what_fails_on_a_broken_node_is_reported_once(monkeypatch: pytest.MonkeyPatch) -> None:
    node = Node()
    monkeypatch.setattr(node.listener, "log_note", lambda note: 1 / 0)
    node.join(1000)
    monkeypatch.setattr(node.pump.core, "step", lambda event, now: [][0])
    node.pump.process_timeouts(Instant(1001))
    node.pump.process_timeouts(Instant(1002))
    assert [(place, trace.splitlines()[-1].split(":")[0]) for place, trace in node.pump.errors] == [
        ("broken-action", "ZeroDivisionError"),
        ("broken-step", "IndexError"),
    ]


def test_only_a_step_that_was_taken_counts() -> None:
    node = Node()
    node.pump.process_events(Instant(1000))
    assert node.pump.steps == 0
    node.pump.process_timeouts(Instant(1001))
    assert node.pump.steps == 1
    node.pump.post_event(Delivered(ME, None))  # type: ignore[arg-type]
    node.pump.process_events(Instant(1002))
    assert node.pump.steps == 1


def test_an_outcome_whose_reason_is_no_unicode_can_be_told() -> None:
    node = Node(Slow)
    node.join(1000)
    node.echo(1001)
    effect = node.effects["address"]
    effect.finishes[0](Outcome(Result.FAILED, "no device n\udce4me"))
    node.pump.process_events(Instant(1002))
    failed = [note for note in node.listener.notes if "no device" in str(note.fields)]
    assert {dict(note.fields)["why"] for note in failed} == {"no device n?me"}


def test_a_broken_invariant_lets_go_of_everything_and_decides_nothing_more(monkeypatch: pytest.MonkeyPatch) -> None:
    node = Node()
    node.join(1000)
    node.echo(1001)
    for effect in node.effects.values():
        effect.begun.clear()
    monkeypatch.setitem(invariants.STANDING, "never", lambda s, actions, now: "the world is flat")
    node.pump.post_event(TimePassed())
    node.pump.process_events(Instant(1002))
    assert node.pump.broken is not None
    assert node.pump.broken.name == "never"
    assert node.listener.notes[-1].code is NoteCode.BROKEN
    assert {type(action) for action in node.begun} == {DropAddress, ReleaseLock, KillService}
    assert node.pump.core.state.mode is Mode.BROKEN
    said, begun = len(node.radio.heard), len(node.begun)
    node.pump.post_event(RingChanged(RingId(12, ME), (ME,)))
    node.pump.post_event(LeaveAsked())
    node.pump.process_events(Instant(9000))
    assert (len(node.radio.heard), len(node.begun)) == (said, begun)
    assert node.pump.core.next_deadline() is None


def test_a_bug_in_the_decision_is_a_broken_invariant() -> None:
    node = Node()
    node.join(1000)
    node.echo(1001)
    for effect in node.effects.values():
        effect.begun.clear()
    node.pump.post_event(Delivered(ME, None))  # type: ignore[arg-type]
    node.pump.process_events(Instant(1002))
    assert node.pump.broken is not None
    assert node.pump.broken.name == "step-returns"
    assert {type(action) for action in node.begun} == {DropAddress, ReleaseLock, KillService}
    assert node.pump.core.state.mode is Mode.BROKEN


def test_a_hanging_effect_ends_at_the_lanes_deadline() -> None:
    node = Node(Slow)
    node.join(1000)
    node.echo(1001)
    assert [type(action).__name__ for action in node.begun] == ["HoldAddress"]
    deadline = 1001 + DEADLINES_MS["address"]
    now = 1001
    while (due := node.pump.next_deadline()) is not None and due <= deadline:
        now = max(due, now)
        node.pump.process_timeouts(Instant(now))
        node.echo(now)
    failed = [note for note in node.listener.notes if note.code is NoteCode.EFFECT_FAILED]
    assert dict(failed[0].fields)["result"] == "timed-out"


def test_leaving_alone() -> None:
    node = Node()
    node.pump.post_event(HoldingsFound())
    node.join(1000)
    node.echo(1001)
    node.pump.post_event(LeaveAsked())
    node.pump.process_events(Instant(1002))
    assert not node.listener.left
    node.echo(1003)
    assert node.listener.left


def test_the_ledger_is_written_as_soon_as_it_is_open() -> None:
    node = Node()
    node.join(1000)
    node.echo(1001)
    assert [record.version for record in node.written] == [node.pump.core.state.replica.version]
    assert node.pump.core.state.replica.stored == node.pump.core.state.replica.version


def test_a_neighbour_that_this_node_does_not_have_fails_and_is_asked_again() -> None:
    node = Node(lanes=("address", "lock", "service", "config"))
    node.join(1000)
    node.echo(1001)
    assert node.pump.core.state.role.acting
    assert node.pump.broken is None
    refused = [note for note in node.listener.notes if note.code is NoteCode.NOT_RECORDED]
    assert dict(refused[0].fields)["why"] == "this node cannot perform the action Record"
    node.pump.process_timeouts(Instant(5000))
    assert len([note for note in node.listener.notes if note.code is NoteCode.NOT_RECORDED]) == 2
    node.pump._dispatch_action(SuspendVm(Ticket(99), VmName("web"), Reason.LEAVING), Instant(5001))
    node.pump.process_events(Instant(5001))
    assert node.pump.lanes == {} or all(lane.idle for lane in node.pump.lanes.values())


def test_actions_begin_before_their_step_is_recorded() -> None:
    node, late = Node(), list[object]()
    node.pump.post_event(HoldingsFound())

    def follow(entry: Entry) -> None:
        late.extend(each for each in entry.actions if isinstance(each, HoldAddress) and each not in node.begun)

    with node.pump.journal.stream_steps_to(follow):
        node.join(0)
        node.echo(1)
    assert any(isinstance(each, HoldAddress) for each in node.begun)
    assert not late
