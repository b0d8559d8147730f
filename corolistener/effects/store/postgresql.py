"""A PostgreSQL database as a `Connection` of the store, through SQLAlchemy. Blocks."""

import contextlib
from collections.abc import Iterator

from sqlalchemy import Connection, create_engine, func, inspect, select, text
from sqlalchemy.exc import SQLAlchemyError

from corolistener.effects.store.connection import Run
from corolistener.effects.store.record import HEAD, default_connect_options, require_known_schema
from corolistener.effects.store.schema import VERSION, create_tables

UPGRADE_LOCK = 0x434C5354
"""Id of the PostgreSQL advisory lock for schema upgrades, which several nodes may attempt at the same time."""


class Postgresql:
    """The database at this URL."""

    def __init__(self, url: str) -> None:
        self._url = url
        self._engine = create_engine(
            url, connect_args=default_connect_options(url), pool_size=1, executemany_mode="values_plus_batch"
        )

    def prepare_schema(self) -> None:
        with self._engine.begin() as connection:
            if _read_schema_version(connection) == HEAD:
                return
            connection.execute(select(func.pg_advisory_xact_lock(UPGRADE_LOCK)))
            found = _read_schema_version(connection)
            if found is None:
                create_tables(connection)
            elif found != HEAD:
                require_known_schema(found, self._url)
                from corolistener.effects.store.upgrade import upgrade_schema

                upgrade_schema(connection)

    @contextlib.contextmanager
    def begin(self) -> Iterator[Run]:
        with self._engine.begin() as connection:
            yield lambda sql, *rows: connection.execute(text(sql), list(rows) or None)

    def close(self) -> None:
        with contextlib.suppress(SQLAlchemyError):
            self._engine.dispose()


def _read_schema_version(connection: Connection) -> str | None:
    """Return the version of the schema, None for an empty database."""
    if not inspect(connection).has_table(VERSION.name):
        return None
    return connection.execute(select(VERSION)).scalar()
