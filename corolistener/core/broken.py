"""After an invariant violation, a node is "broken": it only keeps its VMs suspended.

Safety rule 10, a broken core: A broken core is no reason for a reset. After a violated invariant, a daemon with a hold saves
its journal and exits. Without a hold, it keeps its VMs suspended, and feeds the watchdog.

A node with a hold never gets here: its daemon exits instead (engine/pump).

A broken node feeds the watchdog while all VMs are confirmed suspended and the service is gone. It ignores all messages from
members, because such a message may have caused the violation. If such a message reaches every node, all VMs are suspended and
no node is reset.

A broken daemon leaves the group, so the daemons that remain in the group are not broken. This mode tracks those daemons,
because they may start this node's VMs elsewhere.
"""

from dataclasses import dataclass, field, replace

from corolistener.answers.status import Status
from corolistener.core.model.quorum import Quorum
from corolistener.core.model.reports import VmState
from corolistener.core.protocol.actions import (
    Action,
    Answer,
    DropAddress,
    FeedWatchdog,
    KillService,
    ReleaseLock,
    StopVm,
    SuspendVm,
)
from corolistener.core.protocol.events import (
    AddressAppeared,
    AlarmAsked,
    ChangeAsked,
    ConfirmAsked,
    Event,
    Finished,
    GroupChanged,
    HypervisorLost,
    InstanceChanged,
    LedgerAsked,
    Listed,
    ObservedInstance,
    Outcome,
    RequestMade,
    Result,
    WatchdogArmed,
    XapiAsked,
)
from corolistener.core.protocol.outbox import Out
from corolistener.core.protocol.reasons import Reason
from corolistener.core.vms.watchdog import needs
from corolistener.core.vms.watchdog.needs import Feed, HostFacts, Idle, Starve, WatchdogNeed
from corolistener.core.vms.watchdog.status import STATES
from corolistener.ids import Instant, NodeId, Ticket, VmName

Release = DropAddress | ReleaseLock | KillService
EXPLANATION = "this daemon has stopped deciding because of an internal error"
RELEASE_AGAIN_MS = 2000
NEVER_FED = (*Idle, Starve.ISOLATION, Starve.XAPI)
"""The answers of the watchdog's table that no time changes on a broken node."""


@dataclass(slots=True)
class Suspension:
    """The suspension of one VM instance by a broken node.

    - `sure`: True if the broken node has suspended the instance, and no later report of the hypervisor shows it running.
    - `seen_running`: True if the hypervisor reported the instance as running after the latest suspend action began.
    """

    uuid: str = ""
    sure: bool = False
    seen_running: bool = False
    ticket: Ticket | None = None
    stopping: bool = False
    retry_at: Instant = Instant(0)


