"""Writes events to the store in background threads, so that no decision waits for a disk or a server.

One thread writes every event to the local SQLite file. If PostgreSQL is configured, a second thread copies the events to
PostgreSQL and then deletes them from the file. If the daemon is killed between these steps, the next daemon copies the events
again, and PostgreSQL ignores the duplicates. So each event is stored once, and the events of a node keep their order.

Until an event is in the SQLite file, a copy is kept in tmpfs (effects/store/intake). If the daemon is killed, the next daemon
recovers the event from that copy.
"""

import errno
import itertools
import queue
import secrets
import threading
import time
from collections.abc import Callable
from contextlib import closing
from datetime import UTC, datetime
from functools import partial
from pathlib import Path
from typing import NamedTuple, Protocol

from corolistener.effects.store.connection import Row
from corolistener.effects.store.database import Database
from corolistener.effects.store.intake import NOWHERE, Intake, Queued
from corolistener.effects.store.record import Limits, Place, Record, escape_for_database
from corolistener.host import files

MOST = 10_000
"""Maximum number of events that can wait in memory until they are written to disk."""
BATCH = 500
IDLE_S = 30.0
"""After this time without an event, the file is closed. That ends the process that has it open (sqlite_process)."""
AGAIN_S = 2.0
"""Retry interval after a failed database write. Also the interval between connections to a remote database."""


class Say(Protocol):
    """A callback that writes a log entry. The callback may call `Recorder.queue_event`."""

    def __call__(self, code: str, **fields: object) -> None: ...


class Origin(NamedTuple):
    """Identifies the source of events: the node id and the boot id."""

    node: int
    boot: str


