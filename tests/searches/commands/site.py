"""Carries out the steps of a case in the machine room of tests/searches/sequences, and records what happens."""

import re
from dataclasses import replace
from functools import partial

from corolistener.core.model.reports import Pause
from corolistener.core.protocol.actions import Answer
from corolistener.core.protocol.events import Result
from corolistener.core.protocol.requests import PolicyRequest
from corolistener.engine import arrival
from corolistener.sim.machine.guests import OUTSIDE
from corolistener.sim.machine.instances import with_disks
from corolistener.sim.world import by_hand, outside, user_migrations
from corolistener.sim.world.options import parse_vm
from searches.sequences.copies import Copies
from searches.sequences.events import Event
from searches.sequences.room import TICK_MS, Room, Timers
from searches.sequences.sides import Sides

from .cases import CALLS, CHORES, COMMANDS, NOTHING, RELEASES, REQUESTS, VIRSH, VM, Cluster
from .record import ASLEEP, PAUSED, RUNS, Guest, Machines, Record, Reply, Step

TIMERS = Timers.divided(6)._replace(lock=0, storage=60)
TIMING = "heartbeat_ms=1500 lease_ms=9130"
"""Heartbeats take most of the processor's time. The lease is the pair's default for this interval."""
SHUTDOWN_MS = 25_000
WAIT_MS = 600_000
GAP_MS = 1000
"""The time between two commands. A guest's shutdown and a migration take longer."""
TROUBLE_MS = 15_000
"""How long a job, a boot or a slow shutdown lasts. That is longer than the way to any state of a host."""
BRIEF_MS = 3000
UNDO_TRIES = 20


class Impossible(Exception):
    """The step cannot be taken in this state, such as `virsh resume` of a VM that is off."""


class Recorder:
    """Takes the place of the simulator's checkers."""

    def __init__(self, cluster: Cluster, room: Room) -> None:
        self.room = room
        self.record = Record(cluster, room.world.vm_world.executions.ends)
        self.asked = {}
        self.heard = 0
        self.copies = Copies(room, Sides(room)) if room.mirrored else None

    @property
    def twice(self) -> set[str]:
        return self.record.twice

    def look(self) -> None:
        world = self.room.world
        self.record.twice |= world.vm_world.executions.twice
        for at, _, what in world.told[self.heard :]:
            if isinstance(what, Answer) and what.request in self.asked:
                self.asked[what.request].replies.append(Reply(at, what.done, what.code, dict(what.fields)))
                self.tick()
        self.heard = len(world.told)

    def tick(self) -> None:
        room = self.room
        guests = tuple(_seen(host, each) for host in room.hosts for _, each in sorted(room.instances(host).items()))
        attended = frozenset(filter(room.has_network, room.world.daemons))
        machines = Machines(guests, frozenset(filter(room.is_on, room.hosts)), attended)
        if not self.record.history or machines != self.record.last:
            self.record.history.append((room.now, machines))
        self.record.errors.update(str(each.pump.broken) for each in room.world.daemons.values() if each.pump.broken)
        if self.copies:
            self.copies.tick()
            self.record.lost_writes = self.copies.wrong
            self.record.unfinished = self.copies.unfinished(attended)

    def loses_power(self, host: int, _how: str) -> None:
        self.record.resets.append((self.room.now, host))

    def _ignore(self, *_) -> None:
        pass

    before = begins = on_conf_changed = on_vm_created = on_message_decided = on_message_sent = happens = _ignore


def _seen(host: int, instance) -> Guest:
    condition = RUNS if instance.running else PAUSED
    if instance.asleep:
        condition = ASLEEP
    return Guest(instance.vm.name, host, condition, instance.booted_at, instance.ends_at is not None)


def is_step(name: str) -> bool:
    return name in COMMANDS or bool(re.fullmatch("[0-9]{1,3}s", name)) or hasattr(Site, _method(name))


def _method(name: str) -> str:
    return f"do_{name.replace('-', '_')}"


