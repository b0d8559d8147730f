"""A question on a real terminal ends without an answer, but never overrules one."""

import os
import shlex
import subprocess
import sys

import pytest

from corolistener.cli.common import countdown, session
from corolistener.cli.setup import steps
from corolistener.errors import RequestRefused

ASK = "from corolistener.cli.common import countdown; countdown.SECONDS = {}; print('=', countdown.ask_yes_no('Off?'))"


@pytest.fixture
def terminal():
    ours, theirs = os.openpty()
    yield ours, theirs
    os.close(ours)
    os.close(theirs)


@pytest.mark.parametrize(("keys", "agrees"), [(b"yes\r", True), (b" y\r", True), (b"n\r", False), (b"\x04", None)])
def test_keys_during_the_countdown_are_the_answer(terminal, keys, agrees):
    ours, theirs = terminal
    with subprocess.Popen([sys.executable, "-c", ASK.format(60)], stdin=theirs, stdout=subprocess.PIPE, bufsize=0) as asked:
        assert asked.stdout.readline() == b"Off? [y/N]\n"
        assert asked.stdout.read(1) == b"\r"
        os.write(ours, keys)
        assert asked.communicate(timeout=90)[0].decode().endswith(f"= {agrees}\n")


def test_a_half_typed_answer_outlasts_the_countdown(terminal):
    ours, theirs = terminal
    os.write(ours, b"n")
    with subprocess.Popen([sys.executable, "-c", ASK.format(1)], stdin=theirs, stdout=subprocess.PIPE) as asked:
        with pytest.raises(subprocess.TimeoutExpired):
            asked.wait(3)
        os.write(ours, b"o\r")
        assert asked.communicate(timeout=60)[0].endswith(b"= False\n")


@pytest.mark.parametrize("wrapper", ["", "timeout 60"])
def test_a_script_is_not_kept_waiting(terminal, wrapper):
    """`timeout` puts the command into a process group in the background."""
    script = f"{wrapper} {shlex.join([sys.executable, '-c', ASK.format(1)])}; exit $?"
    words = ["setsid", "--ctty", "--wait", "sh", "-c", script]
    assert subprocess.check_output(words, stdin=terminal[1], timeout=90).endswith(b"= None\n")


@pytest.mark.parametrize("ask", [countdown.ask_yes_no, session.require_confirmation, steps.prompt])
def test_the_end_of_the_input_is_no_answer(keyboard, ask):
    keyboard("\x04")
    if ask is countdown.ask_yes_no:
        assert ask("Continue?", enter=True) is None
    else:
        with pytest.raises(RequestRefused, match="--yes"):
            ask("Off?")
