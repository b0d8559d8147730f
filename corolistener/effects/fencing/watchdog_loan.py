"""The loan of the watchdog's descriptor, from the holder to the keeper. The keeper imports this module: keep it light.

A copy must not outlast a disarm: a write would arm ipmi_watchdog again, and the next open would fail with EBUSY. So the keeper
has a lock during each loan, and the daemon takes that lock before it ends the holder.
"""

import contextlib
import fcntl
import os
import signal
import socket
import struct
import time
from collections.abc import Iterator

from corolistener.effects.fencing.holder_program import GIVE, NAME

LOCK = "watchdog-loan"
ANSWER_S = 0.5
RETURN_S = 1.0
"""A keeper that has the descriptor for this time hangs."""
AGAIN_S = 0.005
FLOCK = struct.Struct("hhqqi4x")  # struct flock: type, whence, start, length, pid


def open_lock(run: str) -> int:
    """Return a descriptor for `lockf`. Raises OSError."""
    return os.open(f"{run}/{LOCK}", os.O_RDWR | os.O_CREAT | os.O_NOFOLLOW | os.O_CLOEXEC, 0o600)


def borrow_descriptor(run: str) -> int | None:
    """Return a copy of the descriptor; None if the watchdog is disarmed. Raises OSError if the holder has died or hangs."""
    with socket.socket(socket.AF_UNIX) as line:
        line.settimeout(ANSWER_S)
        try:
            line.connect(f"{run}/{NAME}")
        except FileNotFoundError:
            return None
        except ConnectionRefusedError:
            raise OSError(f"{NAME} has ended") from None
        line.sendall(GIVE)
        return next(iter(socket.recv_fds(line, 1, 1)[1]), None)


@contextlib.contextmanager
def without_loan(run: str) -> Iterator[None]:
    """Make sure that no keeper has the descriptor within this block. A keeper that hangs with it is killed."""
    with contextlib.ExitStack() as stack:
        with contextlib.suppress(OSError):  # a keeper borrows nothing without the lock
            lock = open_lock(run)
            stack.callback(os.close, lock)
            if not _acquire_with_timeout(lock):
                _kill_owner(lock)
                _acquire_with_timeout(lock)
        yield


def _acquire_with_timeout(lock: int) -> bool:
    end = time.monotonic() + RETURN_S
    while time.monotonic() < end:
        with contextlib.suppress(BlockingIOError):
            fcntl.lockf(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
            return True
        time.sleep(AGAIN_S)
    return False


def _kill_owner(lock: int) -> None:
    *_, pid = FLOCK.unpack(fcntl.fcntl(lock, fcntl.F_GETLK, FLOCK.pack(fcntl.F_WRLCK, os.SEEK_SET, 0, 0, 0)))
    if pid > 0:
        with contextlib.suppress(ProcessLookupError):
            os.kill(pid, signal.SIGKILL)
