"""Judges a snapshot for the pages: the state of each node and VM, and what needs an operator's attention.

A tone is `ok`, `idle`, `warn` or `bad`. Each has its own colour and its own symbol.
"""

from collections import defaultdict
from collections.abc import Iterator
from typing import NamedTuple

from corolistener.answers.status import Debt, Status
from corolistener.answers.vms import Vm
from corolistener.core.placement.obstacles import loss_of
from corolistener.history.overview import NodeFacts, overview
from corolistener.monitor.snapshot import Snapshot
from corolistener.text import arming_text, health_text, render, vm_text, why_text

TONES = ("bad", "warn", "ok", "idle")
"""The most urgent tone is first."""
LEVELS = {"ok": "ok", "note": "warn", "warning": "warn", "error": "bad", "critical": "bad", "info": "idle"}
"""The tones of the levels of `check` and of the log."""
STATES = {"running": "ok", "off": "idle", "starting": "warn", "suspended": "warn"}
"""The tones of VMs. Any other state is bad."""
UNEXPLAINED = {"in-doubt": ("its node is unreachable, or does not know its state",)}
"""The reasons of VMs for which the daemon names none."""
ROUTINE = ("phase", "ring", "lock-taken", "lock-released", "ledger-open", "config-offered", "config-stored", "database-taken")
"""The log codes that the overview omits."""


class VmRow(NamedTuple):
    """A VM with its state in one word, and the sentences about its problems."""

    vm: Vm
    state: str
    tone: str
    reasons: tuple[str, ...]


class Fleet:
    """The VMs of one `Snapshot.revision`, the most urgent first. Judging thousands of VMs is too slow for every request."""

    def __init__(self, snapshot: Snapshot) -> None:
        names = vm_text.names_of(snapshot.carriers.values())
        self.revision = snapshot.revision
        self.rows = sorted((judged(vm, names) for vm in snapshot.vms.values()), key=lambda row: TONES.index(row.tone))
        self.troubled = [row for row in self.rows if row.tone in ("bad", "warn")]
        self.on = defaultdict[int, list[VmRow]](list)
        for row in self.rows:
            self.on[row.vm["node"]].append(row)


def judged(vm: Vm, names: dict[int, str]) -> VmRow:
    """Return the row of a VM."""
    state, reasons = vm_text.state(vm), tuple(vm_text.reasons(vm, names))
    tone = STATES.get(state, "bad")
    return VmRow(vm, state, "warn" if reasons and tone == "ok" else tone, reasons or UNEXPLAINED.get(state, ()))


class NodeRow(NamedTuple):
    """A node with its state in a few words. `used_percent` is the part of its memory that VMs cannot get any more."""

    id: int
    name: str
    state: str
    tone: str
    master: bool
    used_percent: int | None
    facts: NodeFacts


