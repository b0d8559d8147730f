"""scripts/bench, scripts/demo and the tutorial, run like a user would on real nodes. The measured times are not checked."""

import json
import re
import shlex
import subprocess
import tempfile
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

import pytest
from bench import pages
from bench.bench import chosen

from lab import manual
from lab.cluster import CHECKOUT, CLOUD_IP, cannot, wait_for

pytestmark = pytest.mark.lab
LIMIT_S = 600
QUESTION = re.compile(r"corolistener (status|why|incident|vm list)")
WITHOUT_VMS = ("takeover", "clean-stop", "list", "planner", "events")


@pytest.fixture(autouse=True)
def _machine_can() -> None:
    if reason := cannot():
        pytest.skip(f"no lab here: {reason}")


def script(name: str, *words: str) -> subprocess.CompletedProcess[str]:
    return subprocess.run([CHECKOUT / "scripts" / name, *words], capture_output=True, text=True, timeout=LIMIT_S, check=False)


def have_shape(parts: tuple[str, ...], names: tuple[str, ...]) -> None:
    """Check that these parts print figures, including those of the page, and the named ones, which have a goal."""
    done = script("bench", "--quick", "--rounds", "1", "--json", *parts)
    assert done.returncode == 0, done.stderr
    found = json.loads(done.stdout)
    assert "load average" in found["where"]
    figures = {figure["name"]: figure for figure in found["figures"]}
    shown = {name for part, name in pages.SHOWN if part in chosen(parts)}
    assert shown - figures.keys() == set()
    for name in names:
        figure = figures.pop(name)
        assert 0 <= figure["min"] <= figure["median"] <= figure["max"], figure
        assert len(figure["values"]) == figure["count"] > 0
        assert figure["goal"], name
        assert figure["reached"] is not None, name
    assert all(figure["values"] for figure in figures.values())


@pytest.mark.long
def test_every_figure_has_its_shape() -> None:
    names = (
        "node killed: quorum callback → first gratuitous ARP on the wire",
        "corolistener -l : corosync-quorumtool -l, with a daemon",
        "corolistener -l : corosync-quorumtool -l, without a daemon",
        "events --since 1h, of 10000 events",
        "plan, limited, 1000 nodes, 100000 VMs, 1000 lost",
    )
    have_shape(WITHOUT_VMS, names)


def play(command: str, shown: list[str]) -> str:
    """Run a command of the tutorial, and return its output. Like the reader, repeat a question until the page is right."""
    script_name, *words = shlex.split(command.removeprefix("scripts/"))
    said = ""

    def as_shown() -> bool:
        nonlocal said
        done = script(script_name, *words)
        assert done.returncode == 0, f"{command}: {done.stdout}{done.stderr}"
        said = done.stdout
        return not manual.lacking(shown, said)

    if not as_shown() and QUESTION.search(command):
        with suppress(AssertionError):
            wait_for(as_shown, command, 60, 0.5)
    assert manual.lacking(shown, said) == [], f"{command}:\n{said}"
    return said


@pytest.fixture
def _own_kept_lab(monkeypatch: pytest.MonkeyPatch) -> Iterator[None]:
    """Leave a developer's own lab alone, and end the test's lab after a failure. Paths of sockets must be short."""
    with tempfile.TemporaryDirectory() as directory:
        Path(directory).chmod(0o755)
        monkeypatch.setenv("TMPDIR", directory)
        yield
        script("lab", "down")


@pytest.mark.usefixtures("_own_kept_lab")
def test_the_tutorial_shows_what_happens() -> None:
    said = {step.command: play(step.command, step.shown) for step in manual.session("tutorial")}
    assert "no lab is up" in script("lab", "status").stderr
    assert "warning" not in said["scripts/lab exec n2 corolistener status"]
    before, _, after = said["scripts/demo --keep"].partition("loses power")
    assert re.search(r" 4 +172\.31\.223\.47 +joined +M +100\n", before)
    story = [
        "SIGKILL of everything", "n2   quorum callback", f"n2   {CLOUD_IP}/24 on vmbr0", "lock file .lock.vmmgr.service",
        "service started", "lock file .lock.vmmgr.relocated", "offered to the others", "n8   corosync.conf version 2 stored",
        "n8   corosync.conf version 2 reloaded", "2 on n2, 2 on n8", "M       100",
    ]  # fmt: skip
    places = [after.find(part) for part in story]
    assert -1 not in places, dict(zip(story, places, strict=True))
    assert places == sorted(places)
    assert "first gratuitous ARP on the wire" in after
    assert after.index("the service waits") < after.index("proof by agent") < after.index("service started")


def test_mistakes_cost_one_line() -> None:
    for name, words in (("bench", ["takeoff"]), ("demo", ["--token", "5"])):
        done = script(name, *words)
        assert done.returncode == 2
        assert len(done.stderr.strip().splitlines()) == 1, done.stderr
