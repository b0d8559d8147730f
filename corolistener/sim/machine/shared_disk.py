"""The heartbeat disk that all machines share, and each machine's path to it."""

from dataclasses import dataclass, field

from corolistener.core.model.disk import Cell, Mail, Reading
from corolistener.ids import NodeId

RING = 4
"""The number of places in a slot. A writer takes the next one after a write that has failed, and in a new process."""


@dataclass(slots=True)
class Path:
    """One machine's path to the disk.

    - `cut`: every call fails. `hangs`: no call returns.
    - `slow_ms`: the time that each beat takes in addition.
    - `tears`: every write fails, and leaves a torn cell.
    - `late_ms`: every write fails, and lands after this time.
    """

    cut: bool = False
    hangs: bool = False
    slow_ms: int = 0
    tears: bool = False
    late_ms: int = 0


@dataclass(slots=True)
class SharedDisk:
    """The content of the disk.

    - `slots`: the cells of each node by their place in the slot; None is a torn cell.
    - `landed`: all cells that have ever landed, in order.
    """

    slots: dict[NodeId, dict[int, Cell | None]] = field(default_factory=dict)
    mail: dict[NodeId, Mail] = field(default_factory=dict)
    landed: list[Cell] = field(default_factory=list)

    def write_cell(self, place: int, cell: Cell, mail: tuple[Mail, ...] = ()) -> None:
        self._overwrite_place(place, cell.node, cell)
        self.mail.update({each.node: each for each in mail})
        self.landed.append(cell)

    def write_torn_cell(self, place: int, node: NodeId) -> None:
        self._overwrite_place(place, node, None)

    def _overwrite_place(self, place: int, node: NodeId, cell: Cell | None) -> None:
        """Overwrite one place. A record has several copies, so neither a torn nor a late write hides the newest one."""
        slot = self.slots.setdefault(node, {})
        newest = self.newest_cell(node)
        hides = newest is not None and slot.get(place % RING) is newest and (cell is None or cell.rank < newest.rank)
        slot[(place + hides) % RING] = cell

    def newest_cell(self, node: NodeId) -> Cell | None:
        """Return the intact cell of the node with the highest rank."""
        return max(filter(None, self.slots.get(node, {}).values()), key=lambda cell: cell.rank, default=None)

    def next_place(self, node: NodeId, place: int) -> int:
        """Return the place after `place` that does not hold the node's newest cell."""
        newest = self.newest_cell(node)
        return place + 1 + (newest is not None and self.slots[node].get((place + 1) % RING) is newest)

    def read(self) -> Reading:
        found = {node: self.newest_cell(node) for node in sorted(self.slots)}
        return Reading(
            tuple(filter(None, found.values())),
            tuple(node for node, cell in found.items() if cell is None),
            tuple(mail for _, mail in sorted(self.mail.items()) if mail.token),
        )
