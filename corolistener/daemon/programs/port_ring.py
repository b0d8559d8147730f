"""Sends port messages and barriers over a separate CPG group, with its own corosync connection and time budget.

Client data travels on the same ring as heartbeats and must not delay them. So only a small amount of client data is in flight
at any time, and the rest is queued in this module.
"""

import asyncio
import contextlib
import os
from collections import deque
from collections.abc import Callable
from functools import partial
from typing import NamedTuple

from corolistener.core.status.public_state import Outlook
from corolistener.corosync import cpg
from corolistener.corosync.errors import CsError
from corolistener.daemon.control.time_slices import Turns
from corolistener.daemon.process.waiting import StepCallbacks, wait_until
from corolistener.daemon.programs.port_table import Outcome, PortTable
from corolistener.daemon.ring import side_group
from corolistener.daemon.ring.sender import Sender
from corolistener.errors import RequestRefused
from corolistener.host.threads import run_in_thread
from corolistener.wire import ports
from corolistener.wire.ports import Item, Messages, Packet, Reached, Withdrawn

SHARE = 0.2
"""Maximum fraction of the event loop's time for packets and events."""
WINDOW = 384 * 1024
"""Maximum bytes of client data in flight, summed over all members. The limit bounds the time that a heartbeat is queued behind
client data. Each member may always send one message, even if that exceeds the limit."""
PACKET = 64 * 1024
ENTRY_COST = 256
"""Overhead in bytes that is counted for each queue entry, so that empty messages also count toward the limits."""
AGAIN_S = 0.2
KNOWN_S = 3.0
TAKEOVER_S = 0.01
"""Seconds for which client traffic pauses after a membership change, so that a takeover is not delayed."""


def no_corosync_error() -> RequestRefused:
    """Return the error that a request gets while this node is not in a ring."""
    return RequestRefused("no-corosync", "this node is not in a ring; `corolistener status` shows why")


def disallowed_error() -> RequestRefused:
    """Return the error that a request gets while this node is quarantined (disallowed)."""
    return RequestRefused("disallowed", "this node is disallowed; try again after the next STATECHANGE")


class Entry(NamedTuple):
    """An entry in the send queue.

    - `content`: either an item to send, or the list of this node's bound ports (one byte per port).
    - `done`: is called with None after delivery, or with a RequestRefused on failure.
    """

    content: Item | bytes
    done: Callable[[RequestRefused | None], None] = lambda refusal: None
    size: int = ENTRY_COST


