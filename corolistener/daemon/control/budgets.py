"""Limits the resources of clients: connections, event loop time, memory and log lines (safety rule 6).

There are three classes of clients. Each class has its own budget, so one class cannot starve another.

Safety rule 6, clients wait: Clients do not delay decisions. The lease holds only while the event loop runs in time, so a client
that has used up its budget waits.

Root's commands and libvirt's hook use the admin socket, and never wait behind a reader. That socket has no budget of time, so
it offers no events or ports. asyncio's transports are not used, because they copy outside any budget: 2,000 of them can hold
600 MB. A second process for clients would need a copy of the core's state, and supervision.
"""

import json
import time
from collections import Counter
from collections.abc import Awaitable, Callable
from typing import Any, NamedTuple, Protocol

from corolistener.daemon.control.time_slices import Turns
from corolistener.wire.control.frames import CLIENT_MOST, MOST

Frame = dict[str, Any]
MIB = 1 << 20


class Limits(NamedTuple):
    """The limits of one class of clients."""

    places: int
    """Maximum number of connections."""
    places_each: int
    """Maximum number of connections of one user."""
    share: float
    """Maximum fraction of the event loop's time."""
    frame: int
    """Maximum size of one request in bytes."""
    unread: int
    """Maximum number of unsent bytes for one client."""
    held: int
    """Maximum total bytes in the buffers of all clients. An answer that is queued for several clients is counted only once."""
    evicts: bool = False
    """Whether an idle connection is closed to make room for a new connection when the connection limit is reached."""


ADMINS = Limits(128, 128, 1.0, MOST, 32 * MIB, 128 * MIB)
"""The limits for root on the admin socket: the command line and libvirt's hook."""
PROGRAMS = Limits(2048, 2048, 0.25, CLIENT_MOST, 32 * MIB, 64 * MIB)
"""The limits for root on the client socket."""
READERS = Limits(2048, 1280, 0.1, CLIENT_MOST, 8 * MIB, 16 * MIB, evicts=True)
"""The limits for unprivileged users."""
PIECE_COST = 200
"""Memory overhead in bytes of each piece of data in an output queue."""
NOTE_S = 10.0
"""Minimum seconds between two log lines with the same code, for each class of clients. Suppressed lines are counted, and the
next line shows the count."""
SNAPSHOT_S = 1.0
SNAPSHOTS_MOST = 32


class Client(Protocol):
    """The interface that a budget needs from a connection (daemon/control/connection)."""

    uid: int

    @property
    def busy(self) -> bool: ...

    def disconnect_slow_reader(self) -> None: ...

    def disconnect(self) -> None: ...


class Budget:
    """Tracks the connections of one class of clients, and enforces the limits of that class.

    - `note`: a callback that writes to the log.
    - `held`: the total number of bytes in the buffers of these connections.
    """

    def __init__(self, limits: Limits, note: Callable[[str, dict[str, str]], None]) -> None:
        self.limits = limits
        self._note = note
        self.turns = Turns(limits.share)
        self.held = 0
        self._here: dict[Client, None] = {}
        """All clients, with the least recently active client first."""
        self._behind: dict[Client, None] = {}
        """The clients that have buffered data, with the least recently active client first."""
        self._users: Counter[int] = Counter()
        self._sharers: Counter[int] = Counter()
        """Reference counts: maps the id() of each unsent bytes object to the number of output queues that contain the
        object."""
        self._told: dict[str, tuple[float, int]] = {}
        """For each log code: the time of its last log line, and how often the code has occurred since then."""

    def log_rate_limited(self, code: str, fields: dict[str, str]) -> None:
        """Write to the log, at most once every NOTE_S seconds for each code."""
        last, times = self._told.get(code, (None, 0))
        now = time.monotonic()
        if last is not None and now < last + NOTE_S:
            self._told[code] = last, times + 1
            return
        self._told[code] = now, 0
        self._note(code, {**fields, "times": str(times + 1)} if times else fields)

    def try_admit_client(self, client: Client) -> bool:
        """Add a client. Return False if the connection limit is reached and no idle client can be evicted."""
        own_full = self._users[client.uid] >= self.limits.places_each
        if own_full or len(self._here) >= self.limits.places:
            among = (other for other in self._here if not own_full or other.uid == client.uid)
            idle = next((other for other in among if not other.busy), None) if self.limits.evicts else None
            self.log_rate_limited("control-full", {"uid": str(client.uid), "connections": str(len(self._here))})
            if idle is None:
                return False
            idle.disconnect()
        self._here[client] = None
        self._users[client.uid] += 1
        return True

    def remove_client(self, client: Client) -> None:
        """Remove a client whose connection has ended."""
        del self._here[client]
        self._behind.pop(client, None)
        self._users[client.uid] -= 1

    def mark_active(self, client: Client) -> None:
        """Mark a client as recently active: it has sent a complete frame, or has read from its socket."""
        for order in (self._here, self._behind):
            if client in order:
                order[client] = order.pop(client)

    def count_queued_bytes(self, data: bytes, sign: int) -> None:
        """Update the memory usage after `data` was added to an output queue (`sign` is 1) or removed (`sign` is -1)."""
        before = self._sharers.pop(id(data), 0)
        if after := before + sign:
            self._sharers[id(data)] = after
        self.held += sign * (PIECE_COST + (0 if before and after else len(data)))

    def enforce_memory_limit(self, client: Client, behind: bool) -> None:
        """Record whether a client has buffered data. While all buffers together exceed the limit, drop the slowest client."""
        if behind:
            self._behind[client] = None
        else:
            self._behind.pop(client, None)
        while self.held > self.limits.held and self._behind:
            next(iter(self._behind)).disconnect_slow_reader()

    def close(self) -> None:
        """Close all connections."""
        for client in list(self._here):
            client.disconnect()
        self.turns.close()


class Snapshots:
    """Caches answers as JSON for SNAPSHOT_S."""

    def __init__(self) -> None:
        self._kept: dict[tuple[str, str], tuple[float, bytes]] = {}

    async def get_or_compute(self, verb: str, args: Frame, make: Callable[[], Awaitable[bytes]]) -> bytes:
        """Return the result of `make`, from the cache if possible. Exceptions from `make` reach the caller."""
        key = (verb, json.dumps(args, sort_keys=True))
        now = time.monotonic()
        self._kept = {each: kept for each, kept in self._kept.items() if now < kept[0] + SNAPSHOT_S}
        if key in self._kept:
            return self._kept[key][1]
        text = await make()
        while len(self._kept) >= SNAPSHOTS_MOST:
            del self._kept[next(iter(self._kept))]
        self._kept[key] = now, text
        return text
