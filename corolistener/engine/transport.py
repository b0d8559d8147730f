"""Sends and receives one node's messages. Splits long messages, limits the bytes in flight, and sends heartbeats first.

corosync accepts messages of any length, but a long message delays the messages of all other nodes. Also, if the path MTU has
decreased, a large packet never arrives and blocks the whole ring. So each node has at most one small packet in flight. A node
sends its next frame only after the ring has delivered the previous frame back to the node. Messages keep their order. Only
heartbeats skip the queue, because they do not depend on earlier messages.

A message is delivered only when all its parts have arrived. A daemon that joins the group in the middle of a message has missed
the earlier parts. So whenever a daemon may have joined, all members discard incomplete messages, and the senders resend them
from the first part. As a result, all members receive the messages in the same order.

Safety rule 5, heartbeats come first: No message of the core is lost, and no heartbeat waits behind long messages. Otherwise a
healthy node would lose its lease.

A node is not declared absent while its parts arrive, because its Hello may be queued behind them. A message that cannot be
encoded breaks the node (safety rule 10).
"""

from collections import deque
from collections.abc import Callable
from dataclasses import dataclass, field
from typing import NamedTuple

from corolistener.core.protocol.events import BadMessage, CorosyncLost, Delivered, Event, GroupChanged, RingChanged, Speaking
from corolistener.core.protocol.messages import Heartbeat, Hello, Message
from corolistener.errors import PeerError
from corolistener.ids import Instant, NodeId
from corolistener.wire import parts
from corolistener.wire import ring as wire
from corolistener.wire.parts import SHORT_MOST, Part

COST = 180
"""Bytes that corosync adds to each message in a packet, mostly the name of the group."""
BULK_MOST = SHORT_MOST + COST
"""Maximum number of bytes that this node has in flight, not counting its heartbeat."""
PACKET_MOST = BULK_MOST + 290
"""Maximum number of bytes that this node has in flight, including its heartbeat. An encrypted packet with this payload fits a
path MTU of 1000 bytes. The largest payload that fits was measured as 830 bytes."""
JOIN_WAIT_MS = 500
"""Maximum ms that a long message waits for the first heartbeat, Hello or part of a daemon that has joined.

The wait shapes the timing after every join, on which stories rely."""
TOLD_EVERY = 8
"""While a long message is arriving, the core gets a `Speaking` event after every TOLD_EVERY parts."""
ASK_AGAIN_MS = 20


@dataclass(frozen=True, slots=True)
class Piece:
    """Event: a part of a long message was delivered. The pump handles this event and does not pass it to the core."""

    sender: NodeId
    part: Part
    pid: int = 0


Heard = Event | Piece
Decode = Callable[[bytes, NodeId], Message | Part]


def decode_delivery(sender: NodeId, data: bytes, pid: int = 0, decode: Decode = wire.decode) -> Delivered | BadMessage | Piece:
    """Decode the bytes that the ring delivered from process `pid` of node `sender`."""
    try:
        found = decode(data, sender)
        return Piece(sender, found, pid) if isinstance(found, Part) else Delivered(sender, found, pid)
    except PeerError as error:
        return BadMessage(sender, error.why, pid)


class Frame(NamedTuple):
    """The bytes for one call of `Ring.send`. `message` is the whole message if this frame is its last part, otherwise None."""

    data: bytes
    message: Message | None


@dataclass(slots=True)
class Long:
    """A long message that is being sent in parts.

    Sending is complete when the last part has been delivered back to this node. Until then, a membership change can restart the
    message from its first part.
    """

    message: Message
    frames: deque[bytes]
    total: int
    back: int = 0


@dataclass(slots=True)
class Parts:
    """The parts of a long message that have arrived so far."""

    number: int
    chunks: list[bytes] = field(default_factory=list)


