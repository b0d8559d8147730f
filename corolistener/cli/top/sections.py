"""What `top` says about a snapshot. The sentences are those of the diagnosis, `vm list` and `incident list`."""

from collections import Counter
from collections.abc import Iterator, Mapping
from datetime import UTC, datetime, timedelta

from corolistener.answers.diagnosis import Diagnosed
from corolistener.answers.status import Debt, Status
from corolistener.answers.vms import Carrier, Vm
from corolistener.cli import status as status_verb
from corolistener.cli.top.screen import ROWS_MOST, Row, Section
from corolistener.diagnosis.causes import group_by_cause
from corolistener.diagnosis.problems import describe_problem, healthy_duties, node_problem_level
from corolistener.diagnosis.verdict import OK, judge_cluster
from corolistener.diagnosis.vms import count_unprotected, level_of_vm, unknown_vm_lines
from corolistener.history.overview import is_waiting_to_run
from corolistener.monitor.snapshot import Snapshot
from corolistener.text import database_text, event_text, health_text, history_text, incident_text, node_text, render, vm_text

Names = dict[int, str]
INCIDENTS = 3
EVENTS = 15
BAR = 10
ORDER = ("error", "warning", "note", "")
DISK = {"moves": "ok", "runs-vms": "beats", "released": "beats", "no-path": "NO PATH", "unreadable": "DAMAGED", "unknown": "?"}
SEVERITIES = {"INFO": "", "WARNING": "warning"}


def from_snapshot(snapshot: Snapshot) -> list[Section]:
    """Return the sections of the screen, from the top."""
    if snapshot.status is None:
        return [Section([Row(text=f"NO DATA: {snapshot.error}", level="alarm")])]
    status = snapshot.diagnose(snapshot.status)
    names = vm_text.node_names([*snapshot.carriers.values(), *status["nodes"]])
    columns = Row(
        ("node", "role", "state", "links", "disk" * any("disk" in each for each in status["nodes"]), "VMs", "memory", "")
    )
    nodes = _node_rows(snapshot, status)
    return [
        Section(list(_heading_rows(snapshot, status, names))),
        Section(list(_problem_rows(status)), more="`corolistener status`", share=4),
        Section(nodes, _title_row(columns, nodes), "`corolistener node list`", optional=(6, 4, 3, 7, 5), share=3),
        Section(list(_health_rows(status)), more="`corolistener status`", share=2),
        _vm_section(snapshot, status, names),
        Section(
            list(_incident_rows(snapshot, names)),
            Row(("incident", "began", "took"), "", "title"),
            "`corolistener incident list`",
        ),
        Section(list(_event_rows(snapshot, names)), Row(("time",), "event", "title"), "`corolistener events`"),
    ]


def _title_row(columns: Row, rows: list[Row]) -> Row:
    """Return the titles of the columns that are not empty."""
    return Row([title * any(each.cells[at] for each in rows) for at, title in enumerate(columns.cells)], level="title")


def _heading_rows(snapshot: Snapshot, status: Diagnosed, names: Names) -> Iterator[Row]:
    taken = history_text.format_time(datetime.now(UTC) - timedelta(seconds=snapshot.age_s))
    yield Row(text=f"{status['cluster']}, as {vm_text.node_name(names, status['node']['id'])} saw it at {taken}", level="title")
    if not snapshot.reachable:
        why = snapshot.error or "the daemon does not answer"
        yield Row(text=f"NO DATA for {render.duration(int(snapshot.age_s * 1000))}: {why}", level="alarm")
    if status["panic"]:
        yield Row(text=render.panic_warning(status["panic"]), level="alarm")
    if not status["quorate"]:
        yield Row(text=render.NO_QUORUM, level="alarm")
    elif not status["lease"]["valid"]:
        yield Row(text="this node has no lease: what follows may be outdated", level="alarm")
    verdict = judge_cluster(status)
    if snapshot.reachable and verdict.level in (OK, "note"):  # a fault leads the next section, and rows are scarce
        yield Row(text=verdict.text)
    yield Row(text=_summary_line(snapshot, status, names))


def _summary_line(snapshot: Snapshot, status: Diagnosed, names: Names) -> str:
    parts = [node_text.describe_votes(status)]
    parts.append("NO master" if status["master"] is None else f"master {vm_text.node_name(names, status['master'])}")
    if duties := status["health"]["duties"]:
        down = [health_text.duty_name(each) for each in duties if not health_text.is_duty_working(each)]
        parts[-1] += f", {vm_text.join_words(down)} DOWN" if down else ", serving"
    if not snapshot.listed:
        parts.append("the VMs are not read yet")
    elif snapshot.vms:
        states = ", ".join(f"{number} {state}" for state, number in Counter(snapshot.states).most_common())
        parts.append(f"{vm_text.format_count(len(snapshot.vms))}: {states}")
    if count := len(snapshot.others["vms"]):
        parts.append(f"{vm_text.format_count(count)} not protected")
    return "; ".join(parts)


# -- nodes


