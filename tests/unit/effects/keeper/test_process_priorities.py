"""Keeper and holder run above the daemon, so that a daemon that restarts delays no feed."""

import os
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from corolistener.daemon.process.holder import Holder
from corolistener.effects.fencing import holder_program
from corolistener.effects.keeper import files
from corolistener.effects.service.held import Call
from corolistener.host import realtime
from unit.daemon.test_let_go import claimed, held

from .test_process import events, here, keeper, keepers, unit, until

__all__ = ["events", "here", "keeper"]
ABOVE_DAEMON = realtime.PRIORITY + 1


@pytest.fixture(autouse=True)
def permitted() -> None:
    if subprocess.run(["chrt", "--rr", str(ABOVE_DAEMON), "true"], check=False).returncode:
        pytest.skip("real-time priority is not permitted here")


def priorities(pid: int) -> set[int]:
    return {os.sched_getparam(int(thread)).sched_priority for thread in os.listdir(f"/proc/{pid}/task")}


@pytest.fixture
def supervised(here: Path) -> Iterator[int]:
    """Return the pid of systemd's keeper. It finds held.json, so it begins with the priority of a restart."""
    kill = Call(("/bin/sh", "-c", f"chrt -p $$ >{here}/../priority"), {}, "")
    claimed(here, held(here, kills=(kill,)))
    with unit(here) as running:
        try:
            until(lambda: files.is_keeper_alive(str(here), files.SUPERVISED))
            yield running.pid
        finally:
            running.kill()


@pytest.fixture
def device(here: Path) -> Iterator[int]:
    with here.with_name("device").open("w") as file:
        Holder(str(here)).hold_descriptor(file.fileno())
        os.close(Holder(str(here)).fetch_descriptor())  # the holder has started
        yield file.fileno()
        Holder(str(here)).stop()


def holder_of(device: int) -> int:
    link = f"fd/{device}"
    found = subprocess.run(["pgrep", "-x", holder_program.NAME], capture_output=True, text=True, check=True).stdout.split()
    return max(int(pid) for pid in found if os.path.realpath(f"/proc/{pid}/{link}") == os.path.realpath(f"/proc/self/{link}"))


def test_all_threads_of_the_daemons_keeper_are_above_the_daemon(here, keeper) -> None:
    assert priorities(*keepers(here)) == {ABOVE_DAEMON}


def test_so_are_those_of_systemds_keeper_but_not_its_hooks(here, supervised) -> None:
    assert priorities(supervised) == {ABOVE_DAEMON}
    files.write_number(str(here), files.DEADLINE, files.now_ms())
    until(lambda: files.read_number(str(here), files.REPORT))
    assert int(here.with_name("priority").read_text().splitlines()[1].split()[-1]) == realtime.PRIORITY


def test_the_holder_is_above_the_daemon(device) -> None:
    assert priorities(holder_of(device)) == {ABOVE_DAEMON}