class Speech:
    """Sends and receives the messages of one node.

    - `pid`: the id of this process; 0 if no other process on this node sends to the group.
    - `decode`: `wire.decode`. The simulator passes a caching version, because many of its nodes receive the same bytes.
    """

    def __init__(self, me: NodeId, pid: int = 0, decode: Decode = wire.decode) -> None:
        self.me = me
        self.pid = pid
        self.decode = decode
        self.waiting: deque[tuple[Message, bytes]] = deque()
        self.beat: Frame | None = None
        self.long: Long | None = None
        self.on_their_way: deque[tuple[int, bool]] = deque()
        """For each frame in flight: its size in bytes with overhead, and whether it is a heartbeat."""
        self.number = 0
        self.silent_joiners: dict[NodeId, Instant] = {}
        """The members that have sent nothing yet, each with the time at which it was first seen in the group."""
        self.partial: dict[tuple[NodeId, int], Parts] = {}
        """Incomplete messages, keyed by node and process id. The process id is needed because another process on the sender's
        node can send a message between two parts from the daemon."""
        self.joined = False
        """True if this process has joined the CPG group."""
        self.hides = False
        """True while messages are encoded so that older daemons cannot use them (`wire.hide`)."""
        self.hides_heartbeats = False
        """True while heartbeats are encoded so, even without `hides`."""

    # Sending

    def queue_message(self, message: Message) -> None:
        """Queue a message. Raises the errors of wire.encode if the message cannot be encoded."""
        data = self._encode(message)
        if isinstance(message, Heartbeat):
            self.beat = Frame(data, message)
        else:
            self.waiting.append((message, data))

    def _encode(self, message: Message) -> bytes:
        hidden = self.hides or (self.hides_heartbeats and isinstance(message, Heartbeat))
        return wire.hide(message) if hidden else wire.encode(message)

    def __len__(self) -> int:
        """The number of waiting messages."""
        return len(self.waiting) + (self.long is not None) + (self.beat is not None)

    def drop_outgoing(self) -> None:
        """Drop all waiting messages. Stop tracking the frames in flight, because they may never be delivered back."""
        self.waiting.clear()
        self.on_their_way.clear()
        self.beat = self.long = None

    def next_frame(self, now: Instant) -> Frame | None:
        """Return the frame to send now, or None. The same frame is returned until `on_frame_sent` is called with it."""
        if self.silent_joiners:  # drop expired entries first, or `delayed_until` could return a time in the past
            joiners = self.silent_joiners.items()
            self.silent_joiners = {node: since for node, since in joiners if now < since + JOIN_WAIT_MS}
        if self.beat is not None:
            # The limit on bytes in flight leaves room for one heartbeat. So a heartbeat is delayed only if both an older
            # heartbeat and another frame are still in flight, which can happen after a ring change.
            return self._frame_if_it_fits(self.beat, PACKET_MOST)
        if self.long is None and self.waiting and not self._prepare_first_message():
            return None
        if self.long is not None:
            frames = self.long.frames
            return self._frame_if_it_fits(Frame(frames[0], self.long.message if len(frames) == 1 else None)) if frames else None
        return self._frame_if_it_fits(Frame(self.waiting[0][1], self.waiting[0][0])) if self.waiting else None

    def _frame_if_it_fits(self, frame: Frame, most: int = BULK_MOST) -> Frame | None:
        costs = len(frame.data) + COST
        together = costs + sum(cost for cost, _ in self.on_their_way)
        bulk = costs + sum(cost for cost, beat in self.on_their_way if not beat)
        return frame if not self.on_their_way or (together <= PACKET_MOST and bulk <= most) else None

    def _prepare_first_message(self) -> bool:
        """Return whether the first waiting message can be sent now. A long message is split into parts."""
        message, data = self.waiting[0]
        if len(data) <= SHORT_MOST:
            return True
        if self.silent_joiners:
            return False
        self.waiting.popleft()
        self._split_into_parts(message, data)
        return True

    def _split_into_parts(self, message: Message, data: bytes) -> None:
        self.number += 1
        frames = parts.compress_and_split(data, self.number, wire.PART_HEAD)
        self.long = Long(message, deque(frames), len(frames))

    def on_frame_sent(self, frame: Frame) -> None:
        """Record that the ring has accepted this frame."""
        self.on_their_way.append((len(frame.data) + COST, frame is self.beat))
        if frame is self.beat:
            self.beat = None
            return
        if self.long is not None:
            self.long.frames.popleft()
        else:
            self.waiting.popleft()

    @property
    def delayed_until(self) -> Instant | None:
        """Return the time until which the next long message is delayed, or None if no message is delayed.

        A long message is delayed while a new daemon has sent nothing (JOIN_WAIT_MS).
        """
        if not self.silent_joiners or self.long is not None or not self.waiting or len(self.waiting[0][1]) <= SHORT_MOST:
            return None
        return Instant(max(self.silent_joiners.values()) + JOIN_WAIT_MS)

    # Receiving

    def receive(self, event: Heard, now: Instant) -> Event | None:
        """Process a received event or part. Return the event to pass to the core, or None if there is nothing to pass on."""
        match event:
            case Piece(sender, part, pid):
                return self._on_part(sender, part, pid)
            case Delivered(sender, message, pid):
                if isinstance(message, Heartbeat | Hello):
                    self.silent_joiners.pop(sender, None)
                if self._is_own_process(sender, pid):
                    self._on_own_frame_delivered()
            case GroupChanged():
                self._on_group_changed(event, now)
            case RingChanged():
                self._restart_long_messages()
            case CorosyncLost():
                self.drop_outgoing()
                self.partial.clear()
                self.joined = False
            case _:
                pass
        return event

    def _is_own_process(self, sender: NodeId, pid: int) -> bool:
        """Return whether a message came from this process, not from another process of this node."""
        return sender == self.me and (not pid or not self.pid or pid == self.pid)

    def _on_own_frame_delivered(self) -> None:
        """Stop tracking the oldest frame in flight, because it has been delivered back to this node.

        This method is not called for undecodable messages, because those come from another program.
        """
        if self.on_their_way:
            self.on_their_way.popleft()

    def _on_part(self, sender: NodeId, part: Part, pid: int) -> Event | None:
        self.silent_joiners.pop(sender, None)
        if self._is_own_process(sender, pid):
            self._on_own_frame_delivered()
            if self.long is not None and part.number == self.number:
                self.long.back += 1
                if part.last:
                    self.long = None
        heard = self.partial.get((sender, pid))
        if part.at == 0:
            heard = self.partial[sender, pid] = Parts(part.number)
        if heard is None or heard.number != part.number or part.at != len(heard.chunks):
            return None  # a daemon has joined in the middle of this message, so the sender will resend all parts
        heard.chunks.append(part.data)
        if not part.last:
            return Speaking(sender, pid) if part.at % TOLD_EVERY == TOLD_EVERY - 1 else None
        del self.partial[sender, pid]
        return self._decode_reassembled(sender, heard, pid)

    def _decode_reassembled(self, sender: NodeId, heard: Parts, pid: int) -> Event:
        try:
            message = self.decode(parts.reassemble(heard.chunks, sender), sender)
        except PeerError as error:
            return BadMessage(sender, error.why, pid)
        if isinstance(message, Part):
            return BadMessage(sender, "a reassembled message is itself a message part", pid)
        return Delivered(sender, message, pid)

    def _on_group_changed(self, event: GroupChanged, now: Instant) -> None:
        self._forget_departed(event)
        known = bool(self.pid and event.processes)
        # If this process is already in the group, the join comes from another process on this node.
        joins = self.me in event.joined and not (known and self.joined)
        self.joined = (self.me, self.pid) in event.processes if known else self.me in event.members
        if joins:  # this process was not in the group before, so its earlier messages reach no member
            self.drop_outgoing()
        for node in event.members if joins else event.joined:
            if node != self.me:
                self.silent_joiners[node] = now
        if event.joined:
            self._restart_long_messages()

    def _forget_departed(self, event: GroupChanged) -> None:
        """Drop the incomplete messages of processes that left the group, and stop waiting for nodes that left."""
        there = event.processes or tuple((node, 0) for node in event.members)
        self.partial = {each: heard for each, heard in self.partial.items() if each in there}
        for node, _ in event.left:
            if node not in event.members:
                self.silent_joiners.pop(node, None)

    def _restart_long_messages(self) -> None:
        """Discard partly received messages and restart the long message being sent: a new daemon may have missed some parts.

        A single-part message in flight is not restarted, because all members will receive the whole message.
        """
        self.partial.clear()
        if self.long is not None and (self.long.frames or self.long.back):
            message = self.long.message
            self.long = None
            self.waiting.appendleft((message, self._encode(message)))
