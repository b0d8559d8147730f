"""What the views say on the README's pair while its share hangs, or a host is dead."""

from collections.abc import Iterator
from pathlib import Path

import pytest
from daemon.simulated import Scene, simulated

from cli.conftest import Type

PAIR = (
    "nodes 2 disk arbiter device=1 lease_ms=7130 no-cloud",
    "vms watchdog=20s boots=never storage-timeout=600s disk-on-storage",
    "boot",
    "advance 5s",
    "vm create db on n1",
    "vm create web on n2",
    "advance 10s",
)


@pytest.fixture
def scene(root: Path) -> Iterator[Scene]:
    with simulated(str(root / "run"), *PAIR) as scene:
        scene.step_s = 0.1
        yield scene


def let_share_hang(scene: Scene, *nodes: str) -> None:
    for node in nodes:
        scene.play(f"fault disk-hangs {node}", f"fault storage-hangs {node} writing notice=5000")
    scene.play("advance 25s")


def test_a_share_hangs_for_both(typed: Type, scene: Scene) -> None:
    let_share_hang(scene, "n1", "n2")
    assert typed("status").out.startswith("In trouble: shared on n1 has FAILED; no node reaches it\n")
    planned = typed("plan", "--lose", "n2").out
    assert "the storage is not reached: shared" in planned
    assert planned.endswith("if n2 were lost, 0 of 1 VM would go to other nodes\n"), "after the repair, web would go"


def test_a_share_hangs_for_one(typed: Type, scene: Scene) -> None:
    let_share_hang(scene, "n2")
    assert typed("status").out.startswith("In trouble: shared on n2 has FAILED\n")
    assert "web may be switched off and booted instead of migrated" in typed("drain", "n2", "--dry-run").out
    assert "no other node takes VMs now" in typed("drain", "n1", "--dry-run").out


def test_the_survivor_is_the_last_host(typed: Type, scene: Scene) -> None:
    scene.play("kill n2", "advance 60s")
    planned = typed("plan", "--lose", "n1").out
    assert "nodes without a tie-breaker needs a quorum device" in planned
    assert planned.endswith("if n1 were lost, 0 of 2 VMs would go to other nodes\n"), "with n2 back, they would go"
