"""The simulated local state of a node: its disk, its devices and its programs, with realistic faults."""

from collections.abc import Callable
from dataclasses import dataclass, field, replace

from corolistener.core.model.hold.records import NO_REPORT, HoldReport, Permit
from corolistener.core.model.levels import PROTOCOL
from corolistener.core.protocol.actions import (
    AnnounceAddress,
    DropAddress,
    FollowDatabase,
    HoldAddress,
    InstallConfig,
    KeepDefinitions,
    KillNode,
    KillService,
    Lock,
    NoteAbstention,
    PrepareConfig,
    ReadConfig,
    ReadDefinition,
    Record,
    ReleaseLock,
    ReloadConfig,
    RelocateVms,
    StartService,
    StopService,
    SweepDefinitions,
    TakeDatabase,
    TakeLock,
    TellPlacements,
    TicketedAction,
    WithdrawConfig,
)
from corolistener.core.protocol.events import HoldingsFound, LedgerRecalled, Outcome, Result, UplinksChanged
from corolistener.engine.ports import Cancel, Finish
from corolistener.ids import Instant, NodeId
from corolistener.sim.heap import Heap
from corolistener.sim.machine import conffile
from corolistener.sim.machine.conffile import Disk
from corolistener.sim.machine.ledger_disk import Memory


@dataclass(slots=True)
class Ailments:
    """The faults of a machine's duties (sim/faults/duties).

    - `died`: when the service or the database died or began to hang, until it is started or stopped.
    - `wired`, `cardless`: the bridges that a story has given a card, and those that it has left without one.
    - `dying`: the duties that a fault kills again and again.
    - `start_ms`: how long after a start the hook still reports that the service does not run. `started`: when it started.
    """

    died: dict[str, int] = field(default_factory=dict)
    dying: set[str] = field(default_factory=set)
    unplugged: frozenset[str] = frozenset()
    wired: frozenset[str] = frozenset()
    cardless: frozenset[str] = frozenset()
    start_fails: bool = False
    status_hangs: bool = False
    status_mute: bool = False
    start_ms: int = 0
    started: int = 0

    @property
    def prevent_duties(self) -> bool:
        """True if the service or the database cannot stay up on this machine."""
        return bool(self.dying) or self.start_fails

    def uplinks_event(self) -> UplinksChanged:
        lost = tuple((device, "no carrier") for device in sorted(self.unplugged))
        return UplinksChanged(lost, tuple(sorted(self.wired - self.cardless)), tuple(sorted(self.cardless)))


