"""`vm set --boot-wait`, and the views of a wait. Sockets and core are real; the ring is simulated."""

from collections.abc import Iterator
from pathlib import Path

import pytest
from lab.waiting import wait_for

from unit.cli.conftest import Type
from unit.daemon.simulated import Scene, simulated

BEGIN = ("nodes 3", "vms agents", "boot", "settle", "vm create db on n1", "vm create web on n1 order=1", "settle")


@pytest.fixture
def scene(root: Path) -> Iterator[Scene]:
    with simulated(str(root / "run"), *BEGIN, me=2) as scene:
        yield scene


def test_a_wait_is_shown_and_is_no_problem(typed: Type, scene: Scene) -> None:
    for word in ("601", "1.5", "nan", "soon"):
        assert typed("vm", "set", "db", "--boot-wait", word).status == 2
    assert typed("vm", "set", "db", "--boot-wait", "10min") == (0, "db is changed\n", "")
    wait_for(lambda: "boot wait:    at most 600 s" in typed("vm", "show", "db").out, "it is recorded")
    assert typed("vm", "set", "db", "--boot-wait", "600").out == "db has these settings already\n"
    assert "web would start up to 600 s later" in typed("plan", "--lose", "n1").out
    assert "later" not in typed("drain", "n1", "--dry-run").out

    scene.play("vm stop db web", "settle", "order n1 start db", "advance 3s", "order n1 start web", "advance 3s")
    assert "waits for the boot of db" in typed("why", "vm", "web").out
    assert "its guest boots: later VMs wait for its agent, for at most 600 s" in typed("why", "vm", "db").out
    (line,) = (line for line in typed("status").out.splitlines() if line.startswith("note:"))
    assert typed("status").out.startswith("No fault")
    assert "waits for the boot of db" in line

    assert typed("vm", "set", "db", "--boot-wait", "none").status == 0
    wait_for(lambda: "web is running" in typed("why", "vm", "web").out, "web starts")
