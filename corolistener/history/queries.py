"""The request `events` and its answer, for the daemon and for the process that merges the stores."""

from typing import Any

from corolistener.answers.history import Event
from corolistener.effects.store.reader import Row, Wanted
from corolistener.effects.store.record import escape_for_database
from corolistener.effects.store.sharing import Newest
from corolistener.errors import RequestRefused
from corolistener.wire.control.arguments import format_for_error, parse_bool, parse_node_id

EVENTS_MOST = 100
CODES_MOST = 20
FIELD_MOST = 500
UNREADABLE = "the store cannot be read on this host; `corolistener events` says why"


def parse_request(args: dict[str, Any]) -> Newest:
    """Return the query for the arguments of the verb `events`. Raises RequestRefused."""
    most = args.get("most", EVENTS_MOST)
    vm = args.get("vm")
    codes = args.get("codes", [])
    if type(most) is not int or not 1 <= most <= EVENTS_MOST:
        raise RequestRefused("bad-request", f"most: expected 1 to {EVENTS_MOST}, found {format_for_error(most)}")
    if vm is not None and not isinstance(vm, str):
        raise RequestRefused("bad-request", f"vm: expected a name, found {format_for_error(vm)}")
    if not isinstance(codes, list) or len(codes) > CODES_MOST or not all(isinstance(each, str) for each in codes):
        raise RequestRefused(
            "bad-request", f"codes: expected a list of at most {CODES_MOST} codes, found {format_for_error(codes)}"
        )
    node = parse_node_id(args, "node") if args.get("node") is not None else None
    return Newest(Wanted(vm=vm, node=node, codes=tuple(codes)), most, parse_bool(args, "plain", False))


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
