"""The `--json` output of each command, as types (see wire/answers). scripts/json-page makes the manual page from them."""

from corolistener.wire.answers.changes import Recovery
from corolistener.wire.answers.members import Info, Member, Versions
from corolistener.wire.answers.programs import Program
from corolistener.wire.answers.status import Database, FileVersion, RolledBack, Status
from corolistener.wire.answers.typed import Annotated, NotRequired, TypedDict
from corolistener.wire.answers.vms import Carrier, FromNode, Gap, Plan, Refusal, Unplaced, Vm, VmCounts, VmList


class Listing(Status):
    """The status with its source."""

    source: Annotated[str, "The source of the data: daemon or corosync."]


class Tolerance(TypedDict):
    """How many nodes can be lost."""

    any: Annotated[int, "The largest N for which `plan --any N` says yes."]
    tolerate: Annotated[int, "The setting `[vms] tolerate` of this node."]
    load_percent: Annotated[int | None, "How full the memory would be without the biggest node. Null if no node would be left."]
    pinned: Annotated[list[str], "VMs that cannot fail over, and so are not covered."]


class Stage(TypedDict):
    """One stage of a course of losses."""

    lose: Annotated[list[int], "Ids of the nodes that are lost next."]
    proven: Annotated[list[int], "Ids of the lost nodes whose proofs come then, so that their VMs are placed."]


class Pinned(FromNode):
    """A VM that cannot fail over."""

    refusals: Annotated[list[Refusal], "Why no other node could run the VM. Empty if the VM is frozen."]


class AnyLosses(TypedDict):
    """Whether any N nodes can be lost."""

    any: Annotated[int, "N."]
    possible: Annotated[bool, "True if it is certain that all VMs fail over, except the pinned VMs."]
    exhaustive: Annotated[bool, "Whether every case was tried. If not, `possible` may be false without a known bad case."]
    fits: Annotated[bool, "True if it is certain that the VMs find nodes, apart from votes and proofs."]
    lose: Annotated[list[int], "Ids of nodes whose loss has `gaps`."]
    gaps: Annotated[list[Gap], "What would keep the other nodes from taking over after that loss."]
    worst: Annotated[list[Stage], "The worst case for the placement, among those that were tried."]
    owed: Annotated[list[Unplaced], "VMs that no node could take in the worst case."]
    free_mib: Annotated[int, "Free memory of the remaining nodes in the worst case, in MiB."]
    waiting: Annotated[list[str], "VMs whose node is lost already."]
    pinned: Annotated[list[Pinned], "VMs that cannot fail over. They only count as load on their nodes."]


class FullStatus(Status):
    """The status with the answers to `info` and `vms`, if the daemon knows these verbs."""

    info: NotRequired[Annotated[Info, "Membership and votes."]]
    vms: NotRequired[Annotated[VmCounts, "VM statistics for the cluster."]]
    tolerance: NotRequired[Annotated[Tolerance, "How many nodes can be lost. Missing without a quorum or without VMs."]]


class StackChoice(TypedDict):
    """The cluster stack of a pool of xapi, or the error."""

    stack: Annotated[str | None, "The stack. Null after an error, and with --plug."]
    error: Annotated[str | None, "The code of the error, for example UNKNOWN_CLUSTER_STACK. Null if there is no error."]
    parameters: Annotated[list[str], "The parameters of the error."]
    text: Annotated[str, "The result and its reason as human-readable text."]


class Converted(TypedDict):
    """The files that replace a cluster.conf."""

    corosync: Annotated[str, "Text of corosync.conf."]
    settings: Annotated[str, "Text of corolistener.toml. It may contain passwords."]
    notes: Annotated[list[str], "Human-readable notes on what was omitted or must be checked."]


class Finding(TypedDict):
    """A result of `check`."""

    level: Annotated[str, "ok, note, warning or error."]
    topic: Annotated[str, "The subject, for example quorum."]
    text: Annotated[str, "The result as human-readable text."]
    path: Annotated[str, "The file that the result refers to, or an empty string."]
    line: Annotated[int, "The line in this file, or 0."]


