"""Follows what a dead disk does to the mirrors of a sequence while the other copy is away."""

from corolistener.core.model.mirrors import rows_of
from corolistener.sim.drbd.resource import Resource

from .events import Event
from .room import NOTICE_MS, Room


class DeadDisks:
    """Each VM has one mirror of its own name.

    - `diskless`: the instances that reach no working copy, each with the time at which that began.
    - `away_at`: when each host was last off, or without a network.
    - `outlived`: for each mirror whose only counting disk has died just as the other host returned, that other host.
    """

    def __init__(self, room: Room) -> None:
        self.room = room
        self.mirrors = room.world.vm_world.mirrors
        self.diskless: dict[object, int] = {}
        self.away_at: dict[int, int] = {}
        self.outlived: dict[str, int] = {}

    def on_event(self, event: Event) -> None:
        if event.what == "disk-repaired":
            self.outlived.clear()
        elif event.what == "disk-fails":
            for row in rows_of(self.room.world.vm_world.newest()).values():
                other = row.peer_of(event.host)
                if row.excludes_copy_on(other) and self._has_just_returned(other):
                    self.outlived[row.name] = other

    def _has_just_returned(self, host: int) -> bool:
        return host in self.away_at and self.away_at[host] < self.room.now <= self.away_at[host] + NOTICE_MS

    def tick(self) -> None:
        room = self.room
        for host in room.vm_hosts:
            if not (room.is_on(host) and room.has_network(host)):
                self.away_at[host] = room.now
            for name, instance in room.instances(host).items():
                self._follow_instance(host, instance, self.mirrors.find_by_name(name))

    def _follow_instance(self, host: int, instance: object, resource: Resource) -> None:
        """A lost connection counts only if the link or the other copy has failed too. It then counts until DRBD connects."""
        room = self.room
        hardware = self.mirrors.hardware
        (other,) = resource.devices.keys() - {host}
        usable = hardware.wired(host, other) and self.mirrors.is_current(resource.name, other)
        if host not in hardware.disks or (usable and resource.reachable_peer(resource.devices[host])):
            self.diskless.pop(instance, None)
        elif not usable:
            self.diskless.setdefault(instance, room.now)

    def stuck_in_shutdown(self) -> set[object]:
        """Return the instances on hosts that shut down, which have reached no working copy for the storage's timeout."""
        room = self.room
        stuck = {each for each, since in self.diskless.items() if room.now >= since + room.timers.storage * 1000}
        return stuck & {each for host in room.stopping for each in room.instances(host).values()}

    def awaits_daemon(self, name: str) -> bool:
        """Return whether the VM's guest executes without a working copy, on a host without a daemon."""
        room = self.room
        guests = (room.instances(host).get(name) for host in room.vm_hosts if room.is_unattended(host))
        return any(each in self.diskless and each.running for each in guests)

    def awaits_discard(self, name: str) -> bool:
        """Return whether the VM's mirror still counts only on the disk that died as the other host returned."""
        if name not in self.outlived:
            return False
        rows = rows_of(self.room.world.vm_world.newest()).values()
        return any(row.name == name and row.excludes_copy_on(self.outlived[name]) for row in rows)
