"""Groups the events of all nodes into incidents. Pure functions. history/incident_tracker writes the start and end events.

No wall clocks are compared. Each boot of a node has a monotonic clock. Two such clocks are aligned by events that corosync
delivers to both nodes at once: a new ring, or a new term of the ledger. The two sides of a network partition have no such event
in common. Their clocks are aligned by the last message between the two sides. This alignment is accurate to one heartbeat
interval.
"""

from collections import defaultdict, deque
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, field
from datetime import datetime, timedelta
from statistics import median_low
from typing import NamedTuple

from corolistener.effects.store.reader import Row
from corolistener.effects.store.record import INCIDENT_VM, LAST_WORDS, LOSS, OVER, epoch_of

MARKS = (LOSS, OVER, LAST_WORDS)
"""The event codes from which `incidents` builds the list of incidents."""
MILESTONES = (
    *(LOSS, OVER, INCIDENT_VM, "started", "corosync-lost", "ring", "ledger-open", "left", "master", "fenced", "proven"),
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
LEAD_MS = 1000
"""The timeline of an incident begins this many milliseconds before the incident itself."""
Boot = tuple[int, str]


@dataclass(slots=True)
class Incident:
    """A failure, together with all further failures that happened before the cluster had recovered.

    - `losses`: the LOSS events, oldest failure first. For each failure, the events of nodes that kept their lease come first.
    - `ends`: the OVER events. Empty if no end is known.
    - `words`: the LAST_WORDS events, which explain why a node may have been reset.
    """

    id: str
    losses: list[Row] = field(default_factory=list)
    ends: list[Row] = field(default_factory=list)
    words: list[Row] = field(default_factory=list)

    @property
    def began(self) -> datetime:
        """The time of the last message from the lost nodes. Uses the wall clock of the node that reported the first loss."""
        return self.losses[0]["time"] - timedelta(milliseconds=int(self.losses[0]["fields"]["silent_ms"]))

    @property
    def ms(self) -> int | None:
        return max((int(each["fields"]["ms"]) for each in self.ends), default=None)

    @property
    def witnesses(self) -> list[Row]:
        """The LOSS events without duplicates: if several nodes reported a failure, only one node's events are kept.

        The events of a node that kept its lease are preferred. Otherwise the events of the first node in `losses` are kept.
        """
        first = dict[str, Row]()
        for each in self.losses:
            first.setdefault(each["fields"]["incident"], each)
        return [each for each in self.losses if each["node"] == first[each["fields"]["incident"]]["node"]]

    @property
    def lost(self) -> list[int]:
        return sorted({node for each in self.witnesses for node in nodes_of(each)})

    @property
    def quorum_kept(self) -> bool:
        return all(map(_leased, self.witnesses))


class Step(NamedTuple):
    """An event in a timeline, `ms` milliseconds after the start of the incident."""

    ms: int
    row: Row


@dataclass(slots=True)
class Outage:
    """A period in which a VM did not run.

    - `down_ms`, `up_ms`: the start and the end of the outage. `up_ms` is None if no end is known.
    - `state`: the VM's last known state (running, off, suspended, forgotten or lost).
    - `exact`: True if the VM's nodes logged both times. Otherwise the duration is an upper bound.
    - `why`: the reason why no node took over the VM, or ''.
    """

    vm: str
    was: int
    down_ms: int
    exact: bool = False
    node: int | None = None
    up_ms: int | None = None
    state: str = "lost"
    why: str = ""


def nodes_of(loss: Row) -> list[int]:
    """Return the ids of the lost nodes in a LOSS event."""
    return [int(node) for node in loss["fields"]["lost"].split(",") if node]


def _leased(loss: Row) -> bool:
    return loss["fields"]["leased"] == "True"


def incidents(marks: Sequence[Row]) -> list[Incident]:
    """Return the incidents, oldest first. `marks` contains the events whose codes are in MARKS."""
    about = defaultdict[tuple[str, str], list[Row]](list)
    for each in sorted(marks, key=lambda each: (each["node"], each["boot_ms"])):
        about[each["code"], each["fields"]["incident"]].append(each)
    found, owners = list[Incident](), dict[str, Incident]()
    parts = sorted((name for code, name in about if code == LOSS), key=epoch_of)
    for part in parts:
        losses = sorted(about[LOSS, part], key=lambda each: (not _leased(each), len(nodes_of(each))))
        incident = next((owners[first] for each in losses if (first := each["fields"]["first"]) in owners), None)
        if incident is None:
            found.append(incident := Incident(part))
        owners[part] = incident
        incident.losses += losses
        incident.words += about[LAST_WORDS, part]
        incident.ends = _ends(about[OVER, part], {each["node"] for each in losses} if part == parts[-1] else set())
    return found


def _ends(ends: list[Row], awaited: set[int]) -> list[Row]:
    """Select the OVER events that mark the end of an incident.

    The events of the earliest view in `ends` are selected, and all events from that view's master. Other events are ignored,
    because a node that was offline reports the end much later. Returns [] if the master is in `awaited` and has not reported
    the end yet, because the service may still be down.
    """
    if not ends:
        return []
    first = min(ends, key=lambda each: epoch_of(each["fields"]["epoch"]))["fields"]
    master = int(first["master"])
    if master in awaited and all(each["node"] != master for each in ends):
        return []
    return [each for each in ends if each["node"] == master or each["fields"]["epoch"] == first["epoch"]]


def timeline(incident: Incident, events: Iterable[Row], until: Incident | None = None) -> list[Step]:
    """Return the events of an incident, ordered so that each cause comes before its effects.

    If the incident has no end, the list stops at the start of `until`, which is the next incident. Each boot of a node has its
    own clock. Events are omitted if their clock cannot be aligned with the other clocks.
    """
    limits = incident.ends or (until.losses[:1] if until is not None else [])
    rows = {(each["process"], each["number"]): each for each in (*events, *incident.losses, *limits)}
    boots = defaultdict[Boot, list[Row]](list)
    for each in sorted(rows.values(), key=lambda each: (each["node"], each["boot_ms"], each["number"])):
        boots[_boot(each)].append(each)
    zeros = _zeros(incident, boots)
    steps = _merged([deque(Step(each["boot_ms"] - zero, each) for each in boots[boot]) for boot, zero in sorted(zeros.items())])
    end = max((step.ms for step in steps if step.row in limits), default=None)
    if end is not None and not incident.ends:
        end -= int(limits[0]["fields"]["silent_ms"]) + LEAD_MS
    return [step for step in steps if step.ms >= -LEAD_MS and (end is None or step.ms <= end)]


def _boot(row: Row) -> Boot:
    return row["node"], row["boot"]


def _zeros(incident: Incident, boots: dict[Boot, list[Row]]) -> dict[Boot, int]:
    """Return the incident's start time on each monotonic clock. There is one such clock for each node and boot."""
    heard = dict[Boot, int]()
    for loss in incident.losses:
        if loss["fields"]["incident"] == incident.id:
            heard.setdefault(_boot(loss), loss["boot_ms"] - int(loss["fields"]["silent_ms"]))
    shared = {boot: _shared(rows, heard.get(boot, 0)) for boot, rows in boots.items()}
    zeros, times = dict[Boot, int](), dict[tuple[str | None, str], int]()
    for witness, began in heard.items():
        joined = {witness: began} if witness not in zeros else {}
        while joined:
            zeros |= joined
            times = {key: ms - zero for boot, zero in joined.items() for key, ms in shared[boot].items()} | times
            offsets = {boot: [ms - times[key] for key, ms in own.items() if key in times] for boot, own in shared.items()}
            joined = {boot: median_low(found) for boot, found in offsets.items() if found and boot not in zeros}
    return zeros


def _shared(rows: Sequence[Row], since: int) -> dict[tuple[str | None, str], int]:
    """Return the times of the events that all nodes receive simultaneously (a new ring or ledger term), for aligning clocks.

    Events before `since` are ignored, because they can be weeks old and the clocks have drifted since then.
    """
    found, connected = {}, True
    for each in rows:
        code = each["code"]
        # Skip the first `ring` event after the daemon connects to corosync, because that ring may have formed much earlier.
        if each["boot_ms"] >= since and (code == "ledger-open" or (code == "ring" and connected)):
            found[each["ring"], each["fields"].get("version", "")] = each["boot_ms"]
        connected = code == "ring" or (connected and code not in ("started", "corosync-lost"))
    return found


def _merged(queues: list[deque[Step]]) -> list[Step]:
    """Merge the timelines of all nodes and boots by time. A step that would precede its cause is delayed until that cause."""
    causes = {cause[0]: cause for cause in CAUSES.values()}

    def key(step: Step, table: dict[str, tuple[str, ...]]) -> tuple[str | None, ...] | None:
        cause = table.get(step.row["code"])
        return (cause[0], *map(step.row["fields"].get, cause[1:])) if cause is not None else None

    def waits(step: Step) -> bool:
        return coming.get(key(step, CAUSES), step.row["node"]) != step.row["node"]

    coming = {key(step, causes): step.row["node"] for queue in queues for step in queue if step.row["code"] in causes}
    found: list[Step] = []
    while queues := [queue for queue in queues if queue]:
        step = min(queues, key=lambda queue: (waits(queue[0]), queue[0].ms)).popleft()
        coming.pop(key(step, causes), None)
        found.append(Step(max(step.ms, found[-1].ms), step.row) if found else step)
    return found


def outages(incident: Incident, steps: Sequence[Step]) -> list[Outage]:
    """Return the outage of each VM, sorted by name. An outage lasts from the VM's first loss to its last start."""
    found, lost = dict[str, Outage](), incident.lost
    for ms, row in steps:
        code, fields, name = row["code"], row["fields"], row["fields"].get("vm", "")
        outage, node = found.get(name), int(fields.get("node") or row["node"]) if name else 0
        if outage is not None:
            _advance(outage, ms, row, node)
        elif code == "vm-suspended" or (code == INCIDENT_VM and fields["state"] == "lost"):
            found[name] = Outage(name, node, max(0, ms), exact=code == "vm-suspended")
        elif code in ("vm-placed", "vm-resumed") and (was := int(fields.get("was", node))) in lost and ms > 0:
            found[name] = Outage(name, was, 0)  # the loss of the VM was not logged, because the cluster had no quorum
            _advance(found[name], ms, row, node)
    return [found[name] for name in sorted(found)]


def _advance(outage: Outage, ms: int, row: Row, node: int) -> None:
    code, state = row["code"], row["fields"].get("state", "")
    if code == "vm-owed":
        outage.why = row["fields"]["why"]
    elif code == "vm-suspended" and outage.node is None and not outage.exact:
        outage.down_ms, outage.exact = ms, True  # the node was isolated but alive, so the VM ran until this suspend
    elif code == "vm-suspended" or (code, state) == (INCIDENT_VM, "lost"):
        if node == outage.node:
            outage.up_ms, outage.state = None, "lost"
    elif code in ("vm-resumed", INCIDENT_VM) and outage.up_ms is None:
        outage.node, outage.up_ms, outage.state, outage.why = node, ms, state or "running", ""
        outage.exact = outage.exact and code == "vm-resumed"