class ConfigVersion(FileVersion):
    """A saved version of corosync.conf."""

    path: Annotated[str, "Path of the file that contains this version."]
    modified: Annotated[float, "When the file was written, in seconds since 1970."]
    current: Annotated[bool, "Whether this is the file in use."]
    rolled_back: Annotated[RolledBack | None, "Details if this version was rolled back, as in `status`."]


class ListedNode(Carrier):
    """A node with its entry in corosync.conf."""

    address: Annotated[str | None, "Ring address. This key and the next two are null if the node is not in corosync.conf."]
    priority: Annotated[int | None, "prio in corosync.conf. The eligible member with the highest value is master."]
    replication: Annotated[bool | None, "Whether the node has a database replica. Null if not configured."]


class Event(TypedDict):
    """A stored log entry."""

    time: Annotated[str, "Date and time in UTC, as in ISO 8601."]
    node: Annotated[int, "Id of the node that has written the log entry."]
    severity: Annotated[str, "DEBUG (with --details), INFO, WARNING, ERROR or CRITICAL."]
    code: Annotated[str, "Code of the log entry, see corolistener-log(7)."]
    fields: Annotated[dict[str, str], "The fields of the log entry, by name."]
    ring: Annotated[str | None, "Id of corosync's ring at that time. Null if there was none, or if it does not matter."]
    boot: Annotated[str, "The node's boot id at that time."]
    boot_ms: Annotated[int, "Time since the node booted, in milliseconds. Unlike the date, it never decreases."]


class Failure(TypedDict):
    """One failure in an incident."""

    kind: Annotated[str, "What failed: nodes, power (all nodes), duty, handover, uplink, ring-link or storage."]
    nodes: Annotated[list[int], "Ids of the nodes concerned. A handover has the former and the next master."]
    what: Annotated[str, "The duty (address, database or service), the device, or the link's number. Otherwise empty."]
    why: Annotated[str, "The reason that the node reported, or an empty string."]


class Incident(TypedDict):
    """A failure, and all further failures before the cluster had recovered."""

    id: Annotated[str, "Id of the incident. It is the cluster's last `epoch` before a loss, or the `epoch` and a number."]
    began: Annotated[str, "Time of the last sign of life before the failure, in UTC (ISO 8601)."]
    ms: Annotated[int | None, "Duration of the incident in milliseconds. Null if no end is recorded."]
    lost: Annotated[list[int], "Ids of the lost nodes."]
    quorum_kept: Annotated[bool, "Whether at least one responding node kept its lease during the incident."]
    failures: Annotated[list[Failure], "The distinct failures, oldest first."]


class LastWords(TypedDict):
    """What a node recorded before it was reset."""

    node: int
    fields: dict[str, str]


class TimelineEntry(TypedDict):
    """A log entry of an incident."""

    ms: int
    ring: str | None
    severity: str
    code: str
    node: int
    fields: dict[str, str]


class Milestone(TypedDict):
    """A main event of an incident."""

    ms: Annotated[int, "Time in ms after the last sign of life. All times below use this origin."]
    text: Annotated[str, "Human-readable description of the event."]


class Outage(TypedDict):
    """The downtime of a VM."""

    vm: Annotated[str, "Name of the VM."]
    was: Annotated[int, "Id of the VM's node before the incident."]
    node: Annotated[int | None, "Id of the VM's node after the incident."]
    down_ms: Annotated[int, "When the VM stopped."]
    up_ms: Annotated[int | None, "When the VM was running again, or no longer needed to run."]
    exact: Annotated[bool, "Whether the stop and the restart were both logged. If not, the downtime is an upper bound."]
    state: Annotated[str, "State of the VM after the incident: running, suspended, off, forgotten or lost."]
    why: Annotated[str, "Why no node could take the VM, or an empty string."]


