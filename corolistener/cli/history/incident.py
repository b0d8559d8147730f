"""Show the timeline of a failure, from the failed node's last sign of life until the manager and the VMs run, and its cost.

The other nodes are asked for their events, so the answer is the same on every node."""

import argparse
import heapq
import json
import re
from collections.abc import Iterator, Sequence
from datetime import timedelta
from itertools import chain

from corolistener.answers import history as answers
from corolistener.cli.common import session
from corolistener.cli.common.parser import Parser, complain
from corolistener.cli.history.stores import QUICK_S, Found, Stores
from corolistener.effects.store.reader import Wanted
from corolistener.effects.store.record import MANAGER
from corolistener.effects.store.sharing import During, Newest
from corolistener.errors import EffectError, RequestRefused
from corolistener.history import costs
from corolistener.history.incidents import (
    ID,
    MARKS,
    MILESTONES,
    NODES,
    POWER,
    Incident,
    Mark,
    Step,
    build_timeline,
    event_key,
    group_incidents,
)
from corolistener.text import hold_text, incident_text, render, vm_text
from corolistener.wire.control.arguments import replace_control_characters

SPARE_MS = 5000
"""A margin in ms that widens the time range of a query for an incident's events.

The margin is needed because nodes detect a failure at different times.
"""
RECENT = timedelta(days=1)
EARLIER_MOST = 3
STANDING = {
    "lease-gained": "is in a quorum again",
    "poisoned": "gives its VMs up: the heartbeat disk shows that the cluster goes on without it",
}
DUTIES = {"address-held": "holds the cloud IP", "database-taken": "has the database", "service-started": "runs the service"}


def add_arguments(parser: Parser) -> None:
    """Add the subcommands `last`, `list` and `show ID`. Each accepts --json."""
    actions = parser.add_subparsers(dest="action", metavar="last|list|show", required=True)
    actions.add_parser("last", help="show the newest incident")
    actions.add_parser("list", help="list the incidents, oldest first")
    actions.add_parser("show", help="show one incident").add_argument(
        "id", metavar="ID", type=_parse_incident_id, help="incident id from `list`"
    )
    for each in actions.choices.values():
        each.add_argument("--json", action="store_true", help="print JSON; keys are stable")
    for name in ("last", "show"):
        actions.choices[name].add_argument("--entries", metavar="N", type=_parse_count, help="show only the N main log entries")


def _parse_count(text: str) -> int:
    if not re.fullmatch("[0-9]{1,9}", text):
        raise argparse.ArgumentTypeError(f"expected a number, found {text!r}")
    return int(text)


def _parse_incident_id(text: str) -> str:
    if not re.fullmatch(ID, text):
        raise argparse.ArgumentTypeError(
            f"expected an id such as 12.0, as `corolistener incident list` shows it, found {text!r}"
        )
    return text


def run(args: argparse.Namespace) -> int:
    """Print one incident or the list of incidents, and return 0. Raises ConfigError, EffectError, RequestRefused.

    Nodes that do not answer are named in the output, and do not change the exit status.
    """
    stores = Stores(session.load_settings(args.config))
    session.warn_of_panic_if_running(args.config)
    found, missing = _fetch_incidents(stores)
    frame: answers.Incidents | answers.Report
    if args.action == "list":
        frame = {"incidents": [_incident_heading(found, at) for at in range(len(found))], "missing": missing}
        lines = incident_text.table_lines(frame, stores.names)
    else:
        at = _find_incident_index(found, getattr(args, "id", None), missing)
        frame = _build_report(stores, found, at)
        _trim_timeline(frame, args.entries)
        lines = incident_text.report_lines(frame, stores.names)
        if args.action == "last":
            lines = chain(lines, _earlier_incident_lines(found, stores.names))
    print(json.dumps(frame) if args.json else "\n".join(map(replace_control_characters, lines)))
    return 0


def _earlier_incident_lines(found: list[Incident], names: dict[int, str]) -> Iterator[str]:
    """Point to the longest incidents shortly before the newest, which may be a mere hiccup after a failover."""
    since = found[-1].marks[0].began - RECENT
    recent = [at for at, each in enumerate(found[:-1]) if each.marks[-1].began >= since]
    recent.sort(key=lambda at: (bool(found[at].lost), found[at].ms is None, found[at].ms))
    if recent:
        yield ""
        yield "in the day before it (see `corolistener incident show ID`):"
    for at in sorted(recent[-EARLIER_MOST:]):
        yield f"  {incident_text.headline(_incident_heading(found, at), names)}"


