"""SIGHUP reloads the settings in a thread, without DNS lookups and without distributing a manually edited corosync.conf.
SIGUSR1 only reopens the log."""

import asyncio
import os
import signal
import socket
import threading
import time
from collections.abc import Awaitable, Callable
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from corolistener.confchange.reading import parse_cluster
from corolistener.core.machine import Core
from corolistener.core.model.config import Cluster, Config
from corolistener.core.model.view import NO_RING, RingId
from corolistener.daemon import main
from corolistener.daemon.node.shared_settings import settings_after_reload, shared_settings_use
from corolistener.daemon.process.log import Log
from corolistener.errors import ConfigError
from corolistener.ids import NodeId
from corolistener.settings import last_good
from corolistener.settings import schema as settings_module
from corolistener.settings.schema import Settings
from unit.effects.conffiles import conf

LIMIT_S = 30.0


class Said:
    """The part of a `Node` that the signal handlers use. It records the calls in order."""

    def __init__(self, log: Log, path: Path) -> None:
        self.done: list[str] = []
        self.log, self.notifier, self.settings = log, self, Settings()
        self.unusable = ""
        self.path = path
        cluster = parse_cluster(path.read_bytes())
        self.core = Core(Config(NodeId(1), "boot", "run", cluster))
        self.shared = SimpleNamespace()
        self.state = self.core.state
        self.state.local_file.running, self.state.group.formed_once = cluster.id.version, True
        self.state.group.ring = RingId(NodeId(1), 4)
        self.left = asyncio.Event()

    def send_reloading(self) -> None:
        self.done.append("reloading")

    def send_ready(self) -> None:
        self.done.append("ready")

    def apply_settings(self, settings: Settings, cluster: Cluster) -> None:
        self.settings, self.config = (
            settings_after_reload(settings, self.settings),
            SimpleNamespace(shared=shared_settings_use(settings, self.settings)),
        )
        self.done.append(f"reconfigure {cluster.id.version}")


