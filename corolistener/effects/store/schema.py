"""The tables of the store.

A new store is created directly from these definitions, because importing Alembic costs 9 MB of memory. A test checks that
Alembic's migrations give the same schema. `python -m corolistener.effects.store.schema` regenerates sqlite.sql.
"""

from datetime import UTC, datetime
from pathlib import Path
from typing import Any

from sqlalchemy import (
    JSON,
    BigInteger,
    Boolean,
    Column,
    Connection,
    DateTime,
    Index,
    Integer,
    MetaData,
    PrimaryKeyConstraint,
    String,
    Table,
    Text,
    TypeDecorator,
    UniqueConstraint,
    create_engine,
    insert,
)

from corolistener.effects.store.record import HEAD


class Utc(TypeDecorator[datetime]):
    """A column type for timezone-aware UTC times. It restores the time zone on reading, because SQLite does not store it."""

    impl = DateTime(timezone=True)
    cache_ok = True

    def process_bind_param(self, value: datetime | None, dialect: Any) -> datetime | None:
        return value.astimezone(UTC) if value is not None else None

    def process_result_value(self, value: datetime | None, dialect: Any) -> datetime | None:
        if value is None:
            return None
        return value.astimezone(UTC) if value.tzinfo else value.replace(tzinfo=UTC)


METADATA = MetaData()
EVENT = Table(
    "event",
    METADATA,
    Column("id", BigInteger().with_variant(Integer(), "sqlite"), primary_key=True),
    Column("process", Text, nullable=False),
    Column("number", BigInteger, nullable=False),
    Column("time", Utc, nullable=False),
    Column("boot", Text, nullable=False),
    Column("boot_ms", BigInteger, nullable=False),
    Column("ring", Text),
    Column("node", BigInteger, nullable=False),
    Column("severity", Text, nullable=False),
    Column("code", Text, nullable=False),
    Column("fields", JSON, nullable=False),
    Column("vm", Text),
    Column("nodes", Text),
    UniqueConstraint("process", "number", name="event_once"),
    Index("event_time", "time"),
    Index("event_code", "code", "id"),
    sqlite_autoincrement=True,
)
"""The table of events, with one row per log entry.

- `process`, `number`: the id of the daemon process, and the entry's sequence number in that process. The pair is unique, so an
  entry that is sent twice is stored once.
- `id`: increases in the order of arrival.
- `boot_ms`: the time since the boot that `boot` identifies.
- `vm`, `nodes`: copies of values from `fields`, for filtering. `nodes` has the form `,1,3,`.
"""


def _define_period_table(name: str, key: tuple[str, ...], **columns: Any) -> Table:
    """Define a state history table. Each row records a state that the node `observer` saw from `since` to `until`. The times
    come from the observer's clock. `until` is NULL for the current state. An observer has at most one current row for each
    `key`."""
    return Table(
        name,
        METADATA,
        Column("id", BigInteger().with_variant(Integer(), "sqlite"), primary_key=True),
        Column("observer", BigInteger, nullable=False),
        Column("since", Utc, nullable=False),
        Column("until", Utc),
        *(Column(column, kind) for column, kind in columns.items()),
        Index(f"{name}_until", "until", "observer", *key),
    )


MASTERSHIP = _define_period_table("mastership", (), quorate=Boolean, master=BigInteger, answer=JSON)
NODE = _define_period_table(
    "node", ("node",), node=BigInteger, member=Boolean, eligible=Boolean, priority=BigInteger, answer=JSON
)
VM = _define_period_table("vm", ("vm",), vm=Text, state=Text, answer=JSON)
"""In the tables MASTERSHIP, NODE and VM, the column `answer` has all facts that the command `why` needs (history/overview)."""
PLACEMENT = _define_period_table("placement", ("vm",), vm=Text, node=BigInteger, generation=BigInteger)
OBLIGATION = _define_period_table("obligation", ("vm",), vm=Text, node=BigInteger, why=Text)
"""The history of VMs that should be running, but that no node is starting."""
CONFIGURATION = _define_period_table("configuration", (), version=BigInteger, sha256=Text)
"""The history of corosync.conf versions. Rows migrated from the first schema have only 8 digits of the checksum."""
HOOK_RUN = _define_period_table("hook_run", (), hook=Text, verb=Text, status=Text, output=Text)
VERSION = Table(
    "alembic_version",
    METADATA,
    Column("version_num", String(32), nullable=False),
    PrimaryKeyConstraint("version_num", name="alembic_version_pkc"),
)
"""Alembic's table, with one row: the version of the schema."""


def create_tables(connection: Connection) -> None:
    """Create the tables in an empty database."""
    METADATA.create_all(connection)
    connection.execute(insert(VERSION).values(version_num=HEAD))


def sqlite_schema_script() -> str:
    """Return the text of sqlite.sql: the statements that `create_tables` runs for an SQLite file."""
    with create_engine("sqlite://").begin() as connection:
        create_tables(connection)
        made = connection.exec_driver_sql(
            "SELECT sql FROM sqlite_master WHERE name NOT LIKE 'sqlite%' ORDER BY type DESC, name"
        )
        statements = [*made.scalars(), f"INSERT INTO {VERSION.name} VALUES ('{HEAD}')"]
    return "-- Generated from schema.py.\n" + "".join(f"{each};\n" for each in statements).replace(" \n", "\n")


if __name__ == "__main__":
    Path(__file__).with_name("sqlite.sql").write_text(sqlite_schema_script(), encoding="ascii")
