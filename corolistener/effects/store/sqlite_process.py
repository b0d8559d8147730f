"""A connection to the store's SQLite file that lives in a process of its own. Blocks.

SQLite's readers and writers all write to a mapped file, the index of the WAL. While the disk stalls, such a write can wait with
the lock of the address space. That would stop all threads of the daemon, and the watchdog would reset the node.
"""

import contextlib
import pickle
import socket
import sqlite3
from pathlib import Path
from typing import Any, NamedTuple

from corolistener.effects.store import sqlite_worker
from corolistener.effects.store.record import LOCK_S
from corolistener.host import workers


class Result(NamedTuple):
    """The result of a statement. `rowcount` and `fetchall` are those of a cursor."""

    columns: list[str]
    rows: list[tuple[Any, ...]]
    rowcount: int

    def fetchall(self) -> list[tuple[Any, ...]]:
        return self.rows


class SqliteProcess:
    """The existing file at `path`, in autocommit mode. The constructor raises OSError."""

    def __init__(self, path: Path) -> None:
        arguments = [sqlite_worker.__file__, f"{path.absolute().as_uri()}?mode=rw", str(LOCK_S)]
        self._socket, self._process = workers.spawn(arguments, (), socket.SOCK_STREAM)
        self._socket.setblocking(True)
        self._answers = self._socket.makefile("rb")

    def execute(self, sql: str, *rows: object) -> Result:
        """Run the statement once for each row of parameters, or once without any. Raises the errors of `sqlite3`."""
        try:
            self._socket.sendall(pickle.dumps((sql, rows)), socket.MSG_NOSIGNAL)
            answer = pickle.load(self._answers)
        except (OSError, EOFError, pickle.UnpicklingError):
            raise sqlite3.OperationalError("the process that had the file open has ended") from None
        if isinstance(answer, Exception):
            raise answer
        return Result(*answer)

    def close(self) -> None:
        """Close the file, and roll an open transaction back."""
        with contextlib.suppress(OSError):
            self._socket.shutdown(socket.SHUT_RDWR)
        self._answers.close()
        self._socket.close()
        self._process.wait()
