"""Show the timeline of a failure, from the failed node's last sign of life until the manager and the VMs run, and its cost.

The other nodes are asked for their events, so the answer is the same on every node."""

import argparse
import heapq
import json
import re
from collections.abc import Iterator, Sequence
from datetime import timedelta
from itertools import chain
from typing import NamedTuple

from corolistener.answers import history as answers
from corolistener.cli.common import session
from corolistener.cli.common.parser import Parser, whole_number
from corolistener.cli.history.stores import Found, Stores
from corolistener.core.protocol import commands
from corolistener.effects.store.reader import Row, Wanted
from corolistener.effects.store.record import MANAGER
from corolistener.effects.store.sharing import During, Newest
from corolistener.errors import RequestRefused
from corolistener.history import costs
from corolistener.history.incidents import (
    ID,
    LEAD_MS,
    LEFT_BEHIND,
    MARKS,
    MILESTONES,
    NODES,
    POWER,
    Incident,
    Mark,
    Step,
    build_timeline,
    event_key,
    find_left_behind,
    group_incidents,
)
from corolistener.text import event_text, hold_text, incident_text, render, vm_text
from corolistener.wire.control.arguments import replace_control_characters

SPARE_MS = 5000
"""A margin in ms that widens the time range of a query for an incident's events.

The margin is needed because nodes detect a failure at different times.
"""
RECENT = timedelta(days=1)
EARLIER_MOST = 3
NAMED_MOST = 20
CRASH_CODES = ("vm-crashed", "vm-stays-down")
CRASH_STEPS_MOST = 12
"""A VM that stays down is tried again and again. The summary has the first steps and the last."""
STANDING = {
    "lease-gained": "is in a quorum again",
    "poisoned": "gives its VMs up: the heartbeat disk shows that the cluster goes on without it",
}
DUTIES = {"address-held": "holds the cloud IP", "database-taken": "has the database", "service-started": "runs the service"}


class Recorded(NamedTuple):
    """All incidents, oldest first, the events about their unprotected VMs, and what is missing from that."""

    incidents: list[Incident]
    left_behind: dict[Incident, list[Row]]
    missing: list[str]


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
        each.add_argument("--local", action="store_true", help="read only this node's store")
    for name in ("last", "show"):
        actions.choices[name].add_argument("--details", action="store_true", help="also show the log entries of all nodes")
        actions.choices[name].add_argument(
            "--entries", metavar="N", type=whole_number(), help="show only the N main log entries"
        )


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
    stores = Stores(session.load_settings(args.config), args.local)
    session.warn_of_panic_if_running(args.config)
    recorded = _fetch_incidents(stores)
    frame: answers.Incidents | answers.Report
    if args.action == "list":
        headings = [_incident_heading(recorded, at) for at in range(len(recorded.incidents))]
        frame = {"incidents": headings, "missing": recorded.missing}
        lines = incident_text.table_lines(frame, stores.names)
    else:
        frame = _build_report(stores, recorded, _find_incident_index(recorded, getattr(args, "id", None)))
        _trim_timeline(frame, args.entries)
        lines = incident_text.report_lines(frame, stores.names, args.details or args.entries is not None)
        if args.action == "last":
            lines = chain(lines, _earlier_incident_lines(recorded, stores.names))
    print(json.dumps(frame) if args.json else "\n".join(map(replace_control_characters, lines)))
    return 0


def _earlier_incident_lines(recorded: Recorded, names: dict[int, str]) -> Iterator[str]:
    """Point to the longest incidents shortly before the newest, which may be a mere hiccup after a failover."""
    found = recorded.incidents
    since = found[-1].marks[0].began - RECENT
    recent = [at for at, each in enumerate(found[:-1]) if each.marks[-1].began >= since]
    recent.sort(key=lambda at: (bool(found[at].lost), found[at].ms is None, found[at].ms))
    if recent:
        yield ""
        yield "in the day before it (see `corolistener incident show ID`):"
    for at in sorted(recent[-EARLIER_MOST:]):
        yield f"  {incident_text.headline(_incident_heading(recorded, at), names)}"


def describe_incidents(stores: Stores, ids: Sequence[str], most: int) -> tuple[list[str], list[list[str]]]:
    """Return the first line of `show` for each of these incidents, and all lines for the newest `most`.

    Raises ConfigError, EffectError, RequestRefused.
    """
    recorded = _fetch_incidents(stores)
    chosen = sorted({_find_incident_index(recorded, each) for each in ids})
    titles = [incident_text.headline(_incident_heading(recorded, at), stores.names) for at in chosen]
    reports = [_build_report(stores, recorded, at) for at in chosen[-most:]]
    return titles, [list(incident_text.report_lines(each, stores.names)) for each in reports]


