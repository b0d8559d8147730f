"""`drain --dry-run --json`, which the Drain dialog in Cockpit shows."""

import json
from collections.abc import Iterator
from pathlib import Path

import pytest

from unit.cli.conftest import Type
from unit.daemon.simulated import Scene, simulated

VMS = ("vm create web on n1", "vm create tied on n1 nodes=n1", "identity vm-hidden n1 shop", "settle", "vm create shop on n1")


@pytest.fixture
def scene(root: Path) -> Iterator[Scene]:
    with simulated(str(root / "run"), "nodes 2 device=1", "vms", "boot", "settle", *VMS, "advance 15s") as scene:
        yield scene


def rows(typed: Type, node: str) -> list[tuple[str, bool, str | None]]:
    table = json.loads(typed("drain", node, "--dry-run", "--json").out)
    return [(vm["name"], vm["managed"], vm["target"]) for vm in table["vms"]]


def test_the_vms_that_stay_are_first(typed: Type, scene: Scene) -> None:
    assert rows(typed, "n1") == [("shop", False, None), ("tied", True, None), ("web", True, "n2")]
    assert rows(typed, "n2") == []
    assert [vm["tried"] for vm in json.loads(typed("drain", "n1", "--dry-run", "--json").out)["vms"]] == [False, False, True]
    assert [typed("drain", node, "--dry-run", "--json").status for node in ("n1", "n2")] == [1, 0]


def test_no_vm_has_a_target_in_a_panic(typed: Type, scene: Scene) -> None:
    assert typed("panic", "--reason", "cables").status == 0
    assert rows(typed, "n1")[-1] == ("web", True, None)
    assert "no VM moves before `corolistener recover`" in typed("drain", "n1", "--dry-run", "--json").out


def test_a_vm_that_moves_already_has_one_row(typed: Type, scene: Scene) -> None:
    scene.step_s = 0.5
    assert typed("vm", "migrate", "web", "--no-wait").status == 0
    table = json.loads(typed("drain", "n1", "--dry-run", "--json").out)
    assert table["vms"][2:] == [{"name": "web", "managed": True, "target": "n2", "tried": True, "why": "is already moving"}]


def test_json_never_drains(typed: Type, scene: Scene) -> None:
    assert typed("drain", "n1", "--json").err == "corolistener: --json needs --dry-run\n"
    assert rows(typed, "n1")[-1] == ("web", True, "n2")
