"""What the views say on the README's pair while its share hangs, or a host is dead."""

from collections.abc import Iterator
from pathlib import Path

import pytest
from daemon.simulated import Scene, simulated

from cli.conftest import Type
from corolistener.cli.checks import ring
from corolistener.cli.checks.findings import Found, Ring, Votes
from corolistener.client import connect_admin
from corolistener.diagnosis.problems import fetch_diagnosis
from corolistener.settings.schema import Settings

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
    assert "n2 gets VMs, but none that needs shared" in typed("why", "node", "n2").out
    assert "there would be no quorum" not in typed("why", "vm", "web").out, "this node knows only of its own path"


def test_a_failed_storage_pins_no_vm(typed: Type, scene: Scene) -> None:
    scene.play("fault storage-unmounted n2", "advance 25s")
    planned = typed("plan", "--any", "1")
    assert planned.status == 1
    assert "pinned" not in planned.out


def test_a_share_hangs_for_one(typed: Type, scene: Scene) -> None:
    let_share_hang(scene, "n2")
    assert typed("status").out.startswith("In trouble: shared on n2 has FAILED\n")
    assert "web may be switched off and booted instead of migrated" in typed("drain", "n2", "--dry-run").out


def test_the_survivor_is_the_last_host(typed: Type, scene: Scene) -> None:
    scene.play("kill n2", "advance 60s")
    planned = typed("plan", "--lose", "n1").out
    assert "nodes without a tie-breaker needs a quorum device" in planned
    assert "no other node takes VMs now" in planned
    assert planned.endswith("if n1 were lost, 0 of 2 VMs would go to other nodes\n"), "with n2 back, they would go"


@pytest.mark.parametrize("votes", [Votes(True, 2, 2), Votes(False, 1, 2)], ids=["with the tie-breaker", "without it"])
def test_check_and_status_name_the_same_quorum_on_the_survivor(typed: Type, scene: Scene, root: Path, votes: Votes) -> None:
    scene.play("kill n2", "advance 60s")
    assert "this node has 1, quorum 1\n" in typed("status", "--verbose").out
    with connect_admin(str(root / "run")) as daemon:
        status = fetch_diagnosis(daemon.request)
    [finding] = ring.check_quorum(Found(Settings(), None, None, Ring({}, votes), status))
    assert (finding.level, finding.text.split(",")[0]) == ("warning", "quorum needs 1")