def _fetch_incidents(stores: Stores) -> Recorded:
    """Raises ConfigError, EffectError."""
    marks = stores.query_all_nodes(Newest(Wanted(codes=MARKS)))
    marks.require_answer()
    incidents = group_incidents(list(marks.events.values()))
    missing = marks.missing + [f"the oldest incidents of {who} are left out" for who in marks.shortened]
    if not any(each.lost for each in incidents):
        return Recorded(incidents, {}, missing)
    left = stores.query_all_nodes(Newest(Wanted(codes=(LEFT_BEHIND,))))
    return Recorded(incidents, find_left_behind(incidents, left.events_by_time()), missing)


def _trim_timeline(report: answers.Report, most: int | None) -> None:
    """Keep at most `most` log entries. Warnings are preferred, then milestones, then early entries."""
    entries = report["timeline"]
    if most is not None and len(entries) > most:
        ranked = sorted((each["severity"] == "INFO", each["code"] not in MILESTONES, at) for at, each in enumerate(entries))
        report["timeline"] = [entries[at] for at in sorted(at for _, _, at in ranked[:most])]
        report["missing"].append(f"{len(entries) - most} log entries; `corolistener incident show {report['id']}` has them")


def _find_incident_index(recorded: Recorded, wanted: str | None) -> int:
    """Return the index of the incident with the id `wanted`. If `wanted` is None, choose the newest. Raises RequestRefused."""
    found = recorded.incidents
    for at in reversed(range(len(found))):
        if wanted is None or any(each.id == wanted for each in found[at].marks):
            return at
    if recorded.missing:
        what = "an incident" if wanted is None else f"incident {wanted}"
        why = "; ".join([*recorded.missing, f"the hosts that answer have no record of {what}"])
    elif found:
        why = f"there is no incident {wanted}; see `corolistener incident list`"
    else:
        why = incident_text.NONE
    raise RequestRefused("no-incident", why)


def _following_incident(every: list[Incident], at: int) -> Incident | None:
    """Return the next incident that cannot overlap with this one."""
    if every[at].crashed_vm:
        return None
    return next((each for each in every[at + 1 :] if each.of_links == every[at].of_links and not each.crashed_vm), None)