def nodes(status: Status, snapshot: Snapshot) -> list[NodeRow]:
    """Return the rows of all nodes."""
    names, found = vm_text.names_of(status["nodes"]), []
    health = status["health"]
    ailing = {each["node"] for each in health["storages"]} | {each["node"] for each in health["uplinks"]}
    ailing |= {each["node"] for each in health["state_disks"]} | {each["node"] for each in health["devices"]}
    for node in overview(status, list(snapshot.carriers.values()))[1]:
        state, tone = _absence(node, status["quorate"]) if why_text.missing(node) else _presence(node, node["id"] in ailing)
        carrier, used = node["carrier"], None
        if carrier and node["member"] and (memory := carrier["memory_mib"]):
            used = max(0, 100 - 100 * (carrier["free_mib"] or 0) // memory)
        found.append(NodeRow(node["id"], names[node["id"]], state, tone, node["id"] == status["master"], used, node))
    return found


def _absence(node: NodeFacts, quorate: bool) -> tuple[str, str]:
    if node["status"] == "joined":
        return "without a daemon", "bad"
    if not quorate:
        return "unreachable", "bad"
    if node["proof"] == "farewell":
        return "shut down", "warn"
    return ("off", "warn") if node["proof"] in ("agent", "watchdog", "operator") else ("lost", "bad")


def _presence(node: NodeFacts, ailing: bool) -> tuple[str, str]:
    carrier = node["carrier"]
    if "disallowed" in node["why"]:
        return "disallowed", "bad"
    if ailing or node.get("disk") == "no-path" or (carrier and carrier["why"] in ("disk-lost", "hypervisor-silent")):
        return "degraded", "warn"
    return ("in maintenance", "warn") if carrier and carrier["maintenance"] else ("online", "ok")


class Problem(NamedTuple):
    """What needs attention: a heading, and the details."""

    tone: str
    title: str
    text: str = ""
    link: str = ""


def problems(status: Status, snapshot: Snapshot, rows: list[NodeRow], fleet: Fleet) -> list[Problem]:
    """Return the problems, the most urgent first."""
    found = [*_of_cluster(status), *_of_nodes(status, rows), *_of_vms(snapshot, fleet), *_of_duties(status), *_of_setup(status)]
    return sorted(found, key=lambda each: TONES.index(each.tone))


def _of_cluster(status: Status) -> Iterator[Problem]:
    if status["panic"]:
        title = "The cluster is disarmed" if render.disarmed(status) else "The cluster is in a panic"
        yield Problem("bad", title, render.panic(status["panic"]))
    yield from (Problem("bad", "A node has not followed disarm or arm", line) for line in arming_text.exceptions(status))
    if not status["quorate"]:
        waits = "".join(render.alone(status)) or "it can neither be master nor run VMs"
        yield Problem("bad", "This node has no quorum", waits)
    elif status["master"] is None:
        yield Problem("bad", "There is no master", "no member can be master")
    if status["mode"] != "running":
        yield Problem("bad" if status["mode"] == "broken" else "warn", "This daemon", render.word(render.MODE, status["mode"]))
    if status["quorate"] and status["ledger"]["waits"]:
        yield Problem("bad", "The ledger is not open", status["ledger"]["waits"])


def _of_nodes(status: Status, rows: list[NodeRow]) -> Iterator[Problem]:
    debts = {each["node"]: each for each in status["owed"]}
    for row in rows:
        if row.tone != "ok":
            text = "; ".join(standing(row, debts.get(row.id), status["quorate"]))
            yield Problem(row.tone, f"{row.name} is {row.state}", text, f"node?id={row.id}")


def standing(row: NodeRow, debt: Debt | None, quorate: bool) -> Iterator[str]:
    """Yield why a node is in its state. For a lost node, that is the proof, or what the proof waits for."""
    if not (missing := why_text.missing(row.facts)):
        yield f"it {why_text.carries(row.facts)}"
    elif quorate and (proof := list(why_text.proof(row.facts, row.name))):
        yield proof[0]
        if debt and not debt["proof"] and "proof_ms" in debt:
            yield f"a timeout proves it in {render.duration(debt['proof_ms'])}"
        yield from proof[1:]
    else:
        yield f"it {missing}"
    yield from why_text.on_disk(row.facts)


def _of_vms(snapshot: Snapshot, fleet: Fleet) -> Iterator[Problem]:
    for tone, verbs in (
        ("bad", ("is down or in doubt", "are down or in doubt")),
        ("warn", ("needs attention", "need attention")),
    ):
        if names := [row.vm["name"] for row in fleet.troubled if row.tone == tone]:
            title = f"{vm_text.count(len(names))} {verbs[len(names) > 1]}"
            yield Problem(tone, title, vm_text.enumerated(names, vm_text.NAMED_MOST), "vms?state=troubled")
    if (found := snapshot.tolerance) and found["any"] < found["tolerate"]:
        yield Problem("warn", "Too little reserve", f"the cluster should survive {loss_of(found['tolerate'])}", "plan")
    elif snapshot.risks and all(each["here"] for each in snapshot.carriers.values()):
        yield Problem("warn", "A failover is not certain", "; ".join(snapshot.risks), "plan")


def _of_duties(status: Status) -> Iterator[Problem]:
    for line in health_text.lines(status["health"], status["master"], vm_text.names_of(status["nodes"])):
        if line.level != "ok":
            subject = f"the {line.topic} " if line.text.startswith("on ") else ""
            yield Problem(LEVELS[line.level], f"Check the {line.topic}", subject + line.text)
    for warning in status["database"]["warnings"] if status["database"] else ():
        yield Problem("warn", "Check the replication", warning)


def _of_setup(status: Status) -> Iterator[Problem]:
    if status["foreign"]:
        yield Problem("bad", "Check corosync", status["foreign"])
    if status["unusable"]:
        yield Problem("warn", "The settings cannot be used", status["unusable"])
    if differing := sorted({each["setting"] for each in status["differences"]}):
        yield Problem("warn", "Settings differ between nodes", vm_text.enumerated(differing, vm_text.NAMED_MOST))
    if told := status["rolled_back"]:
        yield Problem("warn", "corosync.conf was rolled back", f"version {told['version']} is {render.rolled_back(told)}")
