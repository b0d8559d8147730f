"""Makes the local standby stream from another server, and finds out why it does not."""

import select
import signal
import time
from collections.abc import Callable

import psycopg2
from psycopg2._psycopg import REPLICATION_PHYSICAL, ReplicationConnection  # psycopg2.extras is slow to load

from corolistener.core.model import databases
from corolistener.core.model.databases import Server
from corolistener.integrations.postgresql import postmaster, programs, survey, timelines
from corolistener.integrations.postgresql.connection import ANSWER_S, Link, NoAnswer, connection_string
from corolistener.integrations.postgresql.contract import LATER, Failure, Unfit, fact_from_daemon, log_line
from corolistener.integrations.postgresql.directory import Directory

NUDGE_S = 1.0
STALLED_S = 15.0
"""How long a standby may make no progress, although nothing is known to prevent it, before its data counts as unfit."""
WAL_REMOVED = "58P01"
LIMITS = {
    "max_connections": "max_connections",
    "max_worker_processes": "max_worker_processes",
    "max_wal_senders": "max_wal_senders",
    "max_prepared_xacts": "max_prepared_transactions",
    "max_locks_per_xact": "max_locks_per_transaction",
}
"""The settings that must not be lower on a standby than on its primary, by their names in pg_controldata."""


class WalRemoved(Unfit):
    """The other server no longer has the WAL that this server needs next."""


def set_primary_conninfo(data: Directory, address: str, **more: None) -> bool:
    """Configure the standby to stream from this address. Returns whether that is a change."""
    wanted = connection_string(data, address, application_name=fact_from_daemon("NODE") or "standby")
    return data.update_auto_conf(primary_conninfo=wanted, **more)


def stream_until(data: Directory, local: Link, source: Server, done: Callable[[survey.Answer], bool]) -> None:
    """Stream from `source` until `done`. Raises Unfit, or another Failure if the data is not the cause."""
    now = survey.query_server(local, Server())
    if set_primary_conninfo(data, source.address) or now.server.history != source.history:
        _force_reconnect(data, now)
    elif done(now):
        return
    _clear_slot_setting_if_missing(data, local, source.address)
    progress = (now.server.replayed, now.server.history)
    since = time.monotonic()
    nudged = time.monotonic()
    while not done(now):
        _unblock_replay(data, local, now)
        if now.blocked or progress != (now.server.replayed, now.server.history):
            progress = (now.server.replayed, now.server.history)
            since = time.monotonic()
        if time.monotonic() > max(since, nudged) + NUDGE_S:
            _require_next_wal_available(data, source, now.server)
            if nudged <= since or not now.receiver:
                _force_reconnect(data, now)
            nudged = time.monotonic()
        if time.monotonic() > since + STALLED_S:
            if now.receiver and now.server.position < source.position:
                raise Failure(f"the server at {source.address} sends nothing", LATER)
            raise Unfit(f"this server replays nothing of what the server at {source.address} sends")
        time.sleep(0.02)
        now = survey.query_server(local, Server())


def _unblock_replay(data: Directory, local: Link, now: survey.Answer) -> None:
    if now.server.state == databases.PAUSED:
        raise Failure(why_replay_is_paused(data, local))
    if now.blocked and not now.receiver:
        terminate_active_sessions(local)  # the next timeline is streamed only after this one is replayed


def _force_reconnect(data: Directory, now: survey.Answer) -> None:
    """A new primary has the address of the old one, so the standby would wait a minute on its dead connection."""
    if now.receiver:
        postmaster.send_signal(now.receiver, signal.SIGTERM)
    postmaster.reload_settings(data)


def terminate_active_sessions(local: Link) -> None:
    """End the read-only sessions of a standby. One of them holds up the replay, which it could do for 30 s."""
    others = "from pg_stat_activity where backend_type = 'client backend' and pid <> pg_backend_pid() and state <> 'idle'"
    if count := local.query_value(f"select count(pg_terminate_backend(pid)) {others}"):
        log_line(f"{count} sessions were ended, because a query held up the replay")


def why_replay_is_paused(data: Directory, local: Link) -> str:
    """Return why the replay is paused, and what to do."""
    said = dict(
        line.partition(" setting:")[::2]
        for line in programs.run_postgresql_program(data, "pg_controldata", data.path).out.splitlines()
    )
    for key, name in LIMITS.items():
        here = int(local.query_value("select current_setting(%s)", name))
        there = int(said.get(key, 0))
        if here < there:
            return f"the replay is paused: {name} is {here} here and {there} on the primary. Raise it, and restart this server"
    return "the replay is paused: `select pg_wal_replay_resume()` resumes it"


def _clear_slot_setting_if_missing(data: Directory, local: Link, address: str) -> None:
    """Slots are not replicated. Creating one would fill the disk of that server as soon as this standby is away."""
    if slot := local.query_value("show primary_slot_name"):
        with Link.connect_remote(data, address) as link:
            if link.sql and link.query_value("select 1 from pg_replication_slots where slot_name = %s", slot):
                return
        log_line(f"the server at {address} has no slot {slot}: primary_slot_name is cleared")
        data.update_auto_conf(primary_slot_name="")
        postmaster.reload_settings(data)


def _require_next_wal_available(data: Directory, source: Server, me: Server) -> None:
    """Ask for the next WAL as the standby does. Raises WalRemoved, or Failure with the other server's reason."""
    timeline = max((each for each in source.history if each.begins <= me.position), key=lambda each: each.begins).timeline
    try:
        with Link(connection_string(data, source.address, replication="true", application_name="corolistener")) as link:
            link.sql = False
            if survey.query_server(link, Server()).server.history != source.history:
                raise Failure(f"the server at {source.address} has changed its timeline", LATER)
    except NoAnswer as error:
        code = LATER if error.silent or error.starting or "FATAL" not in str(error) else 1
        raise Failure(f"the server at {source.address} refuses replication: {error}", code) from None
    if me.position < source.position and _is_wal_removed(data, source.address, me.position, timeline):
        raise WalRemoved(f"the server at {source.address} has removed the WAL that this server needs: raise wal_keep_size")


def _is_wal_removed(data: Directory, address: str, at: int, timeline: int) -> bool:
    dsn = connection_string(data, address, application_name="corolistener", tcp_user_timeout="5000")
    try:
        connection = ReplicationConnection(dsn, replication_type=REPLICATION_PHYSICAL)
    except psycopg2.Error:
        return False
    try:
        cursor = connection.cursor()
        cursor.start_replication_expert(f"START_REPLICATION {timelines.format_lsn(at)} TIMELINE {timeline}")
        end = time.monotonic() + ANSWER_S
        while cursor.read_message() is None and time.monotonic() < end:
            select.select([cursor], [], [], 0.2)
    except psycopg2.Error as error:
        return bool(error.pgcode == WAL_REMOVED)
    finally:
        connection.close()
    return False
