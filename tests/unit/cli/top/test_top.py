"""`corolistener top` and the progress bars, on a simulated cluster behind a real control server: in a pipe, and in tmux."""

import asyncio
import io
import re
import shutil
import subprocess
import sys
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest
from lab.terminal import Terminal
from lab.waiting import wait_for
from rich.cells import cell_len
from rich.console import Console

from corolistener.cli.top import screen, sections
from corolistener.daemon.process.alarm import Alarm
from corolistener.daemon.requests.statistics import Measurements
from corolistener.monitor.snapshot import Snapshot, Watcher
from unit.cli.conftest import Type
from unit.daemon.simulated import simulated

FULL = ("nodes 3", "vms boots=never watchdog=off memory=16G", "boot", "settle", "vm create a b memory=7G on n3")
FULL += ("vm create c memory=10G on n1", "vm create d memory=10G on n2", "settle")
WATCHED = ("nodes 3", "vms boots=never watchdog=3600s", "boot", "settle", "vm create web on n3", "settle")
STRANGE = "[red]:x:\x1b]0;t\x07\n\u202e"


def words(text: str) -> str:
    return " ".join(text.split())


def taken(root: Path) -> Snapshot:
    return asyncio.run(Watcher(str(root / "run")).fetch_once())


def drawn(snapshot: Snapshot, width: int, height: int | None) -> list[str]:
    console = Console(file=io.StringIO(), width=width)
    return [line.plain for line in screen.lay_out(console, sections.from_snapshot(snapshot), height)]


def crowded(small: Snapshot) -> Snapshot:
    """Return a cluster of 64 nodes and 3,000 VMs that is made of copies. The last node is lost, with a third of the VMs."""
    assert small.status is not None
    ids, (_, well, lost) = range(1, 65), small.status["nodes"]
    nodes: Any = [{**(lost if n == 64 else well), "id": n, "name": f"host-{n}"} for n in ids]
    carriers: Any = {n: {**small.carriers[3 if n == 64 else 2], "id": n, "name": f"host-{n}"} for n in ids}
    like = [{**small.vms["a"], "node": 64}, small.vms["d"], small.vms["d"]]
    vms: Any = {f"仮想-{n}": {**like[n % 3], "name": f"仮想-{n}"} for n in range(3000)}
    status = {**small.status, "nodes": nodes, "owed": [{**small.status["owed"][0], "node": 64}]}
    return replace(small, status=status, carriers=carriers, vms=vms, taken=small.taken + 3600)


def test_a_report_follows_the_loss_of_a_node_and_of_the_quorum(typed: Type, root: Path) -> None:
    with simulated(str(root / "run"), *FULL) as scene:
        before = typed("top", "--once")
        assert (before.status, before.err) == (0, "")
        assert "3 of 3 nodes; master n1, serving; 4 VMs: 4 running" in before.out
        assert "n3 slave online ok 2 [#########.] 2 GiB free" in words(before.out)
        assert "if n3 were lost, 2 VMs do not fit" in words(before.out)
        assert "\nVM " not in before.out, "VMs that run are not listed"
        scene.play("kill n3", "advance 8s")
        assert "a n3 lost waiting for proof" in words(typed("top").out), "a pipe gets one report"
        scene.play("fence --confirm n3 at n1", "advance 20s", "order n1 maintenance n2", "advance 2s")
        after = typed("top", "--once").out
        assert all(
            each in words(after)
            for each in ("n3 - off", "2 VMs are down (a, b): no node can take it", "n2 slave in maintenance")
        )
        assert after.isascii()
        assert [line for line in after.splitlines() if len(line) > 78 or line != line.rstrip() or "\x1b" in line] == []
        scene.play("kill n2", "advance 20s")
        alone = typed("top", "--once").out
        assert alone.splitlines()[1] == "this node has no quorum: what follows is what it last knew"
        assert "n2 - unreachable" in words(alone)
    gone = typed("top", "--once")
    assert (gone.status, gone.out, gone.err.count("\n")) == (1, "", 1)


def test_a_cluster_without_a_fault_has_the_verdict_of_status(typed: Type, root: Path) -> None:
    with simulated(str(root / "run"), "nodes 3", "vms agents", "boot", "settle", "vm create web on n3", "settle"):
        verdict = typed("status").out.splitlines()[0]
        assert verdict.startswith("All is well")
        assert typed("top", "--once").out.splitlines()[1] == verdict
        stale = replace(taken(root), error="the daemon is gone")
    assert verdict not in drawn(stale, 99, None)


def test_a_vm_shows_its_age_and_the_countdown(root: Path) -> None:
    with simulated(str(root / "run"), *WATCHED, "kill n3", "advance 8s"):
        snapshot = taken(root)
    statistics: Any = {"waiting_ms": {"web": 65_000}}
    assert re.search(
        r"web +n3 +lost +1 min 5 s +proof in at most \d+ min",
        "\n".join(drawn(replace(snapshot, statistics=statistics), 99, 40)),
    )


