"""Show the history of the cluster, merged from the stores of all hosts."""

import argparse
import json
import sys
import time
from collections.abc import Iterable, Iterator

from msgspec.structs import replace

from corolistener.answers.history import Events
from corolistener.cli.common import session
from corolistener.cli.common.parser import Parser, complain, did_you_mean, whole_number
from corolistener.cli.history import times
from corolistener.cli.history.stores import Found, Stores
from corolistener.effects.store.reader import Row, Wanted
from corolistener.effects.store.sharing import MOST, Newest
from corolistener.history import queries
from corolistener.history.incidents import event_key
from corolistener.logs.catalogue import CATALOGUE
from corolistener.text import event_text, history_text, incident_text, vm_text
from corolistener.wire.control.arguments import replace_control_characters

LAST_MOST = 1000
FIRST = 10
"""The number of past events that --follow shows first, if neither --since nor --last is given."""
FOLLOW_S = 1.0
POLLED = 50
"""The number of events that --follow asks of each store, unless all of them are new."""
SEEN_MOST = 100_000


def add_arguments(parser: Parser) -> None:
    """Add the filters, --last, --local, --details, --json, and either --follow or --all."""
    times.add_option(parser, "--since", f"events since this time, such as {times.EXAMPLES}", times.parse_time)
    times.add_option(parser, "--until", "events before this time", times.parse_time)
    parser.add_argument(
        "--last", metavar="N", type=whole_number(1, LAST_MOST), help=f"only the newest N events, at most {LAST_MOST}"
    )
    parser.add_argument("--vm", metavar="NAME", help="events about this VM")
    parser.add_argument("--node", metavar="NODE", help="events logged by NODE or about NODE (id or name)")
    parser.add_argument(
        "--code", metavar="CODE", type=parse_log_code, help="log entries with this code, see corolistener-log(7)"
    )
    parser.add_argument("--details", action="store_true", help="show the internals: every log entry, action and state change")
    parser.add_argument("--local", action="store_true", help="read only this node's store")
    parser.add_argument("--json", action="store_true", help="print each log entry as a JSON object on a line; keys are stable")
    parser.add_argument("--for-daemon", action="store_true", help=argparse.SUPPRESS)
    which = parser.add_mutually_exclusive_group()
    which.add_argument("--follow", action="store_true", help="show new events as they occur, until Ctrl-C")
    which.add_argument("--all", action="store_true", help="exit with status 1 if a node's records are out of reach")


def parse_log_code(text: str) -> str:
    """Validate the argument of --code."""
    if text not in CATALOGUE:
        raise argparse.ArgumentTypeError(f"unknown code {text!r}{did_you_mean(text, CATALOGUE) or '; see corolistener-log(7)'}")
    return text


def run(args: argparse.Namespace) -> int:
    """Print the events. Return 1 if this node's store has failed, or with --all any store.

    Raises ConfigError, EffectError, RequestRefused.
    """
    stores = Stores(session.load_settings(args.config), args.local)
    if args.for_daemon:
        print(json.dumps(_answer_daemon(stores, queries.parse_request(json.load(sys.stdin)))))
        return 0
    session.warn_of_panic_if_running(args.config)
    node = stores.resolve_node(args.node) if args.node is not None else None
    wanted = Wanted(args.since, args.until, args.vm, node, (args.code,) if args.code else (), args.details)
    question = Newest(wanted, plain=not (args.json or args.details or args.code))
    last = args.last or (FIRST if args.follow and args.since is None else None)
    if last is not None and not args.follow:
        question = replace(question, most=queries.rows_needed_for(last, question.plain))
    found = stores.query_all_nodes(question)
    found.require_answer()
    seen = dict.fromkeys(found.events)
    facts = event_text.Facts(stores.names)

    def select(rows: Iterable[Row]) -> Iterable[Row]:
        return filter(facts.is_news, rows) if question.plain else rows

    if last is None:
        printed = _print_events(select(stores.stream_events(found, question)), stores.names, question.plain, args.json)
    else:
        printed = _print_events(list(select(found.events_by_time()))[-last:], stores.names, question.plain, args.json)
    missing = found.missing + _truncation_notes(found, last)
    if not printed and question.plain and not args.follow:
        print("no such event is recorded" + (" on the hosts that answer" if missing else ""), flush=True)
    for why in missing:
        complain(why)
    if args.follow:
        _print_events(select(_follow_events(stores, question, found, seen)), stores.names, question.plain, args.json)
    return int(bool(missing) if args.all else any(source.place for source in found.failures))


