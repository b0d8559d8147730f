"""Machines for the steps of a mirror."""

import asyncio
import os
from types import SimpleNamespace

import pytest

from corolistener.core.model import mirrors
from corolistener.effects.mirror import (
    effect,
    group,
    helper,
    names,
    network,
    resident,
    run_files,
    tools,
    udev,
    volumes,
    watch,
)
from corolistener.host import drbd_kernel, files
from unit.effects.mirror.machine import DATA, Machine


@pytest.fixture
def places(tmp_path, monkeypatch):
    """Move all files of the effect into one directory."""
    (tmp_path / "version").write_text("8.4.11\n")
    monkeypatch.setattr(names, "STATE", tmp_path)
    monkeypatch.setattr(names, "RUN", tmp_path)
    monkeypatch.setattr(mirrors, "DIRECTORY", str(tmp_path / "links"))
    monkeypatch.setattr(run_files, "DIRECTORY", str(tmp_path / "links"))
    monkeypatch.setattr(udev, "RULES", tmp_path)
    monkeypatch.setattr(udev, "CONTROL", tmp_path / "no-udev")
    monkeypatch.setattr(watch, "MODULE", tmp_path)
    monkeypatch.setattr(drbd_kernel, "MODULE_VERSION", tmp_path / "version")
    monkeypatch.setattr(helper, "PARAMETER", tmp_path / "parameter")
    return tmp_path


@pytest.fixture
def empty(places, monkeypatch):
    """A machine without a mirror."""
    with asyncio.Runner() as runner:
        machine = Machine(places, runner)
        monkeypatch.setattr(tools.Tools, "run", machine.run)
        monkeypatch.setattr(watch.Watch, "watch_drbd_events", lambda _: asyncio.sleep(0))
        monkeypatch.setattr(watch, "SPACING_S", 0)
        monkeypatch.setattr(effect, "STUCK_S", 3600)
        monkeypatch.setattr(resident, "install", lambda _: None)
        monkeypatch.setattr(network, "slots_with_busy_port", lambda: machine.busy_slots)
        monkeypatch.setattr(group, "_read_sector_sizes", lambda _: machine.sectors)
        monkeypatch.setattr(group, "SIZE_UNIT", 1 << 10)
        monkeypatch.setattr(group, "BYTES_PER_BITMAP_BYTE", 32)
        monkeypatch.setattr(volumes, "CHUNK", 24 << 10)
        monkeypatch.setattr(volumes, "Path", lambda _, name: places / "dev" / name)
        monkeypatch.setattr(volumes, "fcntl", machine.lvm)
        monkeypatch.setattr(
            volumes, "files", SimpleNamespace(add_path_to_errors=files.add_path_to_errors, open_descriptor=machine.lvm.opened)
        )
        monkeypatch.setattr(volumes, "os", SimpleNamespace(**vars(os) | {"fsync": machine.lvm.fsync}))
        runner.run(machine.start())
        yield machine
        runner.run(machine.effect.close())
    assert not machine.bugs


@pytest.fixture
def machine(empty):
    """A machine with a current copy of `web`, which is secondary and not connected."""
    empty.do("make attach")
    empty.drbd.disk = "UpToDate"
    empty.lvm.write(DATA)
    return empty
