"""Keeps the tables of periods (`schema.PERIODS`) up to date. They follow from the events, in the same transaction."""

import contextlib
import json
from collections.abc import Iterator, Sequence
from datetime import timedelta
from typing import Any

from sqlalchemy import Connection, Table, delete, func, insert, select, update

from corolistener.effects.store.record import CLUSTER_STATE, NODE_STATE, VM_STATE, storable
from corolistener.effects.store.schema import (
    CONFIGURATION,
    EVENT,
    HOOK_RUN,
    MASTERSHIP,
    NODE,
    OBLIGATION,
    PERIODS,
    PLACEMENT,
    VM,
)

Columns = dict[str, Any]
CODES = frozenset(("started", "stopped", "hook-ran", CLUSTER_STATE, NODE_STATE, VM_STATE))
OUTPUT_MOST = 4096
"""Characters that are kept of the end of a hook's output."""


def follow(connection: Connection, events: Sequence[Columns]) -> None:
    """Apply the events that the table `event` does not have yet. Call this before they are inserted."""
    stored: dict[str, int] = {}
    for event in (each for each in events if each["code"] in CODES):
        process = event["process"]
        if process not in stored:
            stored[process] = connection.scalar(select(func.max(EVENT.c.number)).where(EVENT.c.process == process)) or 0
        if event["number"] > stored[process]:
            # An event in a form that this version does not know must not block all later events.
            with contextlib.suppress(KeyError, ValueError):
                _apply(connection, event)


def trim(connection: Connection) -> None:
    """Delete the periods that ended before the oldest event."""
    oldest = select(func.min(EVENT.c.time)).scalar_subquery()
    for table in PERIODS:
        connection.execute(delete(table).where(table.c.until < oldest))


def _apply(connection: Connection, event: Columns) -> None:
    observer, time, fields = event["node"], event["time"], event["fields"]
    if event["code"] in ("started", "stopped"):  # a new daemon reports everything again
        for table in PERIODS:
            connection.execute(update(table).filter_by(observer=observer, until=None).values(until=time))
    elif event["code"] == "hook-ran":
        texts = {name: storable(fields.get(name, ""))[-OUTPUT_MOST:] for name in ("hook", "verb", "status", "output")}
        since = time - timedelta(milliseconds=float(fields["ms"]))
        connection.execute(insert(HOOK_RUN), {"observer": observer, "since": since, "until": time, **texts})
    else:
        for table, key, values in _states(event):
            current = connection.execute(select(table).filter_by(observer=observer, until=None, **key)).mappings().first()
            if current is not None:
                if values is not None and all(current[name] == value for name, value in values.items()):
                    continue
                connection.execute(update(table).filter_by(id=current["id"]).values(until=time))
            if values is not None:
                connection.execute(insert(table), {"observer": observer, "since": time, **key, **values})


def _states(event: Columns) -> Iterator[tuple[Table, Columns, Columns | None]]:
    """Yield table, key and values of the rows that are true from this event on. Values None: no row with this key is true."""
    answer = json.loads(event["fields"]["answer"])

    def columns(*names: str, **more: object) -> Columns | None:
        return {**{name: answer[name] for name in names}, **more} if answer is not None else None

    if event["code"] == CLUSTER_STATE:
        yield MASTERSHIP, {}, columns("quorate", "master", answer=answer)
        yield CONFIGURATION, {}, columns("version", "sha256")
    elif event["code"] == NODE_STATE:
        yield NODE, {"node": int(event["fields"]["node"])}, columns("member", "eligible", "priority", answer=answer)
    else:
        key = {"vm": event["vm"]}
        yield VM, key, columns("state", answer=answer)
        yield PLACEMENT, key, columns("node", "generation")
        yield OBLIGATION, key, columns("node", "why") if answer is not None and answer["owed"] else None
