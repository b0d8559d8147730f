"""The state of this node's isolation, of its storage, of its VMs' belongings and of its graceful leave."""

from dataclasses import dataclass, field
from enum import Enum

from corolistener.core.model.health import StorageFailure
from corolistener.core.model.last_seen import LastSeen
from corolistener.core.model.migration.belongings import Copies
from corolistener.core.model.reports import VmState
from corolistener.core.model.rows import Version
from corolistener.core.model.vm import Vm
from corolistener.core.model.vm_later import Copy
from corolistener.core.protocol.actions import (
    EndIsolation,
    FetchCopy,
    Isolate,
    ReportRestart,
    RestoreFiles,
    RestoreRecords,
    SaveCopy,
    SetVolumes,
)
from corolistener.core.protocol.isolation_record import IsolatedVms
from corolistener.core.protocol.messages import VolumeReport
from corolistener.core.vms.instance import Instance
from corolistener.ids import Instant, NodeId, Ticket, VmName


class IsolationStage(Enum):
    """How far the VMs of this node are isolated (core/vms/isolation)."""

    NONE = "none"
    UNCONFIRMED = "unconfirmed"
    """The isolation is beginning or ending, or its last check has failed."""
    CONFIRMED = "confirmed"


@dataclass(slots=True)
class Isolation:
    """The isolation of this node's VMs.

    - `listed`: True once the hypervisor has told this process which instances exist.
    - `needed_since`: since when the watchdog starves for the VMs.
    - `asked`: the action in flight. `ask_at`: when the next check or retry is due.
    - `resets`: why the isolation must end in a reset, or ''.
    """

    stage: IsolationStage = IsolationStage.NONE
    vms: IsolatedVms | None = None
    listed: bool = False
    needed_since: Instant | None = None
    asked: Isolate | EndIsolation | None = None
    ask_at: Instant = Instant(0)
    resets: str = ""

    @property
    def active(self) -> bool:
        return self.stage is not IsolationStage.NONE

    @property
    def confirmed(self) -> bool:
        return self.stage is IsolationStage.CONFIRMED

    @property
    def checked(self) -> bool:
        """True if this process has the outcome of a check of this isolation."""
        return self.ask_at > 0

    @property
    def uuids(self) -> frozenset[str]:
        """The isolated VMs."""
        return frozenset(() if self.vms is None else (uuid for uuid, _ in self.vms.generations))


@dataclass(slots=True)
class Storages:
    """Failures of shared storage (core/vms/outages), and the steps toward a fence of this node (core/vms/self_fencing).

    - `tested`: the storages that have failed their test on this node. `failed` adds the storage of a lost heartbeat disk.
    - `slow`, `full`: the storages that answer slowly, and those that are nearly full. No decision depends on them.
    - `alone`: the failed storages that other members reached, when this node last had a lease.
    - `back_at`: when a storage last returned on this node.
    - `reached`: for each member and storage that has failed there, since when each other member has reached that storage.
    - `fencing_since`, `aside_since`: when this node decided that it must be fenced, and when it left the view for that.
    - `ask_at`: when this node repeats its request to begin or end its drain.
    - `retry_at`: the earliest time for the next attempt, after a fence that did not happen.
    - `declared`: the view in which this node has declared itself absent.
    """

    tested: tuple[StorageFailure, ...] = ()
    failed: tuple[StorageFailure, ...] = ()
    slow: tuple[str, ...] = ()
    full: tuple[str, ...] = ()
    alone: frozenset[str] = frozenset()
    back_at: Instant = Instant(0)
    reached: dict[tuple[NodeId, str], dict[NodeId, Instant]] = field(default_factory=dict)
    fencing_since: Instant | None = None
    aside_since: Instant | None = None
    ask_at: Instant | None = None
    retry_at: Instant = Instant(0)
    declared: LastSeen = field(default_factory=LastSeen)