class Downtime(TypedDict):
    """A period in which the manager did not serve."""

    was: Annotated[int, "Id of the master before the period."]
    node: Annotated[int | None, "Id of the master after the period."]
    down_ms: Annotated[int, "When the failure was noticed, or the last sign of life of a lost master."]
    up_ms: Annotated[int | None, "When the cloud IP, the database and the service worked again."]
    exact: Annotated[bool, "False if the period begins with a last sign of life, and so is an upper bound."]


class Report(Incident):
    """An incident in detail."""

    summary: Annotated[list[Milestone], "The main events of the incident."]
    vms: Annotated[list[Outage], "The VMs that did not run for some time."]
    manager: Annotated[list[Downtime], "The periods in which the manager did not serve."]
    lost_transactions: Annotated[
        int | None, "Commits that the new primary never received. Null without a database, or until all are counted."
    ]
    last_words: Annotated[list[LastWords], "The last-words log entries. Each item has the key node and the entry's fields."]
    timeline: Annotated[
        list[TimelineEntry],
        "Log entries in causal order. Each has ms, plus node, ring, severity, code and fields as in `events`.",
    ]
    missing: Annotated[list[str], "Descriptions of the information that is missing from the report."]


class Incidents(TypedDict):
    """The recorded incidents."""

    incidents: Annotated[list[Incident], "The incidents, oldest first."]
    missing: Annotated[list[str], "Messages that name the nodes whose events are missing or incomplete."]


class Journal(TypedDict):
    """A saved journal."""

    path: Annotated[str, "The file."]
    time: Annotated[str, "When the journal was saved, in UTC (ISO 8601)."]
    why: Annotated[str, "asked: saved on request. broken: saved after an invariant was violated."]
    redacted: Annotated[bool, "Whether secrets were removed."]


class Journals(TypedDict):
    """The saved journals."""

    journals: Annotated[list[Journal], "The saved journals, oldest first."]


class Hook(TypedDict):
    """A hook and its state."""

    name: Annotated[str, "Name of the hook."]
    program: Annotated[str | None, "Path of the hook. Null if the settings do not use this hook."]
    verbs: Annotated[list[str], "The arguments that the hook accepts."]
    problem: Annotated[str, "Why the hook cannot be run, or an empty string."]


class ReplayedStep(TypedDict):
    """A step of a journal."""

    now_ms: Annotated[int, "Time of the event, in milliseconds of the node's monotonic clock."]
    event: Annotated[dict[str, object], "The event. Its type name is in the key `!`. Fields may change between versions."]
    actions: Annotated[
        list[object],
        "The actions computed during the replay, in the same format as the event. "
        "For a step that cannot be decided again, the recorded actions.",
    ]
    recorded: NotRequired[
        Annotated[list[object], "The actions recorded in the journal. Omitted if they match the replayed actions."]
    ]


class DiskRecord(TypedDict):
    """What a node has last written on the heartbeat disk."""

    time: Annotated[int | None, "The node's wall clock, in seconds since 1970. No decision depends on it."]
    life: Annotated[int, "Grows with each start of the node's daemon."]
    sequence: Annotated[int, "Grows with each beat of a life."]
    boot: Annotated[str, "The node's boot id."]
    incarnation: Annotated[str, "The id of the daemon's process."]
    ring: Annotated[str, "The node's corosync ring."]
    quorate: Annotated[bool, "Whether this ring had a quorum."]
    leased: Annotated[bool, "Whether the node had a lease."]
    running: Annotated[int | None, "Number of managed VMs that may run. Null if the node cannot see its VMs."]
    watchdog_ms: Annotated[int, "Timeout of the armed watchdog, in milliseconds; 0 if none is armed."]
    given_up: Annotated[bool, "Whether the node has given up its VMs, as the master has asked."]


