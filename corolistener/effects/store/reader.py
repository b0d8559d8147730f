"""Read-only access to the events in an SQLite file or a PostgreSQL database, for display to users. Blocks.

This module uses sqlite3 and psycopg2 directly, because importing SQLAlchemy would more than double a command's run time.
"""

import contextlib
import errno
import json
import os
import sqlite3
from collections.abc import Iterator, Sequence
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any, NamedTuple, TypedDict, cast

from corolistener.effects.store.record import (
    HEAD,
    INTERNAL,
    default_connect_options,
    escape_for_database,
    parse_sqlite_event,
    require_known_schema,
    to_sqlite_value,
)
from corolistener.effects.store.sqlite_process import SqliteProcess
from corolistener.errors import ConfigError, EffectError
from corolistener.host import files, trust


class Position(TypedDict):
    """The place of an event in a store that is sorted by time."""

    id: int
    time: datetime


class Row(Position):
    """The columns of the table `event` that are needed to display an event. They are documented in `schema`."""

    node: int
    severity: str
    code: str
    fields: dict[str, str]
    ring: str | None
    boot: str
    boot_ms: int
    process: str
    number: int


class Past(NamedTuple):
    """The state of the cluster as the node `observer` saw it at a given time, in the format of history/overview.

    - `last`: the time of the observer's last event before the given time.
    - `alive`: True if the same daemon process wrote both that event and the next event. None if there is no next event.
    - `vm`: the state of the requested VM, or None if the observer had no record of that VM.
    """

    observer: int
    last: datetime
    alive: bool | None
    cluster: dict[str, Any]
    nodes: list[dict[str, Any]]
    vm: dict[str, Any] | None


class Span(NamedTuple):
    """The events of one node, with ids from `first` to `last`."""

    node: int
    first: int
    last: int


BEFORE = 100
"""The number of log entries before the start event that `Reader.id_range_around` also includes."""
COLUMNS = tuple(Row.__annotations__)
EMPTY = "no daemon has written to this store yet"
SCHEMA = {False: "SELECT name FROM sqlite_master WHERE name = 'alembic_version'", True: "SELECT to_regclass('alembic_version')"}
"""Query for the table with the version of the schema, in SQLite and in PostgreSQL."""


class Wanted(NamedTuple):
    """A filter for events. An unset field matches all events.

    `node` matches an event if the given node wrote the event or is mentioned in it. DEBUG events match only if `details` is
    True or their code is in `codes`.
    """

    since: datetime | None = None
    until: datetime | None = None
    vm: str | None = None
    node: int | None = None
    codes: tuple[str, ...] = ()
    details: bool = False

    def sql_conditions(self, plain: bool = False) -> Iterator[tuple[str, tuple[Any, ...]]]:
        """Yield SQL conditions with their parameters. `plain` leaves the INTERNAL codes out."""
        if plain:
            yield f"code NOT IN ({', '.join('?' * len(INTERNAL))})", INTERNAL
        if self.since is not None:
            yield "time >= ?", (self.since,)
        if self.until is not None:
            yield "time < ?", (self.until,)
        if self.vm is not None:
            yield "vm = ?", (escape_for_database(self.vm),)
        if self.node is not None:
            yield "(node = ? OR nodes LIKE ?)", (self.node, f"%,{self.node},%")
        if self.codes:
            yield f"code IN ({', '.join('?' * len(self.codes))})", self.codes
        elif not self.details:
            yield "severity <> 'DEBUG'", ()


