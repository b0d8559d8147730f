"""Groups the events of all nodes into incidents. Pure functions. history/incident_tracker writes the start and end events.

No wall clocks are compared. Each boot of a node has a monotonic clock. Two such clocks are aligned by events that corosync
delivers to both nodes at once: a new ring, or a new term of the ledger. The two sides of a network partition have no such event
in common. Their clocks are aligned by the last message between the two sides. This alignment is accurate to one heartbeat
interval.
"""

import heapq
from collections import defaultdict, deque
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, field
from datetime import datetime, timedelta
from math import inf
from statistics import median_low
from typing import NamedTuple

from corolistener.effects.store.reader import Row
from corolistener.effects.store.record import (
    CRASH,
    CRASH_OVER,
    FAILURE,
    INCIDENT_VM,
    LAST_WORDS,
    LOSS,
    MANAGER,
    OVER,
    incident_sort_key,
    parse_epoch,
)

ID = r"[0-9]+(\.[0-9]+){1,3}"
"""The pattern of an incident's id."""
MARKS = (LOSS, FAILURE, OVER, LAST_WORDS, CRASH, CRASH_OVER)
"""The event codes from which `group_incidents` builds the list of incidents."""
MILESTONES = (
    *(LOSS, FAILURE, OVER, INCIDENT_VM, MANAGER),
    *(
        "started",
        "corosync-lost",
        "ring",
        "ledger-open",
        "left",
        "master",
        "fenced",
        "poisoned",
        "proven",
        "vm-started",
        "absent",
        "vacated",
        "node-held",
    ),
    *("address-held", "database-taken", "service-started", "vm-placed", "vm-owed", "vm-suspended", "vm-resumed"),
)
"""The event codes that are required for a correct timeline and summary of an incident."""
CAUSES = {
    "vm-started": ("vm-placed", "vm", "generation"),
    "vm-resumed": ("vm-placed", "vm", "generation"),
    "config-stored": ("config-offered", "sha"),
    "config-committed": ("config-offered", "sha"),
}
"""Maps an event code to the code of the event that causes it on another node. The listed fields must match in both events."""
LEFT_BEHIND = "vm-left-behind"
NEAR_MS = 600_000
"""A survivor logs LEFT_BEHIND within this time of the loss. The host may outlive its daemon, and the quorum may come late."""
LEAD_MS = 1000
"""The timeline of an incident begins this many milliseconds before the incident itself."""
NODES = "nodes"
POWER = "power"
DUTY = "duty"
HANDOVER = "handover"
UPLINK = "uplink"
RING_LINK = "ring-link"
STORAGE = "storage"
CRASHED = "crash"
"""The kinds of failures."""
Boot = tuple[int, str]


@dataclass(frozen=True, slots=True)
class Mark:
    """One node's record of a failure: an event LOSS, FAILURE or CRASH.

    - `id`, `first`: the id of this failure, and of the first failure of the incident that the node had open.
    - `silent_ms`, `ms`: the time since the last sign of life, and since the beginning of that incident.
    - `nodes`: the lost nodes. `node`: the lost master, or the node that reported the failure.
    - `duties`: what a master must provide; None if the node's release did not record that.
    """

    row: Row
    id: str
    first: str
    kind: str
    leased: bool
    silent_ms: int
    ms: int | None
    nodes: tuple[int, ...]
    node: int | None
    other: int | None
    what: str
    why: str
    duties: tuple[str, ...] | None

    @classmethod
    def from_row(cls, row: Row) -> "Mark":
        fields = row["fields"]
        if row["code"] == CRASH:
            fields = fields | {"first": fields["incident"], "kind": CRASHED, "what": fields["vm"], "duties": ""}
        return cls(
            row=row,
            id=fields["incident"],
            first=fields["first"],
            kind=fields.get("kind") or (POWER if fields.get("power") == "True" else NODES),
            leased=fields.get("leased") != "False",
            silent_ms=int(fields.get("silent_ms", 0)),
            ms=_parse_optional_int(fields.get("ms")),
            nodes=tuple(int(node) for node in fields.get("lost", "").split(",") if node),
            node=_parse_optional_int(fields.get("node") or fields.get("former")),
            other=_parse_optional_int(fields.get("other")),
            what=fields.get("what", ""),
            why=fields.get("why", ""),
            duties=tuple(filter(None, fields["duties"].split(","))) if "duties" in fields else None,
        )

    @property
    def by(self) -> int:
        return self.row["node"]

    @property
    def began(self) -> datetime:
        """The time of the failure, or of the last sign of life before it, by the wall clock of the recording node."""
        return self.row["time"] - timedelta(milliseconds=self.silent_ms)

    @property
    def of_links(self) -> bool:
        return self.kind in (UPLINK, RING_LINK, STORAGE)


