"""Fixtures that run CLI commands against a fake daemon."""

import os
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import NamedTuple

import pytest

from corolistener.cli import main
from corolistener.cli.checks import time_limits
from unit.daemon.serving import Told, serving


class Typed(NamedTuple):
    """The exit status and output of a CLI command."""

    status: int
    out: str
    err: str


Type = Callable[..., Typed]


@pytest.fixture(autouse=True)
def patient(monkeypatch: pytest.MonkeyPatch) -> None:
    """Extend the timeouts of about a second for local answers, which a loaded machine exceeds. Tests of hangs set their own."""
    monkeypatch.setattr("corolistener.cli.common.listing.PATIENCE_S", 60)
    monkeypatch.setattr(time_limits, "IDLE_S", 60)
    monkeypatch.setattr(time_limits, "MOST_S", 60)
    monkeypatch.setattr(time_limits, "REMOTE_SHARE", 1 / 60)
    time_limits.local_timeout_s.cache_clear()
    monkeypatch.setattr("corolistener.effects.config.corosync_check.LIMIT_S", 60)


@pytest.fixture
def root(tmp_path: Path) -> Path:
    """Return a temporary directory with a settings file whose paths point into that directory."""
    (tmp_path / "vmmgr.conf").touch()
    lines = [
        "[cluster]",
        f'corosync_conf = "{tmp_path}/corosync.conf"',
        f'key_file = "{tmp_path}/key"',
        "[paths]",
        f'run = "{tmp_path}/run"',
        "[vmmgr]",
        f'conf = "{tmp_path}/vmmgr.conf"',
    ]
    (tmp_path / "corolistener.toml").write_text("\n".join(lines) + "\n")
    return tmp_path


@pytest.fixture
def typed(root: Path, capfd: pytest.CaptureFixture[str]) -> Type:
    """Return a function that runs a command line, with --config in front, and returns its result."""

    def typed(*words: str, config: bool = True) -> Typed:
        before = ["--config", str(root / "corolistener.toml")] if config else []
        try:
            status = main([*before, *words])
        except SystemExit as left:
            status = int(left.code or 0)
        return Typed(status, *capfd.readouterr())

    return typed


@pytest.fixture
def daemon(root: Path) -> Iterator[Told]:
    """Run a fake daemon: the real control server with scripted answers."""
    told = Told()
    with serving(str(root / "run"), told):
        yield told


@pytest.fixture
def keyboard(monkeypatch):
    """Make standard input a real terminal. Return a function that types on it."""
    ours, theirs = os.openpty()
    with open(theirs) as stdin, open(ours, "wb", buffering=0) as keys:
        monkeypatch.setattr("sys.stdin", stdin)
        yield lambda text: keys.write(text.encode())
