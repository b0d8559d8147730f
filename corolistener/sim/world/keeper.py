"""Simulates the keeper (effects/keeper): it kills the service at the deadline, and then runs the cleanup program."""

from functools import partial

from corolistener.core.protocol.actions import KillService
from corolistener.core.protocol.events import AddressGone, KeeperActed, KeeperSeen
from corolistener.core.protocol.reasons import Reason
from corolistener.ids import Instant, Ticket
from corolistener.sim.machine.machines import Machine
from corolistener.sim.world import serving
from corolistener.sim.world.nodes import Nodes

LOOK_MS = 200
KILL_MS = (30, 5, 200)
LET_GO_MS = (600, 300, 1500)
REPORT_MS = (250, 0, 500)
KILL = KillService(Ticket(0), Reason.LEASE_ENDED)


class Keeper:
    """The keeper of one machine. `wake_at`: the time of its next look, or None. It makes one attempt at a time."""

    def __init__(self, world: Nodes, machine: Machine) -> None:
        self.world = world
        self.machine = machine
        self.wake_at: int | None = None
        self.busy = False

    def set_deadline(self, at: Instant) -> None:
        self.machine.deadline = at
        if at:
            self._schedule_deadline_check(self.world.simulated_time_of(self.machine.id, at))

    def report_to_daemon(self) -> None:
        """Tell the daemon whether the keeper runs."""
        self.world.post_event(self.machine.id, KeeperSeen("" if self.machine.keeper else "no keeper"))

    def _schedule_deadline_check(self, when: int) -> None:
        if self.wake_at is None or when < self.wake_at:
            self.wake_at = when
            self.world.heap.at(when, partial(self._enforce_deadline, when))

    def _enforce_deadline(self, when: int) -> None:
        if when != self.wake_at:
            return
        self.wake_at = None
        world = self.world
        machine = self.machine
        if not machine.deadline:
            return
        if machine.frozen or not machine.keeper or self.busy:
            self._schedule_deadline_check(when + LOOK_MS)
        elif world.clock(machine.id) < machine.deadline:
            self._schedule_deadline_check(world.simulated_time_of(machine.id, machine.deadline))
        else:
            world.tell(machine.id, "the keeper ends the service")
            self.busy = True
            takes_ms = self._unkillable_stop_ms() or world.chance.draw_between(*KILL_MS)
            world.heap.after(takes_ms, partial(self._kill_service, machine.boot, machine.deadline))

    def _unkillable_stop_ms(self) -> int:
        """Return the time for the stop of a service that cannot be killed; 0 if the service is killed."""
        machine = self.machine
        return machine.unkillable_ms if machine.service and machine.unkillable_ms < machine.serves_ms else 0

    def _kill_service(self, boot: int, deadline: Instant) -> None:
        world = self.world
        machine = self.machine
        if machine.boot != boot or not machine.powered:
            self.busy = False
        elif machine.consume_kill_failure(KILL):
            world.heap.after(world.chance.draw_between(*KILL_MS), partial(self._kill_service, boot, deadline))
        else:
            machine.service = machine.primary = False
            machine.kills = machine.kills + 1
            machine.jobs_until = 0
            world.heap.after(world.chance.draw_between(*LET_GO_MS), partial(self._run_cleanup_program, boot, deadline))
            world.changed()

    def _run_cleanup_program(self, boot: int, deadline: Instant) -> None:
        world = self.world
        machine = self.machine
        if machine.frozen:
            world.heap.after(LOOK_MS, partial(self._run_cleanup_program, boot, deadline))
            return
        self.busy = False
        if machine.boot != boot or not machine.powered:
            return
        if machine.deadline == deadline:  # otherwise the daemon is back
            address = machine.address
            machine.release_duties()
            if address:
                world.post_event(machine.id, AddressGone())
            serving.announce_duties_released(world, machine.id)
        if (daemon := world.daemons.get(machine.id)) is not None:
            world.heap.after(world.chance.draw_between(*REPORT_MS), partial(daemon.take, KeeperActed()))
        world.changed()
