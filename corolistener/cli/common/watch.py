"""`--watch`: repeats a listing until Ctrl-C, and prints the output whenever it changes."""

import argparse
import contextlib
import io
import json
import sys
import time
from collections.abc import Callable

from corolistener.cli.common.printing import unfiltered_stream
from corolistener.errors import CorolistenerError

LISTINGS = frozenset(
    (
        "-l",
        "status",
        "nodes",
        "services",
        "plan",
        "node list",
        "vm list",
        "vm show",
        "mirror list",
        "config log",
        "incident list",
        "journal list",
        "hooks list",
    )
)
EVERY_S = 1.0
CLEAR = "\033[H\033[J"


def add_option(parser: argparse.ArgumentParser, command: str) -> None:
    """Add the option --watch to `command` and its subcommands. Only the commands in LISTINGS get the option."""
    if command in LISTINGS:
        parser.add_argument("--watch", action="store_true", help="refresh the output whenever it changes, until Ctrl-C")
    for action in parser._actions:
        if isinstance(action, argparse._SubParsersAction):
            for name, below in action.choices.items():
                add_option(below, f"{command} {name}")


class _Page(io.StringIO):
    """Captures the output of one run of a listing. `isatty` mirrors the real stdout, so that colours are kept."""

    def __init__(self) -> None:
        super().__init__()
        self._terminal = sys.stdout.isatty()

    def isatty(self) -> bool:
        return self._terminal


def repeat_listing(listing: Callable[[], int], as_json: bool) -> int:
    """Run `listing` repeatedly until KeyboardInterrupt, and print its output whenever it changes. JSON is printed on one line.

    If the first run fails without output, return that run's exit status. Errors in later runs are printed and do not end the
    loop, because the daemon may be restarting.
    """
    shown = None
    while True:
        with contextlib.redirect_stdout(_Page()) as out, contextlib.redirect_stderr(io.StringIO()) as err:
            try:
                status = listing()
            except CorolistenerError as error:
                if shown is None:
                    raise
                status = 1
                print(f"corolistener: {error}", file=sys.stderr)
        page = out.getvalue(), err.getvalue()
        if page != shown:
            _print_page(*page, as_json, first=shown is None)
        if shown is None and status and not page[0]:
            return status
        shown = page
        time.sleep(EVERY_S)


def _print_page(out: str, err: str, as_json: bool, first: bool) -> None:
    if as_json:
        out = out and json.dumps(json.loads(out)) + "\n"
    else:
        gap = "" if first else "\n"
        print(CLEAR if sys.stdout.isatty() else gap, end="", file=unfiltered_stream(sys.stdout), flush=True)
    print(err, end="", file=sys.stderr, flush=True)
    print(out, end="", flush=True)
