"""What `top` says about a snapshot. The sentences are those of `status`, `vm list` and `incident list`."""

from collections import Counter
from collections.abc import Iterator, Mapping
from datetime import UTC, datetime, timedelta
from typing import cast

from corolistener.answers.status import Debt, Node, Status
from corolistener.answers.vms import Carrier, Vm
from corolistener.cli import status as status_verb
from corolistener.cli.common.outputs import FullStatus
from corolistener.cli.top.screen import ROWS_MOST, Row, Section
from corolistener.history.overview import waits
from corolistener.monitor.snapshot import Snapshot
from corolistener.text import database_text, health_text, history_text, incident_text, render, vm_text

Names = dict[int, str]
INCIDENTS, EVENTS, BAR = 3, 15, 10
LEVELS = {
    **dict.fromkeys(("corosync", "owed", "disallowed"), "error"),
    **dict.fromkeys(("settings", "network", "mode", "doing", "rollback", "differs", "upgrade", "no vote", "pinned"), "warning"),
    **dict.fromkeys(("disk", "arbiter"), ""),
}
"""The labels of the lines of `status` that `top` shows too, with their levels."""
ORDER = ("error", "warning", "")
DISK = {"moves": "ok", "runs-vms": "beats", "released": "beats", "no-path": "NO PATH", "unreadable": "DAMAGED", "unknown": "?"}
SEVERITIES = {"INFO": "", "WARNING": "warning"}
ROUTINE = ("ledger-open", "settings", "view", "watchdog")
"""These events accompany every change, and would push the others off the screen."""


def of(snapshot: Snapshot) -> list[Section]:
    """Return the sections of the screen, from the top."""
    if (status := snapshot.status) is None:
        return [Section([Row(text=f"NO DATA: {snapshot.error}", level="alarm")])]
    names = vm_text.names_of([*snapshot.carriers.values(), *status["nodes"]])
    columns = Row(
        ("node", "role", "state", "links", "disk" * any("disk" in each for each in status["nodes"]), "VMs", "memory", "")
    )
    nodes = _nodes(snapshot, status)
    return [
        Section(list(_heading(snapshot, status, names))),
        Section(nodes, _title(columns, nodes), "`corolistener node list`", optional=(6, 4, 3, 7, 5), share=3),
        Section(_worst_first(list(_facts(snapshot, status, names))), share=4),
        _vms(snapshot, status, names),
        Section(
            list(_incidents(snapshot, names)), Row(("incident", "began", "took"), "", "title"), "`corolistener incident list`"
        ),
        Section(list(_events(snapshot, names)), Row(("time", "node"), "event", "title"), "`corolistener events`"),
    ]


def _title(columns: Row, rows: list[Row]) -> Row:
    """Return the titles of the columns that are not empty."""
    return Row([title * any(each.cells[at] for each in rows) for at, title in enumerate(columns.cells)], level="title")


def _worst_first(rows: list[Row]) -> list[Row]:
    return sorted(rows, key=lambda each: ORDER.index(each.level))


def _heading(snapshot: Snapshot, status: Status, names: Names) -> Iterator[Row]:
    taken = history_text.when(datetime.now(UTC) - timedelta(seconds=snapshot.age_s))
    yield Row(text=f"{status['cluster']}, as {vm_text.called(names, status['node']['id'])} saw it at {taken}", level="title")
    if not snapshot.reachable:
        why = snapshot.error or "the daemon does not answer"
        yield Row(text=f"NO DATA for {render.duration(int(snapshot.age_s * 1000))}: {why}", level="alarm")
    yield from (Row(text=line, level="alarm") for line in render.first_lines(status))
    if status["quorate"] and not status["lease"]["valid"]:
        yield Row(text="this node has no lease: what follows may be outdated", level="alarm")
    yield Row(text=_summary(snapshot, status, names))


