"""Judges a sequence by what the machines did. It reads no state of a daemon, and no ledger."""

from dataclasses import dataclass
from itertools import pairwise
from typing import NamedTuple

from corolistener.core.protocol.actions import StopVm

from .events import Event
from .room import HOST_GIB, VM_GIB, Room

NOTICE_MS = 8000
"""The time in which a host notices that another has gone."""
UNSEEN_MS = 11_000
"""The time in which a host notices that its storage has gone."""
REJOIN_MS = 4000
"""What `check` subtracts from the watchdog's timeout for the longest outage that includes the storage."""

TOO_FEW = "fewer than half of the hosts are on"
LAST_IS_OFF = "a host that went on alone is off"
NO_ROOM = "no host has room"
LONG_OUTAGE = "the storage was away for longer than `check` states"
NO_QUORUM = "a host was shut down that got no quorum within `start_grace_s`"
FOR_ANOTHER = "a host was fenced for some of its VMs, and the others had no room"
RECOVERED = "an operator has recovered a host whose VMs were suspended for long"
TARGET_LOST = "a migration lost its target, and its source lost its lease"
SECOND_EVENT = "a second event hit the hosts that were taking over"
"""These reasons are the rows of safety.md#what-ordinary-events-can-cost."""


class Ending(NamedTuple):
    """How a sequence has ended.

    - `wrong`: what must not happen.
    - `accepted`: the reasons that the manual names for the VMs in `down` and `rebooted`.
    - `down`: the VMs that do not run.
    - `rebooted`: the VMs that lost their memory on a living host, and did not go on on another host.
    """

    wrong: tuple[str, ...]
    accepted: tuple[str, ...]
    down: tuple[str, ...]
    rebooted: tuple[str, ...]


@dataclass
class Loss:
    """A VM's memory that was lost on a living host. `stopping`: at that host's shutdown. `reason` makes it acceptable."""

    host: int
    at: int
    stopping: bool
    reason: str = ""


