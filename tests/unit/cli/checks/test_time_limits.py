"""If a component hangs, `check` names that component in its output and still runs all other checks."""

import io
import re
import socket
import sys
import threading
import time
from collections.abc import Iterator
from concurrent.futures import Future
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from corolistener.cli.checks import check, ring, time_limits
from corolistener.cli.checks.findings import Check, Finding, Found, run_all
from corolistener.host import resolver
from corolistener.settings.schema import Settings
from unit.cli.conftest import Type

from .test_check import CONF, found

LIMIT_S = 60.0


@pytest.fixture
def over() -> Iterator[threading.Event]:
    """Return an event that is set at teardown. Fakes wait for it to simulate a hang."""
    event = threading.Event()
    yield event
    event.set()


def wait_at_most(seconds: float, monkeypatch: pytest.MonkeyPatch) -> str:
    """Limit the patience, and return the words for a wait in vain."""
    monkeypatch.setattr(time_limits, "MOST_S", seconds)
    time_limits.local_timeout_s.cache_clear()
    return f"no answer within {seconds:.0f} s"


def test_a_busy_machine_gets_more_time(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(time_limits, "IDLE_S", 1)
    monkeypatch.setattr(
        time_limits, "time", SimpleNamespace(monotonic=lambda: 9 * time.thread_time(), thread_time=time.thread_time)
    )
    assert time_limits.local_timeout_s() >= 9


@pytest.mark.parametrize("terminal", [True, False])
def test_only_a_terminal_shows_what_is_awaited(terminal: bool, monkeypatch: pytest.MonkeyPatch) -> None:
    result = Future[str]()

    class Screen(io.StringIO):
        def isatty(self) -> bool:
            result.set_result("answer")  # so the wait ends after the first chance to show a line
            return terminal

    monkeypatch.setattr(sys, "stderr", screen := Screen())
    assert time_limits.wait_for_result(result, "systemd", time.monotonic()) == "answer"
    assert re.fullmatch(r"\r\033\[Kwaiting for systemd, at most \d+ s more\r\033\[K" if terminal else "", screen.getvalue())


def test_one_check_that_hangs_holds_up_no_other(over: threading.Event, monkeypatch: pytest.MonkeyPatch) -> None:
    silent = wait_at_most(5, monkeypatch)
    together = threading.Barrier(3, timeout=LIMIT_S)  # no check can finish until all three have started

    def look(there: Found) -> Iterator[Finding]:
        together.wait()
        yield Finding("ok", "a", there.settings.path)

    def hangs(_: Found) -> Iterator[Finding]:
        yield Finding("ok", "b", "half a look is none")
        over.wait(LIMIT_S)

    def fails(_: Found) -> Iterator[Finding]:
        yield Finding("ok", "c", "first")
        raise PermissionError(13, "Permission denied", "/x")

    checks = [
        Check("a", look),
        Check("b", hangs, "the disk of /y", grave=True),
        Check("a", look),
        Check("c", fails),
        Check("d", hangs),
        Check("e", hangs, "systemd"),
        Check("a", look),
    ]
    told = list(run_all(checks, Found(Settings("/s"), None, None)))
    assert [(each.level, each.topic, each.text) for each in told] == [
        ("ok", "a", "/s"),
        ("error", "b", f"the disk of /y: {silent}"),
        ("ok", "a", "/s"),
        ("ok", "c", "first"),
        ("error", "c", "[Errno 13] Permission denied: '/x'"),
        ("ok", "a", "/s"),
        ("warning", "unchecked", f"could not be checked, with {silent}: d (a disk), e (systemd)"),
    ]


def test_everything_hangs(typed: Type, root: Path, over: threading.Event, monkeypatch: pytest.MonkeyPatch) -> None:
    """corosync, the daemon, DNS and systemd all hang. Each timeout is reported, and the local checks still run."""

    def hang(*_: Any, **__: Any) -> Any:
        over.wait(LIMIT_S)
        raise OSError("over")

    (root / "corosync.conf").write_text(CONF.replace("127.0.0.1", "n2.example"))
    (root / "run").mkdir()
    silent = {name: socket.socket(socket.AF_UNIX, socket.SOCK_STREAM) for name in ("admin", "client")}
    for name, listening in silent.items():
        listening.bind(str(root / "run" / name))
        listening.listen()
    no_answer = wait_at_most(4, monkeypatch)
    monkeypatch.setattr(resolver.resolve_ring_addresses, "__defaults__", (LIMIT_S,))
    monkeypatch.setattr(ring, "query_corosync", hang)
    monkeypatch.setattr(socket, "getaddrinfo", hang)
    monkeypatch.setattr(check.host, "SYSTEMD", root)
    monkeypatch.setenv("PATH", str(root), prepend=":")
    (root / "systemctl").write_text("#!/bin/sh\nexec sleep 60\n")
    (root / "systemctl").chmod(0o755)
    lines = typed("check").out.splitlines()
    assert f"error    corosync: {no_answer}" in lines
    assert [line for line in lines if "could not be checked" in line] == [lines[-1]]
    assert "node (the resolver)" in lines[-1]
    assert "systemd (systemd)" in lines[-1]
    assert any(line.startswith("warning  names: n2.example cannot be resolved now") for line in lines)
    assert f"error    daemon: the daemon: {no_answer}" in lines
    assert {"lease", "locks", "room", "clock", "key"} <= {line[9:].partition(":")[0] for line in lines}


def test_settings_on_a_disk_that_hangs(typed: Type, root: Path, over: threading.Event, monkeypatch: pytest.MonkeyPatch) -> None:
    silent = wait_at_most(0.1, monkeypatch)
    monkeypatch.setattr(check.settings_module, "load_with_diagnostics", lambda _: over.wait(LIMIT_S))
    got = typed("check")
    assert got.out == f"error    settings: {root}/corolistener.toml: a disk: {silent}, and nothing else is checked\n"
    assert got.status == 1


def test_corosync_conf_on_a_disk_that_hangs(typed: Type, over: threading.Event, monkeypatch: pytest.MonkeyPatch) -> None:
    silent = wait_at_most(2, monkeypatch)
    monkeypatch.setattr(check.Versions, "read_bytes", lambda _: over.wait(LIMIT_S))
    assert f"a disk: {silent}" in typed("check").out


def test_the_input_of_the_checks_without_corosync() -> None:
    assert found().cmap_value("totem.token") is None
    assert found(cmap={"totem.token": 3}).cmap_value("totem.token") == 3
