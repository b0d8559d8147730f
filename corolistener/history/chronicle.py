"""Records data that is not in the log: the core's actions, the state of nodes and VMs, and incidents.

The recorded entries have the severity DEBUG, so they go only to the event store. During a step of the core, this module only
collects data. The entries are written later, so that writing does not delay a takeover.
"""

import json
from collections.abc import Callable, Iterator, Mapping
from enum import Enum

from corolistener.answers.status import Status
from corolistener.answers.vms import Vm
from corolistener.core.model.health import DutyHealth
from corolistener.core.model.view import RingId
from corolistener.core.protocol.actions import (
    Action,
    Answer,
    BeatDisk,
    FeedWatchdog,
    Multicast,
    SetDeadline,
    SetPermit,
    SweepDefinitions,
)
from corolistener.core.protocol.events import Delivered, Event, Finished, HoldSeen, InstanceChanged, TimePassed
from corolistener.core.protocol.log_codes import NodeLost, Note, NoteCode
from corolistener.core.protocol.messages import Heartbeat
from corolistener.core.questions import Questions
from corolistener.core.status.vms import Selection
from corolistener.engine.journal import Entry
from corolistener.history.crashes import Crashes
from corolistener.history.incident_tracker import Tracker, Write
from corolistener.history.memory import Findings, Memory
from corolistener.history.overview import cluster_and_node_facts, is_waiting_to_run
from corolistener.ids import NodeId, VmName

PAGE = 50
"""The number of VMs that `Chronicle.record_state_changes` checks for changes before it yields to other work."""
FACTS = ("node", "to", "former", "lock", "generation", "version", "reason")
"""The action fields that are saved in the event store. Other fields are omitted because they can contain secrets or files."""
ROUTINE = Multicast | FeedWatchdog | BeatDisk | SetPermit | Answer | SweepDefinitions
"""The actions of a node at rest. They are not recorded."""


