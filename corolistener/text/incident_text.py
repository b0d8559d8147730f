"""Describes incidents and log entries."""

from collections.abc import Iterator
from math import ceil
from typing import cast

from corolistener.answers import history as answers
from corolistener.core.protocol import commands
from corolistener.effects.store.reader import Row
from corolistener.history.incidents import CRASHED, DUTY, HANDOVER, NODES, POWER, STORAGE, UPLINK
from corolistener.logs.line import format_code_and_fields, node_id_fields
from corolistener.text import render, vm_text
from corolistener.text.history_text import explain_log_code, format_offset, format_time, last_words_lines

SAME_MS = 100
"""Identical log entries from several nodes are merged into one line if they are at most this many ms apart."""
NAMED_MOST = 3
"""The number of failures that the heading of an incident names."""
NONE = "no incident is recorded"


def describe_failure(failure: answers.Failure, names: dict[int, str]) -> str:
    """Return the description of a failure on a node that stayed a member."""
    kind = failure["kind"]
    what = failure["what"]
    (node, *others) = (vm_text.node_name(names, each) for each in failure["nodes"])
    if kind == CRASHED:
        return f"crash of {what} on {node}"
    if kind == DUTY:
        return f"failure of the {'cloud IP' if what == 'address' else what} on {node}"
    if kind == STORAGE:
        device = what.startswith(("disk ", "port "))
        return f"failure of the {what if device else f'storage {what}'} on {node}"
    if kind == HANDOVER:
        return " to ".join((f"handover from {node}", *others))
    return (
        f"loss of the uplink of {what} on {node}"
        if kind == UPLINK
        else f"loss of ring link {what} between {node} and {others[0]}"
    )


def name_crashed_nodes(nodes: set[int], names: dict[int, str]) -> str:
    """Name the nodes that went down while no daemon was left to see it."""
    if len(nodes) > 1 and nodes >= names.keys():
        return "all nodes"
    return vm_text.join_words([vm_text.node_name(names, node) for node in sorted(nodes)])


def summarize(frame: answers.Incident, names: dict[int, str]) -> str:
    """Return the failures of an incident, and the unprotected VMs that went down."""
    text = summarize_failures(frame["failures"], names, frame["quorum_kept"])
    left = frame.get("left_behind")  # 0.8.0 lacks the key
    if not left:
        return text
    shown = vm_text.join_words(left) if len(left) <= NAMED_MOST else f"{', '.join(left[:NAMED_MOST])} and more"
    noun = "VMs" if len(left) > 1 else "VM"
    return f"{text} (with the unprotected {noun} {shown})"


def summarize_failures(failures: list[answers.Failure], names: dict[int, str], quorum_kept: bool = True) -> str:
    """Return the failures of an incident in one phrase."""
    power = {node for each in failures if each["kind"] == POWER for node in each["nodes"]}
    nodes = sorted({node for each in failures if each["kind"] == NODES for node in each["nodes"]})
    lost = [vm_text.node_name(names, node) for node in nodes] + ([] if quorum_kept or power else ["the quorum"])
    losses = {
        NODES: f"loss of {vm_text.join_words(lost)}" if nodes else "loss of a lease",
        POWER: f"power loss or crash of {name_crashed_nodes(power, names)}",
    }
    texts = list(dict.fromkeys(losses.get(each["kind"]) or describe_failure(each, names) for each in failures))
    return ", ".join(texts[:NAMED_MOST] + ([f"{len(texts) - NAMED_MOST} more"] if len(texts) > NAMED_MOST else []))


def format_length(frame: answers.Incident) -> str:
    """Return the length of an incident."""
    if frame["ms"] is None:
        return "no end is recorded" if frame["superseded"] else "ongoing"
    return render.duration(frame["ms"])


def table_lines(frame: answers.Incidents, names: dict[int, str]) -> Iterator[str]:
    rows = [
        (each["id"], format_time(each["began"]), format_length(each), summarize(each, names)) for each in frame["incidents"]
    ]
    if rows:
        yield from render.table([("id", "began", "took", "what"), *rows])
    else:
        yield "the hosts that answer have no record of an incident" if frame["missing"] else NONE
    yield from frame["missing"]


def still_down(frame: answers.Incident) -> list[answers.Outage]:
    """Return the unprotected VMs of a report that are not known to have started again. A mere heading has none."""
    outages = cast("list[answers.Outage]", frame.get("unprotected", []))
    return [each for each in outages if each["up_ms"] is None]


def headline(frame: answers.Incident, names: dict[int, str]) -> str:
    """Return the first line of a report."""
    end = format_length(frame) if frame["ms"] is None else f"over after {format_length(frame)}"
    if down := [each["vm"] for each in still_down(frame)]:
        end = f"{end}, but {vm_text.join_words(down, NAMED_MOST)} {'is' if len(down) == 1 else 'are'} still down"
    return f"incident {frame['id']}: {summarize(frame, names)} at {format_time(frame['began'])}; {end}"


def report_lines(frame: answers.Report, names: dict[int, str], details: bool = True) -> Iterator[str]:
    """Yield a report. `details` adds the log entries."""
    yield headline(frame, names)
    words = (last_words_lines(vm_text.node_name(names, each["node"]), each["fields"]) for each in frame["last_words"])
    parts = {
        f"what happened, after {describe_time_origin(frame)}": [
            f"{format_offset(each['ms'])}  {each['text']}" for each in frame["summary"]
        ],
        "what it cost": [*cost_lines(frame, names), *_outage_lines(frame, names)],
        "last words": [line for lines in words for line in lines],
        "what is missing": frame["missing"],
        "what each node saw": list(_timeline_lines(frame["timeline"], names)) if details else [],
    }
    for title, lines in parts.items():
        yield from ("", f"{title}:", *(f"  {line}" for line in lines)) if lines else ()


