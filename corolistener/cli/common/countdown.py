"""A question that a script on a terminal need not answer, because an earlier release did not ask it."""

import contextlib
import os
import select
import sys
import termios
import tty
from collections.abc import Iterator

from corolistener.cli.common.printing import unfiltered

SECONDS = 10
CTRL_D = b"\x04"


def agrees(question: str, unanswered: bool) -> bool:
    """Ask for yes or no on the terminal. Return `unanswered` if no key is pressed within SECONDS."""
    agreed = answer(question, "yes" if unanswered else "no")
    return unanswered if agreed is None else agreed


def answer(question: str, outcome: str, enter: bool = False) -> bool | None:
    """Like `agrees`, but return None without an answer. `outcome` says how that is taken, `enter` what an empty line means.

    The first key stops the countdown, so that a half-typed answer is never overruled.
    """
    keyboard = sys.stdin.fileno()
    if _in_background(keyboard):
        return None
    print(question, "[Y/n]" if enter else "[y/N]", flush=True)
    with _single_keys(keyboard):
        typed = _first_key(keyboard, outcome)
    if typed is None:
        print()
        return None
    if typed == b"\n":
        return enter
    key = typed
    while key not in (b"", b"\n", CTRL_D):
        key = os.read(keyboard, 1)
        typed += key
    return typed.strip().lower() in (b"y", b"yes")


def _first_key(keyboard: int, outcome: str) -> bytes | None:
    for left in range(SECONDS, 0, -1):
        line = f"\rTaken as {outcome} in {left:2} s, unless you press a key: "
        print(line, end="", file=unfiltered(sys.stdout), flush=True)
        readable, _, _ = select.select([keyboard], [], [], 1)
        if readable:
            return os.read(keyboard, 1)
    return None


def _in_background(keyboard: int) -> bool:
    """Return whether the kernel would stop this process for using the terminal, as under `timeout` in a script."""
    try:
        return os.tcgetpgrp(keyboard) != os.getpgrp()
    except OSError:  # it is not the controlling terminal
        return False


@contextlib.contextmanager
def _single_keys(keyboard: int) -> Iterator[None]:
    before = termios.tcgetattr(keyboard)
    during = list(before)
    during[tty.LFLAG] &= ~termios.ICANON
    termios.tcsetattr(keyboard, termios.TCSANOW, during)
    try:
        yield
    finally:
        termios.tcsetattr(keyboard, termios.TCSANOW, before)