def _summary(snapshot: Snapshot, status: Status, names: Names) -> str:
    info, parts = snapshot.info, ["quorate" if status["quorate"] else "NOT quorate"]
    parts[0] += f" with {info['votes']} of {info['expected']} votes" if info else ""
    parts.append("NO master" if status["master"] is None else f"master {vm_text.called(names, status['master'])}")
    if duties := status["health"]["duties"]:
        down = [health_text.TOPICS.get(each["duty"], each["duty"]) for each in duties if not health_text.works(each)]
        parts[-1] += f", {vm_text.enumerated(down)} DOWN" if down else ", serving"
    if not snapshot.listed:
        parts.append("the VMs are not read yet")
    elif snapshot.vms:
        states = ", ".join(f"{number} {state}" for state, number in Counter(snapshot.states).most_common())
        parts.append(f"{vm_text.count(len(snapshot.vms))}: {states}")
    return "; ".join(parts)


# -- nodes


def _nodes(snapshot: Snapshot, status: Status) -> list[Row]:
    """Return a row for each node. Nodes with a problem come first, then the master, so that a short screen shows them."""
    names, nodes = vm_text.names_of(status["nodes"]), sorted(status["nodes"], key=lambda each: each["role"] != "M")
    ring = Counter(node for each in status["health"]["links"] for node in (each["node"], each["other"]))
    links = ring + Counter(each["node"] for each in status["health"]["uplinks"])
    rows = []
    for node in nodes:
        carrier, down = snapshot.carriers.get(node["id"]), links[node["id"]]
        state, level = _state(node, carrier, status)
        role = {"M": "master", "S": "slave"}.get(node["role"], "-")
        link = f"{down} DOWN" if down else "ok" if node["member"] else "-"
        disk = DISK.get(node["disk"], node["disk"]) if "disk" in node else ""
        level = level or "warning" * bool(down or disk not in ("", "ok"))
        rows.append(Row((names[node["id"]], role, state, link, disk, *_load(carrier)), level=level))
    return _worst_first(rows)


def _state(node: Node, carrier: Carrier | None, status: Status) -> tuple[str, str]:
    """Return the state of a node in a word or two, and its level."""
    maintenance = carrier["maintenance"] if carrier is not None else None
    if not node["member"]:
        if node["status"] == "joined" or not status["quorate"]:
            return "NO DAEMON" if node["status"] == "joined" else "UNREACHABLE", "error"
        return ("away, maintenance", "warning") if maintenance and not maintenance["leaving"] else ("LOST", "error")
    if "disallowed" in node["why"]:
        return "DISALLOWED", "error"
    if carrier is not None and maintenance is not None:
        draining = maintenance["drained"] and carrier["vms"]
        return "leaving" if maintenance["leaving"] else "draining" if draining else "maintenance", "warning"
    return "member", ""


def _load(carrier: Carrier | None) -> tuple[str, str, str]:
    """Return the number of a node's VMs, and its memory as a bar and in words. Reserved memory counts as used."""
    if carrier is None:
        return "", "", ""
    whole, free = carrier["memory_mib"], carrier["free_mib"]
    if not whole or free is None:
        return str(carrier["vms"] or ""), "", ""
    filled = min(BAR, max(0, round(BAR * (whole - free) / whole)))
    words = f"{vm_text.memory(free)} free" if free >= 0 else f"{vm_text.memory(-free)} SHORT"
    return str(carrier["vms"]), f"[{'#' * filled:.<{BAR}}]", words


# -- the cluster


def _facts(snapshot: Snapshot, status: Status, names: Names) -> Iterator[Row]:
    """Yield the problems of the cluster, the service with its replicas, and what a further loss would cost."""
    homeless = Counter(vm["node"] for vm in snapshot.vms.values() if vm["why"] == "no-room")
    for node, count in sorted(homeless.items()):
        yield Row(["capacity"], f"{vm_text.called(names, node)} lost: {vm_text.unfitting(count)}", "error")
    for line in health_text.lines(status["health"], status["master"], names):
        yield Row([line.topic], line.text, "" if line.level in ("ok", "note") else line.level)
    yield from (*_of_nodes(snapshot, status, names), *(Row(["risk"], text, "warning") for text in snapshot.risks))
    yield from _of_status(snapshot, status)
    for text in database_text.lines(status):
        yield Row(["replicas"], text, "warning" * text.startswith("warning"))