class Site:
    """`repairs` end the troubles that last until an operator comes. The others are over at `busy_until`."""

    def __init__(self, cluster: Cluster) -> None:
        self.cluster = cluster
        self.home = cluster.home
        options = f"shutdown-timeout={SHUTDOWN_MS}ms"
        self.room = Room(cluster.room, TIMERS, partial(Recorder, cluster), TIMING, options)
        self.world = self.room.world
        self.vms = self.world.vm_world
        self.record = self.room.referee.record
        self.record.shutdown_ms = SHUTDOWN_MS
        self.hypervisor = self.vms.nodes[self.home].hypervisor
        self.repairs = []
        self.busy_until = 0
        self.vms.options = replace(self.vms.options, locks=False)  # a lock on the image would hide a double run
        disk = self.room.make_disk(VM, self.home).split()
        self.vms.create_vm_by_hand(with_disks(parse_vm(VM, ["memory=1G", "needs=bridge:vmbr0", *disk])), self.home)
        self.say(f"guest {VM} ends=3s", f"fault guest-works n1 {VM} 400")
        self.room.advance(15_000)
        del self.record.history[:-1]

    def say(self, *commands: str) -> None:
        self.room.teller.play(list(commands))

    def wait_before(self, name: str) -> None:
        """Leave a gap between two commands. An event follows the first answer at once."""
        if name in COMMANDS and self.record.steps and self.record.steps[-1].name in COMMANDS:
            previous = self.record.steps[-1].name
            self.room.advance(TICK_MS if name in CHORES and previous in CHORES else GAP_MS)

    def take(self, name: str) -> None:
        """Take a step. Raises Impossible."""
        self.wait_before(name)
        self.room.referee.tick()
        step = Step(name, self.room.now, self.record.last)
        self.record.steps.append(step)
        self.world.tell(0, f"STEP {name}")
        if name == "start-force" or (name.startswith("virsh-start") and self.record.named(*RELEASES)):
            self.vms.executions.end_interval(VM, OUTSIDE, self.room.now)  # the operator has made sure that it runs nowhere else
        if name in REQUESTS or name in CALLS:
            self._ask(step)
        elif name in VIRSH:
            self._virsh(step)
        elif name[0].isdigit():
            self.room.advance(int(name.removesuffix("s")) * 1000)
        elif name != NOTHING:
            getattr(self, _method(name))()
        self.room.referee.tick()

    # -- commands

    def desk(self) -> int:
        """Return the host at which the operator types."""
        for host in (self.cluster.other, *self.room.hosts):
            if host in self.record.last.attended:
                return host
        raise Impossible

    def _ask(self, step: Step) -> None:
        at = self.desk()
        if step.name in ("confirm", "recover-without") and not self.room.has_network(self.home):
            raise Impossible  # the operator would lie, and no node could know
        self.room.referee.asked[self.world.requests + 1] = step
        if step.name in CALLS:
            self.say(CALLS[step.name].format(at=at, home=self.home))
        elif isinstance(request := REQUESTS[step.name](self.cluster), PolicyRequest):
            released = VM in self.hypervisor.released and self.home in self.world.daemons
            by_hand.set_policy(self.vms, self.home if released else at, request)
        else:
            self.vms.request(at, request, WAIT_MS)
        while not step.replies and self.room.now < step.at + GAP_MS:
            self.world.pass_time(1)
        if undo := {"disarm": "arm", "panic": "recover"}.get(step.name):
            self.repairs.append(partial(self._undo, step, undo))

    def _undo(self, step: Step, command: str) -> None:
        """Repeat the command until it succeeds. The step may take effect only when the ledger can change again."""
        undoing = Step(command, self.room.now, self.record.last)
        for _ in range(UNDO_TRIES):
            if step.refused or undoing.succeeded:
                return
            undoing.replies.clear()
            self.room.referee.asked[self.world.requests + 1] = undoing
            self.say(CALLS[command].format(at=self.desk()))
            self.room.advance(2 * GAP_MS)

    def _virsh(self, step: Step) -> None:
        verb = step.name.removeprefix("virsh-")
        guest = step.before.guest()
        code = "ok"
        if verb == "migrate":
            self._virsh_migrate(step)
            return
        if verb.startswith("start"):
            code = self._virsh_start(self.home if verb == "start" else self.cluster.other)
        elif guest is not None and self._libvirt_allows(verb, guest):
            self.say(f"vm {verb} {VM} on n{guest.host}")
        else:
            raise Impossible
        step.replies.append(Reply(self.room.now, True, code, {}))
        self.room.referee.tick()
        if code == "ok":
            self.room.advance(TICK_MS)

    def _virsh_migrate(self, step: Step) -> None:
        """virsh answers when the migration has ended. Only one that the hook has not admitted counts as refused."""
        job = None

        def ended(outcome) -> None:
            if job is not None and job.arrives:
                step.replies.append(Reply(self.room.now, False, "ok", {}))
            step.replies.append(Reply(self.room.now, True, "ok" if outcome.result is Result.DONE else "failed", {}))

        job = user_migrations.begin_migration(self.vms, VM, self.cluster.other, ended)
        if job is None:
            raise Impossible
        self._later(arrival.REPORT_MS + 2 * arrival.FRESH_MS, lambda: None)
        self.room.advance(arrival.FRESH_MS + TICK_MS)  # the next command meets the move

    def _libvirt_allows(self, verb: str, guest: Guest) -> bool:
        instance = self.room.instances(guest.host)[VM]
        if not guest.booted_at or self.vms.nodes[guest.host].hypervisor.is_isolated(VM):
            return False
        if verb == "resume" and self.record.named("answer-lost"):
            return False  # it would run beside the target's instance
        if verb == "suspend" and instance.emigrates:
            return False  # libvirt counts that pause as the migration's
        if verb == "resume":
            return guest.condition == PAUSED and instance.pause not in (Pause.BUSY, Pause.PANICKED)
        return verb == "destroy" or guest.condition == RUNS

    def _virsh_start(self, host: int) -> str:
        """Start the VM if libvirt's hook allows it. Nothing guards a VM that its user has released on another host."""
        if VM in self.room.instances(host) or host not in self.world.daemons:
            return "refused"
        if any(VM in each.hypervisor.released for node, each in self.vms.nodes.items() if node != host):
            return "refused"
        if self.world.daemons[host].pump.core.reason_not_to_start(VM, self.world.clock(host)):
            return "refused"
        self.vms.start_vm_by_hand(VM, host)
        return "ok" if VM in self.room.instances(host) else "refused"

    # -- events of the guest

    def _later(self, ms: int, call) -> None:
        self.busy_until = max(self.busy_until, self.room.now + ms)
        self.world.heap.after(ms, call)

    def do_sleeps(self) -> None:
        self.hypervisor.set_asleep(VM, True)

    def do_slow_guest(self) -> None:
        self.say(f"guest {VM} ends={TROUBLE_MS}ms")

    def do_deaf_guest(self) -> None:
        self.say(f"guest {VM} deaf")

    def do_boots(self) -> None:
        uptime_ms = self.room.now - self.hypervisor.instances[VM].booted_at
        self.say(f"guest {VM} boots={uptime_ms + TROUBLE_MS}ms")

    def do_job(self) -> None:
        self.hypervisor.pause_as_busy(VM, TROUBLE_MS)
        self.busy_until = self.room.now + TROUBLE_MS

    def do_slow_start(self) -> None:
        self.say(f"hang n{self.home} vm-start")
        self._later(BRIEF_MS, partial(self.say, f"works n{self.home} vm-start"))

    def do_second_instance(self) -> None:
        """Start the VM on the other host without libvirt's hook. That node suspends the instance before it runs."""
        other = self.vms.nodes[self.cluster.other].hypervisor
        self.vms.start_vm_by_hand(VM, self.cluster.other)
        second = other.instances[VM]
        self.room.advance(GAP_MS)

        def destroy() -> None:
            if other.instances.get(VM) is second and not second.running:
                other.end_by_hand(VM)

        self.repairs.append(destroy)

    def do_begins_to_leave(self) -> None:
        """Begin a migration out of the cluster. It fails, unless a later step completes it."""
        outside.take_migration_step(self.vms, VM, self.home, "begins")
        self.repairs.append(partial(self.hypervisor.abort_emigration, VM))

    def do_answer_lost(self) -> None:
        outside.take_migration_step(self.vms, VM, self.home, "hands-over")

    def do_leaves(self) -> None:
        outside.take_migration_step(self.vms, VM, self.home, "ends")

    def _pause(self, pause: Pause) -> None:
        self.hypervisor.suspend_by_hand(VM, pause)
        self.world.pass_time(20)

    def do_io_error(self) -> None:
        self._pause(Pause.IO_ERROR)

    def do_no_space(self) -> None:
        self._pause(Pause.NO_SPACE)

    def do_panics(self) -> None:
        self._pause(Pause.PANICKED)

    def do_guest_watchdog(self) -> None:
        self._pause(Pause.WATCHDOG)

    # -- events of the hosts

    def do_daemon_restarts(self) -> None:
        self.say(f"daemon-exits-to-restart n{self.home}")
        self._later(BRIEF_MS, partial(self.world.start_daemon, self.home))

    def _kill_daemon(self, host: int) -> None:
        self.room.begin(Event(what="daemon-dies", host=host))
        self.repairs.append(partial(self.room.begin, Event(what="daemon-returns", host=host)))

    def do_daemon_dies(self) -> None:
        self._kill_daemon(self.home)

    def do_other_daemon_dies(self) -> None:
        self._kill_daemon(self.cluster.other)

    def do_keeper_hangs(self) -> None:
        self.say(f"hang n{self.home} hold")
        self.repairs.append(partial(self.say, f"works n{self.home} hold"))

    def do_host_dies(self) -> None:
        self.room.begin(Event(what="dies", host=self.home))

    def do_cable_pulled(self) -> None:
        self.room.begin(Event(what="cable-long", host=self.home))

    def do_link_cut(self) -> None:
        self.say("fault mirror-cut n1")
        self.repairs.append(self.do_link_mended)

    def do_link_mended(self) -> None:
        self.vms.mirrors.cuts.clear()

    def do_other_offline(self) -> None:
        self.say("mirror n1 offline web of=n1")
        self.repairs.append(self._repair_mirror_last)

    def do_frames_dropped(self) -> None:
        self.say("fault mirror-drops-frames n1")
        self.repairs.append(self.vms.mirrors.hardware.lossy.clear)
        self.repairs.append(self._repair_mirror_last)

    def do_scrub_begun(self) -> None:
        for host in self.room.vm_hosts:
            self.say(f"hang n{host} mirror-verify")
            self.repairs.append(partial(self.say, f"works n{host} mirror-verify"))
        self.say("mirror n1 verify web")

    def do_source_spoiled(self) -> None:
        self.say(f"fault mirror-bad-sector n{self.home}")
        self.say("mirror n1 discard web of=n1")
        self.repairs.append(partial(self.vms.mirrors.set_bad_sectors, self.home, False))
        self.repairs.append(self._repair_mirror_last)

    def _repair_mirror_last(self) -> None:
        """The command is refused until `arm` or `recover`."""
        self.repairs.append(partial(self.say, "mirror n1 repair web"))

    def _fail_disk(self, host: int) -> None:
        self.room.begin(Event(what="disk-fails", host=host))
        self.repairs.append(partial(self.room.begin, Event(what="disk-repaired", host=host)))

    def do_disk_fails(self) -> None:
        self._fail_disk(self.home)

    def do_other_disk_fails(self) -> None:
        self._fail_disk(self.cluster.other)

    def do_switch_work(self) -> None:
        """Take the ring away for longer than the watchdog's timeout, but only if `disarm` has succeeded."""
        self.room.advance(BRIEF_MS)
        if any(each.succeeded for each in self.record.named("disarm")) and self.room.has_network(self.home):
            self.say(f"cut n{self.home}")
            self.room.advance((TIMERS.watchdog + 10) * 1000)
            self.say("heal")
            self.room.advance(BRIEF_MS)