@dataclass(slots=True)
class Leaving:
    """The state of a graceful leave.

    `emptying` is the time at which this node began to wait for its VMs to move or shut down; None if the node is not leaving.
    """

    emptying: Instant | None = None
    staying: Instant | None = None
    """When this node began to delay its leave, because other leaving nodes still need its votes for quorum."""
    ask_at: Instant = Instant(0)
    """The earliest time at which this leaving node repeats its request to enter maintenance."""
    resync_until: Instant | None = None
    awaited_resync: bool = False
    mirrors_until: Instant | None = None
    """Until this time, the farewell waits for the release of the mirrors."""
    adoption_until: Instant | None = None
    """Until when this node delays its farewell, because the master may be adopting one of its VMs."""
    host_stops: bool = False
    reboots: bool = False
    keeps_hold: bool = False
    """True if the daemon exits and leaves its VMs to the keeper, because too few daemons work to move them."""
    halting: bool = False
    """True if the host is shut down while this node has stood down. Its guests cannot move, and must not lose their power."""
    unplaced_since: dict[VmName, Instant] = field(default_factory=dict)
    """The VMs that cannot migrate away from this leaving node, each with the time since when that is so."""
    unready_hosts: set[NodeId] = field(default_factory=set)
    """The possible targets that have been away, or have had a fault, during this leave."""

    def must_shut_down_guest(self, instance: Instance) -> bool:
        """Return whether this guest must be shut down for that reason. That needs no lease."""
        return self.halting and instance.state is VmState.RUNNING and not (instance.foreign or instance.rogue)


@dataclass(slots=True)
class Volumes:
    """The volumes on this node, and the members' reports about theirs (core/vms/activation).

    - `active`: the active volumes at the last listing; None before the first.
    - `coming`: the volumes whose activation has begun since that listing.
    - `failed`: the volumes whose last change has failed, each with the reason.
    - `asked`: the action in flight. `look_at`: when the next one is due even if nothing changes.
    - `claims`: the VMs that a user is starting here, each with the time until which its volumes are kept.
    - `moves`: the VMs whose migration waits for the target's volumes, each with the end of the wait.
    - `reports`: the last report of each node, also of lost nodes. `current`: the nodes that have reported in this view.
    - `told`: this node's last report.
    """

    active: frozenset[str] | None = None
    coming: frozenset[str] = frozenset()
    failed: dict[str, str] = field(default_factory=dict)
    asked: SetVolumes | None = None
    look_at: Instant = Instant(0)
    claims: dict[VmName, Instant] = field(default_factory=dict)
    moves: dict[VmName, Instant] = field(default_factory=dict)
    reports: dict[NodeId, VolumeReport] = field(default_factory=dict)
    current: set[NodeId] = field(default_factory=set)
    told: VolumeReport | None = None
    promotions: dict[VmName, Instant] = field(default_factory=dict)
    """Like `moves`, for migrations that wait for the target's mirrors."""


@dataclass(slots=True)
class LostLocks:
    """The locks that lost nodes may still hold (core/vms/image_locks).

    - `holders`: for each VM that has not run since its node was lost, that node.
    - `proven_at`: for each of these nodes, the version of the ledger in which this node first saw its proof.
    - `proven_since`: when that was. Only countdowns read this.
    - `asked`: the VMs for which the storage hook was asked, each with its holder. `ticket`: that action, while in flight.
    - `reports`: the last report of each such node's restart to NFS servers. `report_at`: when a failed one is repeated.
    - `pings`: the pings in flight that precede a report. `quiet_until`: until when a node's unanswered ping allows the report.
    """

    holders: dict[VmName, NodeId] = field(default_factory=dict)
    proven_at: dict[NodeId, Version] = field(default_factory=dict)
    asked: frozenset[tuple[VmName, NodeId]] = frozenset()
    ticket: Ticket | None = None
    reports: dict[NodeId, ReportRestart] = field(default_factory=dict)
    report_at: Instant = Instant(0)
    pings: dict[Ticket, NodeId] = field(default_factory=dict)
    quiet_until: dict[NodeId, Instant] = field(default_factory=dict)
    proven_since: dict[NodeId, Instant] = field(default_factory=dict)


