"""The values of xapi mode, in which corolistener is the cluster stack of xapi (docs/coming-from/vmmanager-cman-xen.md#xapi)."""

from dataclasses import dataclass
from enum import Enum, IntEnum

from corolistener.ids import Instant, NodeId

LONGEST_MS = 600_000
"""The longest timeout that a watchdog gets, as in the settings. Some drivers overflow silently."""


class ExitCode(IntEnum):
    """The exit codes of xapi's table that the stack uses."""

    SUCCESS = 0
    INVALID_PARAMETER = 1
    SYSTEM_ERROR = 2
    TRANSIENT = 3
    WATCHDOG = 4
    UNREADABLE_CONFIG = 6
    INVALID_CONFIG = 7
    NO_STATE_FILE = 8
    INVALID_STATE_FILE = 9
    OTHER_GENERATION = 10
    INVALID_POOL_STATE = 11
    ENABLE_TIMEOUT = 12
    CANNOT_JOIN = 13
    ABSENT = 14
    PRESENT = 15
    NOT_ONLINE = 17
    EXCLUDED = 18


class HostStage(Enum):
    """What xapi has made of this host. `stopped` and `excluded` follow its order to stop; `offline` promises nothing."""

    OFFLINE = "offline"
    STARTING = "starting"
    ONLINE = "online"
    DISARMED = "disarmed"
    FENCING = "fencing"
    STOPPED = "stopped"
    EXCLUDED = "excluded"


JOINED = (HostStage.ONLINE, HostStage.DISARMED)
ENGAGED = (HostStage.STARTING, *JOINED, HostStage.FENCING)
ENDED = (HostStage.STOPPED, HostStage.EXCLUDED)


class XapiCall(Enum):
    """What a program of the stack asks of the daemon. REJOIN is a START that was repeated after a restart of the daemon."""

    START = "start"
    REJOIN = "rejoin"
    STOP = "stop"
    PROPOSE = "propose"
    DISARM = "disarm"
    INVALIDATE = "invalidate"
    EXCLUDE = "exclude"


class PoolState(Enum):
    """The state of the pool in the state file."""

    INIT = "init"
    ACTIVE = "active"
    INVALID = "invalid"


@dataclass(frozen=True, slots=True)
class Pool:
    """The content of xhad.conf. `hosts` has the node and the UUID of each host, sorted by UUID. The defaults are xhad's."""

    generation: str
    hosts: tuple[tuple[NodeId, str], ...]
    local: str = ""
    state_file: str = ""
    interface: str = ""
    heartbeat_timeout_s: int = 30
    file_interval_s: int = 4
    file_timeout_s: int = 30
    heartbeat_watchdog_s: int = 30
    file_watchdog_s: int = 45
    boot_join_s: int = 90
    enable_join_s: int = 90
    check_interval_s: int = 60
    check_timeout_s: int = 10
    restart_attempts: int = 1
    restart_timeout_s: int = 30

    @property
    def nodes(self) -> tuple[NodeId, ...]:
        return tuple(node for node, _ in self.hosts)


@dataclass(frozen=True, slots=True)
class HostRow:
    """The ledger's row of a host, for one start of its stack (`session`).

    - `armed`: False if the host must not be fenced.
    - `proof`: why the host runs nothing; '' while it is live.
    - `master`: the claim for which the host has the master lock, or ''.
    """

    generation: str
    boot: str = ""
    session: str = ""
    armed: bool = False
    proof: str = ""
    master: str = ""


@dataclass(frozen=True, slots=True)
class Checkpoint:
    """What the next daemon process of this boot continues from. Nothing is reported or answered before it is stored.

    - `since`: when the start was ordered.
    - `bound`: True while other hosts may rely on this host's reset if it has no lease.
    - `claim`: names this host's proposal for the master lock, or is ''.
    - `excluding`: True if the host's slot must say that it is excluded.
    - `rows`: the last committed rows of this generation.
    - `diskless`: True if the state file of this start was found to have no heartbeat disk.
    """

    boot: str = ""
    pool: Pool | None = None
    stage: HostStage = HostStage.OFFLINE
    session: str = ""
    since: Instant = Instant(0)
    bound: bool = False
    claim: str = ""
    excluding: bool = False
    rows: tuple[tuple[NodeId, HostRow], ...] = ()
    diskless: bool = False

    @property
    def present(self) -> bool:
        """True if the daemon counts as running for xapi."""
        return self.stage in ENGAGED or (self.stage in ENDED and self.bound)


