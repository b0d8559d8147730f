"""Derives the state and the lag of each PostgreSQL server from the members' reports and the ledger's record."""

from typing import NamedTuple

from corolistener.core.mastership.scope import MastershipScope
from corolistener.core.model import databases
from corolistener.core.model.databases import Lineage, Server, fork_position
from corolistener.ids import NodeId

RECORD = ("database", "lineage")
"""The kind and the key of the ledger's row."""
LATE_MS = 4000
"""A standby lags if it still lacks what the primary had this long ago. That is a little less than the time between reports."""
LAGGING = "lagging"
REPLAY_LAGGING = "replay-lagging"
FOREIGN = "foreign"


class Replica(NamedTuple):
    """A server with its state as the cluster sees it. The lag is None if it is unknown."""

    server: Server
    state: str
    lag_bytes: int | None = None
    lag_ms: int | None = None


def recorded_lineage(s: MastershipScope) -> Lineage:
    """Return the ledger's record of the database."""
    row = s.replica.ledger.extras.get(RECORD)
    return databases.loads(row.text, Lineage()) if row is not None else Lineage()


def reported_servers(s: MastershipScope) -> list[Server]:
    """Return the server of each listed node with a replica, as last reported."""
    found = []
    for entry in s.in_force.nodes:
        if entry.replicated:
            report = s.databases.reports.get(entry.id) or Server(state=_state_without_report(s, entry.id))
            found.append(report._replace(node=entry.id, name=entry.name or str(entry.id), address=s.address_of(entry.id)))
    return found


def _state_without_report(s: MastershipScope, node: NodeId) -> str:
    if node != s.me and node not in s.group.present:
        return databases.UNKNOWN if node in s.group.pending else databases.ABSENT
    settings = dict(s.group.peers[node].relied_on) if node in s.group.peers else {}
    return databases.UNMANAGED if settings and "database.directory" not in settings else databases.UNKNOWN


def primary_server(s: MastershipScope) -> Server | None:
    """Return the master's report if its server is the primary."""
    report = s.databases.reports.get(s.elected.master or NodeId(0))
    return report if report is not None and report.state == databases.PRIMARY and s.quorate else None


def stream_of(source: Server, server: Server) -> databases.Stream | None:
    """Return how the primary `source` sees this standby. A connection that was replaced may still be listed."""
    return max((each for each in source.streams if each.name == server.name[:63]), default=None)


def replica_states(s: MastershipScope) -> list[Replica]:
    """Return all servers. For a standby, what the primary sees counts more than what the standby reports."""
    source = primary_server(s)
    system = source.system if source is not None else recorded_lineage(s).system
    return [_replica_state(s, each, source, system) for each in reported_servers(s)]


def _replica_state(s: MastershipScope, server: Server, source: Server | None, system: str) -> Replica:
    if system and server.system not in ("", system):
        return Replica(server, FOREIGN)
    if source is None or server.node == s.elected.master:
        return Replica(server, server.state)
    stream = stream_of(source, server)
    if stream is None:
        state = databases.STANDBY if server.state == databases.STREAMING else server.state
        has = min(server.position, fork_position(server.history, source.history))
        return Replica(server, state, *((max(0, source.position - has), position_age_ms(s, has)) if has else ()))
    late_ms = position_age_ms(s, stream.received)
    replay_ms = position_age_ms(s, stream.replayed)
    if late_ms >= LATE_MS:
        state = LAGGING
    elif replay_ms >= LATE_MS:
        state = REPLAY_LAGGING
    else:
        state = databases.STREAMING
    state = server.state if server.state == databases.PAUSED else state
    return Replica(server, state, max(0, source.position - stream.received), late_ms)


def position_age_ms(s: MastershipScope, position: int) -> int:
    """Return for how long, at the primary's last report, the primary had been known to be beyond this position."""
    return next((s.databases.seen_at - at for at, reached in s.databases.positions if reached > position), 0)
