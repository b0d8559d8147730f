"""The state file in the size that xapi gives it on file storage."""

import asyncio
import contextlib
from dataclasses import replace

import pytest

from corolistener.core.model.xapi import HostSlot, Pool, PoolState
from corolistener.effects.disk.layout import Layout, parse_header
from corolistener.effects.xapi import state_file
from corolistener.errors import EffectError
from corolistener.host.rawdevice import CELL, RawDevice, seal_cell

from ..disk.test_heartbeat import nodelist

SIZE = 260 << 10


def uuid(number):
    return f"{number:08x}-0000-4000-8000-{number:012x}"


def pool_of(hosts, path):
    return Pool(uuid(0), tuple((node, uuid(node)) for node in range(1, hosts + 1)), uuid(1), str(path))


@pytest.fixture
def path(tmp_path):
    (tmp_path / "state").write_bytes(bytes(SIZE))
    return tmp_path / "state"


@pytest.fixture
def device(path):
    with contextlib.closing(RawDevice(str(path), "shared", 60)) as opened:
        yield opened


def initialized(device, hosts):
    pool = pool_of(hosts, device.path)
    asyncio.run(state_file.initialize(device, pool, nodelist(*pool.nodes)))
    return pool


@pytest.mark.parametrize("hosts", [1, 9, 10, 63, 64])
def test_260_kib_hold_every_slot_and_the_disk_if_it_fits(path, device, hosts):
    pool = initialized(device, hosts)
    slots = tuple(HostSlot(node, 1, True, hears=pool.nodes, reads=pool.nodes) for node in pool.nodes)
    for slot in slots:
        found = asyncio.run(state_file.read_and_update_slot(device, replace(pool, local=uuid(slot.node)), slot))
    assert (found.state, found.slots, found.diskless, path.stat().st_size) == (PoolState.ACTIVE, slots, hosts > 9, SIZE)
    assert parse_header(path.read_bytes()[(hosts + 1) * CELL :][:CELL]) == (None if found.diskless else Layout(hosts))


def test_a_host_that_sees_a_larger_file_finds_no_disk_either(path, device):
    pool = initialized(device, 10)
    path.write_bytes(path.read_bytes() + bytes(SIZE))
    asyncio.run(state_file.set_pool_state(device, pool, PoolState.ACTIVE))
    assert asyncio.run(state_file.read_and_update_slot(device, pool)).diskless


def test_the_header_of_release_0_2_0_means_that_there_is_a_disk(path, device):
    header = '{"title":"corolistener xapi state file, format 1","generation":"%s","state":"active","hosts":["%s"]}'
    path.write_bytes(seal_cell(b"1\0" + (header % (uuid(0), uuid(1))).encode()).ljust(SIZE, b"\0"))
    found = asyncio.run(state_file.read_and_update_slot(device, pool_of(1, path)))
    assert (found.state, found.diskless) == (PoolState.ACTIVE, False)


def test_a_write_behind_the_end_is_refused_also_after_the_file_has_shrunk(path, device):
    for cells in (65, 64):
        path.write_bytes(bytes(cells * CELL))
        asyncio.run(device.write_then_read([(cells - 1, seal_cell(b"last"))], anew=True))
        with pytest.raises(EffectError, match="it is smaller than"):
            asyncio.run(device.write_then_read([(cells, seal_cell(b"beyond"))]))
        assert path.stat().st_size == cells * CELL
        asyncio.run(device.write_then_read())