@dataclass(slots=True)
class Broken:
    """The state and the remaining work of a broken node.

    - `hypervisor`: True if the node can have VMs.
    - `known`: True if the hypervisor answers and has listed its instances.
    - `heartbeat_ms`: the time between two feeds of the watchdog.
    - `placed`: the UUID of each VM in the ledger.
    - `worthless_ms`: how long the other daemons must have a quorum, without a gap, before they may restart this node's
      suspended VMs elsewhere; None if they never may. After that time the suspended memory counts as outdated. This node then
      destroys its instances of the VMs in `placed`, to release their image locks. The VMs in `unlocked` have none.
    - `guards_vms`: False if no other node relies on the watchdog to end this node's VMs.
    - `closed`, `xapi_fences`: as in `HostFacts`.
    - `isolated`: the VMs are isolated. A broken node can neither check nor end that, so it needs its reset.
    - `starving`: since when this mode has not fed the watchdog.
    """

    out: Out
    quorum: Quorum
    hypervisor: bool
    known: bool
    watchdog_ms: int
    heartbeat_ms: int
    retry_ms: int
    worthless_ms: int | None
    placed: dict[VmName, str]
    suspensions: dict[VmName, Suspension] = field(default_factory=dict)
    unlocked: set[VmName] = field(default_factory=set)
    guards_vms: bool = True
    closed: bool = False
    xapi_fences: bool = False
    isolated: bool = False
    starving: Instant | None = None
    feeding: Ticket | None = None
    feed_at: Instant = Instant(0)
    others: tuple[NodeId, ...] = ()
    since: Instant | None = None
    """The time since which the other daemons in the group have continuously formed a quorum."""
    serving: bool = False
    """True while the service may run here."""
    stopping_until: Instant = Instant(0)
    """The end of the time in which the keeper stops a service that cannot be killed. A reset would interrupt that stop."""
    dropping: DropAddress | None = None
    """The action that removes the cloud IP; None if no cloud IP is configured."""
    releasing: dict[Ticket, Release] = field(default_factory=dict)
    """The actions in flight that release the master's duties."""
    again: list[Release] = field(default_factory=list)
    """Release actions that failed. They are retried at `again_at`, because other nodes expect the service to stop."""
    again_at: Instant = Instant(0)
    deadline: Instant | None = None

    def step(self, event: Event, now: Instant) -> list[Action]:
        """Handle instance, watchdog and group events, and reject operator requests. Return the next actions."""
        match event:
            case Listed(observed):
                self._on_instances_listed(observed)
            case InstanceChanged(name, observed, _):
                self._on_instance_changed(name, observed)
            case HypervisorLost():
                self.known = False
                for each in self.suspensions.values():
                    each.sure = False
            case Finished(ticket, outcome):
                self._on_action_finished(ticket, outcome, now)
            case WatchdogArmed(timeout_ms, isolated=None):
                self.watchdog_ms = timeout_ms
            case GroupChanged(members):
                self.others = members
            case AddressAppeared():
                self._queue_address_removal(now)
            case ChangeAsked() | RequestMade() | LedgerAsked() | ConfirmAsked() | AlarmAsked() | XapiAsked():
                self.out.emit(Answer(event.request, True, "refused", (("why", f"{EXPLANATION}; ask on another node"),)))
            case _:
                pass
        return self.next_actions(now)

    def next_actions(self, now: Instant) -> list[Action]:
        """Return the next actions: suspend instances, destroy outdated ones, feed the watchdog."""
        if self.again and now >= self.again_at:
            self._retry_failed_releases(now)
        worthless = self._check_memory_outdated(now)
        for name, each in sorted(self.suspensions.items()):
            if each.ticket is not None or now < each.retry_at:
                continue
            if not each.sure:
                each.ticket = self.out.new_ticket()
                each.seen_running = False
                self.out.emit(SuspendVm(each.ticket, name, Reason.BROKEN, each.uuid))
            elif worthless and name in self.placed and name not in self.unlocked:
                each.ticket = self.out.new_ticket()
                each.stopping = True
                self.out.emit(StopVm(each.ticket, name, Reason.WORTHLESS, each.uuid))
        self._feed_watchdog_if_due(now)
        self.deadline = self._next_deadline(now)
        return self.out.take_actions()

    def _feed_watchdog_if_due(self, now: Instant) -> None:
        need = self._watchdog_need(now)
        if not isinstance(need, Starve):
            self.starving = None
        elif self.starving is None:
            self.starving = now
        if self.feeding is None and now >= self.feed_at and isinstance(need, Feed):
            self.feeding = self.out.new_ticket()
            self.feed_at = Instant(now + self.heartbeat_ms)
            self.out.emit(FeedWatchdog(self.feeding, None))

    def correct_watchdog_status(self, status: Status, grace_ms: int, now: Instant) -> None:
        """Correct what `status` says about a running watchdog, because the state of the rooms stands still."""
        need = self._watchdog_need(now)
        status["watchdog"]["state"] = STATES[type(need)]
        status["watchdog"]["why"] = need.value
        status.pop("reset_ms", None)
        if self.starving is not None and now >= self.starving + grace_ms:
            status["reset_ms"] = max(0, self.starving + self.watchdog_ms - now)

    def _watchdog_need(self, now: Instant) -> WatchdogNeed:
        """Ask the watchdog's table. A broken node has no lease and no hold, and follows neither orders nor the ledger."""
        host = HostFacts(
            present=bool(self.watchdog_ms),
            closed=self.closed,
            drilled=False,
            isolation_resets=self.isolated,
            disarmed=False,
            xapi_fences=self.xapi_fences,
            founding=False,
            service_overruns=self.serving and now >= self.stopping_until,
            poison_overdue=False,
            leased=False,
            holds=False,
            guards_vms=self.guards_vms,
            harmless=self.all_suspended,
        )
        return needs.watchdog_need(host)

    def _retry_failed_releases(self, now: Instant) -> None:
        """Repeat the failed releases. A kill waits while the keeper stops the service, because it would end the stop's hook."""
        later = [each for each in self.again if isinstance(each, KillService) and now < self.stopping_until]
        for action in (each for each in self.again if each not in later):
            anew = replace(action, ticket=self.out.new_ticket())
            self.releasing[anew.ticket] = anew
            self.out.emit(anew)
        self.again = [*later]
        self.again_at = Instant(now + RELEASE_AGAIN_MS)

    @property
    def all_suspended(self) -> bool:
        """Return whether every instance is confirmed suspended."""
        return not self.hypervisor or (self.known and all(each.sure for each in self.suspensions.values()))

    def _on_instances_listed(self, observed: tuple[ObservedInstance, ...]) -> None:
        self.known = True
        for name in self.suspensions.keys() - {each.vm.name for each in observed}:
            self._on_instance_changed(name, None)
        for each in observed:
            self._on_instance_changed(each.vm.name, each)

    def _on_instance_changed(self, name: VmName, observed: ObservedInstance | None) -> None:
        """Record a changed instance.

        A new instance gets one suspend action, even if it is reported as suspended. The instance may be an incoming migration,
        which would start to run by itself when all its memory has arrived.
        """
        if observed is None or self._is_foreign(observed):
            self.suspensions.pop(name, None)
            return
        each = self.suspensions.setdefault(name, Suspension(observed.vm.uuid))
        if observed.state is VmState.RUNNING:
            each.sure = False
            each.seen_running = True
            each.retry_at = Instant(0)

    def _is_foreign(self, observed: ObservedInstance) -> bool:
        """Return whether the instance is foreign, so that this node must not touch it (core/vms/rogues).

        An instance is foreign if all of the following are true:
        - It has no generation label.
        - Its VM is not in the ledger.
        - It is unmanaged, or has the same name as a different VM in the ledger.
        """
        vm = observed.vm
        ours = self.placed.get(observed.vm.name)
        known = (ours is not None and vm.matches_uuid(ours)) or (bool(vm.uuid) and vm.uuid in self.placed.values())
        return not known and not observed.generation and (ours is not None or bool(observed.unmanaged))

    def _on_action_finished(self, ticket: Ticket, outcome: Outcome, now: Instant) -> None:
        if ticket == self.feeding:
            self.feeding = None
        released = self.releasing.pop(ticket, None)
        if released is not None and outcome.result is not Result.DONE:
            self.again.append(released)
            self.again_at = Instant(now + RELEASE_AGAIN_MS)
        elif isinstance(released, KillService):
            self.serving = False
        name = next((name for name, each in self.suspensions.items() if each.ticket == ticket), None)
        if name is None:
            return
        each = self.suspensions[name]
        done = outcome.result is Result.DONE
        each.ticket = None
        each.retry_at = now if done else Instant(now + self.retry_ms)
        if done and each.stopping:
            del self.suspensions[name]
        elif done:
            each.sure = not each.seen_running
        each.stopping = False

    def _queue_address_removal(self, now: Instant) -> None:
        """Queue the removal of the cloud IP in `again`, because another program has added the address to this node."""
        if self.dropping is not None and self.dropping not in self.again:
            self.again.append(self.dropping)
            self.again_at = Instant(now + RELEASE_AGAIN_MS)

    def _check_memory_outdated(self, now: Instant) -> bool:
        """Return whether the other daemons have had a quorum for `worthless_ms`. Keeps `since` up to date."""
        if self.worthless_ms is None or not self.quorum.exclusive or not self.quorum.is_reached_by(self.others):
            self.since = None
            return False
        self.since = self.since if self.since is not None else now
        return now >= self.since + self.worthless_ms

    def _next_deadline(self, now: Instant) -> Instant | None:
        at = [each.retry_at for each in self.suspensions.values() if each.ticket is None and each.retry_at > now]
        if self.again and self.again_at > now:
            at.append(self.again_at)
        if self._watchdog_need(now) not in NEVER_FED:
            at.append(self.feed_at if self.feed_at > now else Instant(now + self.heartbeat_ms))
        return min(at, default=None)
