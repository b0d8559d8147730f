"""Carries out the beats of the daemons on the shared disk. A write outlives its daemon, and a late one its machine."""

from functools import partial

from corolistener.core.protocol.actions import BeatDisk, TicketedAction
from corolistener.core.protocol.events import Outcome, Result
from corolistener.engine.ports import Cancel, Finish
from corolistener.ids import NodeId
from corolistener.sim.machine.shared_disk import Path, SharedDisk
from corolistener.sim.world.nodes import Daemon, Nodes

WRITE_MS = (1, 1, 8)
READ_MS = (2, 1, 15)
RETRY_MS = 100
"""How often a call that hangs looks whether the path works again."""
FAILED = Outcome(Result.FAILED, "Input/output error")


class DiskLane:
    """The shared disk of a cluster.

    - `places`: for each node, the place in its slot that it writes, and the daemon whose last write there has ended well.
    - `hindered`: for each node, the last time at which one of its beats met a fault.
    """

    def __init__(self, world: Nodes) -> None:
        self.world = world
        self.content = SharedDisk()
        self.paths = {node: Path() for node in world.machines}
        self.places: dict[NodeId, tuple[int, Daemon | None]] = {}
        self.hindered: dict[NodeId, int] = {}

    def clear_faults(self) -> None:
        self.paths = {node: Path() for node in self.paths}

    def begin_beat(self, daemon: Daemon, action: TicketedAction, finish: Finish) -> Cancel:
        """Begin a beat. It cannot be cancelled: a timeout leaves it behind."""
        assert isinstance(action, BeatDisk)
        world = self.world
        node = daemon.machine.id
        daemon.count_down_to_crash()
        world.checker.begins(daemon.machine, action)
        place, last = self.places.get(node, (0, None))
        if action.cell is not None:
            place = place if last is daemon else self.content.next_place(node, place)
            self.places[node] = place, None
        takes_ms = world.chance.draw_between(*WRITE_MS) + self.paths[node].slow_ms
        world.heap.after(takes_ms, partial(self._write_beat, daemon, daemon.machine.boot, action, place, finish))
        return lambda: None

    def _write_beat(self, daemon: Daemon, boot: int, action: BeatDisk, place: int, finish: Finish, hung_ms: int = 0) -> None:
        world = self.world
        machine = daemon.machine
        cell = action.cell
        path = self.paths[machine.id]
        if path != Path():
            self.hindered[machine.id] = world.heap.now
        if machine.boot != boot or not machine.powered:
            return
        if path.hangs:
            if action.within_ms <= hung_ms < action.within_ms + RETRY_MS:
                daemon.run_in_daemon(lambda: finish(Outcome(Result.FAILED, f"no answer within {action.within_ms / 1000:g} s")))
            world.heap.after(RETRY_MS, partial(self._write_beat, daemon, boot, action, place, finish, hung_ms + RETRY_MS))
            return
        if cell is not None and not path.cut:
            if path.tears:
                self.content.write_torn_cell(place, machine.id)
            else:
                world.heap.after(path.late_ms, partial(self.content.write_cell, place, cell, action.mail))
        if path.cut or (cell is not None and (path.tears or path.late_ms)):
            daemon.run_in_daemon(lambda: finish(FAILED))
            return
        if self.places.get(machine.id) == (place, None) and cell is not None:
            self.places[machine.id] = place, daemon
        world.heap.after(world.chance.draw_between(*READ_MS), partial(self._read_disk_and_finish, daemon, finish))

    def _read_disk_and_finish(self, daemon: Daemon, finish: Finish) -> None:
        outcome = Outcome(Result.DONE, disk=self.content.read())
        daemon.run_in_daemon(lambda: finish(outcome))
