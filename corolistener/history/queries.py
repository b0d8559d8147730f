"""The request `events` and its answer, for the daemon and for the process that merges the stores."""

from typing import Annotated, Any

from msgspec import Meta, Struct

from corolistener.answers.history import Event
from corolistener.effects.store.reader import Row, Wanted
from corolistener.effects.store.record import escape_for_database
from corolistener.effects.store.sharing import Newest
from corolistener.wire.control.fields import NodeNumber, parse_args

EVENTS_MOST = 100
CODES_MOST = 20
FIELD_MOST = 500
UNREADABLE = "the store cannot be read on this host; `corolistener events` says why"


class _EventsArgs(Struct):
    most: Annotated[int, Meta(ge=1, le=EVENTS_MOST)] = EVENTS_MOST
    vm: str | None = None
    node: NodeNumber | None = None
    codes: Annotated[tuple[str, ...], Meta(max_length=CODES_MOST)] = ()
    plain: bool = False


def parse_request(args: dict[str, Any]) -> Newest:
    """Return the query for the arguments of the verb `events`. Raises RequestRefused."""
    asked = parse_args(args, _EventsArgs)
    return Newest(Wanted(vm=asked.vm, node=asked.node, codes=asked.codes), asked.most, asked.plain)


def rows_needed_for(count: int, plain: bool) -> int:
    """Return how many entries to ask of each store for the newest `count` events. A plain event can have three entries."""
    return 3 * count + 10 if plain else count


def to_event(row: Row) -> Event:
    return {
        "time": row["time"].isoformat(timespec="microseconds"),
        "node": row["node"],
        "severity": row["severity"],
        "code": row["code"],
        "fields": row["fields"],
        "ring": row["ring"],
        "boot": row["boot"],
        "boot_ms": row["boot_ms"],
    }


def to_shortened_event(row: Row) -> Event:
    """Return an event that fits into a frame with EVENTS_MOST others."""
    return to_event({**row, "fields": {name: escape_for_database(value[:FIELD_MOST]) for name, value in row["fields"].items()}})