class Recorder:
    """Records events during the whole life of a daemon.

    Any thread may call `queue_event`, even before `start`. `queue_event` never waits for a disk. `intake` is the optional path
    of the file that preserves queued events if the daemon is killed (effects/store/intake).
    """

    def __init__(self, place: Place, limits: Limits, origin: Origin, say: Say, intake: Path | None = None) -> None:
        self._place = place
        self._limits = limits
        self._origin = origin
        self._say = say
        self._process = secrets.token_hex(8)
        self._numbers = itertools.count(1)
        self._waiting: queue.SimpleQueue[tuple[Queued, slice] | None] = queue.SimpleQueue()
        self._taken: list[tuple[Queued, slice] | None] = []
        self._born_ns = time.monotonic_ns()
        self._adding = threading.Lock()
        self._refused = itertools.count()
        self._deleted = 0
        self._closing = threading.Event()
        self._arrived = threading.Event()
        self._writer = threading.Thread(target=self._write_local_until_closed, name="store", daemon=True)
        self._mover = threading.Thread(target=self._move_to_remote_until_closed, name="store-remote", daemon=True)
        self._intake: Intake | None = None
        self._unprotected = ""
        if intake is not None:
            try:
                self._intake = Intake(intake)
            except OSError as error:
                self._unprotected = files.describe_error(error, intake) if error.errno != errno.EINVAL else ""
        while self._intake is not None and self._intake.left:
            self._waiting.put(self._intake.left.pop(0))

    def queue_event(self, record: Record) -> None:
        """Queue an event. If the queue is full (MOST), drop the event. A later log entry reports the number of lost events."""
        if self._waiting.qsize() < MOST:
            with self._adding:  # the lock ensures that events are queued in the order of their numbers
                event = Queued(self._born_ns, self._process, next(self._numbers), record)
                self._waiting.put((event, self._intake.append_event(event) if self._intake is not None else NOWHERE))
        else:
            next(self._refused)

    def start(self) -> None:
        if self._unprotected:
            self._say("events-unprotected", why=self._unprotected)
        self._writer.start()

    def close(self, limit_s: float) -> None:
        """Flush the queue, for at most `limit_s`. Events that did not reach the remote database stay in the local file."""
        end = time.monotonic() + limit_s
        if self._writer.ident is None:
            self.start()
        self._closing.set()
        self._waiting.put(None)  # wakes the thread
        self._writer.join(limit_s)
        if (left := len(self._taken) + self._waiting.qsize() - 1) > 0:  # minus 1 for the None that wakes the thread
            self._say("events-lost", events=left, why="the daemon is exiting; they may still be stored after a restart")
        self._arrived.set()
        if self._mover.ident is not None:
            self._mover.join(max(0.0, end - time.monotonic()))

    # The following methods run in the thread that writes the local file.

    def _write_local_until_closed(self) -> None:
        local = _Attempts(self._place.local, self._limits, self._say, bool(self._place.remote))
        told = 0
        while not (self._closing.is_set() and self._waiting.empty()):
            self._take_batch(local)
            rows = [self._event_to_row(each[0]) for each in self._taken if each is not None]
            while rows and not local.try_and_log(partial(self._insert_locally, rows)):
                if self._closing.is_set():
                    return
                self._closing.wait(AGAIN_S)
            for each in self._taken:
                if each is not None and self._intake is not None:
                    self._intake.erase_event(each[1])
            self._taken = []
            if lost := next(self._refused) - told:
                self._say("events-lost", events=lost, why=f"{MOST} events waited for the disk")
            told += lost + 1  # reading the counter with `next` has also incremented it
            if self._place.remote and self._mover.ident is None:
                self._mover.start()
            self._arrived.set()
        local.try_and_log(Database.close)

    def _take_batch(self, local: "_Attempts") -> None:
        """Wait for an event, then take up to BATCH events from the queue."""
        try:
            self._taken = [self._waiting.get(timeout=IDLE_S)]
        except queue.Empty:
            local.try_and_log(Database.close)
            self._taken = [self._waiting.get()]
        while len(self._taken) < BATCH and not self._waiting.empty():
            self._taken.append(self._waiting.get())

    def _event_to_row(self, event: Queued) -> Row:
        record = event.record
        vm = next((value for name, value in record.fields if name == "vm"), "")
        return {
            "process": event.process,
            "number": event.number,
            "time": datetime.fromtimestamp(record.moment.wall, UTC),
            "boot": self._origin.boot,
            "boot_ms": record.moment.boot_ms,
            "ring": record.ring,
            "node": self._origin.node,
            "severity": record.severity,
            "code": record.code,
            "fields": dict(record.fields),
            "vm": escape_for_database(vm) or None,
            "nodes": f",{','.join(record.nodes)}," if record.nodes else None,
        }

    def _insert_locally(self, rows: list[Row], local: Database) -> None:
        self._deleted += local.insert_and_trim(rows)

    # The following methods run in the thread that moves events to the remote database.

    def _move_to_remote_until_closed(self) -> None:
        remote = _Attempts(self._place.remote, self._limits, self._say)
        told = 0
        complete = False
        while not complete:
            self._arrived.wait()
            self._arrived.clear()
            complete = not self._writer.is_alive()
            if not remote.try_and_log(self._move_all_events):
                self._arrived.set()
            elif lost := self._deleted - told:
                self._say("events-lost", events=lost, why="too many events waited for the remote database")
                told += lost
            self._closing.wait(AGAIN_S)

    def _move_all_events(self, remote: Database) -> None:
        """Move all local events to the remote database. Each call connects again, because an idle connection could be dead."""
        with closing(Database(self._place.local, self._limits)) as local, closing(remote):
            while rows := local.oldest_events(BATCH):
                last = rows[-1]["id"]
                for row in rows:
                    del row["id"]
                remote.insert_and_trim(rows)
                local.delete_events_up_to(last)


class _Attempts:
    """Runs operations on one database. Logs the first failure, and the first success after failures."""

    def __init__(self, place: str, limits: Limits, say: Say, spool: bool = False) -> None:
        self._database = Database(place, limits, spool)
        self._say = say
        self._why = ""

    def try_and_log(self, work: Callable[[Database], None]) -> bool:
        """Run `work` on the database, and return whether it has succeeded."""
        try:
            work(self._database)
        except Exception as error:  # noqa: BLE001 - the thread must survive any error, and log it
            if str(error) != self._why:
                self._why = str(error)
                self._say("events-not-stored", why=self._why)
            return False
        if self._why:
            self._why = ""
            self._say("events-stored-again")
        return True
