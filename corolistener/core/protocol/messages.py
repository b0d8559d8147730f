"""Messages between the daemons of the group, in corosync's agreed order.

`ring`: the ring in which the sender sent the message. Every type must be listed in wire/ring.py. New fields need defaults,
because an older peer ignores unknown fields. A field is never renamed and never changes its meaning."""

from dataclasses import dataclass

from corolistener.core.model.config import ConfigId, NodeEntry, SharedUse
from corolistener.core.model.edits import Change
from corolistener.core.model.health import DutyHealth, Health
from corolistener.core.model.later import Later
from corolistener.core.model.levels import FIRST
from corolistener.core.model.reports import NO_INVENTORY, Inventory, InventoryChange
from corolistener.core.model.rows import Proven, Rows, Version
from corolistener.core.model.view import Arrival, Epoch, RingId
from corolistener.core.model.vm import Capacity
from corolistener.core.model.xapi import HostStage
from corolistener.core.protocol.drill import DrillEcho, DrillOrder
from corolistener.core.protocol.mirrors import MirrorReport
from corolistener.core.protocol.requests import OperatorRequest
from corolistener.ids import NodeId, VmName

TEXT_MOST = 512 * 1024
"""Maximum size of a corosync.conf on the ring, in bytes."""


@dataclass(frozen=True, slots=True)
class Hello:
    """A snapshot of the sender's state. Every member sends a Hello whenever a daemon may have joined.

    A Hello is valid for one view formation: `ring` and `members` (the group, sorted) must equal those of the receiver.

    - `epoch`: the last primary view that the sender was in.
    - `lease_expired`: True if the sender has lost its lease since that view, or is about to for lack of a quorum.
    - `held_resources`: True if the sender held duties or VMs while it had no lease.
    - `holding`: True if the sender may still hold the cloud IP or the service.
    - `file`: the id of the sender's corosync.conf.
    - `running`: the config_version that the sender's corosync uses; 0 if unknown.
    - `agreed`, `nodes`: the id and the nodelist of the corosync.conf in force.
    - `database`, `hypervisor`: True if the sender is configured with a database or a hypervisor, respectively.
    - `claims`: the nodes that may still run the service.
    - `unattended`: the nodes in `claims` for which a timeout does not prove that their service has ended.
    - `pending`: the nodes whose daemon is restarting.
    - `master`, `view`: the master that the sender follows, and the nodes of the sender's current view.
    - `first`: the first master after the cluster started; 0 if the master has changed since then.
    - `starting`: True if the sender has not yet seen a master that could act.
    - `unable`: why the sender cannot take the duties of a master.
    - `protocol`: the highest protocol level that the sender supports (core/model/levels).
    - `pid`: the sender's process id; 0 from a daemon that is too old (core/membership/processes).
    - `relied_on`: the sender's settings that other members rely on (core/mastership/differences).
    - `lease_ms`, `grace_ms`, `watchdog_ms`: the timeouts after which the sender, if lost, has suspended its VMs or is reset.
      `lease_ms` is 0 if the sender announces no timeouts. `watchdog_ms` is 0 if no watchdog is armed.
    - `weak`: why the sender's watchdog may pause together with the node.
    - `stop_ms`: how long a service that cannot be killed may still run after the lease ends; 0 if `grace_ms` is enough.
    - `capacity`: the capacity that the sender offers to VMs; None if no VMs may be placed on the sender.
    - `met`: the nodes that any member has seen since the cluster started, as far as the sender knows; () after an outage
      (core/fencing/start_grace).
    - `ledger`: the sender's newest ledger version.
    - `doubted`: True if the sender's ledger cannot be trusted to show which changes were committed.
    - `heard`: ledger versions, each with the nodes that announced it as stored (core/ledger/witnesses).
    - `owner`: the cluster that owns the sender's ledger (core/membership/stale_replicas).
    - `owned`: True if the ledger has had a change. Every majority then includes a node that has stored the owner.
    - `leaving`: True if the sender is about to say farewell, and hands its vote back (core/ledger/resignation).
    - `later`: data that a future release adds to the sender's row in `Ledger.known`.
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
    """When the sender joined its current view."""
    ring_wall_s: int = 0
    """The Unix time at which the sender entered this ring. Used as `arrival` if the sender is new or is
    rejoining the cluster."""
    fences: tuple[NodeId, ...] | None = None
    """The nodes that the sender can fence; None if it does not say."""
    agents_by_name: tuple[NodeId, ...] = ()
    """The nodes whose fence agents on the sender depend on the node's name."""
    health: Health = Health()
    leaving: bool = False
    without: tuple[tuple[NodeId, ...], ...] = ()
    """The nodes whose votes do not count by the sender's ledger (`Quorum.without`)."""
    abstains: bool = False
    """True if the sender cannot store the ledger, and may be taken out of sync (core/ledger/abstention)."""