class DiskSlot(TypedDict):
    """A slot of the heartbeat disk."""

    slot: Annotated[int, "Number of the slot, from 0."]
    id: Annotated[int, "Id of its node."]
    name: Annotated[str, "The node's name on the disk."]
    heartbeat: Annotated[str, "moves, still, unused (never written) or unreadable."]
    damaged: Annotated[int, "How many of the record's three copies are torn or foreign."]
    asked_by: Annotated[int | None, "Id of the master whose poison request is in the node's mail cell, or null."]
    record: Annotated[DiskRecord | None, "The newest record. Null if the slot is unused or unreadable."]


class Disk(TypedDict):
    """The heartbeat disk."""

    device: Annotated[str, "Path of the device."]
    cluster: Annotated[str, "Name of the cluster that owns the disk."]
    cluster_id: Annotated[str, "The ledger.owner of that cluster; empty until the ledger has had a change."]
    slots: Annotated[int, "Number of all slots."]
    problem: Annotated[str, "Why this node must not use the disk, or an empty string."]
    nodes: Annotated[list[DiskSlot], "The slots in use."]
    holders: Annotated[list[int], "The nodes that have won the arbiter's vote."]
    without: Annotated[list[int], "The nodes that they leave out. These cannot go on alone."]


class DiskCell(TypedDict):
    """A cell of the heartbeat disk that is not empty."""

    offset: Annotated[int, "Its position on the device, in bytes."]
    purpose: Annotated[str, "What the layout has at this position, as human-readable text."]
    intact: Annotated[bool | None, "Whether its checksum is right. Null for a cell without a checksum."]
    text: Annotated[str, "Its content. A blank stands for NUL."]


class Simulated(TypedDict):
    """A line of a simulated run."""

    told: NotRequired[Annotated[str, "A line of the scenario or of the fault plan."]]
    now_ms: NotRequired[Annotated[int, "Virtual time, in milliseconds."]]
    node: NotRequired[Annotated[int, "Id of the node that logs or acts; 0 if no node is involved."]]
    what: NotRequired[Annotated[str, "The node's log entry or action."]]
    fault: NotRequired[Annotated[str, "The fault that begins or ends."]]
    holds: NotRequired[Annotated[bool, "Whether an expectation or a rule holds."]]
    why: NotRequired[Annotated[str, "The violated expectation or rule, and how the result differs."]]


OBJECTS: dict[str, type] = {
    "status": Status,
    "node": Carrier,
    "vm": Vm,
    "refusal": Refusal,
    "incident": Incident,
    "report": Report,
}
"""The objects that appear in the output of several commands, by their names in the manual page."""

OBJECT, ARRAY, LINES = "One object.", "An array of objects.", "One object on each line."
OUTPUTS: dict[str, tuple[type, str]] = {
    "-l": (Listing, f"{OBJECT} If the data comes from corosync, values that corosync does not provide are null."),
    "status": (FullStatus, OBJECT),
    "nodes": (Member, ARRAY),
    "services": (Program, ARRAY),
    "version": (Versions, OBJECT),
    "convert": (Converted, OBJECT),
    "check": (Finding, ARRAY),
    "config log": (ConfigVersion, ARRAY),
    "node list": (
        ListedNode,
        f"{ARRAY} If the daemon does not respond, the objects have only id, name, address, priority and replication.",
    ),
    "vm list": (VmList, OBJECT),
    "vm show": (Vm, OBJECT),
    "plan": (Plan, OBJECT),
    "plan --any": (AnyLosses, OBJECT),
    "recover": (Recovery, f"{OBJECT} It needs --without."),
    "events": (Event, LINES),
    "incident last": (Report, OBJECT),
    "incident show": (Report, OBJECT),
    "incident list": (Incidents, OBJECT),
    "journal list": (Journals, OBJECT),
    "database status": (Database, OBJECT),
    "disk status": (Disk, OBJECT),
    "disk dump": (DiskCell, ARRAY),
    "xapi choose": (StackChoice, OBJECT),
    "hooks list": (Hook, ARRAY),
    "replay": (ReplayedStep, LINES),
    "simulate": (Simulated, f"{LINES} Its keys depend on what it reports."),
}
"""For each command: the type of the objects that it prints, and the form of the output."""