def _incident_heading(recorded: Recorded, at: int) -> answers.Incident:
    incident = recorded.incidents[at]
    began = incident.marks[0].began.isoformat(timespec="milliseconds")
    return {
        "id": incident.id,
        "began": began,
        "ms": incident.ms,
        "superseded": incident.ms is None and not incident.of_links and _following_incident(recorded.incidents, at) is not None,
        "left_behind": [each["fields"]["vm"] for each in recorded.left_behind.get(incident, [])[:NAMED_MOST]],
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


def _build_report(stores: Stores, recorded: Recorded, at: int) -> answers.Report:
    every = recorded.incidents
    incident = every[at]
    if incident.crashed_vm:
        return _build_crash_report(stores, incident, _incident_heading(recorded, at))
    found = stores.query_all_nodes(During(incident.id, None if incident.ms is None else incident.ms + SPARE_MS, MILESTONES))
    steps = build_timeline(incident, found.events.values(), _following_incident(every, at))
    missing = found.missing + [
        f"some records of {who} are left out; `corolistener events` shows all of them" for who in found.shortened
    ]
    lost = _fetch_lost_transactions(stores, incident, every)
    missing += _unknown_fact_notes(incident, steps, lost, stores.names, {each.who for each in found.failures})
    holds = [(ms, f"{vm_text.node_name(stores.names, node)} {hold_text.HELD}") for node, ms in _first_held_times(steps).items()]
    summary = heapq.merge(_main_events(incident, steps, stores.names), sorted(holds), key=lambda each: each[0])
    return {
        **_incident_heading(recorded, at),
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
        "unprotected": _fetch_unprotected_outages(stores, incident, recorded.left_behind.get(incident, [])),
        "manager": [
            {"was": it.was, "node": it.node, "down_ms": it.down_ms, "up_ms": it.up_ms, "exact": it.exact}
            for it in costs.manager_downtimes(incident, steps)
        ],
        "lost_transactions": None if lost is None or lost.uncounted else lost.counted,
        "last_words": [{"node": each["node"], "fields": each["fields"]} for each in incident.words],
        "timeline": [_timeline_entry(step) for step in steps if step.row["severity"] != "DEBUG"],
        "missing": missing,
    }


def _ms_since_start(incident: Incident, row: Row, found: Found) -> int:
    """Return the time of an event in the incident, by the wall clocks. `row` comes from `found.events_by_time`."""
    mark = incident.marks[0]
    return mark.silent_ms + (row["time"] - found.on_local_clock(mark.row)["time"]) // timedelta(milliseconds=1)


def _fetch_unprotected_outages(stores: Stores, incident: Incident, left_behind: list[Row]) -> list[answers.Outage]:
    """Return the outages of the VMs that the incident has left behind. Each ends with the VM's next start on any host."""
    if not left_behind:
        return []
    question = Newest(Wanted(since=incident.marks[0].began, codes=("vm-began",)))
    found = stores.query_all_nodes(question)
    outages: dict[str, answers.Outage] = {}
    for row in left_behind:
        fields = row["fields"]
        outages[fields["vm"]] = _open_outage(fields["vm"], int(fields["node"]), fields.get("why", ""))
    for row in stores.stream_events(found, question):
        outage = outages.get(row["fields"]["vm"])
        ms = _ms_since_start(incident, row, found)
        if outage is not None and outage["up_ms"] is None and ms > 0:
            outage.update({"node": row["node"], "up_ms": ms, "state": "running"})
    return list(outages.values())


def _open_outage(vm: str, was: int, why: str) -> answers.Outage:
    return {"vm": vm, "was": was, "down_ms": 0, "exact": False, "node": None, "up_ms": None, "state": "lost", "why": why}


def _build_crash_report(stores: Stores, incident: Incident, heading: answers.Incident) -> answers.Report:
    """Return the report of a VM that has crashed, from the events about that VM."""
    mark = incident.marks[0]
    until = incident.ends[0]["time"] if incident.ends else None
    found = stores.query_all_nodes(Newest(Wanted(mark.began - timedelta(milliseconds=LEAD_MS), until, incident.crashed_vm)))
    steps = [Step(_ms_since_start(incident, row, found), row) for row in found.events_by_time()]
    steps = [Step(max(0, ms), row) for ms, row in steps if ms > 0 or row["code"] in CRASH_CODES]
    facts = event_text.Facts(stores.names)
    summary: list[answers.Milestone] = [
        {"ms": ms, "text": event_text.describe_event(row, stores.names)} for ms, row in steps if facts.is_news(row)
    ]
    missing = found.missing
    if len(summary) > CRASH_STEPS_MOST or found.shortened:
        del summary[CRASH_STEPS_MOST - 2 : -2]
        missing.append(f"further attempts; `{commands.vm_events_command(incident.crashed_vm)}` shows them")
    outage = _open_outage(incident.crashed_vm, mark.by, mark.why)
    for end in incident.ends[:1]:
        node = end["fields"]["node"]
        outage.update({"node": int(node) if node else None, "up_ms": incident.ms, "state": end["fields"]["state"], "why": ""})
        outage["exact"] = True
    return {
        **heading,
        "summary": summary,
        "vms": [outage],
        "unprotected": [],
        "manager": [],
        "lost_transactions": None,
        "last_words": [],
        "timeline": list(map(_timeline_entry, steps)),
        "missing": missing,
    }


def _first_held_times(steps: list[Step]) -> dict[int, int]:
    """Return the held nodes, each with the time at which a member first logged that."""
    return {int(row["fields"]["node"]): ms for ms, row in reversed(steps) if row["code"] == "node-held"}


def _unknown_fact_notes(
    incident: Incident, steps: list[Step], lost: costs.Transactions | None, names: dict[int, str], unreached: set[str]
) -> Iterator[str]:
    """Yield what the events do not show, although all stores may have answered. `unreached` names the others."""
    silent = {node for each in incident.witnesses if each.kind == NODES for node in each.nodes}
    for node in sorted(silent - {each.by for each in incident.marks} - {each["node"] for each in incident.words}):
        if (name := vm_text.node_name(names, node)) not in unreached:
            yield f"{name} has no record of its own failure, so the cause is not known"
    for node in (
        sorted((costs.unattended_nodes(steps) & silent) - _first_held_times(steps).keys()) if incident.ms is None else ()
    ):
        yield f"{vm_text.node_name(names, node)} is up without a daemon, so it is not known whether its VMs run"
    if lost is not None:
        least = f"; other nodes have counted {lost.counted}" if lost.counted else ""
        for node in lost.uncounted:
            yield f"{vm_text.node_name(names, node)} has not counted the transactions that only its database had{least}"


def _fetch_lost_transactions(stores: Stores, incident: Incident, every: list[Incident]) -> costs.Transactions | None:
    """Return the lost transactions, or None if no database is known."""
    database = any("database" in (each.duties or ()) for each in incident.marks)
    if not incident.formers or not (database or any(each.duties is None for each in incident.marks)):
        return costs.Transactions(0, []) if database else None
    rows = stores.query_all_nodes(Newest(Wanted(codes=(costs.DISCARDED, costs.FOLLOWS)))).events.values()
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
        code = row["code"]
        fields = row["fields"]
        who = vm_text.node_name(names, row["node"])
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
