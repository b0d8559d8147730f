"""Follows the writes that wait in a host for its storage, and finds those that land after another host has run the VM."""

from .room import Room


class Writes:
    """A pending write ends with its host's power, or it lands.

    - `overtaken`: the pending writes, as (host, VM), whose VM has since run on another host.
    - `late`: the VMs on whose disk such a write has landed.
    """

    def __init__(self, room: Room) -> None:
        self.room = room
        self.overtaken = set()
        self.late = set()

    def tick(self) -> None:
        vm_world = self.room.world.vm_world
        pending = {(host, name) for host, at in vm_world.nodes.items() for name in at.hypervisor.writing}
        self.late |= {name for host, name in self.overtaken - pending if self.room.is_on(host)}
        self.overtaken &= pending
        for host, name in pending:
            if vm_world.executions.now.get(name, {}).keys() - {host}:
                self.overtaken.add((host, name))
