"""The `--json` output of each command, as types like the answers. scripts/pages makes the manual page from them."""

from corolistener.answers.changes import Armed, Recovery, SettingsUser
from corolistener.answers.diagnosis import Diagnosed
from corolistener.answers.drill import Drilled
from corolistener.answers.history import Event, Incident, Incidents, Report
from corolistener.answers.losses import AnyLosses
from corolistener.answers.members import Member, Versions
from corolistener.answers.mirrors import MirroredDisk
from corolistener.answers.programs import Program
from corolistener.answers.status import Database, FileVersion, RolledBack, Status
from corolistener.answers.typed import Annotated, NotRequired, TypedDict
from corolistener.answers.vms import AllVms, Balance, Carrier, Plan, Refusal, Vm


class Listing(Status):
    """The status with its source."""

    source: Annotated[str, "The source of the data: daemon or corosync."]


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


class DrainRow(TypedDict):
    """What a drain would do with a VM."""

    name: Annotated[str, "Name of the VM."]
    managed: Annotated[bool, "False for a VM that the cluster neither restarts nor moves."]
    target: Annotated[str | None, "Name of the node to which the VM would move. Null if it would stay."]
    tried: Annotated[bool, "Whether the drain would try to move the VM. Without a target, that may well fail."]
    why: Annotated[str, "Why the VM would stay, or what its move would cost. May be empty."]


class DrainTable(TypedDict):
    """The dry run of a drain."""

    vms: Annotated[list[DrainRow], "The VMs that run on the node, or should. Those that would stay are first."]
    notes: Annotated[list[str], "Human-readable warnings that are not about one VM."]


class Finding(TypedDict):
    """A result of `check`."""

    level: Annotated[str, "ok, note, warning or error."]
    topic: Annotated[str, "The subject, for example quorum."]
    text: Annotated[str, "The result as human-readable text."]
    path: Annotated[str, "The file that the result refers to, or an empty string."]
    line: Annotated[int, "The line in this file, or 0."]
    code: Annotated[str, "The code of a problem, as in `status`. Empty for most findings about this machine."]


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
    replication: Annotated[bool | None, "Whether the node should have a database replica. Null, not configured, means true."]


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
    holders: Annotated[list[int], "The nodes that have won the heartbeat disk's vote."]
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


class ShownSettings(TypedDict):
    """A version of the shared settings, with *** in place of each secret."""

    version: Annotated[int, "Its number; 0 if this node has no shared settings."]
    origin: Annotated[str, "When and where it was made, as human-readable text."]
    values: Annotated[dict[str, object], "The values, by TABLE.KEY."]
    agents: Annotated[list[object], "The fence agents, with the keys that corolistener.toml(5) describes."]
    nodes: Annotated[list[SettingsUser], "How each node uses the version in force. Empty without the daemon, or with VERSION."]


class ListedAgent(TypedDict):
    """A fence agent of this node."""

    number: Annotated[int | None, "Its number in the shared settings; null if it is in the node's own file."]
    nodes: Annotated[list[str], "The ids or names of the nodes that it can switch off."]
    program: Annotated[str, "The path of the agent."]
    timeout_s: Annotated[float, "The timeout of one call, in seconds."]
    then: Annotated[str, "Whether the node is switched on again: on or off."]
    group: Annotated[str | None, "Its group, or null if it suffices alone."]
    options: Annotated[dict[str, str], "Its options, with *** for each value that may be secret."]


OBJECTS: dict[str, type] = {
    "status": Status,
    "node": Carrier,
    "vm": Vm,
    "mirror": MirroredDisk,
    "refusal": Refusal,
    "incident": Incident,
    "report": Report,
}
"""The objects that appear in the output of several commands, by their names in the manual page."""

OBJECT = "One object."
ARRAY = "An array of objects."
LINES = "One object on each line."
OUTPUTS: dict[str, tuple[type, str]] = {
    "-l": (Listing, f"{OBJECT} If the data comes from corosync, values that corosync does not provide are null."),
    "status": (Diagnosed, OBJECT),
    "nodes": (Member, ARRAY),
    "services": (Program, ARRAY),
    "version": (Versions, OBJECT),
    "convert": (Converted, OBJECT),
    "check": (Finding, ARRAY),
    "config log": (ConfigVersion, ARRAY),
    "settings show": (ShownSettings, OBJECT),
    "fence agent list": (ListedAgent, ARRAY),
    "node list": (
        ListedNode,
        f"{ARRAY} If the daemon does not respond, the objects have only id, name, address, priority and replication.",
    ),
    "vm list": (AllVms, OBJECT),
    "vm show": (Vm, OBJECT),
    "mirror list": (MirroredDisk, ARRAY),
    "drain": (DrainTable, f"{OBJECT} It needs --dry-run."),
    "balance": (Balance, f"{OBJECT} It needs --dry-run."),
    "plan": (Plan, OBJECT),
    "plan --any": (AnyLosses, OBJECT),
    "recover": (Recovery, f"{OBJECT} It needs --without."),
    "drill": (Drilled, OBJECT),
    "arm": (Armed, OBJECT),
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