class Reader:
    """The events at `place`: the path of an SQLite file, or the URL of a PostgreSQL database.

    All methods raise EffectError. The constructor also raises ConfigError for a different schema version or an untrusted file.
    """

    def __init__(self, place: str) -> None:
        self._place = place
        self._remote = "://" in place
        with self._translate_errors():
            self._connection = _connect_to_postgresql(place) if self._remote else _connect_to_sqlite(place)
        try:
            if not self._remote:
                self._run_query("PRAGMA query_only = 1")
            found = self._run_query(SCHEMA[self._remote])
            if not found or found[0][0] is None:
                raise EffectError("store", f"{place}: {EMPTY}")
            ((version,),) = self._run_query("SELECT version_num FROM alembic_version")
            require_known_schema(version, place)
            if version != HEAD:
                raise ConfigError(place, 0, f"the store has the old schema {version}: the daemon upgrades it when it starts")
        except BaseException:
            self.close()
            raise

    def read_page(self, wanted: Wanted, after: Position | None, most: int, plain: bool = False) -> list[Row]:
        """Return one page of events, ordered by time. `after` is the last event of the previous page."""
        page = [("(time, id) > (?, ?)", (after["time"], after["id"]))] if after is not None else []
        return self._select_events([*wanted.sql_conditions(plain), *page], f"time, id LIMIT {most}")

    def newest_events(self, wanted: Wanted, most: int, plain: bool = False) -> list[Row]:
        """Return the most recently stored events, in insertion order."""
        column = "id" if wanted.since is None else "+id"  # the sign makes SQLite use the index of times, not read all rows
        return self._select_events([*wanted.sql_conditions(plain)], f"{column} DESC LIMIT {most}")[::-1]

    def last_event_id(self) -> int:
        """Return the highest event id, or 0 if the store is empty."""
        ((found,),) = self._run_query("SELECT coalesce(max(id), 0) FROM event")
        return int(found)

    def events_after_id(self, wanted: Wanted, after: int) -> list[Row]:
        """Return the events whose id is greater than `after`, in insertion order."""
        return self._select_events([("id > ?", (after,)), *wanted.sql_conditions()], "id")

    def id_range_around(self, start: Row, ms: int | None) -> Span:
        """Return the id range of a node's events, from shortly before the event `start` until `ms` milliseconds after it.

        If `ms` is None, the range extends to the newest event.
        """
        own = ("node = ?", (start["node"],))
        before = self._select_events([own, ("id < ?", (start["id"],)), *Wanted().sql_conditions()], f"id DESC LIMIT {BEFORE}")
        after = []
        if ms is not None:
            limits = (start["boot"], start["boot_ms"] + ms, start["time"] + timedelta(milliseconds=ms))
            late = ("CASE WHEN boot = ? THEN boot_ms > ? ELSE time > ? END", limits)
            after = self._select_events([own, ("id > ?", (start["id"],)), late], "id LIMIT 1")
        return Span(start["node"], (before or [start])[-1]["id"], after[0]["id"] - 1 if after else self.last_event_id())

    def events_in_range(self, span: Span, wanted: Wanted, most: int) -> list[Row]:
        """Return the first `most` matching events in the id range `span`, in insertion order."""
        return self._select_events([("node = ? AND id BETWEEN ? AND ?", span), *wanted.sql_conditions()], f"id LIMIT {most}")

    def cluster_states_at(self, time: datetime, vm: str | None) -> list[Past]:
        """Return the cluster state as each node saw it at this time. Nodes whose daemon did not run are omitted."""

        def select_answers(table: str, condition: str = "true", *values: object) -> list[tuple[int, Any]]:
            sql = f"SELECT observer, answer FROM {table} WHERE since <= ? AND (until IS NULL OR until > ?) AND {condition}"
            return [
                (node, each if self._remote else json.loads(each)) for node, each in self._run_query(sql, (time, time, *values))
            ]

        found = []
        nodes = select_answers("node")
        vms = dict(select_answers("vm", "vm = ?", escape_for_database(vm)) if vm is not None else ())
        for observer, cluster in select_answers("mastership"):
            before = self._select_events([("node = ? AND time <= ?", (observer, time))], "time DESC LIMIT 1")
            after = self._select_events([("node = ? AND time > ?", (observer, time))], "time LIMIT 1")
            if before:  # skip a node without earlier events: its history for this time may have been deleted
                alive = after[0]["process"] == before[0]["process"] if after else None
                known = [answer for node, answer in nodes if node == observer]
                found.append(Past(observer, before[0]["time"], alive, cluster, known, vms.get(observer)))
        return found

    def close(self) -> None:
        self._connection.close()

    def _select_events(self, conditions: Sequence[tuple[str, tuple[Any, ...]]], order: str) -> list[Row]:
        where = " AND ".join(text for text, _ in conditions) or "true"
        values = [value for _, some in conditions for value in some]
        found = self._run_query(f"SELECT {', '.join(COLUMNS)} FROM event WHERE {where} ORDER BY {order}", values)
        return [_parse_event_row(each) for each in found]

    def _run_query(self, sql: str, values: Sequence[Any] = ()) -> list[tuple[Any, ...]]:
        """Run one query in its own transaction. `?` is the placeholder for a parameter."""
        with self._translate_errors():
            if isinstance(self._connection, SqliteProcess):
                return self._connection.execute(sql, [to_sqlite_value(value) for value in values]).rows
            with contextlib.closing(self._connection.cursor()) as cursor:
                cursor.execute(sql.replace("?", "%s"), values)
                return list(cursor.fetchall())

    @contextlib.contextmanager
    def _translate_errors(self) -> Iterator[None]:
        """Convert errors from the operating system and the database libraries to EffectError."""
        try:
            yield
        except OSError as error:
            raise EffectError("store", files.describe_error(error, Path(self._place))) from None
        except ImportError as error:
            raise EffectError("store", f"{self._place}: {error}: install python3-psycopg2") from None
        except Exception as error:
            if not isinstance(error, sqlite3.Error) and type(error).__module__.partition(".")[0] != "psycopg2":
                raise
            raise EffectError("store", f"{self._place}: {' '.join(str(error).split())}") from None


def _parse_event_row(values: tuple[Any, ...]) -> Row:
    row: Any = dict(zip(COLUMNS, values, strict=True))
    if isinstance(row["time"], str):
        row = parse_sqlite_event(row)
    row["time"] = row["time"].astimezone(UTC)
    return cast("Row", row)


def _connect_to_sqlite(place: str) -> Any:
    path = Path(place)
    try:
        os.stat(path)
    except FileNotFoundError:
        raise EffectError("store", f"{place}: {EMPTY}") from None
    if not os.access(path, os.R_OK | os.W_OK):  # even a reader needs write access, for SQLite's companion files
        raise OSError(errno.EACCES, os.strerror(errno.EACCES), place)
    trust.require_trusted(path)
    return SqliteProcess(path)


def _connect_to_postgresql(url: str) -> Any:
    import psycopg2

    connection = psycopg2.connect(url.replace("+psycopg2", "", 1), **default_connect_options(url))
    connection.set_session(readonly=True, autocommit=True)
    return connection