def describe_incidents(stores: Stores, ids: Sequence[str], most: int) -> tuple[list[str], list[list[str]]]:
    """Return the first line of `show` for each of these incidents, and all lines for the newest `most`.

    Raises EffectError, RequestRefused.
    """
    found, _ = _fetch_incidents(stores)
    chosen = sorted({_find_incident_index(found, each, []) for each in ids})
    titles = [incident_text.headline(_incident_heading(found, at), stores.names) for at in chosen]
    return titles, [list(incident_text.report_lines(_build_report(stores, found, at), stores.names)) for at in chosen[-most:]]


def _fetch_incidents(stores: Stores) -> tuple[list[Incident], list[str]]:
    """Return all incidents, and what is missing from that list. Raises EffectError."""
    marks = stores.query_all_nodes(Newest(Wanted(codes=MARKS)), QUICK_S)
    if not marks.answers:
        raise EffectError("store", marks.missing[-1].removeprefix("here: "))
    missing = _missing_store_notes(marks) + [f"{who}: its oldest incidents are left out" for who in marks.shortened]
    return group_incidents(list(marks.events.values())), missing


def _trim_timeline(report: answers.Report, most: int | None) -> None:
    """Keep at most `most` log entries. Warnings are preferred, then milestones, then early entries."""
    entries = report["timeline"]
    if most is not None and len(entries) > most:
        ranked = sorted((each["severity"] == "INFO", each["code"] not in MILESTONES, at) for at, each in enumerate(entries))
        report["timeline"] = [entries[at] for at in sorted(at for _, _, at in ranked[:most])]
        report["missing"].append(f"{len(entries) - most} log entries; `corolistener incident show {report['id']}` has them")


def _find_incident_index(found: list[Incident], wanted: str | None, missing: list[str]) -> int:
    """Return the index of the incident with the id `wanted`. If `wanted` is None, choose the newest. Raises RequestRefused."""
    for at in reversed(range(len(found))):
        if wanted is None or any(each.id == wanted for each in found[at].marks):
            return at
    for why in missing:
        complain(why)
    raise RequestRefused(
        "no-incident", f"there is no incident {wanted}; see `corolistener incident list`" if found else incident_text.NONE
    )


def _missing_store_notes(found: Found) -> list[str]:
    return [f"no events from {why}" for why in found.missing]


def _incident_heading(found: list[Incident], at: int) -> answers.Incident:
    incident = found[at]
    began = incident.marks[0].began.isoformat(timespec="milliseconds")
    return {
        "id": incident.id,
        "began": began,
        "ms": incident.ms,
        "superseded": incident.ms is None and not incident.of_links and any(not each.of_links for each in found[at + 1 :]),
        "lost": list(incident.lost),
        "quorum_kept": incident.quorum_kept,
        "failures": list(
            {
                (each.kind, each.nodes, each.node, each.other, each.what): _failure_from_mark(each)
                for each in incident.witnesses
            }.values()
        ),
    }


def _failure_from_mark(mark: Mark) -> answers.Failure:
    nodes = mark.nodes if mark.kind in (NODES, POWER) else filter(None, (mark.node, mark.other))
    return {"kind": mark.kind, "nodes": list(nodes), "what": mark.what, "why": mark.why}


def _build_report(stores: Stores, every: list[Incident], at: int) -> answers.Report:
    incident = every[at]
    following = next((each for each in every[at + 1 :] if each.of_links == incident.of_links), None)
    found = stores.query_all_nodes(During(incident.id, None if incident.ms is None else incident.ms + SPARE_MS, MILESTONES))
    steps = build_timeline(incident, found.events.values(), following)
    missing = _missing_store_notes(found) + [
        f"{who}: some events are left out; `corolistener events` shows all of them" for who in found.shortened
    ]
    lost = _fetch_lost_transactions(stores, incident, every)
    missing += _unknown_fact_notes(incident, steps, lost, stores.names)
    holds = [(ms, f"{vm_text.node_name(stores.names, node)} {hold_text.HELD}") for node, ms in _first_held_times(steps).items()]
    summary = heapq.merge(_main_events(incident, steps, stores.names), sorted(holds), key=lambda each: each[0])
    return {
        **_incident_heading(every, at),
        "summary": [{"ms": ms, "text": text} for ms, text in summary],
        "vms": [
            {
                "vm": it.vm,
                "was": it.was,
                "down_ms": it.down_ms,
                "exact": it.exact,
                "node": it.node,
                "up_ms": it.up_ms,
                "state": it.state,
                "why": it.why,
            }
            for it in costs.vm_outages(incident, steps)
        ],
        "manager": [
            {"was": it.was, "node": it.node, "down_ms": it.down_ms, "up_ms": it.up_ms, "exact": it.exact}
            for it in costs.manager_downtimes(incident, steps)
        ],
        "lost_transactions": None if lost is None or lost.uncounted else lost.counted,
        "last_words": [{"node": each["node"], "fields": each["fields"]} for each in incident.words],
        "timeline": [_timeline_entry(step) for step in steps if step.row["severity"] != "DEBUG"],
        "missing": missing,
    }


