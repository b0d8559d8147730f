"""Locks the state directory for one daemon. Two daemons would overwrite each other's ledger."""

import contextlib
import fcntl
import os
import time
from collections.abc import Iterator
from pathlib import Path

from corolistener.errors import EffectError
from corolistener.host import files

TRIES = 20
AGAIN_S = 0.05
"""Number and interval of lock attempts. Retries are needed because a killed daemon's child process holds the lock until
exec."""


@contextlib.contextmanager
def hold_directory_lock(directory: str) -> Iterator[None]:
    """Hold a lock on the state directory. Blocks. Raises EffectError if another daemon holds the lock.

    The directory itself is locked, because a lock file could not be created on a full or read-only disk.
    """
    with contextlib.ExitStack() as stack:
        with contextlib.suppress(OSError):  # continue without a lock if the file system does not support locks
            _lock_with_retries(
                stack.enter_context(files.open_descriptor(Path(directory), os.O_RDONLY | os.O_DIRECTORY)), directory
            )
        yield


def is_held_by_a_daemon(directory: str) -> bool:
    """Return whether a daemon holds the lock, even one that hangs. Blocks."""
    try:
        with hold_directory_lock(directory):
            return False
    except EffectError:
        return True


def _lock_with_retries(descriptor: int, directory: str) -> None:
    for _ in range(TRIES):
        with contextlib.suppress(BlockingIOError):
            fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
            return
        time.sleep(AGAIN_S)
    raise EffectError(f"state directory {directory}", "another daemon uses it: stop that one, or change [paths] state")
