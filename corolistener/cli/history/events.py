"""Show the event history: the stored log entries of this node, or of all nodes if they share a PostgreSQL database."""

import argparse
import json
import time
from collections.abc import Iterator

from corolistener.answers.history import Event
from corolistener.cli.common import session
from corolistener.cli.common.parser import Parser, complain, did_you_mean
from corolistener.cli.history import times
from corolistener.cli.history.stores import Stores
from corolistener.effects.store.reader import Reader, Row, Wanted
from corolistener.effects.store.sharing import Newest
from corolistener.errors import EffectError
from corolistener.logs.catalogue import CATALOGUE
from corolistener.logs.line import format_code_and_fields
from corolistener.text import vm_text
from corolistener.wire import former

PAGE = 1000
FIRST = 10
"""The number of past events that --follow shows first, if --since is not given."""
OVERLAP = 1000
"""The number of recent event ids that --follow reads again in each poll.

If several nodes write to one database, an event with a lower id can appear later than an event with a higher id.
"""
FOLLOW_S = 1.0


def add_arguments(parser: Parser) -> None:
    """Add the options --since, --until, --vm, --node, --code, --details, --json, and either --follow or --all."""
    times.add_option(parser, "--since", f"events since this time, such as {times.EXAMPLES}", times.parse_time)
    times.add_option(parser, "--until", "events before this time", times.parse_time)
    parser.add_argument("--vm", metavar="NAME", help="events about this VM")
    parser.add_argument("--node", metavar="NODE", help="events logged by NODE or about NODE (id or name)")
    parser.add_argument("--code", metavar="CODE", type=parse_log_code, help="events with this code, see corolistener-log(7)")
    parser.add_argument("--details", action="store_true", help="also show each action with its reason, and each state change")
    parser.add_argument("--json", action="store_true", help="print one JSON object per line; keys are stable")
    which = parser.add_mutually_exclusive_group()
    which.add_argument("--follow", action="store_true", help="show new events as they occur, until Ctrl-C")
    which.add_argument("--all", action="store_true", help="also query the other nodes, and show all events sorted by time")


def parse_log_code(text: str) -> str:
    """Validate the argument of --code, and return the code under which such events are stored."""
    if text not in CATALOGUE and text not in former.UNUSED_CODES:
        if renamed := [new for new, old in former.CODES.items() if old == text]:
            return renamed[0]
        raise argparse.ArgumentTypeError(f"unknown code {text!r}{did_you_mean(text, CATALOGUE) or '; see corolistener-log(7)'}")
    return text


def run(args: argparse.Namespace) -> int:
    """Print the events. Raises ConfigError, EffectError, RequestRefused."""
    stores = Stores(session.load_settings(args.config))
    session.warn_of_panic_if_running(args.config)
    place, names = stores.place, stores.names
    node = stores.resolve_node(args.node) if args.node is not None else None
    wanted = Wanted(args.since, args.until, args.vm, node, (args.code,) if args.code else (), args.details)
    if args.all:
        events, complete = _fetch_from_all_nodes(stores, wanted)
        _print_events(iter(events), names, args.json)
        return int(not complete)
    found = _follow_events if args.follow else _read_events
    try:
        _print_events(found(Reader(place.remote or place.local), wanted), names, args.json)
    except EffectError as error:
        if not place.remote or args.follow:
            raise
        complain(f"{error.why}; showing only the local events that are queued for the database")
        _print_events(_read_events(Reader(place.local), wanted), names, args.json)
        return 1
    return 0


def _fetch_from_all_nodes(stores: Stores, wanted: Wanted) -> tuple[list[Row], bool]:
    """Return the events of all nodes sorted by time, and whether the list is complete. Prints a warning if events are missing.

    The timestamps of other nodes are converted to this node's clock, so that a cause is listed before its effect.
    """
    found = stores.query_all_nodes(Newest(wanted))
    missing = found.missing + [f"{who}: only the newest are shown; use a shorter period or a filter" for who in found.shortened]
    for why in missing:
        complain(f"events are missing: {why}")
    return found.events_by_time(), not missing


def _read_events(reader: Reader, wanted: Wanted) -> Iterator[Row]:
    """Yield the events sorted by time.

    Each page is read in its own transaction, because a long transaction would stop SQLite from emptying its write-ahead log.
    """
    page = reader.read_page(wanted, None, PAGE)
    while page:
        yield from page
        page = reader.read_page(wanted, page[-1], PAGE)


def _follow_events(reader: Reader, wanted: Wanted) -> Iterator[Row]:
    """Yield past events sorted by time, then keep yielding new events as they arrive."""
    last = reader.last_event_id()
    shown = {each["id"] for each in reader.events_after_id(wanted, last - OVERLAP)}
    for each in _read_events(reader, wanted) if wanted.since is not None else reader.newest_events(wanted, FIRST):
        shown.add(each["id"])
        yield each
    while True:
        before, last = last, reader.last_event_id()
        for each in reader.events_after_id(wanted, before - OVERLAP):
            if each["id"] not in shown:
                shown.add(each["id"])
                yield each
        shown = {each for each in shown if each > last - OVERLAP}
        time.sleep(FOLLOW_S)


def _print_events(events: Iterator[Row], names: dict[int, str], as_json: bool) -> None:
    for each in events:
        when = each["time"].isoformat(timespec="microseconds")
        if as_json:
            shown = Event(
                time=when,
                node=each["node"],
                severity=each["severity"],
                code=each["code"],
                fields=each["fields"],
                ring=each["ring"],
                boot=each["boot"],
                boot_ms=each["boot_ms"],
            )
            print(json.dumps(shown), flush=True)
        else:
            line = format_code_and_fields(each["code"], tuple(each["fields"].items()))
            print(f"{when} {vm_text.node_name(names, each['node'])} {each['severity']} {line}", flush=True)