class Judge:
    """Takes the place of the simulator's checkers.

    - `instances`: for each VM, its instances at the last look, by host.
    - `targets`: the host and boot to which each VM has begun to migrate, until the VM is resumed somewhere.
    - `running`, `ran`, `destroyed`: the instances that ran at the last look, that have ever run, and those that a daemon has destroyed.
    - `losses`: the VMs that have not run since they lost their memory.
    - `stranded`: for each host, since when it has had no storage. `starved`: when it last had had none for too long.
    - `ahead`: for each host, the hosts without which it may have gone on alone.
    - `quorate_at`: when each host last had the storage, and was with hosts that could act.
    - `leaving`: the hosts that were told to shut down, each with the number of that event.
    - `left`: the hosts that have shut down in order, and have been off since.
    - `handed`: the hosts that became a minority because another shut down in order, and have been on since.
    """

    def __init__(self, room: Room) -> None:
        self.room = room
        self.world = room.world
        self.executions = room.world.vm_world.executions
        self.hypervisors = {host: node.hypervisor for host, node in room.world.vm_world.nodes.items()}
        self.instances = {f"v{host}": {} for host in room.hosts}
        self.twice = set()
        self.losses = {}
        self.futile = []
        self.targets = {}
        self.running = set()
        self.ran = set()
        self.destroyed = set()
        self.events = []
        self.stranded = {}
        self.starved = {}
        self.ahead = {host: set() for host in room.hosts}
        self.quorate_at = dict.fromkeys(room.hosts, 0)
        self.leaving = {}
        self.left = set()
        self.handed = set()

    # -- what the simulator reports

    def look(self) -> None:
        self.twice |= self.executions.twice
        if sum(machine.service for machine in self.world.machines.values()) > 1:
            self.twice.add("the service")

    def before(self, machine, action) -> None:
        if isinstance(action, StopVm):
            self.destroyed.add(self.hypervisors[machine.id].instances.get(action.name))

    def _ignore(self, *_) -> None:
        pass

    begins = after = created = decided = said = loses_power = _ignore

    # -- what the room reports

    def happens(self, event: Event) -> None:
        self.events.append((self.room.now, event))
        if event.what in ("shuts-down", "reboots"):
            self.leaving[event.host] = len(self.events)

    def tick(self) -> None:
        for name in self.instances:
            self._follow_memory(name)
        for host in self.room.hosts:
            self._follow_storage(host)
            self._follow_shutdown(host)
        self._follow_sides()

    def _follow_storage(self, host: int) -> None:
        now = self.room.now
        if self.room.has_storage(host):
            self.stranded.pop(host, None)
        elif now > self.stranded.setdefault(host, now) + self.room.timers.watchdog * 1000 - REJOIN_MS:
            self.starved[host] = now

    def _follow_shutdown(self, host: int) -> None:
        """A shutdown hands the host's vote to those that stay, if nothing else has happened shortly before or meanwhile."""
        if self.room.is_on(host):
            self.left.discard(host)
            return
        self.handed.discard(host)
        if (number := self.leaving.pop(host, None)) is None:
            return
        self.left.add(host)
        staying = self._members_on()
        undisturbed = number == len(self.events) and not self.events[-1][1].hasty
        if undisturbed and self._votes(staying | {host}) > 0 and any(self.hypervisors[each].instances for each in staying):
            self.handed |= staying

    def _follow_sides(self) -> None:
        """One host goes on alone as half of a pair, or if another has shut down. A meeting of all shares what it did."""
        room = self.room
        connected = {host for host in self._members_on() if room.has_network(host)}
        if self._votes(connected - self.leaving.keys()) > 0:
            self.handed.clear()
        for host in self._members_on():
            company = connected if host in connected else {host}
            if room.has_storage(host) and not self._why_not(company):
                self.quorate_at[host] = room.now
            if len(company) == 1 and (self.left or (self._votes(company) == 0 and room.has_storage(host))):
                self.ahead[host] = self._members() - company
            elif not self.events or room.now > self.events[-1][0] + NOTICE_MS:
                self.ahead[host] -= company

    def _follow_memory(self, name: str) -> None:
        before = self.instances[name]
        now = self.instances[name] = {host: at.instances[name] for host, at in self.hypervisors.items() if name in at.instances}
        running = self.executions.now.get(name)
        self.ran |= {each for each in now.values() if each.running}
        if running and (loss := self.losses.pop(name, None)) is not None and (loss.stopping or loss.host in running):
            self.futile.append((name, self._with_reason(loss)))
        self._follow_migration(name, before, now)
        kept = any(each in before.values() for each in now.values())
        if before and not kept and name not in self.losses and not self._migrated(before, now):
            self._lost(name, before)

    def _follow_migration(self, name: str, before: dict, now: dict) -> None:
        for host, instance in now.items():
            if instance.arriving:
                self.targets[name] = host, self.world.machines[host].boot
            elif instance.running and instance not in self.running:
                self.targets.pop(name, None)
        self.running = self.running.difference(before.values()) | {each for each in now.values() if each.running}

    def _migrated(self, before: dict, now: dict) -> bool:
        return any(each.arriving for each in before.values()) and bool(now)

    def _lost(self, name: str, instances: dict) -> None:
        """Record the loss of a VM's last instance, unless its guest has shut down or its host has died."""
        died = {event.host for at, event in self.events if event.what == "dies" and self.room.now <= at + NOTICE_MS}
        shut_down = all(
            each.ending and each not in self.destroyed and self.room.is_on(host) for host, each in instances.items()
        )
        last = next((each for each in reversed(self.executions.past) if each.vm == name), None)
        if last is None or shut_down or died & instances.keys() or self.ran.isdisjoint(instances.values()):
            return
        host, now = last.node, self.room.now
        stopping = host in self.leaving and (host in self.room.stopping or not self.room.is_on(host))
        loss = self.losses[name] = Loss(host, now, stopping and host not in self._fenced())
        if now <= self.starved.get(host, -NOTICE_MS) + NOTICE_MS:
            loss.reason = LONG_OUTAGE
        elif self._target_is_lost(name) and not any(each.running for each in instances.values()):
            loss.reason = TARGET_LOST
        elif self.events[-1][1].what == "removed" and not any(each.running for each in instances.values()):
            loss.reason = RECOVERED
        elif loss.stopping and now >= self.quorate_at[host] + self.room.timers.start_grace * 1000:
            loss.reason = NO_QUORUM

    def _target_is_lost(self, name: str) -> bool:
        """Return whether the VM's last migration is not over, and its target cannot say that the VM never ran there."""
        if name not in self.targets:
            return False
        host, boot = self.targets[name]
        return not (self.room.is_on(host) and self.room.has_network(host) and self.world.machines[host].boot == boot)

    def _fenced(self) -> set[int]:
        """Return the hosts that the others have just switched off, or asked to give their VMs up."""
        told = [(host, what) for at, host, what in self.world.told[-200:] if at >= self.room.now - NOTICE_MS]
        return {host for host, what in told if "fence agent" in str(what) or "poisoned" in str(what)}

    def _with_reason(self, loss: Loss) -> Loss:
        """A fence takes all VMs of a host, even if only one fits elsewhere. And no host knows that it is about to fail."""
        if not loss.reason and not loss.stopping and any(self._took(loss, name) for name in self.instances):
            loss.reason = FOR_ANOTHER
        others = [
            at for at, event in self.events if event.host != loss.host and event.what not in ("boots", "drained", "removed")
        ]
        if not loss.reason and not loss.stopping and len(self.events) > 1 and any(at > loss.at - UNSEEN_MS for at in others):
            loss.reason = SECOND_EVENT
        return loss

    def _took(self, loss: Loss, name: str) -> bool:
        """Return whether this VM had been on the same host, and has gone on on another host since."""
        runs = [each for each in self.executions.past if each.vm == name] + list(self.executions.now.get(name, {}).values())
        return any(a.node == loss.host != b.node and a.since < loss.at <= b.since + NOTICE_MS for a, b in pairwise(runs))

    # -- the end

    def _members(self) -> set[int]:
        return set(self.room.hosts) - self.room.removed

    def _members_on(self) -> set[int]:
        return set(filter(self.room.is_on, self._members()))

    def _votes(self, hosts: set[int]) -> int:
        """Return a number that is positive for a majority, and zero for half of the members."""
        return 2 * len(hosts) - len(self._members())

    def down(self) -> list[str]:
        return [name for name in self.instances if not self.executions.now.get(name)]

    def _why_not(self, hosts: set[int]) -> str:
        """Return why these hosts cannot know that it is safe to run VMs, or ''."""
        if self._votes(hosts) < 0 and not (hosts and hosts <= self.handed):
            return TOO_FEW
        return LAST_IS_OFF if any(hosts <= self.ahead[host] for host in self._members() - hosts) else ""

    def _why_down(self, name: str) -> str:
        """Return why the hosts that are on need not run this VM, or ''."""
        on = self._members_on()
        if why := self._why_not(on):
            return why
        return "" if any(self._has_room(host, name) for host in on) else NO_ROOM

    def _has_room(self, host: int, name: str) -> bool:
        """A host keeps the VMs that it has. A drained host takes no other."""
        instances = self.hypervisors[host].instances
        if name in instances:
            return True
        fits = (len(instances) + 1) * VM_GIB <= HOST_GIB[len(self.room.hosts)]
        return fits and host not in self.room.intent.drained

    def owes(self) -> bool:
        """Return whether a VM is down that should run."""
        return not all(map(self._why_down, self.down()))

    def ending(self) -> Ending:
        down = {name: self._why_down(name) for name in self.down()}
        futile = [*self.futile, *((name, self._with_reason(loss)) for name, loss in self.losses.items())]
        wrong = [f"{what} has run twice" for what in sorted(self.twice)]
        wrong += [f"{name} is {'suspended' if self.instances[name] else 'down'}" for name, why in down.items() if not why]
        wrong += [f"{name} has lost its memory on n{loss.host} for nothing" for name, loss in futile if not loss.reason]
        wrong += [f"n{host}: {each.pump.broken}" for host, each in self.world.daemons.items() if each.pump.broken]
        wrong += [f"n{host} cannot be removed" for host in sorted(self.room.intent.removed - self.room.removed)]
        accepted = {*down.values(), *(loss.reason for _, loss in futile)} - {""}
        return Ending(tuple(wrong), tuple(sorted(accepted)), tuple(down), tuple(sorted({name for name, _ in futile})))
