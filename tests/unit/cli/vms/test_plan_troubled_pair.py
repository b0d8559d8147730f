"""What the views say on the README's pair while its share hangs, or a host is dead."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from corolistener.cli.checks import ring
from corolistener.cli.checks.findings import Found, Ring, Votes
from corolistener.client import connect_admin
from corolistener.diagnosis.problems import fetch_diagnosis
from corolistener.settings.schema import Settings
from unit.cli.conftest import Type
from unit.daemon.simulated import Scene, simulated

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
    assert "nothing would be started: bring n2 back first\n" in planned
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


def test_the_survivor_is_not_advised_to_give_votes_to_the_dead_host(typed: Type, scene: Scene) -> None:
    scene.play("kill n2", "advance 60s")
    assert typed("leave", "--dry-run").err.endswith("the others have no quorum: bring n2 back first\n")


def test_the_survivor_is_in_maintenance(typed: Type, scene: Scene) -> None:
    typed("maintenance", "n1", "on")
    scene.play("kill n2", "advance 60s")
    remedy = "run `corolistener maintenance n1 off`"
    for command in (("status",), ("vm", "show", "web"), ("why", "vm", "web")):
        assert remedy in typed(*command).out, command
    started = typed("vm", "start", "web")
    assert started.out.startswith("web is marked to run, but its node n2 is not a member\n")
    assert remedy in started.err
    typed("maintenance", "n1", "off")
    scene.play("advance 10s")
    assert "web is running on n1" in typed("why", "vm", "web").out


def test_a_maintenance_ends_while_its_node_is_dead(typed: Type, scene: Scene) -> None:
    typed("maintenance", "n2", "on")
    scene.play("kill n2", "advance 60s")
    assert typed("maintenance", "n2", "off").out == "n2 is not a member; once it is back, it is given VMs again\n"


def test_a_disarmed_pair_promises_no_drain(typed: Type, scene: Scene) -> None:
    scene.play("disarm n1 new switch", "advance 3s")
    planned = typed("drain", "n2", "--dry-run").out
    assert planned.startswith("no VM would move now\n")
    assert planned.endswith("if n2 were drained after `corolistener arm`, 1 of 1 VM would go to other nodes\n")


def test_a_host_without_libvirt_promises_no_migration_before_it_leaves(typed: Type, scene: Scene) -> None:
    scene.play("fault hypervisor-stopped n1", "advance 10s")
    warned = typed("leave", "--dry-run").err
    assert "the drain would leave db here: it cannot be migrated: libvirt on n1 does not answer" in warned


def test_no_vote_is_advised_when_no_node_would_be_left(typed: Type, scene: Scene) -> None:
    for words in (("--lose", "n1,n2"), ("--any", "2")):
        planned = typed("plan", *words)
        assert (planned.status, "no node would be left" in planned.out, "quorum" in planned.out) == (1, True, False)


def test_no_quorum_device_is_advised_for_two_hosts_and_a_voter(typed: Type, root: Path) -> None:
    with simulated(str(root / "run"), "nodes 3", "vms", "boot", "settle"):
        assert "nothing would be started: add more nodes\n" in typed("plan", "--lose", "n1,n2").out


def test_a_command_says_at_once_that_a_lost_host_is_unconfirmed(typed: Type, root: Path) -> None:
    pair = ("nodes 2 two_node", "vms watchdog=off agents", "boot", "settle", "vm create web on n1", "advance 15s")
    with simulated(str(root / "run"), *pair, "agent n2 fails", "kill n2", "advance 20s"):
        restarted = typed("vm", "restart", "web")
    assert (restarted.status, "`corolistener fence --confirm n2`" in restarted.err.splitlines()[0]) == (1, True)
