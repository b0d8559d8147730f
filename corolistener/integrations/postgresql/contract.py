"""The hook's side of its contract with the daemon: facts come from the environment, and the last line explains a failure."""

import os
import sys
import time
from collections.abc import Callable

FAILED = 1
USAGE = 2
NOT_PRIMARY = 3
LATER = 75


class Failure(Exception):
    """Ends the hook with the exit status `code`. The text is one line."""

    def __init__(self, why: str, code: int = FAILED) -> None:
        super().__init__(" ".join(why.split()))
        self.code = code


class Unfit(Failure):
    """This data cannot become the primary, or cannot be brought up to date by streaming."""


def fact_from_daemon(name: str) -> str:
    """Return a value that the daemon has passed, or ''."""
    return os.environ.get(f"COROLISTENER_{name}", "")


def log_line(line: str) -> None:
    """Write a line for the daemon's log."""
    print(line, file=sys.stderr, flush=True)


def wait_until(done: Callable[[], object], within_s: float, every_s: float = 0.02) -> bool:
    """Wait until `done()` is true. Returns False after `within_s`."""
    end = time.monotonic() + within_s
    while not done():
        if time.monotonic() > end:
            return False
        time.sleep(every_s)
    return True