@dataclass(frozen=True, slots=True)
class HostSlot:
    """A host's slot in the state file.

    - `formed`: True if the host has seen the liveset formed. That turns the pool state INIT into ACTIVE.
    - `master`: a hint for people.
    - `hears`, `reads`: the nodes that it hears in the ring, and those whose slots it sees change.
    """

    node: NodeId
    sequence: int = 0
    formed: bool = False
    excluded: bool = False
    master: bool = False
    hears: tuple[NodeId, ...] = ()
    reads: tuple[NodeId, ...] = ()


@dataclass(frozen=True, slots=True)
class StateFile:
    """One reading of the state file. `state` is None if the file is damaged or not ours. Another generation has no slots.

    `diskless`: True if the file had no room for a heartbeat disk when it was made.
    """

    state: PoolState | None = None
    generation: str = ""
    slots: tuple[HostSlot, ...] = ()
    diskless: bool = False

    def slot_of(self, node: NodeId) -> HostSlot:
        return next((each for each in self.slots if each.node == node), HostSlot(node))


@dataclass(frozen=True, slots=True)
class Latency:
    """The last, the highest and the lowest of some durations in ms; -1 before the first."""

    last: int = -1
    most: int = -1
    least: int = -1

    def with_sample(self, ms: int) -> "Latency":
        return Latency(ms, max(self.most, ms), ms if self.least < 0 else min(self.least, ms))


@dataclass(frozen=True, slots=True)
class HostEntry:
    """What the query says about one host.

    - `instants`: its last write to the state file, its last heartbeat, and its first restart of xapi; None if unknown.
    - `lists`: whom it hears by its report and by its slot, and whose slots it sees change, likewise.
    """

    node: NodeId
    live: bool
    master: bool
    access: bool
    corrupted: bool
    excluded: bool
    instants: tuple[Instant | None, ...] = ()
    error: str = ""
    lists: tuple[tuple[NodeId, ...], ...] = ()


@dataclass(frozen=True, slots=True)
class Liveset:
    """The answer to xapi's query; without `hosts` while the host is starting.

    - `latencies`: of the state file, the heartbeats and the health check.
    - `warnings`: the state file is lost; the heartbeats, the state file and the health check approach their timeouts.
    """

    hosts: tuple[HostEntry, ...] = ()
    latencies: tuple[Latency, ...] = ()
    warnings: tuple[bool, ...] = ()


@dataclass(slots=True)
class Guard:
    """What xapi mode asks of the lower rooms (core/xapi/guard). Without that mode, it keeps these values.

    - `armed`: the watchdog must run. `bound`: it must starve without a lease. `doomed`: it must starve.
    - `mute`: the node must announce that it has no watchdog.
    - `engaged`: xapi may run VMs here, so the node must not say farewell.
    - `storing`: a changed checkpoint is being stored, so the daemon must not end yet. Without a daemon, xapi's calls have
      only the checkpoint, and fail if it says that the host is still bound.
    - `reset_ms`: the time within which a doomed host is reset; 0 if that is not certain.
    - `detached`: the heartbeat disk is on the state file's device, and xapi may have detached that.
    - `diskless`: the heartbeat disk would be on that device, but has no room there.
    - `live`: the hosts that count as live until there is a proof. `fenceable`: the hosts that may be switched off.
    - `timeout_ms`: the timeout that the watchdog should have; 0 if it keeps that of the settings.
    - `patience_ms`: how long a live host may be absent before an agent switches it off; 0 with fast timers.
    """

    armed: bool = False
    bound: bool = False
    doomed: bool = False
    mute: bool = False
    engaged: bool = False
    storing: bool = False
    reset_ms: int = 0
    detached: bool = False
    diskless: bool = False
    live: frozenset[NodeId] = frozenset()
    fenceable: frozenset[NodeId] = frozenset()
    timeout_ms: int = 0
    patience_ms: int = 0

    def must_starve_watchdog(self, leased: bool) -> bool:
        """Return whether the watchdog must not be fed. Only a reset ends the VMs of xapi."""
        return self.doomed or (self.bound and not leased)
