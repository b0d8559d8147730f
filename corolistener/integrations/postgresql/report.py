"""The verbs `status` and `health`. They change nothing and take no lock."""

import json
import sys

from corolistener.core.model import databases
from corolistener.integrations.postgresql import postmaster, replaced_data, survey
from corolistener.integrations.postgresql.connection import Link, NoAnswer
from corolistener.integrations.postgresql.contract import NOT_PRIMARY, Failure, fact_from_daemon
from corolistener.integrations.postgresql.directory import Directory, read_text_or_empty

HEALTH_S = 2.0
"""The time limit for the connection, and again for the query."""
WHY_MOST = 500


def status(data: Directory) -> None:
    """Print the state of the server. Exit with 0 if it accepts writes or soon will, even if it does not answer."""
    me = survey.query_local_server(data).server
    primary = postmaster.accepts_writes(data)
    if primary:
        role = "primary"
    else:
        role = "standby" if postmaster.find_running_server(data) else "stopped"
    said: dict[str, object] = {
        "role": role,
        "system": me.system if me.position else None,
        "timeline": me.history[-1].timeline if me.position else None,
        "wal": me.position or None,
        "streams": me.state == databases.STREAMING if me.position and not primary else None,
    }
    if fact_from_daemon("REPORT"):
        why = (read_text_or_empty(data.path_beside("why")) or me.why)[:WHY_MOST]
        me = me._replace(history=me.history[-databases.BRANCHES_KEPT :], why=why, kept=len(replaced_data.list_backups(data)))
        said["server"] = databases.to_plain_data(me._replace(refused=data.has_marker("refused")))
    print(json.dumps(said))
    sys.exit(0 if primary else NOT_PRIMARY)


def health(data: Directory) -> None:
    """Raise Failure unless the server is a primary that answers a query."""
    try:
        with Link.connect_local(data, HEALTH_S) as link:
            [(standby,)] = link.execute("select pg_is_in_recovery()", within_s=HEALTH_S)
    except NoAnswer as error:
        raise Failure(str(error), 1 if postmaster.find_running_server(data) else NOT_PRIMARY) from None
    if standby:
        raise Failure("the server is a standby", NOT_PRIMARY)
