"""`status`, `check` and `why master` on a slave show what fails on the master and in the network."""

from collections.abc import Iterator
from pathlib import Path

import pytest
from daemon.simulated import Scene, simulated

from corolistener.diagnosis import problems as diagnosis

from .conftest import Type

BEGIN = ("nodes 3", "vms", "boot", "settle", "vm create web needs=bridge:lan on n1", "settle")


@pytest.fixture
def scene(root: Path) -> Iterator[Scene]:
    with simulated(str(root / "run"), *BEGIN, me=3) as scene:
        yield scene


def problems(scene: Scene) -> list[str]:
    """Return the code of each problem."""
    return [each["code"] for each in diagnosis.find_problems(scene.operators.status())]


def test_a_service_that_is_down(typed: Type, scene: Scene) -> None:
    scene.play("fault service-cannot-start n1", "fault service-dies n1", "advance 2s")
    assert "service on n1 has FAILED: exit 1 (recent failures: 1)" in typed("status").out
    assert "the service on n1 has FAILED: exit 1" in typed("why", "master").out
    assert problems(scene) == ["duty-failed"]
    scene.play("fault-ends service-cannot-start n1", "advance 3s")
    assert problems(scene) == ["duty-doubtful"]
    assert typed("service", "clear").status == 0
    scene.play("advance 1s")
    assert problems(scene) == []


def test_a_pause(typed: Type, scene: Scene) -> None:
    assert typed("service", "pause").status == 0
    scene.play("fault service-dies n1", "advance 3s")
    assert "service on n1 is down" in typed("status").out
    assert problems(scene) == ["duty-doubtful", "watching-paused"]
    assert typed("service", "resume").out.endswith("the service is watched\n")
    scene.play("advance 2s")
    assert "service on n1 works" in typed("status").out


def test_vms_without_an_uplink(typed: Type, scene: Scene) -> None:
    scene.play("fault uplink-lost n1 lan", "fault uplink-lost n2 unused", "advance 1s")
    assert "lan on n1 does not reach the network: no carrier; cut off: 1 VM (web)" in typed("status").out
    assert problems(scene) == ["vms-cut-off"]
    assert typed("vm", "migrate", "web").status == 0
    assert problems(scene) == ["uplink-down"]
    assert "bridge lan" in typed("vm", "migrate", "web", "--to", "n1").err


def test_a_storage_that_has_failed(typed: Type, scene: Scene) -> None:
    scene.play("fault storage-hangs n1 notice=1", "advance 1s")
    line = "shared on n1 has FAILED: it hangs; 1 VM affected (web); reached by n2 and n3"
    assert line in typed("status").out
    assert line in typed("why", "node", "n1").out
    assert problems(scene) == ["storage-failed"]
    assert "storage shared has failed on n1: it hangs; it moves after 60 s" in typed("vm", "show", "web").out
    scene.play("fault storage-hangs n2 notice=1", "fault storage-hangs n3 notice=1", "advance 1s")
    assert "no other member reaches it, so the VM stays" in typed("vm", "list").out