def test_names_and_reasons_stay_text(typed: Type, root: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("FORCE_COLOR", "1")
    monkeypatch.setenv("COLUMNS", "0")
    with simulated(str(root / "run"), *WATCHED) as scene:
        scene.create(STRANGE, on="n3")
        scene.play("kill n3", "advance 8s", "panic n1 [/bold]", "advance 2s")
        out = typed("top").out
    assert "[red]:x:?]0;t???" in out
    assert "[/bold]" in out
    assert all(line.isprintable() for line in out.split("\n"))


def test_a_large_cluster_fits_every_screen_with_its_problems_first(root: Path) -> None:
    with simulated(str(root / "run"), *FULL, "kill n3", "advance 8s"):
        snapshot = crowded(taken(root))
    for width, height in ((1, 1), (2, 5), (20, 10), (40, 24), (80, 24), (80, 25), (200, 70), (78, None)):
        lines = drawn(snapshot, width, height)
        assert max(map(cell_len, lines)) <= width
        assert height is None or height - 6 <= len(lines) <= height
        if width >= 40:
            assert all(
                each in words(" ".join(lines)) for each in ("host-64 - LOST", "仮想-0 host-64 lost", "more: `corolistener")
            )
    wordy: Any = {"a": {**snapshot.vms["仮想-0"], "name": "a", "agent_said": "no " * 900}}
    assert "a host-64 lost waiting" in words(" ".join(drawn(replace(snapshot, vms=wordy), 80, 24)))
    report = "\n".join(drawn(snapshot, 78, None))
    assert all(f"host-{n} " in report for n in range(1, 65))
    assert "900 more: `corolistener vm list`" in report


def test_rich_is_loaded_only_to_draw_and_needs_no_other_library(root: Path) -> None:
    """The Debian package carries rich without the libraries for Markdown and syntax."""
    script = "import sys; from corolistener.cli import main; sys.modules.update(dict.fromkeys(sys.argv[1].split(',')))\n"
    script += "sys.exit(main(sys.argv[2:]))"
    with simulated(str(root / "run"), *WATCHED):
        for absent, *command in (("pygments,markdown_it,tornado,prometheus_client", "top"), ("rich", "drain", "n3")):
            argv = [sys.executable, "-c", script, absent, "--config", str(root / "corolistener.toml"), *command]
            assert "\x1b" not in subprocess.run(argv, capture_output=True, text=True, timeout=120, check=True).stdout


@pytest.fixture
def terminal(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Terminal]:
    if shutil.which("tmux") is None:
        pytest.skip("no tmux here")
    with Terminal(str(tmp_path_factory.mktemp("tmux") / "s")) as made:
        yield made


def program(root: Path) -> tuple[str, ...]:
    return sys.executable, "-m", "corolistener", "--config", str(root / "corolistener.toml")


def test_the_screen_outlives_the_daemon_and_gives_the_terminal_back(terminal: Terminal, root: Path) -> None:
    terminal.type(*program(root), "top")
    terminal.shows("NO DATA: ")
    with simulated(str(root / "run"), *WATCHED):
        terminal.shows("1 VM: 1 running", "n1 master online")
    terminal.shows("NO DATA for ", "n1 master online")
    with simulated(str(root / "run"), *WATCHED, "kill n3", "advance 8s"):
        assert "NO DATA" not in terminal.shows("n3 - LOST", "proof in")
        assert "\x1b[31m" in terminal.screen(colours=True)
        terminal.tmux("resize-window", "-x", "120", "-y", "40")
        terminal.shows("n3 - LOST")
        wait_for(lambda: max(map(len, terminal.screen().splitlines())) > 80, "it uses the new width")
        terminal.tmux("send-keys", "C-z")
        terminal.shows("Stopped")
        assert terminal.restored()
        terminal.type("fg")
        terminal.shows("n3 - LOST")
        terminal.tmux("send-keys", "q")
        terminal.shows("0 $")
        assert terminal.restored()
        terminal.type("env", "NO_COLOR=1", *program(root), "top")
        terminal.shows("n3 - LOST")
        assert "\x1b" not in terminal.screen(colours=True)
        terminal.tmux("send-keys", "C-\\")
        terminal.shows("131 $")
        assert terminal.restored()


def test_a_migration_from_this_node_shows_the_memory_that_is_sent(terminal: Terminal, root: Path) -> None:
    with simulated(str(root / "run"), *WATCHED, me=3) as scene:
        hypervisor = SimpleNamespace(migration_progress=lambda: {"web": (300, 100)})
        node: Any = SimpleNamespace(vms=SimpleNamespace(hypervisor=hypervisor), alarm=Alarm(print))
        scene.sessions.register_verbs(Measurements(node, {}, int))
        scene.step_s = 0.2
        terminal.type(*program(root), "vm", "migrate", "web", "--to", "n1")
        terminal.shows(" 75 % 0:", "migrates to n1")
        scene.step_s = 0.002
        assert terminal.shows("0 $").split("\n")[:3] == ["web is moving from n3 to n1", "web runs on n1", "0 $"]


def test_a_drain_has_a_bar_that_leaves_only_the_last_line(terminal: Terminal, root: Path) -> None:
    crowd = ("vm create fixed nodes=n3 on n3", "vm create a b on n3", "settle")
    with simulated(str(root / "run"), *WATCHED, *crowd) as scene:
        scene.step_s = 0.2
        terminal.type(*program(root), "drain", "n3")
        terminal.shows(" % 0:", "of 4 VMs left on n3")
        scene.step_s = 0.002
        ended = terminal.shows("1 $")
        assert not re.search("━|%", ended)
        assert "fixed" in ended
        assert terminal.restored()