@dataclass(slots=True)
class Machine:
    """The part of a node's state that survives a daemon restart.

    - `device`: True if the network device for the cloud IP exists.
    - `hung`: the names of the active faults that block actions.
    """

    id: NodeId
    disk: Disk
    memory: Memory = field(default_factory=Memory)
    protocol: int = PROTOCOL
    """The highest protocol level that the installed version supports."""
    boot: int = 0
    powered: bool = False
    booting: bool = False
    """True if the machine is powered on but its daemon has not started yet."""
    suspended: int = 0
    """Nonzero while this machine is suspended, and for one lease duration plus one watchdog timeout afterwards. A suspension
    pauses the machine's clock, so the checkers allow its lease and its watchdog to expire late."""
    went_back: int | None = None
    """The number of ledger writes before the ledger file was rolled back to an older copy, or None without a rollback."""
    address: bool = False
    locks: set[Lock] = field(default_factory=set)
    service: bool = False
    postgresql: bool = False
    """True if this node has a PostgreSQL server for the service."""
    primary: bool = False
    """True if the PostgreSQL server on this node accepts writes."""
    device: bool = True
    hook: bool = True
    """True if the hook that starts and stops the service is installed."""
    read_only: bool = False
    reload_refused: bool = False
    frozen: bool = False
    """True if the whole machine is frozen, so that no process runs."""
    removed_from: bytes = b""
    """The corosync.conf whose successor omits this node, if `config pull` has met one (effects/peer/removal)."""
    restarted_at: int | None = None
    """When its daemon last announced a restart."""
    out: bool = False
    """True if this machine's daemon has stopped corosync."""
    barred: bool = False
    """True if a fault prevents the daemon from starting."""
    status_lies: bool = False
    stop_ms: int = 0
    """The time that the service needs to stop while a fault slows the stop down; 0 means the normal duration."""
    unkillable_ms: int = 0
    """The time in ms that an unkillable service needs to stop, or 0 if the service can be killed. The service survives a kill
    only if the other nodes wait longer than this time before they take over."""
    serves_ms: int = 0
    """How long the other nodes wait for the service after the lease, as of the last deadline under a lease."""
    kills: int = 0
    """The number of times that the service was killed. Each kill cancels the pending start and stop jobs of the service."""
    failing_kills: int = 0
    """The number of further kills that fail, of the service or of another node's corosync."""
    deadline: Instant | None = None
    """The keeper's deadline, as in `HoldingsFound`."""
    keeper: bool = True
    """False while a fault keeps the keeper from running."""
    permit: Permit | None = None
    hold: HoldReport = NO_REPORT
    """The daemon's permit and the keeper's report, in the run directory."""
    able_since: int = 0
    hung: set[str] = field(default_factory=set)
    jobs_until: int = 0
    ailments: Ailments = field(default_factory=Ailments)

    def power_off(self) -> None:
        """Cut the power. The contents of memory and of /tmp are lost."""
        self.powered = self.booting = self.address = self.service = self.primary = False
        self.memory.abstains = False
        self.locks.clear()
        self.hung.clear()
        self.ailments.died.clear()
        self.frozen = False
        self.deadline = None
        self.permit = None
        self.hold = HoldReport(drifts=self.hold.drifts)

    @property
    def state_disk_error(self) -> str:
        """Why no file can be written in the state directory, or ''."""
        if self.read_only:
            return "read-only file system"
        return "no space left on device" if self.memory.full or self.memory.on_reserve else ""

    def reasons_unfit_for_master(self, addressed: bool) -> tuple[str, ...]:
        """Return the reasons why this machine cannot act as master."""
        device = self.device or not addressed
        hook = self.hook
        found = (
            (self.state_disk_error, bool(self.state_disk_error)),
            ("no device", not device),
            ("no hook", not hook),
            ("no keeper", not self.keeper),
        )
        return tuple(why for why, wrong in found if wrong)

    def kill_duty(self, what: str, now: int) -> None:
        """Kill the "service" or the "database", if it runs. A "hung" database stays a primary."""
        if self.service if what == "service" else self.primary:
            self.ailments.died.setdefault("service" if what == "service" else "database", now)
        self.service = self.service and what != "service"
        self.primary = self.primary and what != "database"

    def duty_check_result(self, duty: str, now: int) -> tuple[bool | None, str]:
        """Return the result of a check of the service or the database."""
        ailments = self.ailments
        if duty == "database":
            return (True, "") if self.primary and duty not in ailments.died else (False, "it does not answer")
        if ailments.status_hangs:
            return None, "status: no answer"
        runs = self.service and not ailments.status_mute and now >= ailments.started + ailments.start_ms
        return (True, "") if runs else (False, "it does not run")

    def ledger_recalled_event(self) -> LedgerRecalled:
        """Return the stored ledger for a starting daemon. A node that knows of its removal distrusts it."""
        recalled = self.memory.ledger_recalled_event()
        if self.removed_from == self.disk.text:
            return replace(recalled, doubt=recalled.doubt or "the other nodes have removed this node", removed=True)
        return recalled

    def holdings_found_event(self) -> HoldingsFound:
        """Return what a starting daemon finds still active on this machine: the cloud IP, the locks and the service."""
        status = (self.service or self.primary) is not self.status_lies
        return HoldingsFound(self.address, tuple(sorted(self.locks, key=lambda lock: lock.value)), status, self.deadline)

    def consume_kill_failure(self, action: TicketedAction) -> bool:
        """Return whether the action is a kill that fails, and count the failure."""
        fails = isinstance(action, KillService | KillNode) and self.failing_kills > 0
        self.failing_kills -= fails
        return fails

    def release_duties(self) -> None:
        """Release the cloud IP, the locks and the service, as cli/let_go does after the daemon has exited permanently."""
        self.address = self.service = self.primary = False
        self.locks.clear()
        self.kills = self.kills + 1
        self.deadline = Instant(0)


def execute_on_machine(machine: Machine, action: TicketedAction, reload: Callable[[], None]) -> Outcome:
    """Execute an action immediately."""
    match action:
        case HoldAddress():
            if not machine.device:
                return Outcome(Result.FAILED, f"{action.address.device}: no such device")
            machine.address = True
        case AnnounceAddress():
            pass
        case DropAddress():
            machine.address = False
        case TakeLock(lock=lock) | ReleaseLock(lock=lock):
            takes = isinstance(action, TakeLock)
            if machine.read_only and (takes or lock in machine.locks):
                return Outcome(Result.FAILED, "read-only file system")
            machine.locks = machine.locks | {lock} if takes else machine.locks - {lock}
        case TakeDatabase() | FollowDatabase() | StartService() | StopService() | KillService():
            return _execute_service_action(machine, action)
        case Record() | NoteAbstention() | KeepDefinitions() | ReadDefinition() | SweepDefinitions():
            return _execute_store_action(machine, action)
        case ReloadConfig():
            return _reload_corosync_conf(machine, action, reload)
        case PrepareConfig() | ReadConfig() | InstallConfig() | WithdrawConfig():
            return conffile.execute_action(machine.disk, machine.id, action)
        case _:
            raise TypeError(f"{type(action).__name__} has a neighbour of its own")
    return Outcome(Result.DONE)


