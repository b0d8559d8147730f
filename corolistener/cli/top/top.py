"""Show nodes, service, VMs with problems and the last events on one screen, until q is pressed."""

import argparse
import asyncio
import contextlib
import logging
import os
import select
import signal
import sys
import termios
import threading
import time
import tty
from collections.abc import Iterator
from typing import NoReturn

from rich.console import Console, Group
from rich.live import Live

from corolistener.cli.common import session, terminal, waiting
from corolistener.cli.common.parser import Parser
from corolistener.cli.top import screen, sections
from corolistener.monitor.snapshot import Watcher

LOOK_S = 0.1
REDRAW_S = 1.0
QUIT = (b"q", b"Q", b"\x04", b"")
ENDING = (signal.SIGTERM, signal.SIGHUP, signal.SIGQUIT)


def add_arguments(parser: Parser) -> None:
    """Add the argument --once."""
    parser.add_argument("--once", action="store_true", help="print one report and exit; the default without a terminal")


def run(args: argparse.Namespace) -> int:
    """Show the cluster, and return 0. Raises ConfigError. A single report also raises ClientError and RequestRefused."""
    watcher = Watcher(session.run_directory(args.config), "top", keeps_events=True)
    console = terminal.make_console()
    if args.once or not waiting.can_redraw():
        for line in screen.lay_out(console, sections.from_snapshot(asyncio.run(watcher.fetch_once()))):
            console.print(line, soft_wrap=True)
        return 0
    logging.disable()  # the screen shows why the daemon is unreachable
    threading.Thread(target=lambda: asyncio.run(watcher.run()), daemon=True).start()
    time.sleep(LOOK_S)  # the first answer usually comes sooner, and NO DATA should not flash
    for number in ENDING:
        signal.signal(number, _exit_on_signal)
    with contextlib.suppress(KeyboardInterrupt):
        while _redraw_until_quit(console, watcher):
            signal.raise_signal(signal.SIGTSTP)
    return 0


def _exit_on_signal(number: int, _: object) -> NoReturn:
    """End the program by an exception, so that the terminal is restored."""
    raise SystemExit(128 + number)


def _redraw_until_quit(console: Console, watcher: Watcher) -> bool:
    """Redraw the screen until the user quits (False) or types Ctrl-Z (True). The terminal is then restored."""
    suspended = list[int]()
    before = signal.signal(signal.SIGTSTP, lambda number, _: suspended.append(number))
    with _single_key_input() as keys, Live(console=console, screen=True, auto_refresh=False) as live:
        shown = None
        size = None
        due = 0.0
        while not suspended:
            if watcher.snapshot is not shown or console.size != size or time.monotonic() >= due:
                shown = watcher.snapshot
                size = console.size
                due = time.monotonic() + REDRAW_S
                live.update(Group(*screen.lay_out(console, sections.from_snapshot(shown), size.height)), refresh=True)
            if select.select(keys, [], [], LOOK_S)[0] and os.read(keys[0], 64) in QUIT:
                break
    signal.signal(signal.SIGTSTP, before)
    return bool(suspended)


@contextlib.contextmanager
def _single_key_input() -> Iterator[list[int]]:
    """Provide the descriptor of stdin, if that is a terminal. It then delivers single keys, and does not echo them."""
    if sys.stdin is None or not sys.stdin.isatty():
        yield []
        return
    before = termios.tcgetattr(sys.stdin)
    tty.setcbreak(sys.stdin)
    try:
        yield [sys.stdin.fileno()]
    finally:
        with contextlib.suppress(termios.error):  # the terminal has hung up
            termios.tcsetattr(sys.stdin, termios.TCSAFLUSH, before)
