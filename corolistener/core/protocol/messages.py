"""Messages between the daemons of the group, in corosync's agreed order.

`ring`: the ring in which the sender sent the message. Every type has a place in wire/ring.py. New fields need defaults, because
an older peer ignores unknown fields. A field is never renamed and never changes its meaning."""

from dataclasses import dataclass

from corolistener.core.model.config import ConfigId, NodeEntry
from corolistener.core.model.edits import Change
from corolistener.core.model.later import Later
from corolistener.core.model.levels import FIRST
from corolistener.core.model.reports import NO_INVENTORY, Inventory
from corolistener.core.model.rows import Rows, Version
from corolistener.core.model.view import Arrival, Epoch, RingId
from corolistener.core.model.vm import Capacity
from corolistener.core.protocol.requests import Order
from corolistener.ids import NodeId, VmName

TEXT_MOST = 512 * 1024
"""Maximum size of a corosync.conf on the ring, in bytes."""


@dataclass(frozen=True, slots=True)
class Hello:
    """A snapshot of the sender. Every member sends one whenever a daemon may have joined.

    It is valid for one round: `ring` and `members` (the group, sorted) must equal those of the receiver. `epoch`: the last
    primary view that the sender was in. `lease_expired`: it has lost its lease since. `held_resources`: it had duties then.
    `holding`: it may still hold the address or the service. `file`: its corosync.conf. `running`: the version that its corosync
    uses (0: unknown). `agreed`: the file in force, with the nodelist `nodes`. `database`: a database is configured. `claims`:
    possible holders of the service. `pending`: nodes whose daemon is restarting. `master`: the master that it follows. `view`:
    the nodes of its current view. `protocol`: the highest protocol level that it knows (core/model/levels).

    For VMs: `ledger`: its newest version. `lease_ms` (0: not announced), `grace_ms`, `watchdog_ms` (0: not armed): the times
    after which it has suspended its VMs, or is reset, once it is lost. `capacity` None: it must get no VMs. `met`: the nodes
    seen since the cluster started, by the sender or by a member that informed it (core/fencing/start_grace). `doubted`: its
    ledger is no witness of committed changes. `heard`: which nodes announced which stored version (core/ledger/witnesses).
    `weak`: why its watchdog may pause together with the node. `relied_on`: the settings that others rely on
    (core/mastership/differences). `owner`: the cluster that owns its ledger (core/membership/doubts). `owned`: the ledger has
    had a change, so every majority knows its owner.

    `stop_ms`: how long its service may run after its lease, because nothing can kill it (0: `grace_ms`). `unattended`: those of
    `claims` whose daemon was not running when they were lost: elapsed time proves nothing about them. `first`: the master, if
    it is still the one elected when the cluster started, else 0. `starting`: no master known to the sender could act yet.
    `unable`: why it cannot take the duties of a master. `pid`: its process, 0 in older versions (core/membership/processes).
    `hypervisor`: it has one. `later`: data that a later version adds to the sender's row in `Ledger.known`.
    """

    ring: RingId
    members: tuple[NodeId, ...]
    boot: str
    incarnation: str
    epoch: Epoch
    file: ConfigId
    agreed: ConfigId
    nodes: tuple[NodeEntry, ...]
    lease_expired: bool = False
    held_resources: bool = False
    disallowed: bool = False
    holding: bool = False
    database: bool = False
    master: NodeId = NodeId(0)
    claims: tuple[NodeId, ...] = ()
    pending: tuple[NodeId, ...] = ()
    running: int = 0
    protocol: int = FIRST
    ledger: Version = Version()
    lease_ms: int = 0
    grace_ms: int = 0
    watchdog_ms: int = 0
    capacity: Capacity | None = None
    inventory: Inventory = NO_INVENTORY
    view: tuple[NodeId, ...] = ()
    met: tuple[NodeId, ...] = ()
    doubted: bool = False
    heard: tuple[tuple[Version, tuple[NodeId, ...]], ...] = ()
    weak: str = ""
    relied_on: tuple[tuple[str, str], ...] = ()
    stop_ms: int = 0
    unattended: tuple[NodeId, ...] = ()
    first: NodeId = NodeId(0)
    unable: str = ""
    owner: str = ""
    owned: bool = False
    pid: int = 0
    hypervisor: bool = True
    later: Later = ()
    starting: bool = False
    arrival: Arrival | None = None
    """When the sender joined its present view."""
    ring_wall_s: int = 0
    """The Unix time at which the sender entered this ring. It is the arrival time if the sender is new or was left behind."""


@dataclass(frozen=True, slots=True)
class Heartbeat:
    """The sender is alive in this ring. `count`: the number of this heartbeat. `stored`: the ledger version on its disk.
    `protocol`: as in its Hello."""

    ring: RingId
    count: int
    stored: Version = Version()
    protocol: int = FIRST


@dataclass(frozen=True, slots=True)
class Released:
    """The sender has released address, locks and service. Valid only while `line` is the current view."""

    line: Epoch


@dataclass(frozen=True, slots=True)
class Vacated:
    """The daemon of this node has ended permanently, and its address, locks and service are released. VMs are not covered. The
    sender is a small program, not a daemon: process `pid`, 0 in an older version."""

    pid: int = 0