def _reload_corosync_conf(machine: Machine, action: ReloadConfig, reload: Callable[[], None]) -> Outcome:
    """Make corosync reload corosync.conf, unless the disk operation fails or corosync rejects the file."""
    outcome = conffile.execute_action(machine.disk, machine.id, action)
    if outcome.result is not Result.DONE:
        return outcome
    if machine.reload_refused:
        return Outcome(Result.FAILED, "corosync refused the new configuration")
    reload()
    return Outcome(Result.DONE)


def _execute_service_action(
    machine: Machine, action: TakeDatabase | FollowDatabase | StartService | StopService | KillService
) -> Outcome:
    match action:
        case TakeDatabase(stale=True):
            return Outcome(Result.FAILED, "this node has no replica")
        case TakeDatabase():
            machine.primary = machine.postgresql
            machine.ailments.died.pop("database", None)
        case FollowDatabase():
            machine.primary = False
        case StartService():
            if not machine.hook:
                return Outcome(Result.FAILED, "the hook does not exist")
            if machine.ailments.start_fails:
                return Outcome(Result.FAILED, "exit 1")
            machine.service = True
            machine.ailments.died.pop("service", None)
        case StopService() | KillService():
            machine.service = machine.primary = False
            machine.ailments.died.clear()
    return Outcome(Result.DONE)


def _execute_store_action(
    machine: Machine, action: Record | NoteAbstention | KeepDefinitions | ReadDefinition | SweepDefinitions
) -> Outcome:
    memory = machine.memory
    if isinstance(action, NoteAbstention):
        memory.abstains = action.abstains
        return Outcome(Result.DONE)
    if isinstance(action, ReadDefinition):
        found = memory.definitions.get((action.name, action.definition))
        return Outcome(Result.DONE, text=found) if found is not None else Outcome(Result.FAILED, "no such definition")
    if isinstance(action, SweepDefinitions):  # deletes at once all that it may
        memory.definitions = {key: memory.definitions[key] for key in action.needed if key in memory.definitions}
        return Outcome(Result.DONE, facts=tuple(key for key in action.needed if key not in memory.definitions))
    if memory.full or machine.read_only or (memory.on_reserve and not isinstance(action, Record)):
        return Outcome(Result.FAILED, machine.state_disk_error)
    if isinstance(action, Record):
        memory.write(action)
    else:
        memory.definitions.update({(each.name, each.definition): each.text for each in action.texts})
    return Outcome(Result.DONE)


def fault_that_hangs(action: TicketedAction) -> str:
    """Return the name of the fault that would make this action hang, or '' if there is no such fault."""
    match action:
        case StartService():
            return "service-start"
        case StopService():
            return "service-stop"
        case RelocateVms():
            return "relocate"
        case TellPlacements():
            return "placed"
        case HoldAddress():
            return "address"
        case ReloadConfig():
            return "reload"
        case Record():
            return "store"
        case _:
            pass
    return ""


LATENCY_MS: dict[type[object], tuple[int, int, int]] = {
    HoldAddress: (1, 0, 20),
    AnnounceAddress: (1, 0, 5),
    DropAddress: (1, 0, 20),
    TakeLock: (1, 0, 10),
    ReleaseLock: (1, 0, 10),
    TakeDatabase: (100, 0, 3000),
    FollowDatabase: (200, 50, 20_000),
    TellPlacements: (300, 50, 3000),
    RelocateVms: (300, 50, 3000),
    StartService: (300, 50, 3000),
    StopService: (200, 20, 900),
    KillService: (30, 5, 300),
    Record: (4, 1, 120),
    NoteAbstention: (1, 0, 5),
    KeepDefinitions: (4, 1, 120),
    ReadDefinition: (1, 1, 10),
    ReloadConfig: (40, 5, 300),
}
CONFIG_MS = (5, 1, 200)
Begin = Callable[[TicketedAction, Finish], Cancel]


class Port:
    """Executes the actions of one lane in the simulator, which determines the duration and the outcome of each action."""

    def __init__(self, begin: Begin, heap: Heap) -> None:
        self._begin = begin
        self._heap = heap

    def start(self, action: TicketedAction, finish: Finish) -> Cancel:
        """Begin the action. An exception aborts the whole simulation, because otherwise it would look like a failed action."""
        try:
            return self._begin(action, finish)
        except Exception as error:
            self._heap.abort_run(error)
            raise
