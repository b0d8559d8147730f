"""How long `check` waits. A busy machine is slow, not broken, so the limit grows with its load."""

import functools
import sys
import time
from concurrent.futures import Future, wait
from typing import TypeVar

from corolistener.cli.common.printing import make_printable, unfiltered_stream

IDLE_S = 10.0
MOST_S = 300.0
SPIN_S = 0.04
"""The processor time that measures the load. It spans several time slices."""
REMOTE_SHARE = 0.1
PROGRESS_S = 1.0
T = TypeVar("T")


@functools.cache
def local_timeout_s() -> float:
    """Return how long a disk, a program or a daemon of this machine may take. Call it before any thread starts."""
    began = time.monotonic()
    used = time.thread_time()
    while time.thread_time() < used + SPIN_S:
        pass
    return min(IDLE_S * (time.monotonic() - began) / SPIN_S, MOST_S)


def remote_timeout_s() -> float:
    """Return how long another node may take. That is shorter, because silence is the usual answer of a node that is off."""
    return local_timeout_s() * REMOTE_SHARE


def timeout_text() -> str:
    """Return the words for a wait that has ended without an answer."""
    return f"no answer within {local_timeout_s():.0f} s"


def wait_for_result(result: Future[T], what: str, began: float) -> T:
    """Return the result of work that `began` at this time.monotonic(). Raises its exception, or TimeoutError.

    Meanwhile, a terminal shows `what` the command waits for.
    """
    end = began + local_timeout_s()
    shown = False
    while not wait([result], min(PROGRESS_S, max(0.0, end - time.monotonic()))).done and time.monotonic() < end:
        if shown := sys.stderr is not None and sys.stderr.isatty():
            line = f"waiting for {make_printable(what):.50}, at most {end - time.monotonic():.0f} s more"
            print(f"\r\033[K{line}", end="", file=unfiltered_stream(sys.stderr), flush=True)
    if shown:
        print("\r\033[K", end="", file=unfiltered_stream(sys.stderr), flush=True)
    return result.result(0)
