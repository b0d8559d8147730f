"""Judges the mirrors of a sequence. The releases up to 0.5.0 cannot import this module."""

from corolistener.sim.checkers.rule import Records
from corolistener.sim.checkers.vms import mirrors

from .room import Room

NO_COPY = "no working host has a copy that is known to be current"


class Copies:
    """Each VM has one mirror of its own name. `wrong` has the first finding of the simulator's checker."""

    def __init__(self, room: Room) -> None:
        self.room = room
        self.mirrors = room.world.vm_world.mirrors
        self.checker = mirrors.MirrorChecker(Records(room.world))
        self.wrong = None

    def tick(self) -> None:
        self.wrong = self.wrong or self.checker.look({})

    def is_frozen(self, name: str) -> bool:
        """Return whether the VM's guest executes, and waits for its disk."""
        devices = (resource.devices[host] for host, _, resource in self.mirrors.guests() if resource.name == name)
        return any(each.frozen or each.pending for each in devices)

    def why_down(self, name: str, hosts: set[int]) -> str:
        """Return why the mirror lets none of these hosts run the VM, or ''. Two hosts must find their newer copy."""
        sound = hosts - self.mirrors.hardware.disks.keys()
        current = any(self.mirrors.is_current(name, host) for host in sound)
        return "" if current or len(sound) == 2 else NO_COPY

    def unfinished(self, hosts: set[int]) -> str | None:
        """Return why a mirror of these hosts is not whole, although it could be."""
        return mirrors.unsettled(self.room.world.vm_world, hosts)
