"""Reads the heartbeat disk for operators. It needs no daemon, and writes nothing."""

import asyncio
import contextlib
import os
import time
from collections.abc import Iterator
from typing import NamedTuple

from corolistener.core.model.disk import Cell, Mail
from corolistener.effects.disk.layout import (
    COUNT,
    MAGIC,
    MAILS,
    Layout,
    Table,
    decode_cell,
    decode_slot_table,
    newest_record,
    read_layout_and_table,
)
from corolistener.host.rawdevice import EMPTY, Image, RawDevice, unseal_cell
from corolistener.ids import NodeId

LOOKS = 12
"""How often `watch_heartbeats` reads the disk, at most."""


class Slot(NamedTuple):
    """One slot in use. `cell` is the newest record, `damaged` the number of bad copies, and `time` the record's wall clock."""

    number: int
    node: NodeId
    name: str
    cell: Cell | None
    damaged: int
    time: int | None
    mail: Mail | None


class Survey(NamedTuple):
    """What one pass over the disk has found."""

    layout: Layout
    table: Table
    slots: list[Slot]


class Dumped(NamedTuple):
    """A cell that is not empty. `intact` is None for a cell without a checksum."""

    number: int
    purpose: str
    intact: bool | None
    text: str


def open_for_reading(path: str, run: str, limit_s: float) -> contextlib.closing[RawDevice]:
    """Provide the device for reading. The run directory bounds the workers that repeated commands leave behind."""
    return contextlib.closing(RawDevice(path, "read", limit_s, f"{run}/disk.command" if os.access(run, os.W_OK) else ""))


def read_slots(device: RawDevice) -> Survey:
    """Read all slots in use. Raises EffectError."""
    layout, image = _read_whole_disk(device)
    table = decode_slot_table(image, layout, device.path)
    return Survey(layout, table, [_decode_slot(image, layout, table, number, node) for number, node in table.used_slots()])


def watch_heartbeats(device: RawDevice, limit_s: float) -> tuple[Survey, set[NodeId]]:
    """Read until the heartbeat of every node has moved, but at most for `limit_s`. Also return the nodes that have moved."""
    last = read_slots(device)
    first = {slot.node: slot.cell for slot in last.slots}
    moved = set[NodeId]()
    for _ in range(LOOKS):
        time.sleep(limit_s / LOOKS)
        last = read_slots(device)
        for slot in last.slots:
            before = first.get(slot.node)
            if slot.cell is not None and (before is None or slot.cell.rank > before.rank):
                moved.add(slot.node)
        if all(slot.node in moved for slot in last.slots):
            break
    return last, moved


def dump_cells(device: RawDevice) -> Iterator[Dumped]:
    """Yield the cells that are not empty, even if the table of slots is damaged. Raises EffectError."""
    layout, image = _read_whole_disk(device)
    plain = {MAGIC: "magic", COUNT: "number of nodes"} | {layout.name_cell(n): f"slot {n}: name" for n in range(layout.slots)}
    sealed = {index: f"table, copy {copy}" for copy, index in enumerate(layout.table, 1)}
    for slot in range(layout.slots):
        sealed |= {index: f"slot {slot}: record, copy {copy}" for copy, index in enumerate(layout.record_cells(slot), 1)}
        sealed[layout.mail_cell(slot)] = f"slot {slot}: mail"
    for index, purpose in sorted((plain | sealed).items()):
        if (cell := image[index]) != EMPTY:
            yield Dumped(index, purpose, unseal_cell(cell) is not None if index in sealed else None, _printable_text(cell))


def _read_whole_disk(device: RawDevice) -> tuple[Layout, Image]:
    layout, _ = asyncio.run(read_layout_and_table(device))
    return layout, asyncio.run(device.write_then_read(reads=[range(layout.size)]))


def _decode_slot(image: Image, layout: Layout, table: Table, number: int, node: NodeId) -> Slot:
    copies = [image.sealed_cell(index) for index in layout.record_cells(number)]
    cell, damaged = newest_record(copies, node, table)
    stamps = (copy.partition(b"\0")[0] for copy in copies if cell is not None and newest_record([copy], node, table)[0] == cell)
    stamp = next((int(each) for each in stamps if each.isdigit() and len(each) < 12), None)
    mail = decode_cell(MAILS, image[layout.mail_cell(number)])
    return Slot(
        number,
        node,
        _printable_text(image[layout.name_cell(number)]),
        cell,
        damaged,
        stamp,
        mail if mail and mail.token else None,
    )


def _printable_text(cell: bytes) -> str:
    return cell.rstrip(b"\0").replace(b"\0", b" ").decode("ascii", "backslashreplace")
