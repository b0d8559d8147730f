"""Only a health check that has run says something about xapi."""

import asyncio
import contextlib
import errno
import os
import subprocess
from dataclasses import replace

import pytest

from corolistener.core.protocol.actions import CheckXapi
from corolistener.core.protocol.events import Result
from corolistener.daemon.node.xapi_effects import XapiEffects
from corolistener.settings.schema import Settings, Xapi

from ..simulated import Log


def twice(path, restart):
    """Run the program twice, and return the last outcome and the codes in the log."""
    log, settings = Log(), replace(Settings(), xapi=Xapi("xhad.conf", str(path), (str(path),)))
    with contextlib.closing(XapiEffects(settings, 1, log, None)) as effects:
        outcomes = [asyncio.run(effects.perform(CheckXapi(ticket, restart, 60_000))) for ticket in (1, 2)]
    return outcomes[-1], [code for code, _ in log.lines]


@pytest.mark.parametrize("restart", [False, True])
@pytest.mark.parametrize(
    ("text", "mode", "result"),
    [
        ("#!/bin/sh\n", 0o755, Result.DONE),
        ("#!/bin/sh\nexit 1\n", 0o755, Result.FAILED),
        ("#!/bin/sh\n", 0o644, Result.SUPERSEDED),
        ("no program", 0o755, Result.SUPERSEDED),
        ("#!/nowhere\n", 0o755, Result.SUPERSEDED),
        ("#!/bin/sh\n/nowhere\n", 0o755, Result.SUPERSEDED),
        ("#!/bin/sh\nkill -9 $$\n", 0o755, Result.SUPERSEDED),
    ],
)
def test_a_program_that_does_not_run_gives_no_result_and_is_logged_once(tmp_path, restart, text, mode, result):
    (path := tmp_path / "program").write_text(text)
    path.chmod(mode)
    outcome, logged = twice(path, restart)
    assert (outcome.result, logged) == (result, ["xapi-unchecked"] * (result is Result.SUPERSEDED))


@pytest.mark.parametrize(
    "error",
    [*(OSError(code, os.strerror(code)) for code in (errno.EMFILE, errno.EAGAIN, errno.ENOSYS)), MemoryError()],
    ids=repr,
)
def test_a_failure_of_the_host_gives_no_result(monkeypatch, error):
    def fails(*_, **__):
        raise error

    monkeypatch.setattr(subprocess, "Popen", fails)
    outcome, _ = twice("/bin/true", restart=False)
    assert (outcome.result, outcome.why) == (Result.SUPERSEDED, f"/bin/true: {getattr(error, 'strerror', repr(error))}")
