"""Lets a command wait for a long-running operation, and print the progress.

The operation runs in the cluster, so it continues even if the command stops waiting.
"""

import argparse
import os
import sys
import time
from collections.abc import Callable, Mapping
from typing import TYPE_CHECKING, Any, NamedTuple, Protocol

from corolistener.answers.vms import Accepted
from corolistener.cli.common import session
from corolistener.cli.common.parser import complain, forbid_combination, parse_seconds
from corolistener.client import Client
from corolistener.text import render
from corolistener.wire.control.arguments import replace_control_characters

if TYPE_CHECKING:
    from corolistener.cli.common.terminal import Bar

POLL_S = 0.25
LIMIT_S = 300.0
TIMEOUT_MOST_S = 1e6
EX_NOT_YET = 3


class Seen(NamedTuple):
    """The result of one poll. `line` describes the progress. `status` is the exit status if the operation
    has ended, else None. `share` is the part of the work that is done, from 0 to 1, if that is known."""

    line: str
    status: int | None = None
    share: float | None = None


Look = Callable[[Client], Seen]


class Operation(Protocol):
    """The lines for a request whose result the daemon reports. `node` is the node that the daemon names."""

    def describe_start(self, node: int) -> str: ...

    def poll_progress(self, daemon: Client) -> Seen:
        """Describe the progress. The exit status counts only if the daemon reports no result."""

    def describe_result(self, daemon: Client, node: int) -> str: ...


def add_wait_options(
    parser: argparse.ArgumentParser, *instead: argparse.Action, default_s: float = LIMIT_S, timeout_help: str = ""
) -> None:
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
    timeout = add_timeout_option(parser, default_s, timeout_help)
    forbid_combination(parser, at_once, wait, timeout)
    for each in instead:
        forbid_combination(parser, each, wait, at_once, timeout)


def add_overcommit_option(parser: argparse.ArgumentParser) -> argparse.Action:
    """Add the option --overcommit."""
    return parser.add_argument("--overcommit", action="store_true", help="do it even if [vms] tolerate would refuse it")


def print_warning(answer: Mapping[str, object]) -> None:
    """Print the warning that came with the grant of a request."""
    if "warning" in answer:
        complain(f"warning: {answer['warning']}")


class StoreTimeout(argparse.Action):
    """Stores --timeout, and sets `has_timeout`."""

    def __call__(
        self, parser: argparse.ArgumentParser, namespace: argparse.Namespace, values: object, option_string: str | None = None
    ) -> None:
        namespace.timeout = values
        namespace.has_timeout = True


def add_timeout_option(parser: argparse.ArgumentParser, default_s: float = LIMIT_S, words: str = "") -> argparse.Action:
    """Add the argument --timeout. `words` replace its usual help."""
    parser.set_defaults(has_timeout=False)
    words = words or f"timeout: seconds, or a duration such as 2min (default: {default_s:g})"
    return parser.add_argument(
        "--timeout", action=StoreTimeout, type=_parse_timeout, default=default_s, metavar="S", help=words
    )


def _parse_timeout(text: str) -> float:
    value = parse_seconds(text)
    if not 0 <= value <= TIMEOUT_MOST_S:
        raise argparse.ArgumentTypeError(f"expected seconds, found {text!r}")
    return value


