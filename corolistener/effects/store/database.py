"""One database with events: the local SQLite file, or PostgreSQL. Blocks.

Every method opens the database if necessary, and raises ConfigError (a newer schema, a file that is not ours) or EffectError.
After an error the database is opened again, because it may be repaired by then.
"""

import contextlib
import os
from collections.abc import Iterator, Sequence
from datetime import UTC, datetime, timedelta
from importlib import import_module
from pathlib import Path
from typing import Any

from sqlalchemy import (
    URL,
    Connection,
    Engine,
    create_engine,
    delete,
    event,
    func,
    inspect,
    make_url,
    or_,
    select,
)
from sqlalchemy.exc import SQLAlchemyError

from corolistener.effects import files, trust
from corolistener.effects.store import periods
from corolistener.effects.store.record import HEAD, Limits, check, connecting
from corolistener.effects.store.schema import EVENT, VERSION, create
from corolistener.errors import ConfigError, EffectError

Row = dict[str, Any]
"""Columns of EVENT by name."""
LOCK_S = 10.0
"""How long to wait for another process that writes to the SQLite file."""
CACHE_KIB = 256
"""SQLite's cache. A writer needs only the last pages of each table."""
TRIM = 1000
"""How many old events one call of `add` deletes at most. It is more than a call adds, so a store that is too large shrinks."""
UPGRADE_LOCK = 0x434C5354
"""Advisory lock of PostgreSQL: several nodes may want to upgrade the schema at the same time."""


class Database:
    """The events at `place`: the path of an SQLite file, or the URL of a PostgreSQL database. `spool`: the events only wait
    here for another database, so no periods are kept."""

    def __init__(self, place: str, limits: Limits, spool: bool = False) -> None:
        self._limits, self._spool = limits, spool
        self.remote = "://" in place
        self._url = make_url(place) if self.remote else URL.create("sqlite", database=place)
        self.place = self._url.render_as_string() if self.remote else place
        self._engine: Engine | None = None

    def add(self, rows: Sequence[Row]) -> int:
        """Store events that are not there yet, all or none, and delete old ones that the limits do not allow. Returns the
        number of deleted events: at most TRIM, so that this never takes long."""
        insert = import_module(f"sqlalchemy.dialects.{self._url.get_backend_name()}").insert
        newest = select(func.max(EVENT.c.id)).correlate(None).scalar_subquery()
        first = select(EVENT.c.id).order_by(EVENT.c.id).limit(TRIM).subquery()
        old = EVENT.c.time < datetime.now(UTC) - timedelta(days=self._limits.days)
        trim = delete(EVENT).where(
            EVENT.c.id <= select(func.max(first.c.id)).scalar_subquery(),
            or_(old, EVENT.c.id <= newest - self._limits.events),
        )
        with self._begin() as connection:
            if not self._spool:
                periods.follow(connection, rows)
            connection.execute(insert(EVENT).on_conflict_do_nothing(index_elements=["process", "number"]), rows)
            if deleted := connection.execute(trim).rowcount:
                periods.trim(connection)
            return deleted

    def oldest(self, most: int) -> list[Row]:
        """Return the first events, in the order of their arrival."""
        with self._begin() as connection:
            return [dict(row) for row in connection.execute(select(EVENT).order_by(EVENT.c.id).limit(most)).mappings()]

    def forget(self, last: int) -> None:
        """Delete the events up to this id."""
        with self._begin() as connection:
            connection.execute(delete(EVENT).where(EVENT.c.id <= last))

    def close(self) -> None:
        engine, self._engine = self._engine, None
        if engine is not None:
            with contextlib.suppress(SQLAlchemyError):
                engine.dispose()

    @contextlib.contextmanager
    def _begin(self) -> Iterator[Connection]:
        """A transaction. Turns the errors of the libraries into ours."""
        try:
            if self._engine is None:
                self._engine = self._opened()
            with self._engine.begin() as connection:
                yield connection
        except (SQLAlchemyError, OSError, ImportError, ConfigError) as error:
            self.close()
            if isinstance(error, ConfigError):
                raise
            why = files.words(error, Path(self.place)) if isinstance(error, OSError) else f"{self.place}: {_reason(error)}"
            raise EffectError("store", why) from None

    def _opened(self) -> Engine:
        """Return the engine, after its schema has been checked and upgraded."""
        engine = self._postgresql() if self.remote else self._sqlite()
        try:
            with engine.begin() as connection:
                found = _version(connection)
                if found == HEAD:
                    return engine
                if self.remote:
                    connection.execute(select(func.pg_advisory_xact_lock(UPGRADE_LOCK)))
                    found = _version(connection)
                if found is None:
                    create(connection)
                elif found != HEAD:
                    check(found, self.place)
                    from corolistener.effects.store.upgrade import upgrade

                    upgrade(connection)
        except BaseException:
            engine.dispose()
            raise
        return engine

    def _postgresql(self) -> Engine:
        return create_engine(self._url, connect_args=connecting(self.place), pool_size=1, max_overflow=0)

    def _sqlite(self) -> Engine:
        """The SQLite file, which is created with mode 0600. SQLite gives the files beside it the same mode."""
        path = Path(self.place)
        trust.require(path)
        if not os.path.lexists(path):  # closing a descriptor of an open database would drop its locks
            with files.naming(path), files.opened(path, os.O_RDWR | os.O_CREAT | os.O_EXCL):
                pass
        engine = create_engine(self._url, connect_args={"timeout": LOCK_S}, pool_size=1, max_overflow=0)
        event.listen(engine, "connect", _prepare)
        event.listen(engine, "begin", lambda connection: connection.exec_driver_sql("BEGIN IMMEDIATE"))
        return engine


def _prepare(connection: Any, _: object) -> None:
    """Set up a connection to SQLite. Its module must not begin and end transactions by itself, because then a kill could leave
    half of a schema. With WAL and synchronous NORMAL, a commit does not wait for the disk: a kill loses nothing, and a loss of
    power the last seconds."""
    connection.isolation_level = None
    for pragma in ("journal_mode = WAL", "synchronous = NORMAL", f"cache_size = -{CACHE_KIB}"):
        connection.execute(f"PRAGMA {pragma}").fetchall()


def _version(connection: Connection) -> str | None:
    """Return the version of the schema, None for an empty database."""
    if not inspect(connection).has_table(VERSION.name):
        return None
    return connection.execute(select(VERSION)).scalar()


def _reason(error: Exception) -> str:
    """The message of the database in one line, without SQLAlchemy's additions."""
    return " ".join(str(getattr(error, "orig", None) or error).split())