def _of_status(snapshot: Snapshot, status: Status) -> Iterator[Row]:
    full = cast(FullStatus, {**status, "info": snapshot.info, "tolerance": snapshot.tolerance})
    full["vms"] = {"states": {}, "owed": {}, "misplaced": 0, "nodes": []}
    short = snapshot.tolerance is not None and snapshot.tolerance["any"] < max(1, snapshot.tolerance["tolerate"])
    levels = {**LEVELS, "tolerates": "warning" * short}
    if status["quorate"] and not status["ledger"]["open"]:
        levels["ledger"] = "error"
    return (Row([label], text, levels[label]) for label, text in status_verb.facts(full) if label in levels)


def _of_nodes(snapshot: Snapshot, status: Status, names: Names) -> Iterator[Row]:
    """Yield why members cannot be master, or take no VMs. The table of nodes shows the other reasons."""
    for node in status["nodes"]:
        for code in (each for each in node["why"] if each in ("cannot-serve", "config-differs")):
            yield Row([names[node["id"]]], render.obstacle(node, code), "warning")
    for each in snapshot.carriers.values():
        if each["why"] in ("hypervisor-silent", "disk-lost"):
            yield Row([names[each["id"]]], f"takes no VMs: {render.word(render.CLOSED, each['why'])}", "error")


# -- VMs


def _vms(snapshot: Snapshot, status: Status, names: Names) -> Section:
    """Return the VMs that are not as they should be. Those that no node starts come first, then those that wait longest."""
    ages: Mapping[str, int] = snapshot.statistics["waiting_ms"] if snapshot.statistics else {}
    debts = {each["node"]: each for each in status["owed"]}
    found = [vm for vm in snapshot.vms.values() if waits(vm) or next(vm_text.reasons(vm, names), "")]
    found.sort(key=lambda vm: (not vm["owed"], not waits(vm), vm["to"] is None, -ages.get(vm["name"], 0) // 10_000))
    rows = []
    for vm in found[:ROWS_MOST]:
        age = render.duration(ages[vm["name"]]) if waits(vm) and vm["name"] in ages else ""
        why = "; ".join([*_countdown(vm, debts.get(vm["node"])), *vm_text.reasons(vm, names)])
        cells = (vm["name"], vm_text.called(names, vm["node"]), vm_text.state(vm), age)
        rows.append(Row(cells, why, "error" if waits(vm) and vm["state"] != "starting" else "warning"))
    title = _title(Row(("VM", "node", "state", "for")), rows)
    return Section(rows, title, "`corolistener vm list`", share=4, total=len(found))


def _countdown(vm: Vm, debt: Debt | None) -> Iterator[str]:
    """Yield the time until the next thing that can give the proof for which a VM waits."""
    if debt is None or vm["why"] != "no-proof":
        return
    agent_ms = max(debt["agent_waits_ms"], debt.get("witness_ms", 0))
    if "proof_ms" in debt:
        yield f"proof in {render.duration(debt['proof_ms'])}"
    if agent_ms and agent_ms < debt.get("proof_ms", agent_ms + 1):
        yield f"fence agent in {render.duration(agent_ms)}"


# -- the past, newest first


def _incidents(snapshot: Snapshot, names: Names) -> Iterator[Row]:
    for each in reversed(snapshot.incidents[-INCIDENTS:]):
        took = "no end" if each["ms"] is None else render.duration(each["ms"])
        yield Row((each["id"], history_text.when(each["began"]), took), incident_text.what(each, names))


def _events(snapshot: Snapshot, names: Names) -> Iterator[Row]:
    if snapshot.no_history:
        yield Row(("-", "-"), snapshot.no_history, "warning")
    today = history_text.when(datetime.now(UTC))[:11]
    for each in reversed([it for it in snapshot.events if it["code"] not in ROUTINE][-EVENTS:]):
        cells = history_text.when(each["time"]).removeprefix(today), vm_text.called(names, each["node"])
        severity = "" if each["severity"] == "INFO" else f"{each['severity']} "
        yield Row(cells, severity + incident_text.logged(each, names), SEVERITIES.get(each["severity"], "error"))