def event_key(row: Row) -> tuple[str, int]:
    """Return what identifies an event in all stores."""
    return row["process"], row["number"]


def _parse_optional_int(text: str | None) -> int | None:
    return int(text) if text else None


@dataclass(slots=True, eq=False)
class Incident:
    """A failure, together with all further failures that happened before the cluster had recovered.

    - `marks`: oldest failure first. For each failure, the marks of nodes that kept their lease come first.
    - `ends`: the OVER events. Empty if no end is known.
    - `words`: the LAST_WORDS events, which explain why a node may have been reset.
    """

    id: str
    marks: list[Mark] = field(default_factory=list)
    ends: list[Row] = field(default_factory=list)
    words: list[Row] = field(default_factory=list)

    @property
    def ms(self) -> int | None:
        return max((int(each["fields"]["ms"]) for each in self.ends), default=None)

    @property
    def master(self) -> int | None:
        """The master at the end of the incident."""
        return int(self.ends[0]["fields"]["master"]) if self.ends and not self.crashed_vm else None

    @property
    def crashed_vm(self) -> str:
        """The VM if the incident is its crash, else ''. Such an incident can overlap with other incidents."""
        return self.marks[0].what if self.marks[0].kind == CRASHED else ""

    @property
    def of_links(self) -> bool:
        """True if only links have failed. Such an incident can overlap with other incidents."""
        return self.marks[0].of_links

    @property
    def witnesses(self) -> list[Mark]:
        """The marks without duplicates: for each failure, only those of the first node in `marks` are kept.

        A loss of all power is kept too if a node had recorded another loss in the same epoch.
        """
        first = dict[tuple[str, bool], int]()
        return [each for each in self.marks if first.setdefault((each.id, each.kind == POWER), each.by) == each.by]

    @property
    def lost(self) -> list[int]:
        return sorted({node for each in self.witnesses for node in each.nodes})

    @property
    def quorum_kept(self) -> bool:
        return all(each.leased for each in self.witnesses)

    @property
    def formers(self) -> set[int]:
        """The masters that were lost or have handed over."""
        kept = {each.id for each in self.marks if each.leased}
        marks = (each for each in self.marks if each.kind in (NODES, POWER, HANDOVER) and (each.leased or each.id not in kept))
        return {each.node for each in marks if each.node is not None}


class Step(NamedTuple):
    """An event in a timeline, `ms` milliseconds after the start of the incident."""

    ms: int
    row: Row


