"""What the incident tracker leaves for the next daemon process: the open incidents, and this node's last primary view.

A daemon that finds the memory of an earlier boot, and no note of a graceful leave, knows that its machine went down.
"""

from collections import deque

import msgspec

from corolistener.answers.history import Failure
from corolistener.ids import NodeId

FAILURES_MOST = 20


class Loss(msgspec.Struct):
    """The loss of one or more nodes at the same time, or the expiry of this node's lease.

    `heard` is the time of the last message from the node that went silent first. `power` is True if no daemon saw the loss.
    `boots` then has the boot ids of the nodes before it.
    """

    id: str
    at: int
    heard: int
    nodes: set[NodeId] = set()
    leased: bool = True
    master: NodeId | None = None
    vms: dict[str, tuple[NodeId, str]] = {}
    power: bool = False
    boots: tuple[tuple[NodeId, str], ...] = ()


class Failed(msgspec.Struct):
    """The stored part of a `Failure`."""

    kind: str
    nodes: list[int]
    what: str


class Open(msgspec.Struct):
    """An incident that is not over.

    - `first`, `last`: the ids of the first and the latest failure in the incident.
    - `began`: the time of the first failure, in ms since boot.
    - `vms`: the affected VMs that are not running again yet, each with its node and that node's boot id.
    - `missed`: True if the cluster has continued without this node, so that it may have ended the incident.
    - `failures`, `quorum_kept`: its first failures and their effect, for a notification that cannot read the stores.
    """

    first: str
    last: str
    began: int
    vms: dict[str, tuple[NodeId, str]] = {}
    missed: bool = False
    failures: list[Failed] = []
    quorum_kept: bool = True

    def add_failure(self, kind: str, nodes: list[int], what: str = "") -> None:
        failure = Failed(kind, nodes, what)
        if failure not in self.failures and len(self.failures) < FAILURES_MOST:
            self.failures.append(failure)

    def describe_failures(self) -> list[Failure]:
        return [{"kind": each.kind, "nodes": each.nodes, "what": each.what, "why": ""} for each in self.failures]


class Crash(msgspec.Struct):
    """A VM that has crashed on this node at the time `at`, and is still down. `id` is empty until that is an incident."""

    at: int
    protected: bool = True
    id: str = ""


class Memory(msgspec.Struct):
    """The tracker's state.

    - `epoch`, `members`, `master`: this node's last primary view. `boots`: the boot ids of these members.
    - `left`: True if the node has left the cluster gracefully.
    - `outage`: the open incident that concerns the manager or VMs. `network`: the open incident of links.
    - `down_at`: the last sign of life of the previous boot, in ms since this boot; None if the machine has not gone down.
    - `blackout`: the loss of power before this boot, until it is known which nodes it has hit.
    - `crashes`: by the name of the VM. `crash_serial` counts those that were incidents.
    """

    epoch: tuple[int, int] = (0, 0)
    members: tuple[NodeId, ...] = ()
    master: NodeId | None = None
    left: bool = False
    outage: Open | None = None
    network: Open | None = None
    down_at: int | None = None
    boots: tuple[tuple[NodeId, str], ...] = ()
    blackout: Loss | None = None
    crashes: dict[str, Crash] = {}
    crash_serial: int = 0


class Findings:
    """What the chronicle has found for history/alerts.

    - `ended`: the ids of incidents that have ended and were not collected yet.
    - `stuck`: the VMs that should run, and that no node starts.
    - `lost`: the nodes whose present absence has begun with an incident.
    - `wanted`: True if notifications need the chronicle, even without a store.

    Two kinds of incidents are omitted. If the cluster has continued without this node, the other nodes report the incident. If
    this node has left gracefully during an incident, an operator has stopped it: the last nodes of a shutdown lose the quorum.
    """

    def __init__(self, memory: Memory) -> None:
        self._memory = memory
        self._excused = {each.last for each in (memory.outage, memory.network) if each is not None and memory.left}
        self.ended: deque[str] = deque(maxlen=100)
        self._past: deque[Open] = deque(maxlen=100)
        self.stuck: tuple[str, ...] = ()
        self.wanted = False
        self.lost: set[NodeId] = set()

    @property
    def has_outage(self) -> bool:
        return self._memory.outage is not None and self._should_report(self._memory.outage)

    @property
    def has_failed_links(self) -> bool:
        return self._memory.network is not None and self._should_report(self._memory.network)

    def open_incident_ids(self) -> list[str]:
        """Return the id of the latest failure of each open incident."""
        return [
            each.last for each in (self._memory.outage, self._memory.network) if each is not None and self._should_report(each)
        ]

    def on_incident_ended(self, incident: Open) -> None:
        """Note the end of an incident."""
        if self._should_report(incident):
            self.ended.append(incident.first)
            self._past.append(incident)

    def find_incident(self, name: str) -> Open | None:
        """Return the incident with this id; None if it has ended before this process began."""
        known = filter(None, (self._memory.outage, self._memory.network, *self._past))
        return next((each for each in known if name in (each.first, each.last)), None)

    def _should_report(self, incident: Open) -> bool:
        return not incident.missed and incident.last not in self._excused


class _Stored(msgspec.Struct):
    boot: str
    booted: float
    memory: Memory


def dump_memory(memory: Memory, boot: str, booted: float) -> dict[str, object]:
    """Return the memory as JSON data. `booted` is the Unix time at which the boot with the id `boot` began."""
    return dict(msgspec.to_builtins(_Stored(boot, booted, memory)))


def load_memory(data: object, alive: float, boot: str, booted: float, now: int) -> Memory:
    """Return the memory in `data`, with its times on the clock of this boot. Invalid data gives an empty memory.

    `alive` is the Unix time at which the daemon that wrote the data was last known to run. `now` is in ms since boot.
    """
    try:
        stored = msgspec.convert(data, _Stored)
    except msgspec.ValidationError:
        return Memory()
    memory = stored.memory
    if stored.boot != boot:
        down_at = min(now, round((alive - booted) * 1000))  # the wall clock may be wrong after the boot
        for each in filter(None, (memory.outage, memory.network)):
            each.began = down_at - max(0, round((alive - stored.booted) * 1000) - each.began)
        for crash in memory.crashes.values():
            crash.at = down_at - max(0, round((alive - stored.booted) * 1000) - crash.at)
        memory.down_at = None if memory.left else down_at
        memory.blackout = None  # the nodes that stayed up record it; without any, this boot finds a new one
    return memory
