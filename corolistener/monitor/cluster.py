"""Makes the rows of nodes and VMs for the pages.

A tone is `ok`, `idle`, `warn` or `bad`. Each has its own colour and its own symbol.
"""

import shlex
from collections import Counter, defaultdict
from typing import NamedTuple
from urllib.parse import quote, urlencode

from corolistener.answers.diagnosis import Diagnosed, Problem
from corolistener.answers.status import Status
from corolistener.answers.vms import UnprotectedRow, Vm
from corolistener.core.protocol import commands
from corolistener.diagnosis.problems import node_problem_level
from corolistener.diagnosis.vms import level_of_vm
from corolistener.history.overview import NodeFacts, cluster_and_node_facts
from corolistener.monitor.snapshot import Snapshot
from corolistener.text import node_text, vm_table, vm_text
from corolistener.text.vm_table import Line

TONES = ("bad", "warn", "ok", "idle")
"""The most urgent tone is first."""
LEVELS = {"": "ok", "note": "idle", "warning": "warn", "error": "bad", "critical": "bad", "info": "idle"}
"""The tones of the levels of problems and of the log."""
COCKPIT_PORT = 9090


class VmRow(NamedTuple):
    """A VM with its state in one word, and the sentences about its problems. `vm` is None unless the VM is managed."""

    vm: Vm | None
    line: Line
    state: str
    tone: str
    reasons: tuple[str, ...]
    needs_attention: bool


class Fleet:
    """The VMs of one `Snapshot.revision`, the most urgent first. Judging thousands of VMs is too slow for every request."""

    def __init__(self, snapshot: Snapshot) -> None:
        names = vm_text.node_names(snapshot.carriers.values())
        self.revision = snapshot.revision
        rows = [vm_row(vm, names) for vm in snapshot.vms.values()]
        rows += [unprotected_row(each, names) for each in snapshot.others["vms"]]
        self.rows = sorted(rows, key=lambda row: (TONES.index(row.tone), row.line.name))
        self.troubled = [row for row in self.rows if row.needs_attention]
        self.states = Counter(row.state for row in self.rows)
        self.tones = {row.state: row.tone for row in reversed(self.rows)}
        """The most urgent tone among the VMs in each state."""
        self.on = defaultdict[int, list[VmRow]](list)
        for row in self.rows:
            self.on[row.line.node].append(row)


def vm_row(vm: Vm, names: dict[int, str]) -> VmRow:
    """Return the row of a VM. It has the tone of its problem."""
    state = vm_text.state_word(vm)
    reasons = tuple(vm_text.describe_problems(vm, names))
    if not reasons and state == "in-doubt":
        reasons = (vm_text.IN_DOUBT,)
    level = level_of_vm(vm)
    tone = LEVELS[level] if level or state == "running" else "idle"
    return VmRow(vm, vm_table.line_of_managed(vm, names), state, tone, reasons, bool(level or (reasons and vm["on"])))


def unprotected_row(found: UnprotectedRow, names: dict[int, str]) -> VmRow:
    line = vm_table.line_of_unprotected(found, names)
    state = {"paused": "suspended", "saved": "off"}.get(line.state, line.state)
    tone = {"down": "bad", "in-doubt": "warn", "running": "ok"}.get(state, "idle")
    return VmRow(None, line, state, tone, (line.note,), bool(found["down"]))


class NodeRow(NamedTuple):
    """A node with its state in a few words. `used_percent` is the part of its memory that VMs cannot get any more.

    `argument` selects the node in a command. Its id could be the name of another node.
    """

    id: int
    name: str
    state: str
    tone: str
    master: bool
    used_percent: int | None
    facts: NodeFacts
    argument: str


def node_rows(status: Diagnosed, snapshot: Snapshot) -> list[NodeRow]:
    """Return the rows of all nodes. A node has the tone of its most urgent problem."""
    names = vm_text.node_names(status["nodes"])
    found = []
    for node in cluster_and_node_facts(status, list(snapshot.carriers.values()))[1]:
        level = node_problem_level(status["problems"], node["id"])
        carrier = node["carrier"]
        used = None
        if carrier and node["member"] and (memory := carrier["memory_mib"]):
            used = max(0, 100 - 100 * (carrier["free_mib"] or 0) // memory)
        state = node_text.describe_state(node, status, level)
        master = node["id"] == status["master"]
        (argument,) = shlex.split(commands.node_argument(node["id"], names))
        found.append(NodeRow(node["id"], names[node["id"]], state, LEVELS[level], master, used, node, argument))
    return found


def console_link(vm: Vm, status: Status) -> str:
    """Return the address of the VM's page in the Cockpit of its host; only the path if that is this host. '' if unknown."""
    path = f"/machines#/vm?name={quote(vm['name'], safe='', errors='replace')}&connection=system"
    return path if vm["node"] == status["node"]["id"] else cockpit_link(vm["node"], status, path)


def cockpit_link(node: int, status: Status, path: str = "/corolistener") -> str:
    """Return the address of a page in the Cockpit of a node; '' if the node's address is unknown."""
    address = next((each["ip"] for each in status["nodes"] if each["id"] == node), "")
    if not address:
        return ""
    host = f"[{address}]" if ":" in address else address
    return f"https://{host}:{COCKPIT_PORT}{path}"


def problem_link(problem: Problem, snapshot: Snapshot) -> str:
    """Return the address of the page that has more about a problem, or ''."""
    if problem["code"] == "vms-unmanaged":
        return "vms"
    if problem["code"].startswith("vms-") and problem["node"] is None:
        return f"vm?{urlencode({'name': problem['subject']})}" if problem["subject"] in snapshot.vms else "vms?state=troubled"
    if problem["node"] is not None and problem["node"] in snapshot.carriers:
        return f"node?id={problem['node']}"
    return "plan" if "failover" in problem["code"] or "reserve" in problem["code"] else ""