class Chronicle:
    """Records the history of one core.

    - `status`: a callback that returns the daemon's current status.
    - `now`: a callback that returns the ms since boot.
    - `memory`: what the previous daemon process has left. It is kept up to date for the next process.
    - `findings`: gets what notifications are about.
    - `waiting`: is kept up to date with the VMs that should run and do not, each with the time since when. Oldest first.
    """

    def __init__(
        self,
        core: Questions,
        status: Callable[[], Status],
        now: Callable[[], int],
        write: Write,
        memory: Memory,
        findings: Findings,
        waiting: dict[str, int] | None = None,
    ) -> None:
        self._core = core
        self._status = status
        self._now = now
        self._write = write
        self._tracker = Tracker(core, now, write, memory, findings.on_incident_ended)
        self.crashes = Crashes(core, now, write, memory, findings.on_incident_ended)
        self._findings = findings
        self._waiting = {} if waiting is None else waiting
        self._heard: dict[NodeId, int] = {}
        self._duties: dict[NodeId, tuple[DutyHealth, ...]] = {}
        self._actions: list[tuple[int, RingId, Action]] = []
        self._answers: dict[object, int] = {}
        """Hashes of the last recorded states. The key is the name for a VM, the id for a node, and None for the cluster."""
        self._reports: dict[str, int] = {}
        """The hash of the hypervisor's last report about each VM."""

    def on_core_step(self, step: Entry) -> bool:
        """Collect data from a step of the core. Return True if `flush` and `record_state_changes` may have something new to
        write."""
        event = step.event
        news = not isinstance(event, TimePassed | Finished | HoldSeen) and not self._check_repeated_report(event)
        if isinstance(event, Delivered):
            self._heard[event.sender] = step.now
            if isinstance(event.message, Heartbeat):
                news = self._duties.get(event.sender) != event.message.duties
                self._duties[event.sender] = event.message.duties
        for action in step.actions:
            if isinstance(action, Note):
                if action.loss is not None:
                    self._tracker.on_loss(action.loss, step.now, lambda node: self._heard.get(node, step.now))
                if isinstance(action.loss, NodeLost):
                    self._findings.lost.add(action.loss.node)
                if action.code is NoteCode.VM_CRASHED:
                    self.crashes.on_protected_vm_crashed(dict(action.fields)["vm"], step.now)
                news = True
            elif isinstance(action, SetDeadline):  # the master's pulse: the reason why a VM waits may change with time
                news = news or bool(self._waiting)
            elif not isinstance(action, ROUTINE):
                self._actions.append((step.now, self._core.ring, action))
                news = True
        if news:
            self._tracker.observe_situation(step.now)
        return news or self._tracker.has_due_failure(step.now) or self.crashes.is_any_due(step.now)

    def _check_repeated_report(self, event: Event) -> bool:
        """Remember the hypervisor's report about a VM. Return whether the hypervisor only repeats its report, as it does every
        minute, while no VM waits."""
        if not isinstance(event, InstanceChanged):
            return False
        before = self._reports.get(event.name)
        self._reports[event.name] = hash(event)
        return before == self._reports[event.name] and not self._waiting

    def flush(self) -> None:
        """Write the data that was collected since the last call: failures and actions."""
        actions, self._actions = self._actions, []
        self._tracker.flush()
        for instant, ring, action in actions:
            self._write("action", instant, ring, **_action_fields(action))

    def record_state_changes(self) -> Iterator[None]:
        """Read the state of the cluster, the nodes and the VMs from the core, and write the changes. Yields after each short
        piece of work, so that the core can take steps in between."""
        self._tracker.observe_situation(self._now())
        self.flush()
        status = self._status()
        page = self._core.list_vms(Selection(most=PAGE))
        cluster, nodes = cluster_and_node_facts(status, page["nodes"])
        self._findings.lost -= {node["id"] for node in nodes if node["member"]}
        self._write_state_if_changed("cluster-state", None, cluster, epoch=cluster["epoch"] or "0.0")
        for node in nodes:
            self._write_state_if_changed("node-state", node["id"], node, node=node["id"])
        seen: set[object] = {None, *(node["id"] for node in nodes)}
        stuck: list[str] = []
        while True:
            stuck += (vm["name"] for vm in page["vms"] if _is_stuck(vm))
            for vm in page["vms"]:
                seen.add(vm["name"])
                self._write_state_if_changed("vm-state", vm["name"], vm, vm=vm["name"])
                self._track_waiting_vm(vm)
            if page["more"] is None:
                break
            yield
            self.flush()
            page = self._core.list_vms(Selection(after=VmName(page["more"]), most=PAGE))
        self._findings.stuck = tuple(stuck)
        for key in self._answers.keys() - seen:
            del self._answers[key]
            if isinstance(key, str):
                self._waiting.pop(key, None)
                self._write_entry("vm-state", vm=key, answer="null")
            else:
                self._write_entry("node-state", node=key, answer="null")
        self._reports = {name: each for name, each in self._reports.items() if name in seen}
        self._tracker.close_finished_incidents(seen)
        if status["lease"]["valid"]:
            self.crashes.end_forgotten(seen)

    def _track_waiting_vm(self, vm: Vm) -> None:
        self.crashes.observe_protected_vm(vm, is_waiting_to_run(vm))
        if is_waiting_to_run(vm):
            self._waiting.setdefault(vm["name"], self._now())
        else:
            self._waiting.pop(vm["name"], None)
            self._tracker.on_vm_recovered(vm["name"], NodeId(vm["node"]), vm["state"] if vm["on"] else "off")

    def _write_state_if_changed(self, code: str, key: object, answer: Mapping[str, object], **fields: object) -> None:
        text = json.dumps(answer, separators=(",", ":"))
        if self._answers.get(key) != hash(text):
            self._answers[key] = hash(text)
            self._write_entry(code, **fields, answer=text)

    def _write_entry(self, code: str, **fields: object) -> None:
        self._write(code, self._now(), self._core.ring, **fields)


def _is_stuck(vm: Vm) -> bool:
    """Return whether a VM should run, and waits for more than its turn."""
    return vm["owed"] or (vm["state"] == "starting" and bool(vm["advice"]))


def _action_fields(action: Action) -> dict[str, object]:
    found: dict[str, object] = {"action": type(action).__name__}
    if name := getattr(getattr(action, "vm", action), "name", None):
        found["vm"] = name
    if config := getattr(action, "config", None):
        found["version"] = config.version
    for key in FACTS:
        if (value := getattr(action, key, None)) is not None:
            found[key] = value.value if isinstance(value, Enum) else value
    return found
