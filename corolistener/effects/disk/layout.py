"""The position and the content of each cell of the heartbeat disk.

A write that has failed can land at any later time, and a write can be torn. So a node's record, and the table of slots, have
COPIES cells. The writer updates them one after the other and stops at the first failure. Readers take the newest intact copy.
So one failure endangers one cell, and a late or torn write there hides nothing that was written completely.

Cells have 4096 bytes, and are padded with NUL. With N slots:

| cell | content |
|---|---|
| 0 | the text "corolistener heartbeat disk, format 1, 64 slots" |
| 1 | the number of nodes, decimal |
| 2 + 2i | slot i: the node's name, or its address; empty if the slot is free |
| 3 + 2i | slot i: the node's record |
| 2 + 2N + i | slot i: mail, in which the master asks a lost node to give up its VMs |
| 2 + 3N to 4 + 3N | three copies of the table: the owner, the node id of each slot, and a file's inode number |
| 5 + 3N + 2i and the next | slot i: two more copies of the record |

A record, a mail and the table each consist of the time in seconds since 1970, a JSON object and a CRC-32, separated by NUL.
Times, names and the number of nodes are only for people. Readers ignore keys that they do not know. Only three late writes, one
to each copy and between two beats, could hide a record.
"""

import re
from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from functools import lru_cache
from typing import TypeVar

import msgspec

from corolistener.core.model.disk import Cell, Mail
from corolistener.errors import EffectError
from corolistener.host.rawdevice import Cells, Image, pad_to_cell, seal_cell, unseal_cell
from corolistener.ids import NodeId
from corolistener.wire.codec import Codec
from corolistener.wire.names import NAMES

T = TypeVar("T")
COPIES = 3
SLOTS = 64
SLOTS_MOST = 255
"""The usual and the highest number of slots. The table of slots must fit into one cell."""
FREE = NodeId(0)
MAGIC = 0
COUNT = 1
"""The indexes of the first two cells."""
TITLE = b"corolistener heartbeat disk"
HEADER = re.compile(re.escape(TITLE) + rb", format 1, ([1-9][0-9]{0,2}) slots\0+")


@dataclass(frozen=True, slots=True)
class Table:
    """Which cluster owns the disk, and which node has each slot. Of several copies, the highest `version` counts.

    - `name`: the name of the cluster, which many clusters share.
    - `cluster`: the owner of its ledger (`Ledger.cluster`); '' until the master has written a final one.
    - `addresses`: the ring addresses of its first nodes. With the name, they identify the cluster while `cluster` is ''.
    - `nodes`: the node of each slot, or FREE, up to the last slot in use.
    - `inode`: the number of the file that was formatted, or 0. A copy of the file has another number.
    """

    version: int
    name: str
    cluster: str = ""
    addresses: tuple[str, ...] = ()
    nodes: tuple[NodeId, ...] = ()
    inode: int = 0

    def used_slots(self) -> Iterator[tuple[int, NodeId]]:
        """Yield (slot, node) for each slot in use."""
        return ((slot, node) for slot, node in enumerate(self.nodes) if node != FREE)


CELLS = Codec(Cell, msgspec.json, NAMES)
MAILS = Codec(Mail, msgspec.json, NAMES)
TABLES = Codec(Table, msgspec.json, {Table: "version name cluster addresses nodes inode"})


@dataclass(frozen=True, slots=True)
class Layout:
    """The indexes of the cells of a disk with this number of slots."""

    slots: int

    @property
    def header(self) -> bytes:
        """The content of the cell MAGIC."""
        return pad_to_cell(b"%s, format 1, %d slots" % (TITLE, self.slots))

    def name_cell(self, slot: int) -> int:
        return 2 + 2 * slot

    def mail_cell(self, slot: int) -> int:
        return 2 + 2 * self.slots + slot

    @property
    def table(self) -> range:
        return range(self.mail_cell(self.slots), self.mail_cell(self.slots) + COPIES)

    def record_cells(self, slot: int) -> tuple[int, int, int]:
        """Return the copies of a slot's record. The first is next to the slot's name."""
        second = 2 + 3 * self.slots + COPIES + 2 * slot
        return 3 + 2 * slot, second, second + 1

    @property
    def size(self) -> int:
        """The number of all cells."""
        return self.record_cells(self.slots)[1]

    def cell_ranges(self, slots: int) -> list[range]:
        """Return the cells of the first `slots` slots, with the cell COUNT."""
        return [
            range(COUNT, self.name_cell(slots)),
            range(self.mail_cell(0), self.mail_cell(slots)),
            range(self.table.stop, self.record_cells(slots)[1]),
        ]


