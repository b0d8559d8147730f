"""Updates the state history tables, which record how long each state lasted (see `schema`).

Their rows are derived from the events, in the transaction that inserts the events.
"""

import contextlib
import json
from collections.abc import Iterator, Sequence
from datetime import timedelta

from corolistener.effects.store.connection import Row, Run, insert_statement
from corolistener.effects.store.record import CLUSTER_STATE, NODE_STATE, VM_STATE, escape_for_database

TABLES = ("mastership", "node", "vm", "placement", "obligation", "configuration", "hook_run")
CODES = frozenset(("started", "stopped", "hook-ran", CLUSTER_STATE, NODE_STATE, VM_STATE))
OUTPUT_MOST = 4096
"""Maximum number of characters of a hook's output that are stored. Only the end of longer output is kept."""
CURRENT = "until IS NULL AND observer = :observer"


def update_from_events(run: Run, events: Sequence[Row]) -> None:
    """Update the state history tables from `events`.

    Call this before inserting the events, because this function skips events that are already stored.
    """
    stored: dict[str, int | None] = {}
    for event in (each for each in events if each["code"] in CODES):
        process = event["process"]
        if process not in stored:
            ((stored[process],),) = run("SELECT max(number) FROM event WHERE process = :p", {"p": process}).fetchall()
        if event["number"] > (stored[process] or 0):
            # Skip an event with an unknown format, so that it does not block all later events.
            with contextlib.suppress(KeyError, ValueError):
                _apply_event(run, event)


def delete_old_rows(run: Run) -> None:
    """Delete the state history rows that ended before the oldest stored event."""
    for table in TABLES:
        run(f"DELETE FROM {table} WHERE until < (SELECT min(time) FROM event)")


def _apply_event(run: Run, event: Row) -> None:
    begin = {"observer": event["node"], "since": event["time"]}
    fields = event["fields"]
    if event["code"] in ("started", "stopped"):  # end the node's current states, because a new daemon reports them again
        for table in TABLES:
            run(f"UPDATE {table} SET until = :since WHERE {CURRENT}", begin)
    elif event["code"] == "hook-ran":
        row = begin | {
            name: escape_for_database(fields.get(name, ""))[-OUTPUT_MOST:] for name in ("hook", "verb", "status", "output")
        }
        row |= {"since": event["time"] - timedelta(milliseconds=float(fields["ms"])), "until": event["time"]}
        run(insert_statement("hook_run", row), row)
    else:
        for table, key, values in _states_begun_by(event):
            row = begin | key | values
            where = CURRENT + "".join(f" AND {name} = :{name}" for name in key)
            current = run(f"SELECT {', '.join(values)} FROM {table} WHERE {where}", row).fetchall() if values else []
            if tuple(values.values()) not in map(tuple, current):
                run(f"UPDATE {table} SET until = :since WHERE {where}", row)
                if values:
                    run(insert_statement(table, row), row)


def _states_begun_by(event: Row) -> Iterator[tuple[str, Row, Row]]:
    """Yield (table, key, values) for each state that begins with this event.

    If `values` is empty, the previous state ends and no new state begins.
    """
    text = event["fields"]["answer"]
    answer = json.loads(text)

    def pick_columns(*names: str, **more: object) -> Row:
        return {**{name: answer[name] for name in names}, **more} if answer is not None else {}

    if event["code"] == CLUSTER_STATE:
        yield "mastership", {}, pick_columns("quorate", "master", answer=text)
        yield "configuration", {}, pick_columns("version", "sha256")
    elif event["code"] == NODE_STATE:
        yield "node", {"node": int(event["fields"]["node"])}, pick_columns("member", "eligible", "priority", answer=text)
    else:
        key = {"vm": event["vm"]}
        yield "vm", key, pick_columns("state", answer=text)
        yield "placement", key, pick_columns("node", "generation")
        yield "obligation", key, pick_columns("node", "why") if answer is not None and answer["owed"] else {}
