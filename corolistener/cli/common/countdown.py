"""A question that does not keep a script on a terminal waiting, because an earlier release did not ask it."""

import contextlib
import os
import select
import sys
import termios
import tty
from collections.abc import Iterator

from corolistener.cli.common.printing import unfiltered_stream

SECONDS = 10
ENDS = (b"", b"\x04", b"\0")
"""A closed terminal, Ctrl-D, and Linux's form of a Ctrl-D that was typed before the question."""


def ask_yes_no(question: str, enter: bool = False) -> bool | None:
    """Ask for yes or no. Return None if the input ends, or no key is pressed within SECONDS. An empty line means `enter`.

    The first key stops the countdown, so that a half-typed answer is never overruled.
    """
    keyboard = sys.stdin.fileno()
    if _is_in_background(keyboard):
        return None
    print(question, "[Y/n]" if enter else "[y/N]", flush=True)
    with _single_key_mode(keyboard):
        typed = _await_first_key(keyboard)
    if typed in ENDS:
        print()
        return None
    if typed == b"\n":
        return enter
    key = typed
    while key != b"\n":
        key = os.read(keyboard, 1)
        if key in ENDS:
            return None
        typed += key
    return typed.strip().lower() in (b"y", b"yes")


def _await_first_key(keyboard: int) -> bytes:
    for left in range(SECONDS, 0, -1):
        line = f"\rTaken as no in {left:2} s, unless you press a key: "
        print(line, end="", file=unfiltered_stream(sys.stdout), flush=True)
        readable, _, _ = select.select([keyboard], [], [], 1)
        if readable:
            return os.read(keyboard, 1)
    return b""


def _is_in_background(keyboard: int) -> bool:
    """Return whether the kernel would stop this process for using the terminal, as under `timeout` in a script."""
    try:
        return os.tcgetpgrp(keyboard) != os.getpgrp()
    except OSError:  # it is not the controlling terminal
        return False


@contextlib.contextmanager
def _single_key_mode(keyboard: int) -> Iterator[None]:
    before = termios.tcgetattr(keyboard)
    during = list(before)
    during[tty.LFLAG] &= ~termios.ICANON
    termios.tcsetattr(keyboard, termios.TCSANOW, during)
    try:
        yield
    finally:
        termios.tcsetattr(keyboard, termios.TCSANOW, before)
