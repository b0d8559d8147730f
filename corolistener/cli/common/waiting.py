"""Lets a command wait for a long-running operation by polling the daemon and printing the progress.

The operation runs in the cluster, so it continues even if the command stops waiting.
"""

import argparse
import sys
import time
from collections.abc import Callable
from typing import NamedTuple

from corolistener.cli.common import session
from corolistener.cli.common.parser import complain, exclude
from corolistener.client import Client

POLL_S = 0.25
LIMIT_S = 300.0
EX_NOT_YET = 3


class Seen(NamedTuple):
    """The result of one poll. `line` describes the progress. `status` is the exit status if the operation
    has ended, else None."""

    line: str
    status: int | None = None


Look = Callable[[Client], Seen]


def arguments(parser: argparse.ArgumentParser, *instead: argparse.Action) -> None:
    """Add the options --wait, --no-wait and --timeout.

    `instead` lists the arguments that cannot be combined with these options. An example is --dry-run, which has nothing to wait
    for.
    """
    wait = parser.add_argument(
        "--wait", action="store_true", default=True, help="wait until the operation finishes (the default)"
    )
    at_once = parser.add_argument(
        "--no-wait", dest="wait", action="store_false", help="return as soon as the operation has started"
    )
    timeout = limit(parser)
    exclude(parser, at_once, wait, timeout)
    for each in instead:
        exclude(parser, each, wait, at_once, timeout)


def limit(parser: argparse.ArgumentParser) -> argparse.Action:
    """Add the argument --timeout."""
    words = f"timeout in seconds (default: {LIMIT_S:g})"
    return parser.add_argument("--timeout", type=_seconds, default=LIMIT_S, metavar="S", help=words)


def _seconds(text: str) -> float:
    try:
        value = float(text)
    except ValueError:
        value = -1.0
    if not 0 <= value <= 1e6:
        raise argparse.ArgumentTypeError(f"expected seconds, found {text!r}")
    return value


def wait(args: argparse.Namespace, look: Look, hint: str) -> int:
    """Call `look` repeatedly until the operation ends or `args.timeout` seconds have passed. Returns the exit status. Raises
    ClientError if the daemon cannot be reached. `hint` tells the user how to see the state later."""
    if not args.wait:
        return 0
    with session.reader(args.config) as daemon:
        return until(args.timeout, lambda: look(daemon), hint)


def until(timeout_s: float, look: Callable[[], Seen], hint: str) -> int:
    """Call `look` repeatedly until the operation ends.

    Unlike `wait`, this does not connect to the daemon. Exceptions from `look` propagate to the caller.
    """
    ends, progress, seen = time.monotonic() + timeout_s, Progress(), Seen("started")
    try:
        while True:
            seen = look()
            if seen.status is not None:
                return _ended(progress, seen)
            progress.tell(seen.line)
            if time.monotonic() >= ends:
                break
            time.sleep(max(0.0, min(POLL_S, ends - time.monotonic())))
    except KeyboardInterrupt:
        progress.end()
        complain(f"stopped waiting, but the operation continues: {seen.line}; {hint}")
        return 130
    finally:
        progress.end()
    complain(f"not done after {timeout_s:g} s, still in progress: {seen.line}; {hint}")
    return EX_NOT_YET


def _ended(progress: "Progress", seen: Seen) -> int:
    assert seen.status is not None
    if seen.status == 0:
        progress.tell(seen.line)
    else:
        progress.end()
        complain(seen.line)
    return seen.status


class Progress:
    """Prints progress lines. On a terminal, each new line overwrites the previous line."""

    def __init__(self) -> None:
        self._terminal = sys.stdout.isatty()
        self._last = ""

    def tell(self, line: str) -> None:
        """Print a line if it differs from the previous one."""
        if line == self._last:
            return
        self._last = line
        print(f"\r\033[K{line}" if self._terminal else line, end="" if self._terminal else "\n", flush=True)

    def end(self) -> None:
        """End the current line, so that later output begins on a new line. Calling this again is harmless."""
        if self._terminal and self._last:
            print(flush=True)
        self._last = ""