def request_and_wait(args: argparse.Namespace, verb: str, wanted: dict[str, Any], operation: Operation, hint: str) -> int:
    """Send a request about VMs, print its progress until the daemon reports the result, and return the exit status.

    Raises RequestRefused if the request is refused or its work fails, and ClientError.
    """
    progress = Progress()
    accepted = ""

    def on_progress_report(report: dict[str, Any]) -> None:
        nonlocal accepted
        if report["code"] == "accepted":
            accepted = operation.describe_start(report["node"])
            print_warning(report)
            print(accepted, flush=True)
        if accepted and (seen := operation.poll_progress(daemon)).status is None:
            progress.show(seen)

    limit = {"wait_ms": round(args.timeout * 1000)} if args.wait else {}
    with session.open_admin(args.config) as daemon:
        status = daemon.status()
        session.warn_of_panic(status)
        for reason in render.lone_node_lines(status):  # the request waits without a word, and may then time out
            complain(reason)
        try:
            answer: Accepted = daemon.request(verb, {**wanted, **limit}, on_progress_report)
            if answer.get("done"):
                line = operation.describe_result(daemon, answer["node"] or 0)
                if answer.get("forced") and not wanted.get("force"):
                    line += "; its power was cut, because its guest did not shut down"
                return 0 if line == accepted else _report_result(progress, Seen(line, 0))
        except KeyboardInterrupt:
            return _report_interruption(progress, hint)
        finally:
            progress.finish()
        if "done" in answer:
            return _report_timeout(args.timeout, operation.poll_progress(daemon).line, hint)
    print_warning(answer)
    print(operation.describe_start(answer["node"] or 0), flush=True)
    return poll_daemon_until_done(args, operation.poll_progress, hint)  # with --no-wait


def poll_daemon_until_done(args: argparse.Namespace, look: Look, hint: str) -> int:
    """Call `look` repeatedly until the operation ends or `args.timeout` seconds have passed. Returns the exit status. Raises
    ClientError if the daemon cannot be reached. `hint` tells the user how to see the state later."""
    if not args.wait:
        return 0
    with session.open_reader(args.config) as daemon:
        return poll_until_done(args.timeout, lambda: look(daemon), hint)


def poll_until_done(timeout_s: float, look: Callable[[], Seen], hint: str) -> int:
    """Call `look` repeatedly until the operation ends.

    Unlike `wait`, this does not connect to the daemon. Exceptions from `look` propagate to the caller.
    """
    ends = time.monotonic() + timeout_s
    progress = Progress()
    try:
        while True:
            seen = look()
            if seen.status is not None:
                return _report_result(progress, seen)
            progress.show(seen)
            if time.monotonic() >= ends:
                break
            time.sleep(max(0.0, min(POLL_S, ends - time.monotonic())))
    except KeyboardInterrupt:
        return _report_interruption(progress, hint)
    finally:
        progress.finish()
    return _report_timeout(timeout_s, seen.line, hint)


def _report_interruption(progress: "Progress", hint: str) -> int:
    line = progress.last or "started"
    progress.finish()
    complain(f"stopped waiting, but the operation continues: {line}; {hint}")
    return 130


def _report_timeout(timeout_s: float, line: str, hint: str) -> int:
    complain(f"not done after {timeout_s:g} s, still in progress: {line}; {hint}")
    return EX_NOT_YET


def _report_result(progress: "Progress", seen: Seen) -> int:
    assert seen.status is not None
    if seen.status == 0:
        progress.show(seen)
    else:
        progress.finish()
        complain(seen.line)
    return seen.status


def can_redraw() -> bool:
    """Return whether stdout is a terminal on which a bar or a screen can be redrawn."""
    return sys.stdout.isatty() and os.environ.get("TERM") not in ("dumb", "unknown")


class Progress:
    """Prints each new progress line. A terminal gets a bar instead, and keeps only the last line."""

    def __init__(self) -> None:
        self._bar: Bar | None = None
        self._draws = can_redraw()
        self.last = ""

    def show(self, seen: Seen) -> None:
        before, self.last = self.last, seen.line
        if not self._draws:
            if seen.line != before:
                print(seen.line, flush=True)
        elif seen.status is None:
            from corolistener.cli.common import terminal

            self._bar = self._bar or terminal.Bar()
            self._bar.show(seen.line, seen.share)

    def finish(self) -> None:
        """Replace the bar with its last line. Calling this again is harmless."""
        if self._bar is not None:
            self._bar.close()
        if self._draws and self.last:
            print(replace_control_characters(self.last), flush=True)
        self._bar = None
        self.last = ""
