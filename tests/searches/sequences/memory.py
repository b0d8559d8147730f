"""Follows the memory of the VMs, and finds where a living host has lost it without another host running the VM by that."""

from dataclasses import dataclass
from itertools import pairwise

from corolistener.core.protocol.actions import MigrateVm, StopVm
from corolistener.sim.allowances import Allowance

from .daemons import Daemons
from .events import RETURNS
from .room import NOTICE_MS, Room
from .sides import Sides

UNSEEN_MS = 11_000
"""The time in which a host notices that its storage has gone."""
REJOIN_MS = 4000
"""What `check` subtracts from the watchdog's timeout for the longest outage that includes the storage."""


@dataclass
class Loss:
    """A VM's memory that was lost on a living host. `reason` makes that acceptable.

    `stopping`: the host's own shutdown has done it. That is harm wherever the VM boots, because the guest did not shut down.
    """

    name: str
    host: int
    at: int
    stopping: bool
    reason: str = ""


class Memory:
    """Looks at the hypervisors after each tick.

    - `instances`: for each VM, its instances at the last look, by host.
    - `running`, `ran`: the instances that ran at the last look, and those that have ever run.
    - `outdated`: the suspended instances whose VM has since run in another one. Their memory is worth nothing.
    - `revived`: the VMs of which an outdated instance has run again, on disks that have changed since.
    - `destroyed`: the instances that a daemon has destroyed.
    - `targets`: the host and boot to which each VM has begun to migrate, until the VM is resumed somewhere.
    - `stranded`: for each host, since when it has had no storage. `starved`: when it last had had none for too long.
    - `diskless`: the instances that have reached no working copy for long, while their host was shutting down.
    - `open`: the losses of the VMs that have not run since. `futile`: those after which no other host ran the VM.
    - `rebooted`: the VMs that have had any loss.
    """

    def __init__(self, room: Room, sides: Sides, daemons: Daemons) -> None:
        self.room = room
        self.sides = sides
        self.daemons = daemons
        self.executions = room.world.vm_world.executions
        self.instances = {f"v{host}": {} for host in room.vm_hosts}
        self.running = set()
        self.ran = set()
        self.outdated = set()
        self.revived = set()
        self.destroyed = set()
        self.targets = {}
        self.stranded = {}
        self.starved = {}
        self.diskless = set()
        self.open = {}
        self.futile = []
        self.rebooted = set()

    def tick(self) -> None:
        for name in self.instances:
            self._follow(name)
        self.running = {each for found in self.instances.values() for each in found.values() if each.running}
        self.ran |= self.running
        for host in self.room.hosts:
            self._follow_storage(host)

    def asked(self, host: int, action) -> None:
        """Take note of what a daemon asks of its hypervisor."""
        if isinstance(action, StopVm):
            self.destroyed.add(self.room.instances(host).get(action.name))
        elif isinstance(action, MigrateVm):
            self.running.add(self.room.instances(host).get(action.name))
            self.targets[action.name] = action.to, self.room.world.machines[action.to].boot

    def losses(self) -> list[Loss]:
        """Return the losses that have let the VM run on no other host."""
        return [*self.futile, *map(self._with_reason, self.open.values())]

    def _follow_storage(self, host: int) -> None:
        now = self.room.now
        if self.room.has_storage(host) or self.room.isolates:
            self.stranded.pop(host, None)
        elif now > self.stranded.setdefault(host, now) + self.room.timers.watchdog * 1000 - REJOIN_MS:
            self.starved[host] = now

    def _follow(self, name: str) -> None:
        before = self.instances[name]
        found = self.instances[name] = self._current(name)
        hosts = self.executions.now.get(name)
        if not self.outdated.isdisjoint(found.values()):
            self.revived.add(name)
        if hosts:
            self.outdated |= {each for each in found.values() if each in self.ran and not each.running}
        if hosts and (loss := self.open.pop(name, None)) is not None and (loss.stopping or loss.host in hosts):
            self.futile.append(self._with_reason(loss))
        if any(each.running and each not in self.running for each in found.values()):
            self.targets.pop(name, None)
        kept = any(each in before.values() for each in found.values())
        if not kept and name not in self.open and self._is_lost(before):
            self._record(name, before)

    def _current(self, name: str) -> dict:
        room = self.room
        found = {host: room.instances(host)[name] for host in room.hosts if name in room.instances(host)}
        return {host: each for host, each in found.items() if each.running or each not in self.outdated}

    def _is_lost(self, ended: dict) -> bool:
        """Return whether a guest ran in these last instances of a VM, and has neither shut down nor died with its host."""
        room = self.room
        died = {event.host for at, event in room.events if event.what == "dies" and room.now <= at + NOTICE_MS}
        whole = {host: each for host, each in ended.items() if not each.arriving}
        shut_down = all(each.ending and each not in self.destroyed and room.is_on(host) for host, each in whole.items())
        return not self.ran.isdisjoint(ended.values()) and not shut_down and died.isdisjoint(ended)

    def _record(self, name: str, ended: dict) -> None:
        room = self.room
        suspended = self.running.isdisjoint(ended.values())
        host = next(each.node for each in reversed(self.executions.past) if each.vm == name)
        leaving = host in self.sides.leaving
        stopping = leaving and not self._is_fenced(host)
        loss = self.open[name] = Loss(name, host, room.now, stopping)
        self.rebooted.add(name)
        if host in self.starved and room.now <= self.starved[host] + NOTICE_MS:
            loss.reason = Allowance.LONG_OUTAGE
        elif suspended and self._target_is_lost(name):
            loss.reason = Allowance.TARGET_LOST
        elif suspended and room.events[-1].event.what == "removed":
            loss.reason = Allowance.RECOVERED
        elif self.sides.has_given_up(host):
            loss.reason = Allowance.NO_QUORUM
        elif leaving and host in self.sides.lapsed:
            loss.reason = Allowance.STILL_WAITING
        elif leaving and ended.get(host) in self.diskless:
            loss.reason = Allowance.DISKLESS_SHUTDOWN
        else:
            loss.reason = self.daemons.excuse(host)

    def _target_is_lost(self, name: str) -> bool:
        """Return whether the VM's last migration is not over, and its target cannot say that the VM never ran there."""
        if name not in self.targets:
            return False
        host, boot = self.targets[name]
        return not (self.room.is_on(host) and self.room.has_network(host) and self.room.world.machines[host].boot == boot)

    def _is_fenced(self, host: int) -> bool:
        """Return whether an agent has just switched the host off, or a poison request for it is on the disk."""
        world = self.room.world
        lately = (what for at, node, what in world.told[-200:] if node == host and at >= self.room.now - NOTICE_MS)
        poisoned = not self.room.mirrored and any(mail.node == host for mail in world.shared_disk.content.read().mail)
        return poisoned or "is switched off by its fence agent" in lately

    def _with_reason(self, loss: Loss) -> Loss:
        """A fence takes all VMs of a host, even if only one fits elsewhere. And no host knows that it is about to fail."""
        if loss.reason or loss.stopping:
            return loss
        if any(self._was_taken(name, loss) for name in self.instances):
            loss.reason = Allowance.FOR_ANOTHER
        elif self._takers_were_hit(loss):
            loss.reason = Allowance.SECOND_EVENT
        return loss

    def _was_taken(self, name: str, loss: Loss) -> bool:
        """Return whether this VM had been on the same host, and another host has run it since."""
        runs = [*(each for each in self.executions.past if each.vm == name), *self.executions.now.get(name, {}).values()]
        at = loss.at
        if self.room.isolates:  # the reset follows only when the host learns of it
            at = max(each.to for each in self.executions.past if each.vm == loss.name and each.to <= loss.at)
        return any(a.node == loss.host != b.node and a.since < at <= b.since + NOTICE_MS for a, b in pairwise(runs))

    def _takers_were_hit(self, loss: Loss) -> bool:
        """A drain counts only after the host's own event, because the others know of an earlier one."""
        events = self.room.events
        own = [at for at, event in events if event.host == loss.host and at <= loss.at]
        for at, event in events if own else events[1:]:
            since = max(own, default=loss.at) if event.what == "drained" else loss.at - UNSEEN_MS
            if event.host != loss.host and event.what not in ("boots", "removed", *RETURNS) and at > since:
                return True
        return False
