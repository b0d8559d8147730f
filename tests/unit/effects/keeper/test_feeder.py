"""The keeper borrows the descriptor from a real holder. A pipe shows the writes, and when its last writer is closed."""

import os
import signal
import subprocess
import sys
from collections.abc import Iterator
from functools import partial
from pathlib import Path

import pytest

from corolistener.daemon.process.holder import Holder
from corolistener.effects.keeper import feeder, files, hold_files

HANGS = """
import os, signal, sys
from corolistener.effects.keeper import feeder
feeder.feed_watchdog(sys.argv[1], lambda: os.kill(os.getpid(), signal.SIGSTOP) or True)
"""


@pytest.fixture
def run(tmp_path: Path) -> str:
    hold_files.make_folder(str(tmp_path))
    return str(tmp_path)


@pytest.fixture
def device(run: str) -> Iterator[int]:
    reading, writing = os.pipe()
    Holder(run).hold_descriptor(writing)
    os.close(writing)
    os.close(Holder(run).fetch_descriptor())  # the holder has started
    yield reading
    Holder(run).stop()
    os.close(reading)


def test_it_feeds_only_when_allowed_and_armed_and_keeps_no_copy(run: str, device: int) -> None:
    assert not feeder.feed_watchdog(run, lambda: False)
    assert files.read_number(run, hold_files.FED) is None
    assert feeder.feed_watchdog(run, lambda: True)
    assert files.read_number(run, hold_files.FED)
    Holder(run).stop()
    assert not feeder.feed_watchdog(run, lambda: True)
    assert [os.read(device, 9), os.read(device, 9)] == [b"\0", b""]


def test_a_keeper_that_hangs_with_the_descriptor_is_killed_before_a_disarm(run: str, device: int) -> None:
    with subprocess.Popen([sys.executable, "-c", HANGS, run]) as keeper:
        try:
            assert os.WIFSTOPPED(os.waitpid(keeper.pid, os.WUNTRACED)[1])
            Holder(run).stop()
            assert keeper.wait(60) == -signal.SIGKILL
        finally:
            keeper.kill()
    assert os.read(device, 9) == b""


def test_late_feeds_are_dropped_and_the_first_of_a_series_is_logged(run: str, device: int, capfd) -> None:
    feeding = feeder.Feeder(run)
    late = files.now_ms()
    early = late + 3_600_000
    for deadline in (late, late, early, late):
        feeding.request_feed(partial(feeder.require_before_deadline, deadline))
        feeding.serve_last_request()
    assert os.read(device, 9) == b"\0"
    assert capfd.readouterr().err.splitlines() == [f"keeper: cannot feed the watchdog: {feeder.TOO_LATE}"] * 2


def test_an_allowed_feed_restores_the_timer_of_a_bmc(run: str, device: int, monkeypatch) -> None:
    monkeypatch.setattr(feeder.watchdog_ioctls, "can_rearm_bmc", lambda descriptor: True)
    monkeypatch.setattr(feeder.watchdog_ioctls, "rearm_bmc", lambda descriptor: os.write(descriptor, b"R"))
    feeding = feeder.Feeder(run)
    for allowed in (lambda: False, lambda: True):
        feeding.request_feed(allowed)
        feeding.serve_last_request()
    assert os.read(device, 9).count(b"R") == 1
