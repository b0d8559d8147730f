"""The state file: a header, one slot for each host, and a heartbeat disk if it fits.

Only `ha_set_pool_state` writes the header, and only a host writes its slot. So no late write of a daemon can undo INVALID.

It is a block device or a regular file, used with O_DIRECT in cells of 4096 bytes with checksums. With N hosts:

| cell | content |
|---|---|
| 0 | the text "corolistener xapi state file, format 1", the generation, the pool state and the hosts |
| 1 to N | the slot of each host: a sequence number, `excluded`, `formed`, `master` as a hint, and whom the host sees |
| N + 1 to 6N + 5 | a heartbeat disk with N slots. Cell 0 notes if it does not fit |

INIT counts as ACTIVE once a slot says `formed`. xapi's 260 KiB on file storage hold 64 hosts, but a heartbeat disk only for 9.
"""

import time
from dataclasses import dataclass, replace

import msgspec

from corolistener.core.model.config import Cluster
from corolistener.core.model.xapi import ExitCode, HostSlot, Pool, PoolState, StateFile
from corolistener.effects.disk import slots
from corolistener.effects.disk.layout import MAGIC, Layout, Table, decode_cell, encode_cell
from corolistener.effects.xapi.xhad_conf import XapiError
from corolistener.errors import EffectError
from corolistener.host.rawdevice import EMPTY, Image, RawDevice
from corolistener.host.rawworker import CELL
from corolistener.wire.codec import Codec
from corolistener.wire.names import NAMES

TITLE = "corolistener xapi state file, format 1"


@dataclass(frozen=True, slots=True)
class Header:
    """The first cell. `diskless`: no heartbeat disk follows. Hosts may see different sizes, so only this flag says so."""

    title: str
    generation: str
    state: PoolState
    hosts: tuple[str, ...]
    diskless: bool = False


@dataclass(frozen=True, slots=True)
class Entry:
    """The cell of a slot. The generation makes a late write of an earlier one void."""

    generation: str
    host: str
    slot: HostSlot


HEADERS = Codec(Header, msgspec.json, {Header: "title generation state hosts diskless?"})
ENTRIES = Codec(Entry, msgspec.json, {**NAMES, Entry: "generation host slot"})


def open_device(pool: Pool, limit_s: float | None, lock: str) -> RawDevice:
    """Return the device of the state file."""
    return RawDevice(pool.state_file, "shared", limit_s, lock)


def first_heartbeat_cell(pool: Pool) -> int:
    """Return the first cell of the heartbeat disk."""
    return 1 + len(pool.hosts)


def _encode_header_write(pool: Pool, state: PoolState, diskless: bool) -> tuple[int, bytes]:
    header = Header(TITLE, pool.generation, state, tuple(uuid for _, uuid in pool.hosts), diskless)
    return 0, encode_cell(HEADERS, header, time.time())


def _decode_state_file(image: Image, pool: Pool) -> StateFile:
    header = decode_cell(HEADERS, image.sealed_cell(0))
    if header is None or header.title != TITLE:
        return StateFile()
    if header.generation != pool.generation:
        return StateFile(header.state, header.generation)
    found = []
    for index, (node, uuid) in enumerate(pool.hosts, 1):
        entry = decode_cell(ENTRIES, image.sealed_cell(index))
        if entry is not None and (entry.generation, entry.host) == (pool.generation, uuid):
            found.append(replace(entry.slot, node=node))
    formed = header.state is PoolState.INIT and any(each.formed for each in found)
    return StateFile(PoolState.ACTIVE if formed else header.state, header.generation, tuple(found), header.diskless)


async def read_and_update_slot(device: RawDevice, pool: Pool, slot: HostSlot | None = None) -> StateFile:
    """Read the file. If it is of this generation, write this host's slot, and read it again. Raises EffectError."""
    cells = [range(first_heartbeat_cell(pool))]
    found = _decode_state_file(await device.write_then_read(reads=cells, anew=True), pool)
    if slot is None or found.generation != pool.generation:
        return found
    index = 1 + [uuid for _, uuid in pool.hosts].index(pool.local)
    cell = encode_cell(ENTRIES, Entry(pool.generation, pool.local, slot), time.time())
    return _decode_state_file(await device.write_then_read([(index, cell)], cells), pool)


async def _read_and_require_generation(device: RawDevice, pool: Pool) -> StateFile:
    found = await read_and_update_slot(device, pool)
    if found.generation != pool.generation:
        why = f"has the generation {found.generation}" if found.generation else "is damaged, or was not made by this stack"
        raise XapiError(ExitCode.INVALID_STATE_FILE, f"{pool.state_file} {why}")
    return found


async def set_excluded(device: RawDevice, pool: Pool, excluded: bool | None) -> None:
    """Mark this host's slot in an ACTIVE file. With None, only check the file. Raises EffectError, XapiError."""
    found = await _read_and_require_generation(device, pool)
    if found.state is not PoolState.ACTIVE:
        raise XapiError(ExitCode.INVALID_POOL_STATE, f"{pool.state_file}: the pool state is not ACTIVE")
    if excluded is not None:
        me = next(node for node, uuid in pool.hosts if uuid == pool.local)
        await read_and_update_slot(device, pool, replace(found.slot_of(me), excluded=excluded, master=False))


async def set_pool_state(device: RawDevice, pool: Pool, state: PoolState) -> None:
    """Change the pool state. Raises EffectError, XapiError."""
    found = await _read_and_require_generation(device, pool)
    await device.write_then_read([_encode_header_write(pool, state, found.diskless)])


async def initialize(device: RawDevice, pool: Pool, cluster: Cluster) -> None:
    """Write a new file with the state INIT. The header is last, so an interrupted attempt leaves none. Raises EffectError."""
    layout = Layout(len(pool.hosts))
    first = first_heartbeat_cell(pool)
    size = (await device.write_then_read()).size
    if size < first:
        raise EffectError(device.path, f"it has {size * CELL // 1024} KiB, but this pool needs {first * CELL // 1024} KiB")
    diskless = size < first + layout.size
    cells = range(first if diskless else first + layout.size)
    image = await device.write_then_read(reads=[cells])
    image = await device.write_then_read([(index, EMPTY) for index in cells if image[index] != EMPTY], [cells])
    if diskless:
        await device.write_then_read([_encode_header_write(pool, PoolState.INIT, diskless=True)])
        return
    empty = Table(0, cluster.name)
    disk = slots.plan_table_writes(
        image, layout, empty, slots.table_for_nodelist(empty, layout, cluster, ""), cluster, time.time()
    )
    writes = [(first + index, cell) for index, cell in (*disk, (MAGIC, layout.header))]
    await device.write_then_read([*writes, _encode_header_write(pool, PoolState.INIT, diskless=False)])
