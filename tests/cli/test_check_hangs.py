"""If a component hangs, `check` names that component in its output and still runs all other checks."""

import socket
import threading
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from corolistener.cli.checks import check, findings, ring
from corolistener.cli.checks.findings import SILENT, Check, Finding, Found, run_all
from corolistener.host import resolver
from corolistener.settings.schema import Settings

from .conftest import Type
from .test_check import CONF, found

LIMIT_S = 60.0


@pytest.fixture
def over() -> Iterator[threading.Event]:
    """Return an event that is set at teardown. Fakes wait for it to simulate a hang."""
    event = threading.Event()
    yield event
    event.set()


def test_one_check_that_hangs_holds_up_no_other(over: threading.Event) -> None:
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
        Check("a", look),
    ]
    told = list(run_all(checks, Found(Settings("/s"), None, None), findings.time.monotonic() + 5)())
    assert [(each.level, each.topic, each.text) for each in told] == [
        ("ok", "a", "/s"),
        ("error", "b", f"the disk of /y: {SILENT}"),
        ("ok", "a", "/s"),
        ("ok", "c", "first"),
        ("error", "c", "[Errno 13] Permission denied: '/x'"),
        ("ok", "a", "/s"),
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
    monkeypatch.setattr(check, "RING_S", 0.1)
    monkeypatch.setattr(check, "ALL_S", 4)  # longer than the checks that do not hang, shorter than the client's timeout
    monkeypatch.setattr(check.host, "PATIENCE_S", 0.1)
    monkeypatch.setattr(resolver.resolved, "__defaults__", (LIMIT_S,))
    monkeypatch.setattr(ring, "ask", hang)
    monkeypatch.setattr(socket, "getaddrinfo", hang)
    monkeypatch.setattr(check.host, "SYSTEMD", root)
    monkeypatch.setenv("PATH", str(root), prepend=":")
    (root / "systemctl").write_text("#!/bin/sh\nexec sleep 60\n")
    (root / "systemctl").chmod(0o755)
    lines = typed("check").out.splitlines()
    assert f"error    corosync: {SILENT}" in lines
    assert f"warning  node: the resolver: {SILENT}" in lines
    assert f"warning  systemd: systemd: {SILENT}" in lines
    assert any(line.startswith("warning  names: n2.example cannot be resolved now") for line in lines)
    assert f"error    daemon: the daemon: {SILENT}" in lines
    assert {"lease", "locks", "room", "clock", "key"} <= {line[9:].partition(":")[0] for line in lines}


def test_settings_on_a_disk_that_hangs(typed: Type, root: Path, over: threading.Event, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(check, "ALL_S", 0.1)
    monkeypatch.setattr(check.settings_module, "examine", lambda _: over.wait(LIMIT_S))
    got = typed("check")
    assert got.out == f"error    settings: {root}/corolistener.toml: a disk: {SILENT}, and nothing else is checked\n"
    assert got.status == 1


def test_corosync_conf_on_a_disk_that_hangs(typed: Type, over: threading.Event, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(check, "FILES_S", 0.1)
    monkeypatch.setattr(check.Versions, "read", lambda _: over.wait(LIMIT_S))
    assert f"a disk: {SILENT}" in typed("check").out


def test_the_input_of_the_checks_without_corosync() -> None:
    assert found().said("totem.token") is None
    assert found(cmap={"totem.token": 3}).said("totem.token") == 3
