"""Judges a sequence by what the machines did. It reads no ledger, and nothing that a daemon believes.
Only of mirrors, it asks the ledger which copies count, and whether a host has gone on alone.

Each reason that it accepts is in sim/allowances.
"""

from typing import NamedTuple

from corolistener.sim.allowances import Allowance

from .daemons import Daemons
from .events import Event
from .memory import Memory
from .room import HOST_GIB, VM_GIB, Room
from .sides import Sides
from .writes import Writes


class Ending(NamedTuple):
    """How a sequence has ended.

    - `wrong`: what must not happen.
    - `accepted`: the reasons that the manual names for a VM that is down, or has lost its memory for nothing.
    - `down`: the VMs that do not run.
    - `rebooted`: the VMs that lost their memory on a living host, wherever they booted then.
    """

    wrong: tuple[str, ...]
    accepted: tuple[str, ...]
    down: tuple[str, ...]
    rebooted: tuple[str, ...]


class Judge:
    """Takes the place of the simulator's checkers."""

    def __init__(self, room: Room) -> None:
        self.room = room
        self.executions = room.world.vm_world.executions
        self.sides = Sides(room)
        self.daemons = Daemons(room)
        self.memory = Memory(room, self.sides, self.daemons)
        self.writes = Writes(room)
        self.twice = set()
        self.copies = None
        self.dead_disks = None
        if room.mirrored:
            from .copies import Copies
            from .dead_disks import DeadDisks

            self.copies = Copies(room, self.sides)
            self.dead_disks = DeadDisks(room)

    # -- what the simulator reports

    def look(self) -> None:
        self.sides.look()
        self.twice |= self.executions.twice
        if sum(machine.service for machine in self.room.world.machines.values()) > 1:
            self.twice.add("the service")

    def before(self, machine, action) -> None:
        self.memory.asked(machine.id, action)
        self.daemons.asked(machine.id, action)

    def loses_power(self, host: int, _how: str) -> None:
        self.daemons.loses_power(host)

    def _ignore(self, *_) -> None:
        pass

    begins = on_conf_changed = on_vm_created = on_message_decided = on_message_sent = _ignore

    # -- what the room reports

    def happens(self, event: Event) -> None:
        self.sides.happens(event)
        self.daemons.happens(event)
        if self.dead_disks:
            self.dead_disks.on_event(event)

    def tick(self) -> None:
        self.daemons.tick()
        self.memory.tick()
        self.sides.tick()
        self.writes.tick()
        if self.copies:
            self.copies.tick()
            self.dead_disks.tick()
            self.memory.diskless |= self.dead_disks.stuck_in_shutdown()

    # -- the end

    def down(self) -> list[str]:
        return [name for name in self.memory.instances if not self.executions.now.get(name) or self._is_frozen(name)]

    def _is_frozen(self, name: str) -> bool:
        return self.copies is not None and self.copies.is_frozen(name)

    def unfinished(self) -> str | None:
        """Return what a mirror still lacks."""
        return self.copies.unfinished(self.sides.working()) if self.copies else None

    def owes(self) -> bool:
        """Return whether a VM is down that should run, or a mirror is not whole that should be."""
        return not all(map(self._why_down, self.down())) or bool(self.unfinished())

    def _why_down(self, name: str) -> str:
        """Return why the hosts that are on need not run this VM, or ''."""
        if why := self.sides.why_not(self.sides.on()):
            return why
        working = self.sides.working()
        if self.sides.why_not(working):
            return Allowance.TOO_FEW_DAEMONS
        if self.copies and (why := self.copies.why_down(name, working) or self._why_mirrored_vm_waits(name)):
            return why
        roomy = {host for host in self.sides.on() if self._has_room(host, name)}
        if not roomy:
            return Allowance.NO_ROOM
        if any(self._keeps_hold(host, name) for host in self.sides.on() - working):
            return Allowance.HOLD_STAYS
        if roomy & working or self.memory.instances[name]:
            return ""
        return Allowance.TOO_FEW_DAEMONS

    def _why_mirrored_vm_waits(self, name: str) -> str:
        """Return why this VM need not run although a working host has a current copy, or ''."""
        if self.dead_disks.awaits_daemon(name):
            return Allowance.DISKLESS_AND_HELD
        if self.dead_disks.awaits_discard(name):
            return Allowance.LAST_DISK_DIED
        if self.room.has_qnetd and any(map(self._has_returned_alone, self.sides.working())):
            return Allowance.RETURNED_ALONE
        return ""

    def _has_returned_alone(self, host: int) -> bool:
        """Return whether this host's daemon has never met the other's, whose host has since booted without a daemon."""
        booted = self.sides.on() - self.daemons.permitted
        is_new = any(self.room.world.daemons.get(host) not in self.daemons.met[other] for other in booted)
        return is_new and not self.copies.goes_on_alone(host)

    def _keeps_hold(self, held: int, name: str) -> bool:
        """Return whether a VM moves from or to this host, and the others cannot take its VMs, or do not know them."""
        room = self.room
        hosts, _ = self.daemons.moves.get(name, ((), 0))
        if held not in hosts and name not in self.daemons.stalled:
            return False
        working = self.sides.working()
        places = HOST_GIB[len(room.vm_hosts)] // VM_GIB
        free = sum(places - len(room.instances(host)) for host in working.intersection(room.vm_hosts) - room.intent.drained)
        unknown = any(room.world.daemons[host] not in self.daemons.met[held] for host in working)
        return free < len(room.instances(held)) or unknown

    def _has_room(self, host: int, name: str) -> bool:
        """A host keeps the VMs that it has. A drained host takes no other, nor does one whose mirror disk has failed."""
        instances = self.room.instances(host)
        fits = (len(instances) + 1) * VM_GIB <= HOST_GIB[len(self.room.vm_hosts)]
        has_disk = self.copies is None or self.copies.has_disk(host)
        return name in instances or (fits and has_disk and host not in self.room.intent.drained)

    def ending(self) -> Ending:
        room = self.room
        down = {name: self._why_down(name) for name in self.down()}
        losses = self.memory.losses()
        wrong = [f"{what} has run twice" for what in sorted(self.twice)]
        wrong += [f"an old write of {name} has landed" for name in sorted(self.writes.late)]
        wrong += [f"{name} has run from outdated memory" for name in sorted(self.memory.revived)]
        wrong += [f"{name} is {'suspended' if self.memory.instances[name] else 'down'}" for name in down if not down[name]]
        wrong += [f"{loss.name} has lost its memory on n{loss.host} for nothing" for loss in losses if not loss.reason]
        wrong += [f"n{host}: {daemon.pump.broken}" for host, daemon in room.world.daemons.items() if daemon.pump.broken]
        wrong += [f"n{host} cannot be removed" for host in sorted(room.intent.removed - room.removed)]
        wrong += sorted(self.daemons.wrong)
        if self.copies:
            wrong += filter(None, (self.copies.wrong, self.unfinished()))
        accepted = {*down.values(), *(loss.reason for loss in losses)} - {""}
        return Ending(tuple(wrong), tuple(sorted(map(str, accepted))), tuple(down), tuple(sorted(self.memory.rebooted)))
