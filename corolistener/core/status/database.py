"""The state of the database for operators: each server with its lag, and what is wrong."""

from corolistener.answers import status as answers
from corolistener.core.mastership import database, database_hosts, health, replicas
from corolistener.core.mastership.replicas import Replica
from corolistener.core.model import databases
from corolistener.core.status.scope import StatusScope
from corolistener.ids import NodeId

WELL = (databases.STREAMING, databases.ABSENT)


def database_status(s: StatusScope) -> answers.Database | None:
    """Return the status of the database; None if no node is known to control one."""
    if not s.config.serving.promotes and not s.databases.reports and not database_hosts.has_cluster_a_database(s):
        return None
    found = replicas.replica_states(s)
    source = replicas.primary_server(s)
    lineage = replicas.recorded_lineage(s)
    sync = source.sync if source is not None else max(lineage.sync, *(each.server.sync for each in found), 0)
    return {
        "system": (source.system if source is not None else lineage.system) or None,
        "primary": s.elected.master if source is not None else None,
        "synchronous": sync,
        "replicas": [_describe_replica(each) for each in found],
        "warnings": list(_replication_warnings(s, found, sync)) if s.quorate else [],
        "overrulable": s.quorate and database.is_promotion_awaiting_operator(s),
    }


def _describe_replica(replica: Replica) -> answers.Replica:
    server, state, lag_bytes, lag_ms = replica
    return {
        "node": server.node,
        "state": state,
        "lag_bytes": lag_bytes,
        "lag_ms": lag_ms,
        "why": server.why or None,
        "system": server.system or None,
        "empty": server.empty,
        "kept": server.kept,
    }


def nodes_needing_operator(s: StatusScope) -> list[NodeId]:
    """Return the nodes whose server needs an operator.

    A node that is away counts only if commits wait for it. During a pause of the watching, an operator is at work.
    """
    status = database_status(s)
    if status is None or not status["warnings"] or health.paused_by(s):
        return []
    broken = [each for each in status["replicas"] if each["state"] not in (*WELL, databases.PRIMARY)]
    awaited = [each for each in status["replicas"] if status["synchronous"] and each["state"] == databases.ABSENT]
    return [NodeId(each["node"]) for each in broken or awaited]


def _replication_warnings(s: StatusScope, found: list[Replica], sync: int) -> tuple[str, ...]:
    standbys = [each for each in found if each.server.node != s.elected.master]
    if replicas.primary_server(s) is None:
        if s.elected.master in s.databases.reports:
            return ("the database has no primary",)
        # The master has not reported yet.
        return _broken_standby_warnings([each for each in standbys if each.state != databases.UNKNOWN])
    warnings = list(_broken_standby_warnings(standbys))
    receiving = sum(each.state in (databases.STREAMING, replicas.REPLAY_LAGGING, databases.PAUSED) for each in standbys)
    if standbys and not receiving and not sync:
        warnings.append("no standby receives the WAL: new rows exist only on the primary")
    elif receiving < sync:
        warnings.append(f"commits hang: they wait for {sync} of the standbys, and {receiving} receive the WAL")
    return tuple(warnings)


def _broken_standby_warnings(standbys: list[Replica]) -> tuple[str, ...]:
    names = [each.server.name for each in standbys if each.state not in WELL]
    return (f"the replication to {', '.join(names)} is broken or late",) if names else ()
