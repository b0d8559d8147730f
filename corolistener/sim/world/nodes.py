"""The nodes of a simulated cluster: machines and their daemons on a virtual corosync, in virtual time.

The daemons run the real engine (Pump, lanes, journal) and the real core. Production code also encodes messages and edits
corosync.conf. Only external systems are virtual. sim/world/world connects them to the daemons.
"""

from abc import ABC, abstractmethod
from collections import deque
from collections.abc import Callable, Mapping
from dataclasses import replace
from functools import partial
from typing import Protocol

from corolistener.core.model.config import Config, ConfigId, Serving
from corolistener.core.model.edits import Change
from corolistener.core.model.hold.records import HoldReport, Permit
from corolistener.core.model.levels import REFUSES_SINCE
from corolistener.core.protocol.actions import (
    Action,
    Answer,
    StartVm,
    TicketedAction,
)
from corolistener.core.protocol.events import (
    ChangeAsked,
    Configured,
    CorosyncLost,
    Departure,
    Event,
    LeaveAsked,
)
from corolistener.core.protocol.lanes import LaneKind
from corolistener.core.protocol.log_codes import Note
from corolistener.core.protocol.messages import Heartbeat, Message
from corolistener.engine.ports import Effect
from corolistener.engine.pump import Pump
from corolistener.engine.transport import Heard
from corolistener.errors import InvariantViolation
from corolistener.ids import Instant, NodeId, VmName
from corolistener.sim.corosync.rings import decode_cached
from corolistener.sim.corosync.totem import Totem
from corolistener.sim.corosync.votequorum import FileRead
from corolistener.sim.heap import Chance, Heap
from corolistener.sim.machine.conffile import Disk
from corolistener.sim.machine.conffile import parse_for_corosync as file_read
from corolistener.sim.machine.machines import Machine
from corolistener.sim.world.options import Options
from corolistener.wire import ring as wire

CONNECT_MS = (5, 1, 100)
RESTART_MS = 1500
"""After this time, systemd has pulled corosync.conf and started a corosync again that has exited."""
STARTED_AGAIN_MS = (10_000, 1000, 30_000)
ALWAYS_LOOKED_AT = 12
"""In clusters with at most this many nodes, the checkers run after every event."""
PULSE_MS = 10
"""The minimum interval between checker runs after events that change no state, such as a plain heartbeat."""
JOURNAL_MOST = 20_000
"""The number of steps in a journal segment. The value is high, because starting a segment requires a costly state copy."""


class Referee(Protocol):
    """What the nodes report to the checkers. sim/checkers/rule explains the calls."""

    def look(self) -> None: ...
    def begins(self, machine: Machine, action: TicketedAction) -> None: ...
    def before(self, machine: Machine, action: TicketedAction) -> None: ...
    def on_conf_changed(self, machine: Machine, action: TicketedAction, before: ConfigId) -> None: ...
    def on_vm_created(self, node: NodeId, action: StartVm) -> None: ...
    def on_message_decided(self, node: NodeId, message: Message) -> None: ...
    def on_message_sent(self, node: NodeId, message: Message) -> None: ...
    def loses_power(self, node: NodeId, how: str) -> None: ...
    def owes(self) -> bool: ...


class Crash(BaseException):
    """Raised to simulate a crash of the daemon between two outputs of its core."""


class Watched(Pump):
    """An event pump that checks each message when the core decides to send it. A later check would be wrong, because a correct
    message may become stale while it is queued for sending."""

    def __init__(self, daemon: "Daemon", ports: Mapping[LaneKind, Effect]) -> None:
        super().__init__(daemon.config, ports, daemon, daemon)
        self.daemon = daemon

    def process_timeouts(self, now: Instant) -> None:
        """Handle expired timers, and check that the next deadline is in the future. Otherwise the daemon would busy-loop."""
        super().process_timeouts(now)
        deadline = self.next_deadline()
        assert deadline is None or deadline > now, f"the daemon's next deadline ({deadline} ms) is not after now ({now} ms)"

    def _record_error(self, place: str, error: Exception) -> None:
        """End the run. A real daemon only logs an exception that occurs after its core has failed."""
        self.daemon.world.heap.abort_run(error)

    def _dispatch_action(self, action: Action, now: Instant) -> None:
        if self.daemon.world.witness is not None:
            self.daemon.world.witness(self.daemon.machine.id, action)
        super()._dispatch_action(action, now)

    def _queue_and_send(self, message: Message, now: Instant) -> None:
        self.daemon.world.checker.on_message_decided(self.daemon.machine.id, message)
        super()._queue_and_send(message, now)


