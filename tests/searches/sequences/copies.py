"""Judges the mirrors of a sequence."""

from corolistener.core.ledger import sync
from corolistener.sim.allowances import Allowance
from corolistener.sim.checkers.rule import Records
from corolistener.sim.checkers.vms import mirrors

from .room import Room
from .sides import Sides


class Copies:
    """Each VM has one mirror of its own name.

    - `wrong`: the first finding of the simulator's checker.
    - `quorate_at`: when each host last reached the other host or qnetd.
    """

    def __init__(self, room: Room, sides: Sides) -> None:
        self.room = room
        self.sides = sides
        self.mirrors = room.world.vm_world.mirrors
        self.checker = mirrors.MirrorChecker(Records(room.world))
        self.wrong = None
        self.quorate_at = dict.fromkeys(room.hosts, 0)

    def tick(self) -> None:
        self.wrong = self.wrong or self.checker.check_cluster({})
        if self.room.has_qnetd:
            self._follow_quorum()

    def _follow_quorum(self) -> None:
        room = self.room
        together = all(room.has_daemon(host) and room.has_network(host) for host in set(room.hosts) - room.removed)
        if together:
            self.sides.lapsed.clear()
        for host in room.hosts:
            if together or room.has_storage(host):
                self.quorate_at[host] = room.now
            elif room.now > self.quorate_at[host] + self.mirrors.options.watchdog_ms and not self.goes_on_alone(host):
                self.sides.lapsed.add(host)

    def goes_on_alone(self, host: int) -> bool:
        """A mirror's permit does not show that: it also follows a failed disk or link."""
        ledger = self.room.world.machines[host].memory.ledger
        return bool(sync.nodes_in_state(ledger, sync.OUT) - {host})

    def is_frozen(self, name: str) -> bool:
        """Return whether the VM's guest executes, and waits for its disk."""
        devices = (resource.devices[host] for host, _, resource in self.mirrors.running_guests() if resource.name == name)
        return any(each.frozen or each.pending for each in devices)

    def has_disk(self, host: int) -> bool:
        return host in self.room.vm_hosts and host not in self.mirrors.hardware.disks

    def why_down(self, name: str, hosts: set[int]) -> str:
        """Return why the mirror lets none of these hosts run the VM, or ''. Two hosts must find their newer copy."""
        if hosts <= self.sides.lapsed:
            return Allowance.LAPSED
        sound = set(filter(self.has_disk, hosts))
        current = any(self.mirrors.is_current(name, host) for host in sound)
        return "" if current or len(sound) == 2 else Allowance.NO_COPY

    def unfinished(self, hosts: set[int]) -> str | None:
        """Return why a mirror of these hosts is not whole, although it could be."""
        return mirrors.why_unsettled(self.room.world.vm_world, hosts)