def describe_time_origin(frame: answers.Incident) -> str:
    """Return the moment from which the times of an incident count."""
    if frame["failures"][0]["kind"] == CRASHED:
        return "the crash"
    return "the last sign of life" if frame["failures"][0]["kind"] in (NODES, POWER) else "the failure was noticed"


def cost_lines(frame: answers.Report, names: dict[int, str]) -> Iterator[str]:
    """Yield what the incident has cost the manager and its database."""
    for each in frame["manager"]:
        if each["node"] is None:
            yield f"the manager stopped on {vm_text.node_name(names, each['was'])}, and is not known to serve again"
        else:
            yield (
                f"the manager was down for {format_downtime(each)}, and then served on {vm_text.node_name(names, each['node'])}"
            )
    if (count := frame["lost_transactions"]) is not None:
        noun = "transaction" if count == 1 else "transactions"
        yield f"the database lost {count or 'no'} {noun}"


def _outage_lines(frame: answers.Report, names: dict[int, str]) -> Iterator[str]:
    vms = outage_rows(frame, names)
    yield from render.table([("vm", "was on", "downtime", "then"), *vms]) if vms else ["no VM is known to have stopped"]
    if frozen := {each["fields"]["mirror"] for each in frame["timeline"] if each["code"] == "mirror-frozen"}:
        yield f"writes to these mirrors were frozen: {vm_text.join_words(sorted(frozen))}"


def format_downtime(period: answers.Outage | answers.Downtime) -> str:
    if period["up_ms"] is None:
        return "still down"
    ms = period["up_ms"] - period["down_ms"]
    return ("" if period["exact"] else "at most ") + (f"{ceil(ms / 100) / 10} s" if ms < 600_000 else render.duration(ms))


def outage_rows(frame: answers.Report, names: dict[int, str]) -> list[tuple[str, ...]]:
    """Return the name, the former host, the downtime and the outcome of each VM. The unprotected VMs come first."""
    cause = "" if frame["failures"][0]["kind"] == CRASHED else "no node can take it: "
    rows = []
    for vm in frame.get("unprotected", []):  # 0.8.0 lacks the key
        unprotected = f"not protected: {vm['why']}" if vm["why"] else "not protected"
        rows.append((vm, unprotected if vm["up_ms"] is None else f"{_describe_outcome(vm, names)}; {unprotected}"))
    for vm in frame["vms"]:
        if vm["up_ms"] is not None:
            rows.append((vm, _describe_outcome(vm, names)))
        else:
            rows.append((vm, cause + vm["why"] if vm["why"] else f"see `{commands.vm_command('show', vm['vm'])}`"))
    return [(vm["vm"], vm_text.node_name(names, vm["was"]), format_downtime(vm), then) for vm, then in rows]


def _describe_outcome(vm: answers.Outage, names: dict[int, str]) -> str:
    return f"runs on {vm_text.node_name(names, vm['node'])}" if vm["state"] == "running" else vm["state"]


def _timeline_lines(steps: list[answers.TimelineEntry], names: dict[int, str]) -> Iterator[str]:
    """Yield one line for each log entry of the timeline.

    Identical entries from several nodes are merged into one line, unless merging would reorder a node's entries. The first
    warning with each log code also shows the meaning of the code.
    """
    lines: list[tuple[answers.TimelineEntry, list[int], str]] = []
    of_text = dict[str, int]()
    of_node = dict[int, int]()
    explained = set[str]()
    for step in steps:
        text = format_log_line(step, names)
        node = step["node"]
        at = of_text.get(text, -1)
        if at <= of_node.get(node, -1) or step["ms"] > lines[at][0]["ms"] + SAME_MS:
            at = of_text[text] = len(lines)
            lines.append((step, [], text))
        lines[at][1].append(node)
        of_node[node] = at
    who = [
        ",".join(vm_text.node_name(names, n) for n in sorted(nodes)) if len(nodes) < 6 else f"{len(nodes)} nodes"
        for _, nodes, _ in lines
    ]
    width = max(map(len, who), default=0)
    for (step, _, text), nodes in zip(lines, who, strict=True):
        new = step["severity"] != "INFO" and step["code"] not in explained
        explained.add(step["code"])
        yield f"{format_offset(step['ms'])}  {nodes:{width}}  {text}{explain_log_code(step['code']) if new else ''}"


def format_log_line(step: answers.TimelineEntry | answers.Event | Row, names: dict[int, str]) -> str:
    """Return the log line of an event, with node ids replaced by node names."""
    return format_code_and_fields(step["code"], tuple(named_fields(step, names).items()))


def named_fields(step: answers.TimelineEntry | answers.Event | Row, names: dict[int, str]) -> dict[str, str]:
    """Return the fields of an event, with node ids replaced by node names."""
    fields = dict(step["fields"])
    for key in fields.keys() & {*node_id_fields(step["code"]), "without"}:
        fields[key] = ",".join(names.get(int(node), node) if node.isdecimal() else node for node in fields[key].split(","))
    return fields
