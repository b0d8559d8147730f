"""Records data that is not in the log: the core's actions, the state of nodes and VMs, and the start and end of incidents.

The recorded entries have the severity DEBUG, so they go only to the event store. During a step of the core, this module only
collects data. The entries are written later, so that writing does not delay a takeover.

An incident begins when a node is lost, or when this node loses its lease. The incident id is the epoch of the last primary view
before the loss. All members of that view have the same epoch, so both sides of a partition choose the same id without
exchanging messages.
"""

import json
from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass, field
from enum import Enum
from typing import Any, Protocol

from corolistener.core.model.view import RingId
from corolistener.core.protocol.actions import Action, Answer, FeedWatchdog, Multicast
from corolistener.core.protocol.events import Delivered, Finished, TimePassed
from corolistener.core.protocol.log_codes import Note, NoteCode
from corolistener.core.protocol.messages import Heartbeat
from corolistener.core.protocol.reasons import Reason
from corolistener.core.questions import Questions
from corolistener.engine.journal import Entry
from corolistener.history.overview import overview
from corolistener.ids import NodeId
from corolistener.wire.answers.status import Status
from corolistener.wire.control.vms import vms_frame

Frame = dict[str, Any]
PAGE = 50
"""The number of VMs that `Chronicle.survey` checks for changes before it yields to other work."""
FACTS = ("node", "to", "former", "lock", "generation", "version", "reason")
"""The action fields that are saved in the event store. Other fields are omitted because they can contain secrets or files."""


class Write(Protocol):
    """A callback that writes a history entry. It receives the entry's time `instant` (ms since boot) and the ring id."""

    def __call__(self, code: str, instant: int, ring: RingId, /, **fields: object) -> None: ...


@dataclass(slots=True)
class Loss:
    """The loss of one or more nodes at the same time, or the expiry of this node's lease.

    The field `heard` is the time of the last message from the node that went silent first.
    """

    incident: str
    at: int
    heard: int
    nodes: set[NodeId] = field(default_factory=set)
    leased: bool = True
    master: NodeId | None = None
    vms: dict[str, NodeId] = field(default_factory=dict)


@dataclass(slots=True)
class Incident:
    """An ongoing incident.

    - `first`, `last`: the ids of the first and the latest loss in the incident.
    - `leased`: True if this node has kept its lease.
    - `vms`: the affected VMs that are not running again yet.
    """

    first: str
    last: str
    began: int
    leased: bool
    vms: set[str] = field(default_factory=set)