def encode_cell(codec: Codec[T], value: T, now_s: float) -> bytes:
    """Return the cell for a record: the time for people, and the record as JSON. Raises ValueError if it does not fit."""
    return seal_cell(b"%d\0%s" % (now_s, codec.encode(value)))


def decode_cell(codec: Codec[T], cell: bytes) -> T | None:
    """Return the record in a cell; None if the cell is empty, damaged, or holds something else."""
    payload = unseal_cell(cell) if cell else None
    try:
        return None if payload is None else codec.decode(payload.partition(b"\0")[2])
    except (ValueError, RecursionError):
        return None


@lru_cache(maxsize=1)
def parse_header(header: bytes) -> Layout | None:
    """Return the layout that the cell MAGIC describes, or None."""
    found = HEADER.fullmatch(header)
    return Layout(int(found[1])) if found and int(found[1]) <= SLOTS_MOST else None


@lru_cache(maxsize=1)
def _newest_intact_table(copies: tuple[bytes, ...]) -> Table | None:
    intact = filter(None, (decode_cell(TABLES, each) for each in copies))
    return max(intact, key=lambda table: (table.version, table.cluster, table.nodes), default=None)


async def read_layout_and_table(device: Cells, expected: Layout | None = None) -> tuple[Layout, Image]:
    """Read the header and the table. The layout that was found before saves one call. Raises EffectError."""
    image = await device.write_then_read(reads=[range(MAGIC + 1), *([expected.table] if expected else [])], anew=True)
    layout = parse_header(image[MAGIC])
    if layout is None:
        if image[MAGIC].startswith(TITLE):
            raise EffectError(device.path, "its header is damaged, or is from a later version of corolistener")
        raise EffectError(device.path, "it is not a heartbeat disk: check the path, or run `corolistener disk format DEVICE`")
    return layout, image if layout == expected else await device.write_then_read(reads=[layout.table])


def decode_slot_table(image: Image, layout: Layout, path: str) -> Table:
    """Return the newest table of slots. Raises EffectError."""
    table = _newest_intact_table(tuple(map(image.sealed_cell, layout.table)))
    if table is None or len(table.nodes) > layout.slots:
        raise EffectError(path, "its table of slots is damaged: `corolistener disk format DEVICE --force` makes a new one")
    if image.inode and table.inode not in (0, image.inode):  # on a copy, each half could win the arbiter's vote
        mend = "mount the share, or make this file the heartbeat disk with `corolistener disk format DEVICE --force`"
        raise EffectError(path, f"it is a copy of the heartbeat disk, or was restored: {mend}")
    return table


def newest_record(copies: Iterable[bytes], node: NodeId, table: Table) -> tuple[Cell | None, int]:
    """Return a node's newest record, and the number of copies that are damaged or foreign. `copies`: from `Image.sealed_cell`.

    If most copies are damaged, the last one may be a late write, so there is no record.
    """
    found: Cell | None = None
    damaged = 0
    before = b""
    intact = True
    for copy in copies:
        if copy != before:  # usually all copies are equal
            cell = decode_cell(CELLS, copy)
            before = copy
            if cell is None or cell.node != node or (table.cluster and cell.cluster not in ("", table.cluster)):
                intact = not copy
            else:
                intact = True
                found = cell if found is None or _is_newer_record(cell, found) else found
        damaged += not intact
    return found if damaged <= COPIES // 2 else None, damaged


def _is_newer_record(cell: Cell, earlier: Cell) -> bool:
    """Return whether `cell` is newer than the record in an earlier copy.

    Two processes have the same life if the first has never completed a write. Its late writes are all in the first copy.
    """
    return cell.rank > earlier.rank or (cell.life == earlier.life and cell.incarnation != earlier.incarnation)
