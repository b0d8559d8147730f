"""A test that is marked `alone` waits until the tests of all other workers have ended, and none begins beside it."""

import fcntl
from pathlib import Path

import pytest


@pytest.hookimpl(wrapper=True)
def pytest_runtest_protocol(item):
    if not hasattr(item.config, "workerinput"):
        return (yield)
    shared = Path(item.config.option.basetemp).parent
    with (shared / "machine.lock").open("w") as machine:
        with (shared / "queue.lock").open("w") as queue:
            fcntl.flock(queue, fcntl.LOCK_EX)  # flock has no order: shared locks would pass an exclusive one that waits
            fcntl.flock(machine, fcntl.LOCK_EX if item.get_closest_marker("alone") else fcntl.LOCK_SH)
        return (yield)