@dataclass(frozen=True, slots=True)
class Heartbeat:
    """The sender is alive in this ring.

    - `count`: the sequence number of this heartbeat.
    - `stored`: the ledger version on the sender's disk.
    - `protocol`: the highest protocol level that the sender supports.
    - `duties`: the state of the watched duties, if the sender is the acting master.
    """

    ring: RingId
    count: int
    stored: Version = Version()
    protocol: int = FIRST
    duties: tuple[DutyHealth, ...] = ()


@dataclass(frozen=True, slots=True)
class DiskReport:
    """Whether the sender can write and read the heartbeat disk. Sent in each view, and after each change.

    - `works`: True if the sender's path to a block device works promptly. A member without a path has then lost it alone.
    - `slow`, `file`: the sender has a path too, but its beats are overdue, or the disk is a file.
    """

    works: bool = False
    slow: bool = False
    file: bool = False


@dataclass(frozen=True, slots=True)
class Released:
    """The sender has released the cloud IP, the locks and the service. Valid only in the view whose epoch is `line`."""

    line: Epoch


@dataclass(frozen=True, slots=True)
class DutiesReleased:
    """The daemon on the sending node has stopped permanently, and the node's cloud IP, locks and service are released. The
    node's VMs may still run. The sender is a small program, not a daemon. `pid` is that program's process id; 0 in older
    versions."""

    pid: int = 0


@dataclass(frozen=True, slots=True)
class Able:
    """Reports whether the sender can take the duties of a master.

    - `why`: why the sender cannot take the duties; '' if it can take them again.
    - `unfenced`: the lost nodes that the sender's fence agents could not switch off, each with the agent's error message.
    """

    why: str = ""
    unfenced: tuple[tuple[NodeId, str], ...] = ()
    health: Health = Health()


@dataclass(frozen=True, slots=True)
class DatabaseReport:
    """The state of the sender's PostgreSQL server, as the JSON text of a `Server` (core/model/databases)."""

    report: str


@dataclass(frozen=True, slots=True)
class Absent:
    """The daemon of `node` was silent or gone for too long. The node counts as lost until it sends a Hello."""

    ring: RingId
    node: NodeId


@dataclass(frozen=True, slots=True)
class Farewell:
    """The sender is leaving and has no duties and no running or incoming VMs. Other nodes can take over without waiting."""

    reboots: bool = False
    """True if the sender's host is being rebooted, and so is expected back."""


@dataclass(frozen=True, slots=True)
class Term:
    """Opens a new term of the ledger in the view whose epoch is `line`. All members continue from ledger version `base`.

    If `whole` is True, `rows` contains the complete ledger at version `base`, for members that do not have that version.
    `proven` has the proofs about the absent nodes that the term takes out of sync (core/ledger/sync).
    """

    line: Epoch
    base: Version
    opener: str
    rows: Rows
    whole: bool
    proven: tuple[Proven, ...] = ()
    abstaining: tuple[NodeId, ...] = ()
    """The members that the term takes out of sync (core/ledger/abstention)."""


