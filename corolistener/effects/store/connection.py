"""The database interface of the store's writer, and its implementation for SQLite. Blocks.

The SQLite implementation needs SQLAlchemy and Alembic only for a schema upgrade. A child process does that, because the imports
would stay in the daemon's memory for months.
"""

import contextlib
import gc
import os
import sqlite3
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any, Protocol

from corolistener.effects.store.record import HEAD, require_known_schema, to_sqlite_value
from corolistener.effects.store.sqlite_process import SqliteProcess
from corolistener.host import files, trust

Row = dict[str, Any]
"""Columns or parameters by name."""
CACHE_KIB = 256
"""Size of SQLite's page cache. It is small, because a writer needs only the last pages of each table."""


class Run(Protocol):
    """Runs SQL with parameters such as `:name`, once for each row. The result has `rowcount` and `fetchall`."""

    def __call__(self, sql: str, *rows: Row) -> Any: ...


class Connection(Protocol):
    """A database connection. The methods pass on the exceptions of the underlying database library."""

    def prepare_schema(self) -> None:
        """Create or upgrade the schema. Raises ConfigError if the schema is newer than this program supports."""

    def begin(self) -> contextlib.AbstractContextManager[Run]:
        """Return a context manager for one transaction. After an exception, the connection must be closed."""

    def close(self) -> None: ...


class SqliteFile:
    """The SQLite file, which is created with mode 0600. SQLite gives its companion files the same mode."""

    def __init__(self, path: Path) -> None:
        trust.require_trusted(path)
        if not os.path.lexists(path):
            with files.add_path_to_errors(path), files.open_descriptor(path, os.O_RDWR | os.O_CREAT | os.O_EXCL):
                pass
        self._path = path
        self._file = SqliteProcess(path)

    def prepare_schema(self) -> None:
        # With these settings, a commit does not sync to disk. No events are lost if the process is killed, but a power loss
        # discards the events of the last few seconds.
        for pragma in ("journal_mode = WAL", "synchronous = NORMAL", f"cache_size = -{CACHE_KIB}"):
            self._execute_sql(f"PRAGMA {pragma}").fetchall()
        with contextlib.suppress(sqlite3.OperationalError):  # on a full disk, the WAL may still have room
            # the next write then uses the last process's WAL again, instead of extending it
            self._execute_sql("PRAGMA wal_checkpoint")
        with self.begin() as run:
            if not run("SELECT 1 FROM sqlite_master WHERE name = 'alembic_version'").fetchall():
                for statement in Path(__file__).with_name("sqlite.sql").read_text(encoding="ascii").split(";"):
                    run(statement)
            ((found,),) = run("SELECT version_num FROM alembic_version").fetchall()
        if found != HEAD:
            require_known_schema(found, str(self._path))
            _upgrade_in_child_process(self._path)

    @contextlib.contextmanager
    def begin(self) -> Iterator[Run]:
        self._execute_sql("BEGIN IMMEDIATE")
        yield self._execute_sql
        self._execute_sql("COMMIT")

    def close(self) -> None:
        self._file.close()

    def _execute_sql(self, sql: str, *rows: Row) -> Any:
        values = [{name: to_sqlite_value(value) for name, value in row.items()} for row in rows]
        return self._file.execute(sql, *values)


def _upgrade_in_child_process(path: Path) -> None:
    """Upgrade the file in a child process that finds the same packages as this one. Raises OSError, sqlite3.Error."""
    code = "import sys; sys.path[:] = sys.argv[2:]; from corolistener.effects.store.upgrade import main; main(sys.argv[1])"
    words = [sys.executable, "-I", "-S", "-c", code, str(path), *sys.path]
    done = subprocess.run(words, stdin=subprocess.DEVNULL, capture_output=True, text=True, errors="replace", check=False)
    if done.returncode:
        why = done.stderr.strip().rpartition("\n")[2] or f"exit status {done.returncode}"
        raise sqlite3.OperationalError(f"the upgrade of the schema failed: {why}")


def insert_statement(table: str, row: Row) -> str:
    """Return the SQL that inserts rows with these columns."""
    return f"INSERT INTO {table} ({', '.join(row)}) VALUES ({', '.join(f':{name}' for name in row)})"


@contextlib.contextmanager
def without_garbage_collection() -> Iterator[None]:
    """Disable garbage collection while large libraries are imported, because scanning their objects causes long pauses."""
    modules = len(sys.modules)
    gc.disable()
    try:
        yield
        if len(sys.modules) > modules:
            gc.freeze()
    finally:
        gc.enable()
