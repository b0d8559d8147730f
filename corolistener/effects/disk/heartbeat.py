"""Carries out the beats of the daemon on the heartbeat disk. The master also keeps the slots in line with the nodelist.

A daemon reads the disk's owner before every write, because the path may lead to another disk at any time. A new node writes
only after it has received the ledger.

On a share, the daemons take no lock, and open the file only with O_DIRECT, for which Linux declines a delegation. So a dead
node stalls no other.
"""

import time
from collections.abc import Callable

from corolistener.core.model.config import Cluster
from corolistener.core.model.disk import Cell, Reading
from corolistener.core.protocol.actions import BeatDisk
from corolistener.core.protocol.events import Outcome, Result
from corolistener.effects.disk import slots
from corolistener.effects.disk.layout import (
    CELLS,
    MAILS,
    Layout,
    Table,
    decode_cell,
    decode_slot_table,
    encode_cell,
    newest_record,
    read_layout_and_table,
)
from corolistener.errors import EffectError
from corolistener.host.rawdevice import Cells, Image, RawDevice

TIDY_BEATS = 60
"""After this number of beats, the master compares the names and the copies of the table, even if nothing has changed."""


class Heartbeat:
    """The effect of the lane `disk`.

    - `cluster`: returns this node's corosync.conf.
    - `master`: returns whether this node acts as master.
    """

    def __init__(self, path: str | RawDevice, run: str, cluster: Callable[[], Cluster], master: Callable[[], bool]) -> None:
        self._device = RawDevice(path, "write", None, f"{run}/disk.daemon") if isinstance(path, str) else path
        self.path = self._device.path
        """The name of the disk. A change takes effect with the next beat."""
        self._cluster = cluster
        self._master = master
        self._layout: Layout | None = None
        self._tidy: tuple[Table, Cluster, str] | None = None
        self._beats = 0

    async def perform(self, action: BeatDisk, bypass: Cells | None = None) -> Outcome:
        """Write the cell and the mail, and read all slots. Raises EffectError.

        The owner of the disk is read before every write, because the path can lead to another disk at any time.
        `bypass` is another way to the same disk, for the time of an isolation.
        """
        if self._device.path != self.path:
            self._device.close()
            self._device.path = self.path
        device = bypass or self._device
        device.limit_s = action.within_ms / 1000 or None
        layout, image = await read_layout_and_table(device, self._layout)
        self._layout = layout
        cell = action.cell
        table = decode_slot_table(image, layout, self._device.path)
        if why := slots.why_disk_is_foreign(table, self._cluster(), cell.cluster if cell is not None else ""):
            raise EffectError(self._device.path, why)
        writes = []
        if cell is not None:
            if table.cluster and not cell.cluster:
                raise EffectError(self._device.path, "this node has no ledger yet, so it cannot tell whose disk this is")
            table = await self._update_slot_table(device, layout, table, cell.cluster)
            writes = self._record_and_mail_writes(layout, table, cell, action)
        image = await device.write_then_read(writes, layout.cell_ranges(len(table.nodes)))
        return Outcome(Result.DONE, disk=decode_slots(image, layout, table))

    def close(self) -> None:
        """Stop using the disk. This does not wait for it."""
        self._device.close()

    async def _update_slot_table(self, device: Cells, layout: Layout, table: Table, owner: str) -> Table:
        """Return the table. The master first claims a new disk, and follows the changes of the nodelist."""
        cluster = self._cluster()
        self._beats = self._beats + 1
        if self._tidy == (table, cluster, owner) and self._beats % TIDY_BEATS:
            return table
        wanted = slots.table_for_nodelist(table, layout, cluster, owner)
        if self._master():
            image = await device.write_then_read(reads=layout.cell_ranges(max(len(table.nodes), len(wanted.nodes))))
            await device.write_then_read(slots.plan_table_writes(image, layout, table, wanted, cluster, time.time()))
            table = wanted
        self._tidy = (table, cluster, owner) if table is wanted else None
        return table

    def _record_and_mail_writes(self, layout: Layout, table: Table, cell: Cell, action: BeatDisk) -> list[tuple[int, bytes]]:
        if cell.node not in table.nodes:
            full = len(list(table.used_slots())) == layout.slots
            why = f"all {layout.slots} are in use" if full else "the master gives it one when it reaches the disk"
            raise EffectError(self._device.path, f"this node has no slot: {why}")
        now_s = time.time()
        slot = table.nodes.index
        record = encode_cell(CELLS, cell, now_s)
        mail = [
            (layout.mail_cell(slot(each.node)), encode_cell(MAILS, each, now_s))
            for each in action.mail
            if each.node in table.nodes
        ]
        return [*((index, record) for index in layout.record_cells(slot(cell.node))), *mail]


def decode_slots(image: Image, layout: Layout, table: Table) -> Reading:
    """Return what the slots contain."""
    cells = []
    unreadable = []
    mail = []
    for slot, node in sorted(table.used_slots(), key=lambda each: each[1]):
        cell, damaged = newest_record(map(image.sealed_cell, layout.record_cells(slot)), node, table)
        if cell is not None:
            cells.append(cell)
        elif damaged:
            unreadable.append(node)
        request = decode_cell(MAILS, image.sealed_cell(layout.mail_cell(slot)))
        if request is not None and request.token and request.node == node:
            mail.append(request)
    return Reading(tuple(cells), tuple(unreadable), tuple(mail), image.file)