Key = tuple[str, str]
"""The UUID of a VM, and the checksum of a copy."""

PAUSE_MS = 500
"""The shortest time between two copies of a running VM."""
BURST = 120
REFILL_MS = 5000
"""A VM may have BURST copies in quick succession, and one more every REFILL_MS."""
RESTLESS_MS = 30_000
"""The time between the copies of a VM that has exceeded that rate. The same time without a change lifts the limit."""


@dataclass(slots=True)
class CopyPace:
    """Limits how often a running VM is copied. `refilled_at`: when it may have a whole burst again."""

    next_at: Instant = Instant(0)
    refilled_at: Instant = Instant(0)
    restless: bool = False

    def count_copy(self, now: Instant) -> None:
        """Count a copy."""
        self.refilled_at = Instant(max(self.refilled_at, now) + REFILL_MS)
        if self.refilled_at > now + BURST * REFILL_MS:
            self.restless = True
        self.next_at = Instant(now + (RESTLESS_MS if self.restless else PAUSE_MS))


@dataclass(slots=True)
class Custody:
    """The belongings of one VM that is placed on this node. A new generation, and each begin or end of a move, starts anew.

    - `placement`: the UUID, the generation and the target in the VM's row.
    - `files`, `records`: True if these are in place, and at least as new as the ledger's copy.
    - `active`: True while the VM's current instance is here. `used` stays True after its end.
    - `changed`: True if the belongings may differ from `newest`, which is the copy that the ledger should name.
    - `error`: why the last action has failed.
    - `behind_since`: since when an error lasts, or too few members have `newest`. `failure`: the reason, once that is overdue.
    - `saved`: True if the ledger names a copy that was made in this custody, and enough members have it.
    """

    placement: tuple[str, int, NodeId]
    files: bool = False
    records: bool = False
    active: bool = False
    used: bool = False
    changed: bool = True
    newest: Copy | None = None
    asked: SaveCopy | RestoreFiles | RestoreRecords | None = None
    error: str = ""
    retry_at: Instant = Instant(0)
    behind_since: Instant | None = None
    failure: str = ""
    saved: bool = False
    pace: CopyPace = field(default_factory=CopyPace)


@dataclass(slots=True)
class Shelf:
    """The copies that this node must store, each with the node that has made it. `failed` has the times of the retries."""

    wanted: dict[Key, NodeId] = field(default_factory=dict)
    stored: set[Key] = field(default_factory=set)
    fetching: dict[Key, FetchCopy] = field(default_factory=dict)
    failed: dict[Key, Instant] = field(default_factory=dict)


@dataclass(slots=True)
class Belongings:
    """What this node knows about the belongings of its VMs, and about the copies on its disk.

    - `found`: the UUIDs of the VMs for which the hypervisor has found belongings here.
    - `snapshots`: for each instance with snapshots, why it cannot migrate without a copy.
    - `placed`: the VMs that the ledger last had on this node, by UUID. `departed`: those that have left, until cleared.
    - `abroad`: the VMs with a copy that are not at rest on this node.
    - `forgotten`: those of them that have left the ledger, until cleared.
    - `arrived`: the UUIDs of the migrating VMs that run here, and have a receipt.
    - `clearing`: the UUID of each VM whose `ClearLeftovers` is in flight.
    """

    custodies: dict[VmName, Custody] = field(default_factory=dict)
    shelf: Shelf = field(default_factory=Shelf)
    found: set[str] = field(default_factory=set)
    snapshots: dict[VmName, str] = field(default_factory=dict)
    report: Copies = field(default_factory=Copies)
    placed: dict[str, Vm] = field(default_factory=dict)
    departed: dict[str, Vm] = field(default_factory=dict)
    abroad: dict[str, Vm] = field(default_factory=dict)
    forgotten: dict[str, Vm] = field(default_factory=dict)
    clearing: dict[Ticket, str] = field(default_factory=dict)
    arrived: set[str] = field(default_factory=set)