class PortRing:
    """Sends and receives the packets for ports and barriers.

    - `outlook`: returns the current cluster state as local programs see it.
    - `say`: writes to the log.
    - `on_outcome`: callbacks that receive each `Outcome` that results from a packet or from a change of the CPG group.
    """

    def __init__(self, me: int, outlook: Callable[[], Outlook], say: Callable[..., None]) -> None:
        self.me = me
        self.outlook = outlook
        self._say = say
        self.table = PortTable(me)
        self.turns = Turns(SHARE)
        self.on_outcome: list[Callable[[Outcome], None]] = []
        self._handle: cpg.Cpg | None = None
        self._sender: Sender | None = None
        self._wanted = asyncio.Event()
        self._lost = asyncio.Event()
        self._unsent: deque[Entry] = deque()
        self._in_flight: deque[list[Entry]] = deque()
        self._unsent_bytes = self._in_flight_bytes = 0
        self._received: deque[cpg.Value] = deque()
        self._due: deque[Callable[[], None]] = deque()
        self._waiters: StepCallbacks = []
        """Callbacks that wake the requests waiting in await_settled_outlook(). They run when the cluster state or the port
        table changes."""
        self._ports = b""
        self._announced: tuple[int, bool] | None = None
        self._told_bad = False

    def queue_for_sending(self, entry: Entry) -> None:
        """Append an entry to the send queue."""
        self._unsent.append(entry)
        self._unsent_bytes += entry.size
        self.turns.schedule(self._send_next_packet)

    def schedule_callback(self, work: Callable[[], None]) -> None:
        """Schedule `work` to run after all earlier outcomes have been handled.

        Each callback gets its own time slice, because sending one event to a thousand subscribers takes a whole slice.
        """
        self._due.append(work)
        self.turns.schedule(self._process_next_received)

    def on_cluster_changed(self, outlook: Outlook) -> None:
        """Handle a change of the cluster state: connect or disconnect, and pause client traffic for TAKEOVER_S."""
        self._wake_waiters()
        if outlook.connected:
            self._wanted.set()
        else:
            self._wanted.clear()
            self._lost.set()
        self.turns.pause(TAKEOVER_S)
        self.turns.schedule(self._send_next_packet)

    async def await_settled_outlook(self) -> Outlook:
        """Wait up to KNOWN_S seconds for all daemons to report their ports, then return the cluster state.

        Raises RequestRefused if this node is not in a ring.
        """
        await wait_until(self._waiters, self._have_all_reported_ports, KNOWN_S)
        outlook = self.outlook()
        if not outlook.ring:
            raise no_corosync_error()
        return outlook

    def _have_all_reported_ports(self) -> bool:
        outlook = self.outlook()
        return outlook.settled and self.table.ports.keys() >= set(outlook.present)

    def _wake_waiters(self) -> None:
        for callback in self._waiters:
            callback()

    async def keep_connected(self) -> None:
        """Keep this node in the CPG group for ports as long as it is in the daemons' CPG group. Runs until cancelled."""
        while True:
            await self._wanted.wait()
            self._lost = asyncio.Event()
            with contextlib.suppress(CsError):  # daemon/ring/membership logs the loss of corosync
                await self._serve_until_lost(await run_in_thread(partial(side_group.connect_and_join, ports.GROUP)))
            await asyncio.sleep(AGAIN_S)

    async def _serve_until_lost(self, handle: cpg.Cpg) -> None:
        loop = asyncio.get_running_loop()
        lost = self._lost

        def on_sender_failed(error: Exception) -> None:
            with contextlib.suppress(RuntimeError):  # the event loop is already closed
                loop.call_soon_threadsafe(lost.set)

        sender = Sender(handle.mcast, on_sender_failed)
        sender.start()
        # Give the sender thread the event loop's priority, so that the sender is not preempted while it holds the GIL.
        with contextlib.suppress(OSError):
            os.sched_setscheduler(sender.native_id or 0, os.sched_getscheduler(0), os.sched_getparam(0))
        self._handle = handle
        self._sender = sender
        self.turns.schedule(self._process_next_received)
        try:
            await lost.wait()
        finally:
            loop.remove_reader(handle.fileno())
            self._handle = self._sender = None
        self._received.clear()
        self._schedule_outcomes(self.table.apply_group_change((), False))
        self.table = PortTable(self.me)
        while self._in_flight:
            self._finish_oldest_packet(no_corosync_error())
        await run_in_thread(sender.stop)
        await run_in_thread(handle.close)

    # Sending to the ring

    def _send_next_packet(self) -> None:
        """Send one packet if the send window has room. Sends nothing until it is known whether this node is quarantined."""
        outlook = self.outlook()
        if not outlook.connected:
            for entry in self._dequeue_for_packet(PACKET):
                entry.done(no_corosync_error())
        elif self._sender is None or not outlook.settled or outlook.ring != self.table.ring:
            return
        else:
            state = outlook.ring, self.me not in outlook.disallowed
            room = WINDOW // max(3, len(self.table.members)) - self._in_flight_bytes
            if self._in_flight and (self._unsent_bytes < PACKET or room < max(PACKET, self._unsent[0].size)):
                return  # as in Nagle's algorithm, send only full packets while another packet is in flight
            if self._unsent or state != self._announced:
                self._announced = state
                self._multicast_packet(self._sender, *state, self._dequeue_for_packet(min(room, PACKET)))
        if self._unsent:
            self.turns.schedule(self._send_next_packet)

    def _dequeue_for_packet(self, room: int) -> list[Entry]:
        """Dequeue and return the entries for one packet.

        A change of the bound ports always starts a new packet, because receivers apply a packet's port list before its items.
        """
        taken: list[Entry] = []
        while self._unsent:
            entry = self._unsent[0]
            if taken and (entry.size > room or isinstance(entry.content, bytes)):
                break
            if isinstance(entry.content, bytes):
                self._ports = entry.content
            room -= entry.size
            self._unsent_bytes -= entry.size
            taken.append(self._unsent.popleft())
        return taken

    def _multicast_packet(self, sender: Sender, ring: int, allowed: bool, entries: list[Entry]) -> None:
        sent = [Entry(self._ports)]
        items: list[Item] = []
        for entry in entries:
            if not allowed and isinstance(entry.content, Messages | Reached):
                entry.done(disallowed_error())
                continue
            sent.append(entry)
            match items[-1] if items else None, entry.content:
                case Messages() as last, Messages() as new if (last.port, last.to, last.uid) == (new.port, new.to, new.uid):
                    last.data += new.data
                case _, (Messages() | Reached() | Withdrawn()) as item:
                    items.append(item)
                case _:
                    pass
        self._in_flight.append(sent)
        self._in_flight_bytes += sum(entry.size for entry in sent)
        if not sender.try_enqueue(ports.encode(Packet(ring, allowed, self._ports, items))):
            self._lost.set()

    def _finish_oldest_packet(self, refusal: RequestRefused | None) -> None:
        """Mark the oldest packet in flight as finished.

        The clients that sent the packet's messages are notified only after the local listeners have received these messages.
        """
        entries = self._in_flight.popleft()
        self._in_flight_bytes -= sum(entry.size for entry in entries)

        def notify_senders() -> None:
            for entry in entries:
                entry.done(refusal)

        self.schedule_callback(notify_senders)
        self.turns.schedule(self._send_next_packet)

    # Receiving from the ring

    def _on_readable(self, descriptor: int) -> None:
        asyncio.get_running_loop().remove_reader(descriptor)
        self.turns.schedule(self._process_next_received)

    def _process_next_received(self) -> None:
        """Process one received item, or run one pending callback.

        New data is read from corosync only after all earlier data has been passed to the clients.
        """
        if not self._due and not self._received and not self._read_from_corosync():
            return
        self.turns.schedule(self._process_next_received)
        if not self._due:
            self._apply_cpg_event(self._received.popleft())
        if self._due:
            self._due.popleft()()

    def _read_from_corosync(self) -> bool:
        if self._handle is None:
            return False
        try:
            self._received.extend(self._handle.dispatch())
        except CsError:
            self._lost.set()
            return False
        if not self._received:
            asyncio.get_running_loop().add_reader(self._handle.fileno(), self._on_readable, self._handle.fileno())
        return bool(self._received)

    def _apply_cpg_event(self, value: cpg.Value) -> None:
        match value:
            case cpg.Delivered(_, node, pid, data):
                if (packet := ports.decode(data)) is not None:
                    self._schedule_outcomes(self.table.apply_packet(node, packet))
                elif not self._told_bad:
                    self._told_bad = True
                    self._say("ports-bad-packet", node=node, pid=pid)
                if (node, pid) == (self.me, os.getpid()) and self._in_flight:
                    self._finish_oldest_packet(None)
                return
            case cpg.GroupChanged(_, members, _, joined):
                self._schedule_outcomes(self.table.apply_group_change({each.node for each in members}, bool(joined)))
            case cpg.RingChanged(ring, _):
                self.table.ring = ring.seq
        self._announced = None
        self._told_bad = False
        self.turns.pause(TAKEOVER_S)
        self.turns.schedule(self._send_next_packet)

    def _schedule_outcomes(self, outcomes: list[Outcome]) -> None:
        self._wake_waiters()
        for outcome in outcomes:
            self.schedule_callback(partial(self._run_outcome_callbacks, outcome))

    def _run_outcome_callbacks(self, outcome: Outcome) -> None:
        for callback in self.on_outcome:
            callback(outcome)