def _first_held_times(steps: list[Step]) -> dict[int, int]:
    """Return the held nodes, each with the time at which a member first logged that."""
    return {int(row["fields"]["node"]): ms for ms, row in reversed(steps) if row["code"] == "node-held"}


def _unknown_fact_notes(
    incident: Incident, steps: list[Step], lost: costs.Transactions | None, names: dict[int, str]
) -> Iterator[str]:
    """Yield what the events do not show, although all stores may have answered."""
    silent = {node for each in incident.witnesses if each.kind == NODES for node in each.nodes}
    for node in sorted(silent - {each.by for each in incident.marks} - {each["node"] for each in incident.words}):
        yield f"{vm_text.node_name(names, node)} has no record of its own failure, so the cause is not known"
    for node in (
        sorted((costs.unattended_nodes(steps) & silent) - _first_held_times(steps).keys()) if incident.ms is None else ()
    ):
        yield f"{vm_text.node_name(names, node)} is up without a daemon, so it is not known whether its VMs run"
    if lost is not None:
        least = f"; other nodes have counted {lost.counted}" * bool(lost.counted)
        for node in lost.uncounted:
            yield f"{vm_text.node_name(names, node)} has not counted the transactions that only its database had{least}"


def _fetch_lost_transactions(stores: Stores, incident: Incident, every: list[Incident]) -> costs.Transactions | None:
    """Return the lost transactions, or None if no database is known."""
    database = any("database" in (each.duties or ()) for each in incident.marks)
    if not incident.formers or not (database or any(each.duties is None for each in incident.marks)):
        return costs.Transactions(0, []) if database else None
    rows = stores.query_all_nodes(Newest(Wanted(codes=(costs.DISCARDED, costs.FOLLOWS))), QUICK_S).events.values()
    return costs.lost_transactions(incident, every, rows) if database or rows else None


def _timeline_entry(step: Step) -> answers.TimelineEntry:
    row = step.row
    return {
        "ms": step.ms,
        "node": row["node"],
        "severity": row["severity"],
        "code": row["code"],
        "fields": row["fields"],
        "ring": row["ring"],
    }


def _main_events(incident: Incident, steps: list[Step], names: dict[int, str]) -> Iterator[tuple[int, str]]:
    """Yield (time in ms, description) for each main event of the incident."""
    witnesses = {event_key(each.row): each for each in incident.witnesses}
    for ms, row in steps:
        code, fields, who = row["code"], row["fields"], vm_text.node_name(names, row["node"])
        if (mark := witnesses.get(event_key(row))) is not None:
            yield from ((ms, text) for text in _describe_mark(mark, names))
        elif code == MANAGER and fields == {"node": str(row["node"]), "serves": "True"}:
            yield ms, f"the manager serves on {who}"
        elif code == "proven":
            by = f" ({fields['by']})" if fields["proof"] == "operator" else ""
            yield (
                ms,
                f"{vm_text.node_name(names, fields['node'])} runs nothing: "
                f"{render.describe(render.PROOF, fields['proof'])}{by}",
            )
        elif code == "lease-ended":
            yield ms, f"{who} stops acting: {render.describe(render.REASON, fields['reason'])}"
        elif code in STANDING:
            yield ms, f"{who} {STANDING[code]}"
        elif code == "role" and fields["role"] == "master":
            yield ms, f"{who} is master"
        elif code in DUTIES and fields != {"moved": "no moved hook"}:  # "no moved hook" means that no database is configured
            yield ms, f"{who} {DUTIES[code]}"


def _describe_mark(mark: Mark, names: dict[int, str]) -> Iterator[str]:
    who = vm_text.node_name(names, mark.by)
    if mark.kind == POWER:
        yield f"{who} is back, and finds that {incident_text.name_crashed_nodes(set(mark.nodes), names)} went down"
    elif mark.kind != NODES:
        yield incident_text.describe_failure(_failure_from_mark(mark), names) + (f": {mark.why}" if mark.why else "")
    elif mark.nodes:
        former = f"; {vm_text.node_name(names, mark.node)} was master" if mark.node else ""
        lost = vm_text.join_words([vm_text.node_name(names, node) for node in mark.nodes])
        yield f"{who} detects the loss of {lost}{former}"