@dataclass(frozen=True, slots=True)
class Able:
    """Why the sender cannot take the duties of a master; '' if it can again.

    `unfenced`: the lost nodes that its fence agents could not switch off, and the error messages of these agents.
    """

    why: str = ""
    unfenced: tuple[tuple[NodeId, str], ...] = ()


@dataclass(frozen=True, slots=True)
class Absent:
    """The daemon of this node was silent or gone for too long. The node counts as lost until it sends a Hello."""

    ring: RingId
    node: NodeId


@dataclass(frozen=True, slots=True)
class Farewell:
    """The sender leaves and has released everything, so no node needs to wait for it. No VM runs on it or migrates to it."""


@dataclass(frozen=True, slots=True)
class Term:
    """The ledger is open in the view `line`, in a new term. Members that have version `base` continue from it.

    `whole`: `rows` are the content of `base`, for members that do not have it.
    """

    line: Epoch
    base: Version
    opener: str
    rows: Rows
    whole: bool


@dataclass(frozen=True, slots=True)
class Append:
    """The master's change of the ledger. It applies only if the ledger's version is still `at`."""

    at: Version
    rows: Rows


@dataclass(frozen=True, slots=True)
class Confirm:
    """An operator, `by`, confirms that this node runs nothing."""

    node: NodeId
    boot: str
    by: str


@dataclass(frozen=True, slots=True)
class Alarm:
    """An operator requests a panic or, with `calm`, its end."""

    calm: bool
    reason: str
    at: str


@dataclass(frozen=True, slots=True)
class OpenLedger:
    """An operator orders the members of this ring to open the ledger with their replicas, which may be incomplete."""

    ring: RingId
    by: str


@dataclass(frozen=True, slots=True)
class Verdict:
    """The master readmits a quarantined node."""

    node: NodeId
    incarnation: str


@dataclass(frozen=True, slots=True)
class Ordered:
    """An operator request, received by the sender from `by`. The master, or the node that has the VM, carries it out."""

    request: int
    order: Order
    by: str = ""


@dataclass(frozen=True, slots=True)
class Granted:
    """`request` of `node` is being carried out. `where`: the node that it concerns, 0 for none."""

    node: NodeId
    request: int
    where: NodeId = NodeId(0)


@dataclass(frozen=True, slots=True)
class Definition:
    """The text that a hypervisor starts a VM from. `definition`: its SHA-256."""

    name: VmName
    definition: str
    text: bytes


@dataclass(frozen=True, slots=True)
class Lacking:
    """The sender needs the definitions of these VMs. `of`: the node that should send them."""

    of: NodeId
    definitions: tuple[tuple[VmName, str], ...]


@dataclass(frozen=True, slots=True)
class Proposed:
    """An operator's change of corosync.conf, received by the sender. The master carries it out."""

    request: int
    change: Change


@dataclass(frozen=True, slots=True)
class Refused:
    """`request` of `node` is not carried out. The master sends this, or the node that has the VM."""

    node: NodeId
    request: int
    code: str
    why: str


@dataclass(frozen=True, slots=True)
class Offer:
    """The master offers a new file. `asked_by` and `request` identify the operator's request, 0 if there is none."""

    config: ConfigId
    base: ConfigId
    cause: str
    nodes: tuple[NodeEntry, ...]
    asked_by: NodeId = NodeId(0)
    request: int = 0
    harmless: bool = False
    """The change cannot break the ring, so it is never rolled back."""


@dataclass(frozen=True, slots=True)
class Wanted:
    """The sender needs the text of this file. `of`: the node that should send it."""

    config: ConfigId
    of: NodeId


@dataclass(frozen=True, slots=True)
class Text:
    """The content of a corosync.conf."""

    config: ConfigId
    text: bytes


@dataclass(frozen=True, slots=True)
class Stored:
    """The file is on the sender's disk. `running`: the version that its corosync uses (0: unknown)."""

    config: ConfigId
    running: int = 0


@dataclass(frozen=True, slots=True)
class Unstored:
    """The sender cannot store this file. `refused`: its corosync would not start with it."""

    config: ConfigId
    why: str
    refused: bool = False


@dataclass(frozen=True, slots=True)
class Committed:
    """The file is in force from now on. `watched`: it is rolled back if a node is lost soon."""

    config: ConfigId
    base: ConfigId
    nodes: tuple[NodeEntry, ...]
    watched: bool = False
    asked_by: NodeId = NodeId(0)
    request: int = 0


@dataclass(frozen=True, slots=True)
class Withdrawn:
    """The offer is cancelled: members must restore the previous file."""

    config: ConfigId
    base: ConfigId
    why: str
    asked_by: NodeId = NodeId(0)
    request: int = 0


Message = (
    Hello
    | Heartbeat
    | Released
    | Vacated
    | Able
    | Absent
    | Farewell
    | Inventory
    | Term
    | Append
    | Confirm
    | Alarm
    | OpenLedger
    | Verdict
    | Proposed
    | Ordered
    | Granted
    | Definition
    | Lacking
    | Refused
    | Offer
    | Wanted
    | Text
    | Stored
    | Unstored
    | Committed
    | Withdrawn
)
