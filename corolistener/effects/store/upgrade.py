"""Brings a store to the newest schema. This module is imported only for an upgrade, because Alembic is large."""

import sys
from pathlib import Path

from alembic import command
from alembic.config import Config
from sqlalchemy import URL, Connection, NullPool, create_engine
from sqlalchemy.exc import DBAPIError


def alembic_config() -> Config:
    """Build Alembic's configuration in memory, without a configuration file."""
    config = Config()
    config.set_main_option("script_location", str(Path(__file__).with_name("migrations")).replace("%", "%%"))
    return config


def upgrade_schema(connection: Connection) -> None:
    """Upgrade to the newest schema, in the transaction of the caller."""
    config = alembic_config()
    config.attributes["connection"] = connection
    command.upgrade(config, "head")


def upgrade_file(path: Path) -> None:
    """Upgrade an SQLite file in one transaction, so that a killed process cannot leave a partially upgraded schema."""
    with create_engine(URL.create("sqlite", database=str(path)), poolclass=NullPool).begin() as connection:
        connection.exec_driver_sql("BEGIN IMMEDIATE")  # sqlite3 does not begin a transaction for schema changes
        upgrade_schema(connection)


def main(path: str) -> None:
    """Run `upgrade_file` as a process. If SQLite refuses, its message is the last line of standard error."""
    try:
        upgrade_file(Path(path))
    except DBAPIError as error:
        sys.exit(str(error.orig))
