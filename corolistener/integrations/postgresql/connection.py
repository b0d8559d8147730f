"""Connections to PostgreSQL servers. Every call has a time limit, because a server or a network may hang."""

import select
import time
from types import TracebackType
from typing import Any, Self

import psycopg2
from psycopg2.extensions import POLL_OK, POLL_READ, make_dsn

from corolistener.integrations.postgresql import postmaster
from corolistener.integrations.postgresql.contract import LATER, Failure
from corolistener.integrations.postgresql.directory import Directory

ANSWER_S = 4.0
NOT_YET = ("starting up", "not yet accepting", "in recovery mode")


class NoAnswer(Failure):
    """A server does not answer, or answers with an error."""

    def __init__(self, why: str, silent: bool = False) -> None:
        super().__init__(why, LATER)
        self.silent = silent
        """True if the time limit has passed."""
        self.starting = any(words in why for words in NOT_YET)


def connection_string(data: Directory, address: str, **more: str) -> str:
    """Return the connection string for the server at this address. It names the password's file, never the password."""
    access = {"user": data.user or data.owner.pw_name, "passfile": data.password_file or f"{data.owner.pw_dir}/.pgpass"}
    return str(make_dsn(host=address, port=data.port, connect_timeout="5", **access, **more))


class Link:
    """One connection, in autocommit mode. All methods raise NoAnswer."""

    def __init__(self, dsn: str, within_s: float = ANSWER_S) -> None:
        self.sql = True
        """False if the connection takes only the commands of the replication protocol."""
        try:
            self._connection = psycopg2.connect(dsn, async_=True)
        except psycopg2.Error as error:
            raise NoAnswer(_short_error_message(error)) from None
        self._poll_until_ready(within_s)

    @classmethod
    def connect_local(cls, data: Directory, within_s: float = ANSWER_S, **more: str) -> Self:
        """Connect to this node's server as the owner of the data."""
        server = postmaster.find_running_server(data)
        if server is None:
            raise NoAnswer("the server is not running")
        who = {"user": data.owner.pw_name, "dbname": "postgres", "application_name": "corolistener", "client_encoding": "UTF8"}
        passfile = data.password_file or f"{data.owner.pw_dir}/.pgpass"
        return cls(make_dsn(host=server.socket, port=server.port, passfile=passfile, **who, **more), within_s)

    @classmethod
    def connect_remote(cls, data: Directory, address: str) -> Self:
        """Connect to another node's server for replication commands, and also for SQL if the server allows it."""
        common = {"application_name": "corolistener", "gssencmode": "disable"}
        try:
            return cls(
                connection_string(data, address, replication="database", dbname="postgres", client_encoding="UTF8", **common)
            )
        except NoAnswer as error:
            if error.silent or error.starting:
                raise
        link = cls(connection_string(data, address, replication="true", **common))
        link.sql = False
        return link

    def execute(self, command: str, *values: object, within_s: float = ANSWER_S) -> list[tuple[Any, ...]]:
        try:
            cursor = self._connection.cursor()
            cursor.execute(command, values or None)
        except psycopg2.Error as error:
            raise NoAnswer(_short_error_message(error)) from None
        self._poll_until_ready(within_s)
        return list(cursor.fetchall()) if cursor.description else []

    def query_value(self, command: str, *values: object) -> Any:
        """Return the first column of the first row; None if there is no row."""
        return next((row[0] for row in self.execute(command, *values)), None)

    def _poll_until_ready(self, within_s: float) -> None:
        end = time.monotonic() + within_s
        try:
            while (state := self._connection.poll()) != POLL_OK:
                waiting = ([self._connection], []) if state == POLL_READ else ([], [self._connection])
                if not any(select.select(*waiting, [], max(0, end - time.monotonic()))):
                    self.close()
                    raise NoAnswer(f"no answer within {within_s:g} s", silent=True)
        except psycopg2.Error as error:
            raise NoAnswer(_short_error_message(error)) from None

    def close(self) -> None:
        self._connection.close()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, kind: type | None, error: BaseException | None, trace: TracebackType | None) -> None:
        self.close()


def _short_error_message(error: Exception) -> str:
    """Return the first line of an error, without libpq's introduction."""
    first = next(iter(str(error).splitlines()), type(error).__name__)
    return first.rpartition(" failed: ")[2] if first.startswith("connection to server") else first