class Chronicle:
    """Records the history of one core.

    - `status`: a callback that returns the daemon's current status.
    - `now`: a callback that returns the ms since boot.
    """

    def __init__(self, core: Questions, status: Callable[[], Status], now: Callable[[], int], write: Write) -> None:
        self._core, self._status, self._now, self._write = core, status, now, write
        self._epoch = core.epoch
        self._leased = True
        self._heard: dict[NodeId, int] = {}
        self._actions: list[tuple[int, RingId, Action]] = []
        self._loss: Loss | None = None
        self._incident: Incident | None = None
        self._answers: dict[object, int] = {}
        """Hashes of the last recorded states. The key is the name for a VM, the id for a node, and None for the cluster."""

    def stepped(self, step: Entry) -> bool:
        """Collect data from a step of the core. Return True if `flush` and `survey` may have something new to write."""
        event = step.event
        if isinstance(event, Delivered):
            self._heard[event.sender] = step.now
            news = not isinstance(event.message, Heartbeat)
        else:
            news = not isinstance(event, TimePassed | Finished)
        for action in step.actions:
            if isinstance(action, Note):
                self._noted(action, step.now)
                news = True
            elif not isinstance(action, Multicast | FeedWatchdog | Answer):
                self._actions.append((step.now, self._core.ring, action))
                news = True
        self._epoch = self._core.epoch
        return news

    def _noted(self, note: Note, now: int) -> None:
        if note.code in (NoteCode.LEASE_GAINED, NoteCode.LEASE_ENDED):
            self._leased = note.code is NoteCode.LEASE_GAINED
        if note.code not in (NoteCode.LEFT, NoteCode.LEASE_ENDED) or not self._epoch.seq:
            return
        fields = dict(note.fields)
        if fields.get("reason") == Reason.LEAVING.value:
            return
        node = NodeId(int(fields.get("node", self._core.me)))
        loss = self._loss = self._loss or Loss(str(self._epoch), now, now)
        loss.heard = min(loss.heard, self._heard.get(node, now))
        loss.leased = loss.leased and self._leased
        loss.vms.update(dict.fromkeys(self._core.running_on(node), node))
        if note.code is NoteCode.LEFT:
            loss.nodes.add(node)
            loss.master = node if fields["master"] == "True" else loss.master

    def flush(self) -> None:
        """Write the data that was collected since the last call: actions, lost nodes and a lost lease."""
        actions, self._actions, loss, self._loss = self._actions, [], self._loss, None
        if loss is not None:
            self._lost(loss)
        for instant, ring, action in actions:
            self._write("action", instant, ring, **_facts(action))

    def _lost(self, loss: Loss) -> None:
        status, ring, incident = self._status(), self._core.ring, self._incident
        leased = loss.leased and status["quorate"] and status["lease"]["valid"]
        # If this node was cut off, the other nodes may have closed the incident meanwhile. So a loss in a later epoch starts a
        # new incident.
        if incident is None or not (incident.leased or incident.last == loss.incident):
            incident = self._incident = Incident(loss.incident, loss.incident, loss.heard, leased)
        incident.last, incident.leased = loss.incident, leased
        incident.vms.update(loss.vms)
        facts = {"lost": ",".join(map(str, sorted(loss.nodes))), "former": loss.master or "", "silent_ms": loss.at - loss.heard}
        self._write("incident-loss", loss.at, ring, incident=loss.incident, first=incident.first, leased=leased, **facts)
        for name, node in loss.vms.items() if leased else ():
            self._write("incident-vm", loss.heard, ring, vm=name, node=node, state="lost")

    def survey(self) -> Iterator[None]:
        """Read the state of the cluster, the nodes and the VMs from the core, and write the changes. Yields after each short
        piece of work, so that the core can take steps in between."""
        self.flush()
        status, page = self._status(), vms_frame(self._core, {"most": PAGE}, ())
        cluster, nodes = overview(status, page["nodes"])
        self._answer("cluster-state", None, cluster, epoch=cluster["epoch"] or "0.0")
        for node in nodes:
            self._answer("node-state", node["id"], node, node=node["id"])
        seen: set[object] = {None, *(node["id"] for node in nodes)}
        while True:
            for vm in page["vms"]:
                seen.add(vm["name"])
                self._answer("vm-state", vm["name"], vm, vm=vm["name"])
                if vm["state"] == "running" or vm["pause"] == "user" or not vm["on"]:
                    self._back(vm["name"], vm["node"], vm["state"] if vm["on"] else "off", status)
            if page["more"] is None:
                break
            yield
            self.flush()
            page = vms_frame(self._core, {"most": PAGE, "after": page["more"]}, ())
        for key in self._answers.keys() - seen:
            del self._answers[key]
            if isinstance(key, str):
                self._say("vm-state", vm=key, answer="null")
            else:
                self._say("node-state", node=key, answer="null")
        self._end(seen)

    def _answer(self, code: str, key: object, answer: Mapping[str, object], **fields: object) -> None:
        text = json.dumps(answer, separators=(",", ":"))
        if self._answers.get(key) != hash(text):
            self._answers[key] = hash(text)
            self._say(code, **fields, answer=text)

    def _back(self, name: str, node: object, state: str, status: Status) -> None:
        """Remove a VM from the incident's list of VMs that have not recovered yet.

        The recovery is recorded only if this node was never cut off, because otherwise the time of recovery is unknown.
        """
        if self._incident is not None and name in self._incident.vms and status["lease"]["valid"]:
            self._incident.vms.remove(name)
            if self._incident.leased:
                self._say("incident-vm", vm=name, node=node, state=state)

    def _end(self, known: set[Any]) -> None:
        """Close the incident if all affected VMs are running again and there is a master.

        On the master, the incident also stays open until the takeover is complete. Slaves skip that check, because they cannot
        see the progress of the takeover.
        """
        if (incident := self._incident) is None:
            return
        status = self._status()
        for name in sorted(incident.vms - known):
            self._back(name, "", "forgotten", status)
        served = status["role"] == "slave" or status["phase"] == "settled"
        if served and status["lease"]["valid"] and not incident.vms:
            facts = {"epoch": self._epoch, "master": status["master"], "ms": self._now() - incident.began}
            self._say("incident-over", incident=incident.last, **facts)
            self._incident = None

    def _say(self, code: str, **fields: object) -> None:
        self._write(code, self._now(), self._core.ring, **fields)


def _facts(action: Action) -> dict[str, object]:
    found: dict[str, object] = {"action": type(action).__name__}
    if name := getattr(getattr(action, "vm", action), "name", None):
        found["vm"] = name
    if config := getattr(action, "config", None):
        found["version"] = config.version
    for key in FACTS:
        if (value := getattr(action, key, None)) is not None:
            found[key] = value.value if isinstance(value, Enum) else value
    return found
