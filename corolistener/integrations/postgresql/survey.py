"""Asks servers for their history, position and state."""

import re
from typing import NamedTuple

from corolistener.core.model import databases
from corolistener.core.model.databases import Server, Stream
from corolistener.integrations.postgresql import postmaster, timelines
from corolistener.integrations.postgresql.connection import Link, NoAnswer
from corolistener.integrations.postgresql.contract import wait_until
from corolistener.integrations.postgresql.directory import Directory, list_directory
from corolistener.integrations.postgresql.timelines import parse_lsn

RECOVERY = """
select pg_last_wal_receive_lsn(), pg_last_wal_replay_lsn(), case when pg_is_in_recovery() then pg_is_wal_replay_paused() end,
       (select concat(wait_event_type, '/', wait_event) from pg_stat_get_activity(null) where backend_type = 'startup'),
       (select pid from pg_stat_get_wal_receiver() where status = 'streaming'),
       pg_is_in_recovery(), current_setting('synchronous_standby_names'), current_setting('synchronous_commit')
"""
STREAMS = "select application_name, flush_lsn, replay_lsn from pg_stat_replication where state in ('streaming', 'catchup')"
BLOCKED = ("Lock/", "BufferPin/", "IPC/RecoveryConflict")
"""What the replay waits for while a query needs old rows."""
STILL_S = 1.0
IDLE = "Timeout/RecoveryRetrieveRetryInterval"


class Answer(NamedTuple):
    """What a server says about itself.

    - `settled`: True if the server has certainly read all the WAL on its disk. Until then, a restarted standby reports only
      how far it has replayed.
    - `waits`: what the replay is waiting for; '/' if it is busy, '' if our role may not know.
    - `receiver`: the pid of the process that streams WAL to this server, or 0.
    """

    server: Server
    settled: bool
    waits: str = ""
    receiver: int = 0

    @property
    def blocked(self) -> bool:
        return self.waits.startswith(BLOCKED)


def query_server(link: Link, about: Server) -> Answer:
    """Return `about` with what the server says. `link` is a replication connection. Raises NoAnswer."""
    if link.sql:
        [(received, replayed, paused, waits, receiver, standby, names, commit)] = link.execute(RECOVERY)
    else:
        received = replayed = paused = waits = receiver = None
        standby = link.query_value("SHOW in_hot_standby") == "on"
        names = ""
        commit = ""
    [(system, timeline, end, _)] = link.execute("IDENTIFY_SYSTEM")
    text = link.execute(f"TIMELINE_HISTORY {int(timeline)}")[0][1] if int(timeline) > 1 else ""
    if not standby:
        state = databases.PRIMARY
    elif paused:
        state = databases.PAUSED
    else:
        state = databases.STREAMING if receiver else databases.STANDBY
    server = about._replace(
        state=state,
        system=system,
        history=timelines.parse_history(text if isinstance(text, str) else bytes(text).decode(errors="replace"), int(timeline)),
        position=parse_lsn(end),
        replayed=parse_lsn(replayed if standby and replayed else end),
        sync=synchronous_standby_count(names, commit),
    )
    # A standby asks for a stream only after the WAL on its disk. Its position lags while it enters a new timeline.
    settled = not standby or waits == IDLE or 0 < parse_lsn(received) <= server.position
    return Answer(server, settled, waits or "", receiver or 0)


def synchronous_standby_count(names: str, commit: str) -> int:
    """Return how many standbys confirm a commit, given synchronous_standby_names and synchronous_commit."""
    if not names.strip() or commit in ("off", "local"):
        return 0
    counted = re.match(r"\s*+(?:any|first)?\s*(\d+)\s*\(", names, re.IGNORECASE)
    return int(counted[1]) if counted else 1


def server_state_from_disk(data: Directory) -> Server:
    """Return what is known about the local server without a connection."""
    if data.has_marker("rewinding"):
        return Server(state=databases.COPYING if list_directory(data.path) else databases.NO_DATA)
    if not data.version:
        return Server(state=databases.NO_DATA)
    if server := postmaster.find_running_server(data):
        state = databases.STARTING if server.status == "starting" else databases.SILENT
    else:
        state = databases.FAILED if data.has_marker("failed") else databases.STOPPED
    system = data.system_identifier()
    return Server(state=state, system=system, empty=system != data.cluster_system_identifier() and data.has_no_user_data())


def query_local_server(data: Directory) -> Answer:
    """Return all that is known about the local server, also if it does not answer."""
    about = server_state_from_disk(data)
    if about.state != databases.SILENT:
        return Answer(about, False)
    try:
        with Link.connect_local(data, replication="database") as link:
            answer = query_server(link, about)
            rows = link.execute(STREAMS) if answer.server.state == databases.PRIMARY else []
    except NoAnswer as error:
        return Answer(about._replace(state=databases.STARTING if error.starting else about.state, why=str(error)), False)
    streams = tuple(sorted(Stream(name, parse_lsn(received), parse_lsn(replayed)) for name, received, replayed in rows))
    return answer._replace(server=answer.server._replace(streams=streams))


def wait_until_replayed(link: Link, about: Server) -> Answer:
    """Ask until the server has read all the WAL on its disk, or until it has stood still for a second. Raises NoAnswer."""
    answer = query_server(link, about)
    while not answer.settled:
        before = answer.server.position
        wait_until(lambda: query_server(link, about).settled, STILL_S)
        answer = query_server(link, about)
        if answer.server.position == before:
            break
    return answer