@pytest.fixture
def corosync_conf(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """Return the path of the configured corosync.conf, which has version 5. Host name lookups are forbidden."""

    def never(*_: object, **__: object) -> None:
        raise AssertionError("a name is looked up")

    path = tmp_path / "corosync.conf"
    path.write_bytes(conf(5, nodes=((1, "n1.example", 1),)))
    monkeypatch.setattr(settings_module, "load_to_run", lambda _: Settings(cluster=settings_module.Cluster(str(path))))
    monkeypatch.setattr(socket, "getaddrinfo", never)
    monkeypatch.setattr(last_good, "save", lambda *_: None)
    return path


@pytest.fixture
def lived(tmp_path: Path, corosync_conf: Path) -> Callable[[Callable[[Said], Awaitable[None]]], str]:
    """Return a function that runs a test with the daemon's signal handlers, and returns the text of the log."""

    def lived(story: Callable[[Said], Awaitable[None]]) -> str:
        async def run() -> None:
            node = Said(log, corosync_conf)
            main._Shell(None, node, None, None).install_signal_handlers()  # type: ignore[arg-type]
            await story(node)

        path = tmp_path / "log"
        log = Log(str(path))
        try:
            asyncio.run(run())
        finally:
            log.close()
        return path.read_text()

    return lived


async def until(condition: Callable[[], bool]) -> None:
    end = time.monotonic() + LIMIT_S
    while not condition():
        assert time.monotonic() < end
        await asyncio.sleep(0.01)


async def reload(node: Said) -> None:
    """Send SIGHUP, and wait until the daemon has read everything again."""
    before = node.done.count("ready")
    os.kill(os.getpid(), signal.SIGHUP)
    await until(lambda: node.done.count("ready") > before)


def test_a_disk_that_hangs_does_not_hang_the_loop(lived: Any, monkeypatch: pytest.MonkeyPatch) -> None:
    go_on, asked, load = threading.Event(), threading.Event(), settings_module.load_to_run

    def hanging(path: str | None) -> Settings:
        asked.set()
        assert go_on.wait(LIMIT_S)
        return load(path)

    monkeypatch.setattr(settings_module, "load_to_run", hanging)

    async def story(node: Said) -> None:
        os.kill(os.getpid(), signal.SIGHUP)
        await until(asked.is_set)  # the event loop runs while the thread waits
        assert node.done == ["reloading"]
        os.kill(os.getpid(), signal.SIGHUP)
        await asyncio.sleep(0)
        go_on.set()
        await until(lambda: len(node.done) == 6)
        assert node.done == ["reloading", "reconfigure 5", "ready"] * 2, "one more signal, once more"

    lived(story)


def test_what_was_installed_meanwhile_is_not_forgotten(lived: Any, monkeypatch: pytest.MonkeyPatch) -> None:
    nodes: list[Said] = []
    read, load = list[int](), main.Versions.load

    def slow(versions: main.Versions) -> tuple[Cluster, bytes]:
        [node], found = nodes, load(versions)
        read.append(found[0].id.version)
        if len(read) == 1:  # a transaction ends just after the old file was read
            node.path.write_bytes(conf(6))
            node.state.local_file.cluster = parse_cluster(conf(6))
        return found

    monkeypatch.setattr(main.Versions, "load", slow)

    async def story(node: Said) -> None:
        nodes.append(node)
        await reload(node)
        assert node.done == ["reloading", "reconfigure 6", "ready"]

    assert lived(story) == ""
    assert read == [5, 6]


@pytest.mark.parametrize("text", [conf(5, more="# edited\n"), conf(9), b"totem {\n", b""])
def test_an_edited_file_is_reported_and_not_spread(lived: Any, corosync_conf: Path, text: bytes) -> None:
    async def story(node: Said) -> None:
        node.path.write_bytes(text)
        await reload(node)
        assert node.done == ["reloading", "reconfigure 5", "ready"], "the settings count, the edited file does not"

    log = lived(story)
    assert log.count("\n") == 1
    assert "WARNING config-differs" in log
    assert "agreed=5" in log
    assert str(corosync_conf) in log


def test_a_newer_file_before_corosyncs_start_was_fetched_and_not_edited(lived):
    async def story(node):
        node.state.group.ring = NO_RING
        node.path.write_bytes(conf(9))
        await reload(node)

    assert lived(story) == ""


def test_an_edited_file_counts_when_corosync_runs_it(lived: Any) -> None:
    async def story(node: Said) -> None:
        node.path.write_bytes(conf(9))
        node.state.local_file.running = 9
        await reload(node)
        assert "reconfigure 9" in node.done

    assert lived(story) == ""


def test_an_edited_file_counts_before_anything_was_agreed(lived: Any) -> None:
    """The administrator has fixed a corosync.conf that kept the node out of the cluster."""

    async def story(node: Said) -> None:
        node.path.write_bytes(conf(5, more="# mended\n"))
        node.state.group.formed_once = False
        await reload(node)
        assert "reconfigure 5" in node.done

    assert lived(story) == ""


@pytest.mark.parametrize("error", [ConfigError("f", 3, "no"), OSError("disk")])
def test_settings_that_cannot_be_read_keep_the_old_ones(lived: Any, monkeypatch: pytest.MonkeyPatch, error: Exception) -> None:
    def load(path: object) -> Settings:
        raise error

    monkeypatch.setattr(settings_module, "load_to_run", load)

    async def story(node: Said) -> None:
        os.kill(os.getpid(), signal.SIGHUP)
        await until(lambda: "ready" in node.done)
        assert node.done == ["reloading", "ready"]

    assert "settings-kept why=" in lived(story)


def test_logrotate_s_signal_reads_nothing(lived: Any, monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    def nothing(*_: object) -> Any:
        raise AssertionError("read")

    monkeypatch.setattr(settings_module, "load_to_run", nothing)
    monkeypatch.setattr(main.Versions, "load", nothing)
    path, old = tmp_path / "log", tmp_path / "log.1"

    async def story(node: Said) -> None:
        path.rename(old)
        os.kill(os.getpid(), signal.SIGUSR1)
        await until(path.exists)
        assert node.done == []

    assert lived(story) == ""
    assert old.exists()


def test_directories_stay_until_a_restart(lived: Any) -> None:
    """Otherwise `let-go` would look for the lock files in the wrong directory."""

    async def story(node: Said) -> None:
        node.settings = Settings(locks=settings_module.Locks("/in/use"))
        await reload(node)
        assert node.settings.locks.directory == "/in/use"

    assert "settings-need-restart tables=locks" in lived(story)