def group_incidents(rows: Sequence[Row]) -> list[Incident]:
    """Return the incidents, oldest first. `rows` contains the events whose codes are in MARKS."""
    about = defaultdict[tuple[str, str], list[Row]](list)
    marks = defaultdict[str, list[Mark]](list)
    for row in sorted(rows, key=lambda each: (each["node"], each["boot_ms"])):
        if row["code"] in (LOSS, FAILURE):
            marks[row["fields"]["incident"]].append(Mark.from_row(row))
        else:
            about[row["code"], row["fields"]["incident"]].append(row)
    found = list[Incident]()
    owners = dict[str, Incident]()
    for part in sorted(marks, key=incident_sort_key):
        own = sorted(marks[part], key=_mark_sort_key)
        incident = next((owners[each.first] for each in own if each.first in owners), None)
        if incident is None:
            found.append(incident := Incident(part))
        owners[part] = incident
        incident.marks += own
        incident.words += about[LAST_WORDS, part]
        # A node that joined during the incident knows neither its beginning nor all affected VMs.
        joined = {each.by for each in own if each.first == part != incident.id}
        incident.ends = _select_end_events([each for each in about[OVER, part] if each["node"] not in joined], own)
    crashes = [
        Incident(part, [Mark.from_row(own[0])], about.get((CRASH_OVER, part), []))
        for (code, part), own in about.items()
        if code == CRASH
    ]
    crashes.sort(key=_began)
    return list(heapq.merge(found, crashes, key=_began))


def _began(incident: Incident) -> datetime:
    return incident.marks[0].began


def find_left_behind(incidents: Sequence[Incident], rows: Iterable[Row]) -> dict[Incident, list[Row]]:
    """Return the events LEFT_BEHIND of each incident, one for each VM, sorted by name.

    An event belongs to the nearest loss of the VM's host that its node has recorded in the same boot. A host that was shut
    down in good order also leaves VMs behind, but is no incident.
    """
    marks = defaultdict[tuple[Boot, int], list[tuple[Mark, Incident]]](list)
    for incident in incidents:
        for mark in incident.marks:
            for node in mark.nodes:
                marks[_boot_key(mark.row), node].append((mark, incident))
    found = defaultdict[Incident, dict[tuple[str, str], Row]](dict)
    for row in rows:
        fields = row["fields"]
        near = {abs(mark.row["boot_ms"] - row["boot_ms"]): owner for mark, owner in marks[_boot_key(row), int(fields["node"])]}
        if near and (min(near) <= NEAR_MS or int(fields["node"]) == row["node"]):
            found[near[min(near)]].setdefault((fields["vm"], fields["node"]), row)
    return {incident: [own[key] for key in sorted(own)] for incident, own in found.items()}


def _mark_sort_key(mark: Mark) -> tuple[bool, bool, int]:
    """Sort the marks of one failure: the largest partition first, and the earliest sign of life before a loss of power."""
    return not mark.leased, mark.kind == POWER, -mark.silent_ms if mark.kind == POWER else len(mark.nodes)


def _select_end_events(ends: list[Row], marks: list[Mark]) -> list[Row]:
    """Select the OVER events that mark the end of an incident. `marks` are those of its last failure.

    The events of the earliest view are selected, because a node that was offline reports the end much later. An event is not
    `certain` if its node could not see whether the manager serves, because that node or the master ran an earlier release.
    Such events count only together with the master's, if the master has recorded the failure.
    """
    certain = [each for each in ends if each["fields"].get("certain") == "True"]
    if not ends:
        return []
    first = min(certain or ends, key=lambda each: parse_epoch(each["fields"]["epoch"]))["fields"]
    if certain:
        return [each for each in certain if each["fields"]["epoch"] == first["epoch"]]
    master = int(first["master"])
    if any(each.by == master for each in marks) and all(each["node"] != master for each in ends):
        return []
    return [each for each in ends if each["node"] == master or each["fields"]["epoch"] == first["epoch"]]


def build_timeline(incident: Incident, events: Iterable[Row], until: Incident | None = None) -> list[Step]:
    """Return the events of an incident, ordered so that each cause comes before its effects.

    If the incident has no end, the list stops at the start of `until`, which is the next incident. Each boot of a node has its
    own clock. Events are omitted if their clock cannot be aligned with the other clocks.
    """
    limits = incident.ends or ([until.marks[0].row] if until is not None else [])
    rows = {event_key(each): each for each in (*events, *(mark.row for mark in incident.marks), *limits)}
    boots = _group_by_boot(rows.values())
    zeros = _aligned_start_times(incident, boots)
    steps = _merge_in_causal_order(
        [deque(Step(each["boot_ms"] - zero, each) for each in boots[boot]) for boot, zero in sorted(zeros.items())]
    )
    end = max((step.ms for step in steps if step.row in limits), default=inf)
    if until is not None and not incident.ends:
        end -= until.marks[0].silent_ms + LEAD_MS
    return [step for step in steps if -LEAD_MS <= step.ms <= end]