def _truncation_notes(found: Found, last: int | None) -> list[str]:
    """Return a sentence for each store that has sent fewer events than were wanted."""
    return [
        f"the older records of {source.who} are left out; use a shorter period or a filter"
        for source, sent in found.answers.items()
        if not sent.complete and (last is None or len(sent.events) < last)
    ]


def _answer_daemon(stores: Stores, question: Newest) -> Events:
    """Return the answer to the verb `events`. The error of a local store is withheld, because it can have a database's URL."""
    found = stores.query_all_nodes(replace(question, most=queries.rows_needed_for(question.most, question.plain)))
    rows = found.events_by_time()
    if question.plain:
        rows = list(filter(event_text.Facts(stores.names).is_news, rows))
    is_unreadable = any(source.place for source in found.failures)
    found.failures = {source: error for source, error in found.failures.items() if not source.place}
    missing = found.missing + _truncation_notes(found, question.most)
    if is_unreadable:
        missing.append(queries.UNREADABLE)
    return {"events": [queries.to_shortened_event(each) for each in rows[-question.most :]], "missing": missing}


def _follow_events(stores: Stores, question: Newest, first: Found, seen: dict[tuple[str, int], None]) -> Iterator[Row]:
    """Keep yielding the events that are not in `seen`. A store that is not in `first` adds only events from now on."""
    began = time.time()
    known = {source.who for source in first.answers}
    while True:
        time.sleep(FOLLOW_S)
        stores.forget_silent_nodes()
        found = stores.query_all_nodes(replace(question, most=POLLED))
        if _stores_with_gaps(found, seen):
            found = stores.query_all_nodes(replace(question, most=MOST))
        for who in known.intersection(_stores_with_gaps(found, seen)):
            complain(f"some records of {who} are left out, because too many have come at once")
        for why in found.missing:
            complain(why)
        for source, sent in found.answers.items():
            if source.who not in known:
                earlier = (each for each in sent.events if found.on_local_clock(each)["time"].timestamp() < began)
                seen |= dict.fromkeys(map(event_key, earlier))
        for each in found.events_by_time():
            if seen.pop(event_key(each), True):  # an event that still comes is the last to be forgotten
                yield each
            seen[event_key(each)] = None
        if len(seen) > SEEN_MOST:
            seen = dict.fromkeys(list(seen)[-SEEN_MOST // 2 :])


def _stores_with_gaps(found: Found, seen: dict[tuple[str, int], None]) -> list[str]:
    """Return the nodes whose answers do not reach back to an event that was seen."""
    return [
        source.who
        for source, sent in found.answers.items()
        if not sent.complete and not any(event_key(each) in seen for each in sent.events)
    ]


def _print_events(events: Iterable[Row], names: dict[int, str], plain: bool, as_json: bool) -> bool:
    """Return whether there was any event."""
    printed = False
    for each in events:
        if as_json:
            line = json.dumps(queries.to_event(each))
        elif plain:
            level = "" if each["severity"] == "INFO" else f"{each['severity'].lower()}: "
            line = f"{history_text.format_time(each['time'])}  {level}{event_text.describe_event(each, names)}"
        else:
            when = each["time"].isoformat(timespec="microseconds")
            who = vm_text.node_name(names, each["node"])
            line = f"{when} {who} {each['severity']} {incident_text.format_log_line(each, names)}"
        print(replace_control_characters(line), flush=True)
        printed = True
    return printed