@dataclass(frozen=True, slots=True)
class Append:
    """The master's change of the ledger. It applies only if the ledger's version is still `at`."""

    at: Version
    rows: Rows


@dataclass(frozen=True, slots=True)
class Confirm:
    """The operator `by` confirms that `node` runs nothing."""

    node: NodeId
    boot: str
    by: str


@dataclass(frozen=True, slots=True)
class PingRequest:
    """The master asks all members to ping the VMs of the lost `node`. `left_ms`: how long answers may still delay its fence."""

    node: NodeId
    left_ms: int = 0


@dataclass(frozen=True, slots=True)
class PingResult:
    """The VMs of the lost `node` that have answered the sender, and those that it could not ping. `why`: an error of fping."""

    node: NodeId
    alive: tuple[VmName, ...] = ()
    unknown: tuple[VmName, ...] = ()
    why: str = ""


@dataclass(frozen=True, slots=True)
class VolumeReport:
    """The sender's volumes (core/vms/activation).

    - `coming`: the volumes that the sender is activating.
    - `failed`: the volumes that the sender could not activate or deactivate, each with the reason.
    - `awaits`: the lost nodes that may have a volume active which the sender needs for a start.
    """

    active: tuple[str, ...] = ()
    coming: tuple[str, ...] = ()
    failed: tuple[tuple[str, str], ...] = ()
    awaits: tuple[NodeId, ...] = ()


@dataclass(frozen=True, slots=True)
class HostReport:
    """The sender's state in xapi mode (core/xapi). Sent in each view, and after each change.

    - `generation`: '' unless the sender has found the state file of its xhad.conf.
    - `ready`: its fencing is armed, and it asks for its row. `founding`: only together with all other hosts.
    - `settled`: its fencing fits the rows that it has stored. `dead`: the hosts that those rows show as dead.
    - `access`, `corrupted`, `reads`: about the state file. `hears`: the members of its view.
    - `restarting`, `error`: about the health of xapi.
    """

    generation: str = ""
    boot: str = ""
    session: str = ""
    stage: HostStage = HostStage.OFFLINE
    ready: bool = False
    founding: bool = False
    settled: bool = False
    claim: str = ""
    dead: tuple[NodeId, ...] = ()
    access: bool = False
    corrupted: bool = False
    hears: tuple[NodeId, ...] = ()
    reads: tuple[NodeId, ...] = ()
    restarting: bool = False
    error: str = ""


@dataclass(frozen=True, slots=True)
class PoolInvalid:
    """The sender has found the pool state INVALID in the state file of this generation: xapi has disabled HA."""

    generation: str = ""


@dataclass(frozen=True, slots=True)
class Alarm:
    """An operator asks to start a panic, or to end the panic if `calm` is True. With `by`: to disarm, or to arm."""

    calm: bool
    reason: str
    at: str
    by: str = ""


@dataclass(frozen=True, slots=True)
class OpenLedger:
    """An operator orders this ring's members to open the ledger from their own copies, even if those are incomplete."""

    ring: RingId
    by: str


@dataclass(frozen=True, slots=True)
class Recover:
    """The operator `by` says that `nodes` are off, and orders the `members` of this ring to go on without them.

    `wall_s` is the Unix time of the order, and `file` the config_version that corosync.conf must get.
    """

    ring: RingId
    members: tuple[NodeId, ...]
    nodes: tuple[NodeId, ...]
    by: str
    wall_s: int
    file: int


@dataclass(frozen=True, slots=True)
class Verdict:
    """The master readmits a quarantined node."""

    node: NodeId
    incarnation: str


@dataclass(frozen=True, slots=True)
class RequestForwarded:
    """A request of the operator `by`, forwarded by the sender. The master, or the node that has the VM, executes it."""

    request: int
    body: OperatorRequest
    by: str = ""


@dataclass(frozen=True, slots=True)
class Granted:
    """The operator request with the number `request`, made at `node`, was accepted. `where`: the affected node, or 0."""

    node: NodeId
    request: int
    where: NodeId = NodeId(0)
    warning: str = ""


