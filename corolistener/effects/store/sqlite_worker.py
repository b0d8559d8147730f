"""The program behind `sqlite_process`. It needs only the standard library, and ends with its parent.

The arguments are the file's URI, and the seconds to wait for a lock. Requests and answers are pickled on the socket that is
the standard input.
"""

import contextlib
import os
import pickle
import sqlite3
import sys
from typing import Any


def _execute_statement(file: sqlite3.Connection, sql: str, rows: list[Any]) -> tuple[list[str], list[Any], int]:
    cursor = file.executemany(sql, rows) if len(rows) > 1 else file.execute(sql, *rows)
    columns = [each[0] for each in cursor.description or ()]
    return columns, cursor.fetchall(), cursor.rowcount


def main(uri: str, lock_s: str) -> None:
    """Answer each request with its result or its exception. An open transaction is rolled back at the end."""
    file = None
    with contextlib.suppress(EOFError, OSError), open(sys.stdin.fileno(), "wb", closefd=False) as answers:
        while True:
            sql, rows = pickle.load(sys.stdin.buffer)
            try:
                file = file or sqlite3.connect(uri, uri=True, timeout=float(lock_s), isolation_level=None)
                answer: object = _execute_statement(file, sql, rows)
            except (sqlite3.Error, ValueError, OverflowError) as error:
                answer = error
            pickle.dump(answer, answers)
            answers.flush()
    if file is not None:
        _checkpoint_and_exit(file)


def _checkpoint_and_exit(file: sqlite3.Connection) -> None:
    """End without a close, which would delete the WAL and its index. On a full disk, only their blocks let the store work."""
    with contextlib.suppress(sqlite3.Error):
        file.rollback()
        file.execute("PRAGMA wal_checkpoint")
    os._exit(0)


if __name__ == "__main__":
    main(*sys.argv[1:])
