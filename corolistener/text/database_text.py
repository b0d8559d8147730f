"""Describes the database's servers for `status`, `why master` and `database status`."""

from collections.abc import Iterator

from corolistener.answers.status import Replica, Status
from corolistener.core.model.sizes import format_bytes
from corolistener.text import render, vm_text

STATES = {
    "primary": "primary",
    "streaming": "standby, streaming",
    "lagging": "standby, receives the WAL late or not at all",
    "replay-lagging": "standby, receives the WAL but replays it late",
    "not-streaming": "standby, not streaming",
    "paused": "standby, replay paused",
    "starting": "starting, replays its WAL",
    "stopped": "stopped",
    "failed": "does not start",
    "silent": "does not answer",
    "copying": "its data is being replaced",
    "no-data": "has no data yet",
    "foreign": "has another database",
    "not-set-up": "is not set up: `corolistener database setup` on that node",
    "unknown": "has reported nothing: it has another hook",
    "absent": "its node is not a member",
}
"""The state of a PostgreSQL server (core/status/database)."""


def describe_replica(each: Replica) -> str:
    """Return the state of a server, its lag, and the reason if it is not well."""
    lag = ""
    if each["lag_bytes"] is not None:
        lag = f", lag {format_bytes(each['lag_bytes'])}" + (f" or {render.duration(each['lag_ms'])}" if each["lag_ms"] else "")
    return render.describe(STATES, each["state"]) + lag + (f": {each['why']}" if each["why"] else "")


def status_lines(status: Status, warnings: bool = True) -> Iterator[str]:
    """Yield one line about the database, one for each server, and the warnings. Yields nothing without a database."""
    if (database := status["database"]) is None:
        return
    names = vm_text.node_names(status["nodes"])
    count = database["synchronous"]
    mode = f"synchronous replication to {count} of its standbys" if count else "asynchronous replication"
    yield ("no primary is known; " if database["primary"] is None else "") + mode
    for each in database["replicas"]:
        kept = f"; keeps replaced data ({each['kept']})" if each["kept"] else ""
        yield f"{vm_text.node_name(names, each['node'])}: {describe_replica(each)}{kept}"
    for warning in database["warnings"] if warnings else ():
        yield f"warning: {warning}"
