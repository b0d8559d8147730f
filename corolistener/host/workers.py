"""Starts worker processes for calls that can hang in the kernel, and bounds the number of those that were left behind."""

import contextlib
import fcntl
import os
import socket
import subprocess
import sys
from collections.abc import Iterator, Sequence

WORKERS_MOST = 4
"""The number of workers with the same `lock` that may exist on a machine, including those of earlier processes."""


@contextlib.contextmanager
def acquire_worker_slot(lock: str) -> Iterator[tuple[int, ...] | None]:
    """Provide the descriptor of a free lock file, or None if all are taken. With `lock` '', there is no bound.

    The worker inherits the lock, and so holds it until it is really gone.
    """
    if not lock:
        yield ()
        return
    for number in range(WORKERS_MOST):
        with open(os.open(f"{lock}.{number}", os.O_RDONLY | os.O_CREAT | os.O_NOFOLLOW, 0o600), "rb") as file:
            try:
                fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
            except BlockingIOError:
                continue
            yield (file.fileno(),)
            return
    yield None


def spawn(
    arguments: Sequence[str], descriptors: Sequence[int], kind: int = socket.SOCK_SEQPACKET
) -> tuple[socket.socket, subprocess.Popen[bytes]]:
    """Start a Python file that needs only the standard library. Its standard input is the returned socket. Raises OSError."""
    ours, theirs = socket.socketpair(type=kind)
    with theirs:
        process = subprocess.Popen(
            [sys.executable, "-I", "-S", *arguments],
            stdin=theirs.fileno(),
            stdout=subprocess.DEVNULL,  # a reader of our output must not wait for a worker that hangs
            stderr=subprocess.DEVNULL,
            pass_fds=descriptors,
            cwd="/",
            env={},
            start_new_session=True,
        )
    ours.setblocking(False)
    return ours, process