def _node_rows(snapshot: Snapshot, status: Diagnosed) -> list[Row]:
    """Return a row for each node. Nodes with a problem come first, then the master, so that a short screen shows them."""
    names = vm_text.node_names(status["nodes"])
    nodes = sorted(status["nodes"], key=lambda each: each["role"] != "M")
    ring = Counter(node for each in status["health"]["links"] for node in (each["node"], each["other"]))
    links = ring + Counter(each["node"] for each in status["health"]["uplinks"])
    rows = []
    for node in nodes:
        carrier = snapshot.carriers.get(node["id"])
        down = links[node["id"]]
        level = node_problem_level(status["problems"], node["id"])
        state = node_text.describe_state(node, status, level)
        role = {"M": "master", "S": "slave"}.get(node["role"], "-")
        if down:
            link = f"{down} DOWN"
        elif node["member"]:
            link = "ok"
        else:
            link = "-"
        disk = DISK.get(node["disk"], node["disk"]) if "disk" in node else ""
        rows.append(
            Row(
                (names[node["id"]], role, state.upper() if level == "error" else state, link, disk, *_load_cells(carrier)),
                level=level,
            )
        )
    return sorted(rows, key=lambda each: ORDER.index(each.level))


def _load_cells(carrier: Carrier | None) -> tuple[str, str, str]:
    """Return the number of a node's VMs, and its memory as a bar and in words. Reserved memory counts as used."""
    if carrier is None:
        return "", "", ""
    whole = carrier["memory_mib"]
    free = carrier["free_mib"]
    if not whole or free is None:
        return str(carrier["vms"] or ""), "", ""
    filled = min(BAR, max(0, round(BAR * (whole - free) / whole)))
    words = f"{vm_text.format_mib(free)} free" if free >= 0 else f"{vm_text.format_mib(-free)} SHORT"
    return str(carrier["vms"]), f"[{'#' * filled:.<{BAR}}]", words


# -- the cluster


def _problem_rows(status: Diagnosed) -> Iterator[Row]:
    """Yield a row for each cause, and the rows of its consequences. Ordinary consequences share a row, so that they cannot push
    another cause off the screen."""
    for group in group_by_cause(status["problems"]):
        yield Row([group.cause["code"]], describe_problem(group.cause), group.level)
        ordinary = []
        for each in group.distinct_consequences():
            if each["code"] == "reset-coming":
                yield Row([f"  {each['code']}"], group.brief_text(each), each["level"])
            else:
                ordinary.append(group.brief_text(each))
        if ordinary:
            yield Row(["  consequences"], "; ".join(ordinary))


def _health_rows(status: Diagnosed) -> Iterator[Row]:
    """Yield the duties and replicas, and what the cluster tolerates."""
    yield from (Row([topic], text) for topic, text in healthy_duties(status))
    yield from (Row(["replicas"], text) for text in database_text.status_lines(status, warnings=False))
    if "tolerance" in status:
        yield Row(["tolerates"], status_verb.describe_tolerance(status["tolerance"], count_unprotected(status)))
    yield from (Row(["unprotected"], text) for text in unknown_vm_lines(status))


# -- VMs


def _vm_section(snapshot: Snapshot, status: Status, names: Names) -> Section:
    """Return the VMs that are not as they should be. Those that no node starts come first, then those that wait longest."""
    ages: Mapping[str, int] = snapshot.statistics["waiting_ms"] if snapshot.statistics else {}
    debts = {each["node"]: each for each in status["owed"]}
    found = [vm for vm in snapshot.vms.values() if level_of_vm(vm) or next(vm_text.describe_problems(vm, names), "")]
    found.sort(key=lambda vm: (not vm["owed"], not is_waiting_to_run(vm), vm["to"] is None, -ages.get(vm["name"], 0) // 10_000))
    rows = []
    for vm in found[:ROWS_MOST]:
        age = render.duration(ages[vm["name"]]) if is_waiting_to_run(vm) and vm["name"] in ages else ""
        why = "; ".join([*_proof_countdown(vm, debts.get(vm["node"])), *vm_text.describe_problems(vm, names)])
        cells = (vm["name"], vm_text.node_name(names, vm["node"]), vm_text.state_word(vm), age)
        rows.append(Row(cells, why, level_of_vm(vm)))
    title = _title_row(Row(("VM", "node", "state", "for")), rows)
    return Section(rows, title, "`corolistener vm list`", share=4, total=len(found))


def _proof_countdown(vm: Vm, debt: Debt | None) -> Iterator[str]:
    """Yield the limit of the wait for a proof. Without one, yield that of the wait before a fence."""
    if debt is None or vm["why"] != "no-proof":
        return
    if "limit_ms" in debt:
        yield f"proof in {render.upper_limit(debt['limit_ms'])}"
    elif "grace_ms" in debt:
        yield f"its node gets {render.upper_limit(debt['grace_ms'])} more to appear"
    elif "witness_ms" in debt:
        yield f"fence agent in {render.upper_limit(debt['witness_ms'])}"


# -- the past, newest first


def _incident_rows(snapshot: Snapshot, names: Names) -> Iterator[Row]:
    for each in reversed(snapshot.incidents[-INCIDENTS:]):
        yield Row(
            (each["id"], history_text.format_time(each["began"]), incident_text.format_length(each)),
            incident_text.summarize(each, names),
        )


def _event_rows(snapshot: Snapshot, names: Names) -> Iterator[Row]:
    if snapshot.no_history:
        yield Row(("-",), snapshot.no_history, "warning")
    today = history_text.format_time(datetime.now(UTC))[:11]
    for each in reversed(snapshot.events[-EVENTS:]):
        cells = (history_text.format_time(each["time"]).removeprefix(today),)
        severity = "" if each["severity"] == "INFO" else f"{each['severity']} "
        yield Row(cells, severity + event_text.describe_event(each, names), SEVERITIES.get(each["severity"], "error"))