def _group_by_boot(rows: Iterable[Row]) -> dict[Boot, list[Row]]:
    boots = defaultdict[Boot, list[Row]](list)
    for each in sorted(rows, key=lambda each: (each["node"], each["boot_ms"], each["number"])):
        boots[_boot_key(each)].append(each)
    return boots


def _boot_key(row: Row) -> Boot:
    return row["node"], row["boot"]


def _recorded_start_times(incident: Incident) -> dict[Boot, int]:
    """Return the incident's start time on the clock of each boot that has recorded it."""
    found = dict[Boot, int]()
    for mark in incident.marks:
        ms = mark.ms if mark.first == incident.id else None
        if ms is not None or mark.id == incident.id:
            found.setdefault(_boot_key(mark.row), mark.row["boot_ms"] - (mark.silent_ms if ms is None else ms))
    return found


def _aligned_start_times(incident: Incident, boots: dict[Boot, list[Row]]) -> dict[Boot, int]:
    """Return the incident's start time on each monotonic clock. There is one such clock for each node and boot."""
    heard = _recorded_start_times(incident)
    shared = {boot: _simultaneous_event_times(rows, heard.get(boot, 0)) for boot, rows in boots.items()}
    zeros = dict[Boot, int]()
    times = dict[tuple[str | None, str], int]()
    for witness, began in heard.items():
        joined = {witness: began} if witness not in zeros else {}
        while joined:
            zeros |= joined
            times = {key: ms - zero for boot, zero in joined.items() for key, ms in shared[boot].items()} | times
            offsets = {boot: [ms - times[key] for key, ms in own.items() if key in times] for boot, own in shared.items()}
            joined = {boot: median_low(found) for boot, found in offsets.items() if found and boot not in zeros}
    return zeros


def _simultaneous_event_times(rows: Sequence[Row], since: int) -> dict[tuple[str | None, str], int]:
    """Return the times of the events that all nodes receive simultaneously (a new ring or ledger term), for aligning clocks.

    Events before `since` are ignored, because they can be weeks old and the clocks have drifted since then.
    """
    found = {}
    connected = True
    for each in rows:
        code = each["code"]
        # Skip the first `ring` event after the daemon connects to corosync, because that ring may have formed much earlier.
        if each["boot_ms"] >= since and (code == "ledger-open" or (code == "ring" and connected)):
            found[each["ring"], each["fields"].get("version", "")] = each["boot_ms"]
        connected = code == "ring" or (connected and code not in ("started", "corosync-lost"))
    return found


def _merge_in_causal_order(queues: list[deque[Step]]) -> list[Step]:
    """Merge the timelines of all nodes and boots by time. A step that would precede its cause is delayed until that cause."""
    causes = {cause[0]: cause for cause in CAUSES.values()}

    def cause_key(step: Step, table: dict[str, tuple[str, ...]]) -> tuple[str | None, ...] | None:
        cause = table.get(step.row["code"])
        return (cause[0], *map(step.row["fields"].get, cause[1:])) if cause is not None else None

    def awaits_remote_cause(step: Step) -> bool:
        return coming.get(cause_key(step, CAUSES), step.row["node"]) != step.row["node"]

    coming = {cause_key(step, causes): step.row["node"] for queue in queues for step in queue if step.row["code"] in causes}
    found: list[Step] = []
    while queues := [queue for queue in queues if queue]:
        step = min(queues, key=lambda queue: (awaits_remote_cause(queue[0]), queue[0].ms)).popleft()
        coming.pop(cause_key(step, causes), None)
        found.append(Step(max(step.ms, found[-1].ms), step.row) if found else step)
    return found