@dataclass(frozen=True, slots=True)
class Definition:
    """A VM's definition, which a hypervisor needs to start the VM. `definition`: the SHA-256 of the text."""

    name: VmName
    definition: str
    text: bytes


@dataclass(frozen=True, slots=True)
class Definitions:
    """Several definitions. Together they compress much better, and each member handles one event."""

    texts: tuple[Definition, ...] = ()


@dataclass(frozen=True, slots=True)
class DefinitionRequest:
    """The sender needs the definitions of these VMs. `of`: the node that should send them."""

    of: NodeId
    definitions: tuple[tuple[VmName, str], ...]


@dataclass(frozen=True, slots=True)
class Proposed:
    """An operator's request to change corosync.conf, forwarded by the sender. The master executes it."""

    request: int
    change: Change


@dataclass(frozen=True, slots=True)
class Refused:
    """Request number `request`, made at `node`, was rejected. The sender is the master or the node that has the VM."""

    node: NodeId
    request: int
    code: str
    why: str


@dataclass(frozen=True, slots=True)
class Offer:
    """The master offers a new corosync.conf. `asked_by` and `request` identify the operator's request, 0 if there is none."""

    config: ConfigId
    base: ConfigId
    cause: str
    nodes: tuple[NodeEntry, ...]
    asked_by: NodeId = NodeId(0)
    request: int = 0
    harmless: bool = False
    """True if the change cannot break the ring. Such a change is never rolled back."""


@dataclass(frozen=True, slots=True)
class ConfigRequest:
    """The sender needs the text of the corosync.conf `config`. `of`: the node that should send the text."""

    config: ConfigId
    of: NodeId


@dataclass(frozen=True, slots=True)
class ConfigContent:
    """The content of a corosync.conf."""

    config: ConfigId
    text: bytes


@dataclass(frozen=True, slots=True)
class Stored:
    """The sender has stored the corosync.conf `config`. `running`: the version that its corosync uses; 0 if unknown."""

    config: ConfigId
    running: int = 0


@dataclass(frozen=True, slots=True)
class Unstored:
    """The sender cannot store the corosync.conf `config`. `refused` is True if corosync would not start with that file."""

    config: ConfigId
    why: str
    refused: bool = False


@dataclass(frozen=True, slots=True)
class Committed:
    """The corosync.conf `config` is now in force. `watched`: True if the change may still be rolled back (probation)."""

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


@dataclass(frozen=True, slots=True)
class SettingsOffer:
    """The sender has the shared settings `config`, and asks to replace `base` with them. Valid only in this ledger `term`."""

    config: ConfigId
    base: ConfigId
    term: Version


@dataclass(frozen=True, slots=True)
class SettingsVote:
    """The sender has checked and stored the offered shared settings. Or it objects, for the reason `why`."""

    config: ConfigId
    why: str = ""


@dataclass(frozen=True, slots=True)
class SettingsReport:
    """The shared settings that the sender uses. `why`: why it could not install the version in force."""

    uses: SharedUse
    why: str = ""


Message = (
    Hello
    | Heartbeat
    | Released
    | DutiesReleased
    | Able
    | DatabaseReport
    | DiskReport
    | Absent
    | Farewell
    | Inventory
    | InventoryChange
    | Term
    | Append
    | Confirm
    | PingRequest
    | PingResult
    | VolumeReport
    | MirrorReport
    | HostReport
    | PoolInvalid
    | Alarm
    | OpenLedger
    | Recover
    | Verdict
    | Proposed
    | RequestForwarded
    | Granted
    | Definition
    | Definitions
    | DefinitionRequest
    | Refused
    | Offer
    | ConfigRequest
    | ConfigContent
    | Stored
    | Unstored
    | Committed
    | Withdrawn
    | SettingsOffer
    | SettingsVote
    | SettingsReport
    | DrillOrder
    | DrillEcho
)