class Daemon:
    """One daemon process: its event pump, its timer, and the calls that are queued while the process is paused."""

    def __init__(self, world: "Nodes", machine: Machine, incarnation: str) -> None:
        self.world = world
        self.machine = machine
        self.alive = True
        self.paused = False
        self.connected = False
        self.queue: deque[Callable[[], None]] = deque()
        self.wake_at: int | None = None
        self.armed: Instant | None = None
        options = world.options
        cluster = machine.disk.load()[0]
        boot = f"boot-{machine.id}-{machine.boot}"
        self.config = Config(
            machine.id, boot, incarnation, cluster, options.timing, options.cloud, options.on_takeover, options.database
        )
        serves = world.serving.get(machine.id, options.serving)
        self.config = replace(self.config, serving=serves, pid=int(incarnation[4:]), protocol=machine.protocol)
        self.config = world.complete_config(self.config)
        self.pump = Watched(self, world.effects_for(self))
        self.pump.journal.most = JOURNAL_MOST
        if machine.protocol < REFUSES_SINCE:
            self.pump.speech.decode = wire.decode_unhidden
            world.totem.older.add(machine.id)
        else:
            self.pump.speech.decode = decode_cached
            world.totem.older.discard(machine.id)
        self.stepped: Callable[[], None] = lambda: None
        self.crash_after: int | None = None
        self.crashed = False
        self.asked: list[int] = []  # the times at which the daemon was asked to leave
        self.left = False  # True once the daemon has ended by itself
        self.poisoned = False  # True once a fault has crashed the daemon's core

    @property
    def responsive(self) -> bool:
        return self.alive and not self.paused

    # Input to the event pump

    def take(self, *events: Heard) -> None:
        """Post events to this daemon. The daemon handles the events at once, unless it is paused."""
        self.run_in_daemon(partial(self._post_events, events))

    def _post_events(self, events: tuple[Heard, ...]) -> None:
        for event in events:
            self.pump.post_event(event)

    def run_in_daemon(self, call: Callable[[], None]) -> None:
        """Run a call in the daemon, and then its pump. A paused daemon queues the call, and a dead one drops it."""
        if not self.alive:
            return
        if self.paused:
            self.queue.append(call)
            return
        turns = self.pump.core.turns
        committed = self.pump.core.state.replica.committed
        try:
            call()
            self.pump.process_events(self.now())
        except Crash:
            self.world.daemon_ends(self.machine.id, Departure.PROCDOWN)
        if self.alive:
            self._arm_timer()
            if self.pump.core.turns != turns:
                self.stepped()
        # A heartbeat can commit. That must be judged at once, because the next event may change the votes or the disks.
        quiet = self.pump.core.turns == turns and self.pump.core.state.replica.committed == committed
        self.world.changed(pulse=self.alive and quiet)

    def now(self) -> Instant:
        return self.world.clock(self.machine.id)

    def _arm_timer(self) -> None:
        deadline = self.pump.next_deadline()
        if deadline == self.armed and self.wake_at is not None:
            return
        self.armed = deadline
        when = None if deadline is None else self.world.simulated_time_of(self.machine.id, deadline)
        if when != self.wake_at:
            self.wake_at = when
            if when is not None:
                self.world.heap.at(when, lambda: self._on_timer(when))

    def _on_timer(self, when: int) -> None:
        if self.wake_at == when and self.responsive:
            self.wake_at = None
            self.run_in_daemon(lambda: self.pump.process_timeouts(self.now()))

    def resume(self) -> None:
        """Resume the paused daemon: run the queued calls first, then handle the expired timers."""
        self.paused = False
        self.wake_at = None
        while self.queue:
            self.run_in_daemon(self.queue.popleft())
        self.run_in_daemon(lambda: self.pump.process_timeouts(self.now()))

    # Interfaces that the engine calls: sending messages, reporting, and executing actions

    def count_down_to_crash(self) -> None:
        """Count down to a planned crash. Called before each action or message that the core emits, except heartbeats."""
        if self.crash_after is not None:
            self.crash_after -= 1
            if self.crash_after < 0:
                self.crashed = True
                raise Crash

    def send(self, data: bytes, message: Message | None) -> bool:
        if not isinstance(message, Heartbeat):
            self.count_down_to_crash()
        if not self.connected:
            return True
        taken = self.world.totem.multicast_message(self.machine.id, data)
        if taken and message is not None:
            self.world.checker.on_message_sent(self.machine.id, message)
            self.world.sent[type(message)] = (self.world.heap.now, self.machine.id)
        return taken

    def log_note(self, note: Note) -> None:
        self.world.tell(self.machine.id, note)

    def send_answer(self, answer: Answer) -> None:
        self.world.tell(self.machine.id, answer)

    def set_deadline(self, at: Instant) -> None:
        if (s := self.pump.core.state).lease.ends is not None:
            self.machine.serves_ms = s.role.serves_ms
        self.world.set_keeper_deadline(self.machine.id, at)

    def set_permit(self, permit: Permit) -> None:
        self.machine.permit = permit
        self.world.totem.wake_keeper(self.machine.id)

    def hold_report(self) -> HoldReport:
        return self.machine.hold

    def save_journal_and_abort(self, violation: InvariantViolation) -> None:
        """Exit, and let systemd start the next daemon. If no fault explains the violation, the checkers end the run."""
        if self.poisoned and violation.name == "poison":
            self.world.tell(self.machine.id, "the daemon exits after an internal error")
            self.world.heap.after(0, partial(self.world.run_cleanup_program, self.machine.id))
            self.world.heap.after(RESTART_MS, partial(self.world.start_daemon, self.machine.id))
            raise Crash

    def allow_exit(self) -> None:
        self.left = True
        self.world.tell(self.machine.id, "leaves")
        self.world.heap.after(0, lambda: self.world.daemon_ends(self.machine.id, Departure.PROCDOWN, self))


