"""A lock on a share, of the kind that QEMU takes, for a drill. A process of its own holds it, because the share may hang."""

import contextlib
import fcntl
import os
import select
import struct
import subprocess
import sys
import threading
import time
from collections.abc import Iterator
from typing import Self

from corolistener.host.programs import own_command_line
from corolistener.host.share_files import call_as_owner_if_denied
from corolistener.host.threads import start_thread

BUSY = "busy"
HELD = "held"
FAILED = "failed"
AGAIN_S = 0.2
WHOLE_FILE = struct.pack("hhqqi4x", fcntl.F_WRLCK, os.SEEK_SET, 0, 0, 0)


class ShareLock:
    """Keeps trying to lock the file of a node's drill. `held_at` is the time.monotonic() of the success. Raises OSError."""

    def __init__(self, directory: str, node: int) -> None:
        self.directory = directory
        self.path = _lock_file_path(directory, node)
        self.state = ""
        self.held_at: float | None = None
        self._answered = threading.Event()
        words = [*own_command_line(None), "hold-lock", directory, str(node)]
        self._process = subprocess.Popen(
            words, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True, start_new_session=True
        )
        start_thread(self._follow_process_output)

    def _follow_process_output(self) -> None:
        with self._process as process:
            for line in process.stdout or ():
                if line.strip() == HELD:
                    self.held_at = time.monotonic()
                self.state = line.strip()
                self._answered.set()
        self.state = FAILED
        self._answered.set()

    def wait_for_first_state(self) -> str:
        """Wait for the first attempt, and return the state."""
        self._answered.wait()
        return self.state

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        assert self._process.stdin is not None
        self._process.stdin.close()


def _lock_file_path(directory: str, node: int) -> str:
    return os.path.join(directory, f".corolistener-drill-{node}")


def acquire_and_hold(directory: str, node: int) -> Iterator[str]:
    """Take the lock as soon as it is free, and yield each state. Remove the file when standard input ends. Raises OSError."""
    path = _lock_file_path(directory, node)
    try:
        while not call_as_owner_if_denied(path, lambda: _try_lock(path)):
            yield BUSY
            if select.select([sys.stdin], [], [], AGAIN_S)[0]:
                return
        yield HELD
        sys.stdin.read()
    finally:
        with contextlib.suppress(OSError):
            call_as_owner_if_denied(path, lambda: os.unlink(path))


def _try_lock(path: str) -> bool:
    descriptor = os.open(path, os.O_RDWR | os.O_CREAT | os.O_NOFOLLOW, 0o600)
    try:
        fcntl.fcntl(descriptor, fcntl.F_OFD_SETLK, WHOLE_FILE)
    except (BlockingIOError, PermissionError):
        os.close(descriptor)
        return False
    return True
