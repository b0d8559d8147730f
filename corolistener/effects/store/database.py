"""Writes events to one database, which is either the local SQLite file or PostgreSQL. All calls block.

Every method opens the database if necessary, and can raise EffectError. A newer schema or a foreign file raises ConfigError.
After an error, the next call reopens the database, in case the problem has been fixed.
"""

import contextlib
import json
from collections.abc import Iterator, Sequence
from datetime import UTC, datetime, timedelta
from pathlib import Path

from corolistener.effects.store import periods
from corolistener.effects.store.connection import Connection, Row, Run, SqliteFile, insert_statement, without_garbage_collection
from corolistener.effects.store.record import Limits, parse_sqlite_event
from corolistener.errors import ConfigError, EffectError
from corolistener.host import files

TRIM = 1000
"""Maximum number of old events that one `insert_and_trim` deletes. This is more than `insert_and_trim` inserts, so an oversized
store shrinks."""
DELETE_OLD = f"""
DELETE FROM event WHERE id <= (SELECT max(id) FROM (SELECT id FROM event ORDER BY id LIMIT {TRIM}) AS oldest)
AND (time < :old OR id <= (SELECT max(id) FROM event) - :most)
"""
USED_BYTES = "SELECT (page_count - freelist_count) * page_size FROM pragma_page_count, pragma_freelist_count, pragma_page_size"


class Database:
    """A database of events.

    - `place`: the path of an SQLite file, or the URL of a PostgreSQL database.
    - `spool`: True if this database only buffers events for another database. The state history tables (see `periods`) are then
      not updated.
    """

    def __init__(self, place: str, limits: Limits, spool: bool = False) -> None:
        self._place = place
        self._limits = limits
        self._spool = spool
        self._connection: Connection | None = None

    def insert_and_trim(self, rows: Sequence[Row]) -> int:
        """Insert new events in one transaction, and delete old events that exceed the limits. Returns the number of deleted
        events. At most TRIM events are deleted, so that a call never takes long."""
        limits = {"old": datetime.now(UTC) - timedelta(days=self._limits.days), "most": self._limits.events}
        texts = [{**row, "fields": json.dumps(row["fields"])} for row in rows]
        with self._transaction_with_reconnect() as run:
            if not self._spool:
                periods.update_from_events(run, rows)
            run(f"{insert_statement('event', rows[0])} ON CONFLICT (process, number) DO NOTHING", *texts)
            if isinstance(self._connection, SqliteFile) and run(USED_BYTES).fetchall()[0][0] > self._limits.mib << 20:
                limits["most"] = len(rows)
            if deleted := run(DELETE_OLD, limits).rowcount:
                periods.delete_old_rows(run)
            return int(deleted)

    def oldest_events(self, most: int) -> list[Row]:
        """Return the oldest events of an SQLite file, in insertion order."""
        with self._transaction_with_reconnect() as run:
            found = run("SELECT * FROM event ORDER BY id LIMIT :most", {"most": most})
            return [parse_sqlite_event(dict(zip(found.columns, row, strict=True))) for row in found.rows]

    def delete_events_up_to(self, last: int) -> None:
        """Delete the events up to this id."""
        with self._transaction_with_reconnect() as run:
            run("DELETE FROM event WHERE id <= :last", {"last": last})

    def close(self) -> None:
        connection, self._connection = self._connection, None
        if connection is not None:
            connection.close()

    @contextlib.contextmanager
    def _transaction_with_reconnect(self) -> Iterator[Run]:
        """Run a transaction. Converts errors of the database libraries to EffectError."""
        try:
            if self._connection is None:
                self._connection = _open_connection(self._place)
                self._connection.prepare_schema()
            with self._connection.begin() as run:
                yield run
        except ConfigError:
            self.close()
            raise
        except Exception as error:  # catch everything, to avoid importing SQLAlchemy's exception classes
            self.close()
            why = (
                files.describe_error(error, Path(self._place))
                if isinstance(error, OSError)
                else f"{self._place}: {_database_error_message(error)}"
            )
            raise EffectError("store", why) from error


def _open_connection(place: str) -> Connection:
    if "://" not in place:
        return SqliteFile(Path(place))
    with without_garbage_collection():
        from corolistener.effects.store.postgresql import Postgresql
    return Postgresql(place)


def _database_error_message(error: Exception) -> str:
    """Return the database's error message on one line, without the text that SQLAlchemy adds."""
    return " ".join(str(getattr(error, "orig", None) or error).split())