class Nodes(ABC):
    """The nodes and the operations on them. `told` records all log entries, answers and actions: (time, node, item)."""

    checker: Referee
    """The checker of this run. `cluster.add_vms_and_checkers` sets it before the simulation starts."""

    def __init__(self, texts: dict[NodeId, bytes], options: Options, seed: int | None = None) -> None:
        self.options = options
        self.heap = Heap()
        self.chance = Chance(seed)
        self.totem = Totem(self.heap, self.chance, self._deliver_corosync_events, self._on_config_version_refused)
        promotes = options.serving.promotes
        self.machines = {node: Machine(node, Disk(text), postgresql=promotes) for node, text in sorted(texts.items())}
        self.daemons: dict[NodeId, Daemon] = {}
        self.drift = {node: self.chance.draw_between(0, -400, 400) for node in self.machines}
        self.offset = {node: 1_000_000 * node for node in self.machines}
        self.told: list[tuple[int, NodeId, Note | Answer | TicketedAction | str]] = []
        self.looked = -PULSE_MS
        self.requests = 0
        self.named: set[NodeId] = set()
        """The nodes that were off when an operator named them in `recover --without`."""
        self.manager: dict[VmName, NodeId] = {}
        """The node of each VM in the records of the manager."""
        self.sent: dict[type[Message], tuple[int, NodeId]] = {}
        """For each message type, the send time and the sender of the newest message. Delivery always takes at least 1 ms."""
        self.struck: list[tuple[int, str]] = []
        """The faults that happened: (time, description)."""
        self.witness: Callable[[NodeId, Action], None] | None = None
        """A callback that receives every action of every core before the action begins. Used by tests/searches/decisions.py."""
        self.serving: dict[NodeId, Serving] = {}  # only nodes whose settings differ from the common ones
        self.edited = False  # True after a manual edit of corosync.conf, which corosync may not have reloaded yet
        self._incarnations = 0

    def clock(self, node: NodeId) -> Instant:
        """Return the node's own CLOCK_BOOTTIME in ms, which drifts by parts per million."""
        return Instant(self.offset[node] + self.heap.now + self.heap.now * self.drift[node] // 1_000_000)

    def simulated_time_of(self, node: NodeId, instant: Instant) -> int:
        """Return the first simulated time, from now on, at which the node's clock has reached `instant`."""
        when = max(self.heap.now, (instant - self.offset[node]) * 1_000_000 // (1_000_000 + self.drift[node]) - 2)
        while self.offset[node] + when + when * self.drift[node] // 1_000_000 < instant:
            when += 1
        return when

    def pass_time(self, ms: int) -> None:
        self.heap.run_until(self.heap.now + ms)

    def tell(self, node: NodeId, what: Note | Answer | TicketedAction | str) -> None:
        """Append a log entry, an answer, an action or a remark to `told`."""
        self.told.append((self.heap.now, node, what))

    def changed(self, pulse: bool = False) -> None:
        """Run the checkers after an event.

        `pulse` is True for an event that changes no state, such as a heartbeat. After such events, and always in large
        clusters, the checkers run only every PULSE_MS, because they are expensive. Messages and actions are always checked.
        """
        seldom = pulse or len(self.machines) > ALWAYS_LOOKED_AT
        if not seldom or self.heap.now >= self.looked + PULSE_MS:
            self.looked = self.heap.now
            self.checker.look()

    # The external systems of a daemon

    @abstractmethod
    def complete_config(self, config: Config) -> Config:
        """Return the complete settings of a starting daemon."""

    @abstractmethod
    def effects_for(self, daemon: Daemon) -> dict[LaneKind, Effect]:
        """Return the effects that carry out the actions of this daemon."""

    @abstractmethod
    def set_keeper_deadline(self, node: NodeId, at: Instant) -> None:
        """Give the node's keeper a new deadline."""

    @abstractmethod
    def run_cleanup_program(self, node: NodeId) -> None:
        """Run the cleanup program, as systemd does after the exit of a broken daemon."""

    @abstractmethod
    def _on_daemon_started(self, daemon: Daemon) -> None: ...

    @abstractmethod
    def _on_daemon_ended(self, node: NodeId) -> None: ...

    @abstractmethod
    def _on_powered_off(self, node: NodeId) -> None: ...

    @abstractmethod
    def _on_frozen_changed(self, node: NodeId, frozen: bool) -> None: ...

    # Machines

    def power_on(self, node: NodeId, pull: bool = True, daemon: bool = True, corosync: bool = True) -> None:
        machine = self.machines[node]
        if machine.powered or machine.disk.load()[0].find_node(node) is None:  # a node not in the nodelist cannot start yet
            return
        machine.powered = True
        machine.boot = machine.boot + 1
        self.offset[node] = 1_000_000 * node + 5_000 * machine.boot - self.heap.now
        if corosync:
            self.start_corosync(node, pull)
        if daemon:
            self.start_daemon(node)

    def power_off(self, node: NodeId) -> None:
        """Cut the power, so that all processes on the node die at once."""
        machine = self.machines[node]
        if machine.powered:
            self.daemon_ends(node, None)
            self.totem.stop_corosync(node, clean=False)
            machine.power_off()
            self._on_powered_off(node)
            self.changed()

    def set_machine_frozen(self, node: NodeId, frozen: bool) -> None:
        """Freeze or unfreeze the whole machine, as with a paused virtual machine or a stuck kernel."""
        self.totem.set_frozen(node, frozen)
        self.machines[node].frozen = frozen
        self._on_frozen_changed(node, frozen)
        self.pause(node) if frozen else self.go_on(node)

    # corosync

    def start_corosync(self, node: NodeId, pull: bool = True) -> None:
        machine = self.machines[node]
        if not machine.powered or machine.frozen or node in self.totem.nodes or machine.out:
            return
        if pull:
            self._pull_newest_conf(machine)
        self.totem.strangers.discard(node)
        self.totem.start_corosync(node, self.read_corosync_conf(node))
        self.connect_daemon_later(node)

    def _pull_newest_conf(self, machine: Machine) -> None:
        """Simulate `corolistener config pull`: install the newest corosync.conf that any reachable daemon has."""
        there = [n for n, daemon in self.daemons.items() if daemon.responsive and self.totem.can_reach(machine.id, n)]
        for other in sorted(there):
            cluster, text = self.machines[other].disk.load()
            if cluster.id.version <= machine.disk.load()[0].id.version or machine.disk.full:
                continue
            if cluster.find_node(machine.id) is None:
                machine.removed_from = machine.disk.text
            else:
                machine.disk.install(cluster.id, text, machine.id)

    def read_corosync_conf(self, node: NodeId) -> FileRead:
        """Return the values that corosync reads from a node's file."""
        return file_read(self.machines[node].disk.text)

    def reload_corosync(self, node: NodeId) -> None:
        if node in self.totem.nodes:
            self.totem.reload_config(node, self.read_corosync_conf)

    def stop_corosync(self, node: NodeId, clean: bool = True) -> None:
        self.totem.stop_corosync(node, clean)
        self._report_corosync_lost(node)

    def kill_corosync(self, node: NodeId, other: NodeId) -> None:
        """Kill corosync on another member of the ring. systemd restarts that corosync some seconds later."""
        if node in self.totem.nodes and other in self.totem.nodes[node].ring.nodes and other in self.totem.nodes:
            self.tell(other, f"corosync exits: node {node} has ended it")
            self.stop_corosync(other, clean=False)
            self.heap.after(self.chance.draw_between(*STARTED_AGAIN_MS), lambda: self.start_corosync(other))

    def _on_config_version_refused(self, node: NodeId) -> None:
        self.tell(node, "corosync exits: its config_version is lower than the others'")
        self._report_corosync_lost(node)
        self.heap.after(RESTART_MS, lambda: self.start_corosync(node))

    def _report_corosync_lost(self, node: NodeId) -> None:
        daemon = self.daemons.get(node)
        if daemon is not None and daemon.connected:
            daemon.connected = False
            daemon.take(CorosyncLost())

    def connect_daemon_later(self, node: NodeId) -> None:
        daemon = self.daemons.get(node)
        if daemon is None or node not in self.totem.nodes:
            return
        corosync = self.totem.nodes[node]

        def try_to_connect() -> None:
            same = self.daemons.get(node) is daemon and self.totem.nodes.get(node) is corosync
            if same and not daemon.connected and daemon.pump.broken is None:  # a broken daemon never rejoins the group
                if daemon.paused:
                    self.heap.after(100, try_to_connect)
                    return
                daemon.connected = True
                self.reconfigure_daemon(node)  # `config pull` may have fetched a file before corosync started
                daemon.take(self.totem.running_config_event(node))
                self.totem.connect_daemon(node, daemon.config.pid)

        self.heap.after(self.chance.draw_between(*CONNECT_MS), try_to_connect)

    def _deliver_corosync_events(self, node: NodeId, events: list[Heard]) -> None:
        daemon = self.daemons.get(node)
        if daemon is not None and daemon.connected:
            daemon.take(*events)

    # Daemons

    def start_daemon(self, node: NodeId) -> None:
        machine = self.machines[node]
        if not machine.powered or machine.barred or machine.frozen or node in self.daemons:
            return
        self._incarnations += 1
        daemon = self.daemons[node] = Daemon(self, machine, f"run-{self._incarnations}")
        daemon.take(machine.ledger_recalled_event())
        daemon.take(machine.holdings_found_event())
        if daemon.alive:
            self._on_daemon_started(daemon)
        self.connect_daemon_later(node)

    def daemon_ends(self, node: NodeId, reason: Departure | None, only: Daemon | None = None) -> None:
        """Terminate the daemon process. `reason` is reported to the group; pass None if corosync exits too."""
        daemon = self.daemons.get(node)
        if daemon is None or (only is not None and daemon is not only):
            return
        del self.daemons[node]
        if reason is Departure.LEAVE:
            self.machines[node].restarted_at = self.heap.now
        daemon.alive = False
        self.totem.disk_votes.on_daemon_ended(node)
        self._on_daemon_ended(node)
        if reason is not None and daemon.connected:
            self.totem.disconnect_daemon(node, reason)
        self.changed()

    def pause(self, node: NodeId) -> None:
        """Pause the node's daemon, as SIGSTOP does."""
        if node in self.daemons:
            self.daemons[node].paused = True
            self.changed()

    def go_on(self, node: NodeId) -> None:
        """Resume the node's paused daemon, unless the whole machine is frozen."""
        if node in self.daemons and self.daemons[node].paused and not self.machines[node].frozen:
            self.daemons[node].resume()

    def ask_to_leave(self, node: NodeId, host_stops: bool = False, reboots: bool = False) -> None:
        if node in self.daemons:
            self.daemons[node].asked.append(self.heap.now)
            self.daemons[node].take(LeaveAsked(host_stops, reboots))

    @property
    def wall_s(self) -> int:
        """The Unix time."""
        return 1_800_000_000 + self.heap.now // 1000

    def ask(self, node: NodeId, change: Change) -> int:
        """Send an operator request to this node. Returns the request's number."""
        self.requests += 1
        if node in self.daemons:
            self.daemons[node].take(ChangeAsked(self.requests, change))
        return self.requests

    def post_event(self, node: NodeId, event: Event) -> None:
        if node in self.daemons:
            self.daemons[node].take(event)

    def reconfigure_daemon(self, node: NodeId, **changes: object) -> None:
        """Make the daemon reload its settings and corosync.conf, as SIGHUP does."""
        daemon = self.daemons[node]

        def post_new_config() -> None:
            daemon.config = replace(daemon.config, cluster=daemon.machine.disk.load()[0], **changes)  # type: ignore[arg-type]
            daemon.pump.post_event(Configured(daemon.config))

        daemon.run_in_daemon(post_new_config)
