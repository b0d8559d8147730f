"""`status`, `check` and `why master` on a slave show what fails on the master and in the network."""

from collections.abc import Iterator
from dataclasses import replace
from functools import partial
from pathlib import Path

import pytest

from corolistener.diagnosis import problems as diagnosis
from corolistener.ids import NodeId
from unit.daemon.simulated import Scene, simulated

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


NO_CARD = "lan on n2 does not reach the network: it has no network card, but the bridge of that name on n1 has one"


def test_a_bridge_without_its_card_is_named_and_avoided(typed: Type, scene: Scene) -> None:
    scene.play("fault card-missing n2 lan", "daemon-kill n2", "daemon-start n2", "advance 10s")
    assert problems(scene) == ["uplink-down"]
    assert NO_CARD in typed("status").out
    assert NO_CARD in typed("why", "node", "n2").out
    assert NO_CARD in typed("vm", "migrate", "web", "--to", "n2").err
    assert typed("drain", "n1").status == 0
    assert "web is running on n3" in typed("why", "vm", "web").out
    assert NO_CARD in typed("drain", "n3", "--dry-run").out
    scene.play("fault-ends card-missing n2", "advance 1s")
    assert problems(scene) == []


def test_a_bridge_that_has_a_card_nowhere_is_no_fault(typed: Type, scene: Scene) -> None:
    scene.play(*(f"fault card-missing n{node} lan" for node in (1, 2, 3)), "advance 1s")
    assert problems(scene) == []
    assert typed("vm", "migrate", "web", "--to", "n2").status == 0


def test_a_vm_rather_starts_on_a_bridge_without_its_card_than_stays_down(typed: Type, scene: Scene) -> None:
    assert typed("maintenance", "n3", "on").status == 0
    scene.play("fault card-missing n2 lan", "advance 1s")
    assert typed("vm", "relocate", "web").status == 1
    scene.play("kill n1", "advance 70s")
    assert "web is running on n2" in typed("why", "vm", "web").out
    assert "has no network card" in typed("why", "vm", "web").out
    assert "vms-cut-off" in problems(scene)


RESTART = "run `systemctl restart libvirtd` there"


@pytest.mark.parametrize(
    "command",
    [
        "status",
        "why node n1",
        "why vm web",
        "vm show web",
        "vm migrate web",
        "vm forget web",
        "vm set web --priority 3",
        "drain n1 --dry-run",
        "plan --lose n2",
        "plan --any 1",
    ],
)
def test_every_view_names_a_libvirt_that_is_down(typed: Type, scene: Scene, command: str) -> None:
    scene.play("hypervisor n1 stop", "advance 1s")
    _, out, err = typed(*command.split())
    assert RESTART in out + err
    assert "settings" not in out + err
    assert "vm relocate" not in out + err


def test_a_refusal_names_the_libvirt_of_the_target(typed: Type, scene: Scene) -> None:
    scene.play("hypervisor n2 stop", "hypervisor n3 stop", "advance 1s")
    why = f"n2 takes no VMs now: its libvirt does not answer; {RESTART}"
    assert why in typed("vm", "migrate", "web", "--to", "n2").err
    assert why in typed("vm", "migrate", "web").err
    assert why in typed("drain", "n1", "--dry-run").out
    scene.play("hypervisor n2 start", "hypervisor n3 start", "advance 1s")
    assert problems(scene) == []
    assert typed("vm", "migrate", "web", "--to", "n2").status == 0


def test_libvirt_is_named_after_a_restart_of_the_daemon(typed: Type, scene: Scene) -> None:
    scene.play("hypervisor n2 stop", "daemon-kill n2", "daemon-start n2", "advance 10s")
    assert "n2 takes no VMs: its libvirt does not answer" in typed("status").out


def test_a_missing_watchdog_is_not_blamed_on_libvirt(typed: Type, scene: Scene) -> None:
    scene.play("fault capacity-unknown n2", "advance 1s")
    assert "gets no VMs: it has not reported its memory" in typed("why", "node", "n2").out
    world = scene.teller.w
    barred = replace(world.daemons[NodeId(2)].config.vms, lacks_watchdog=True)
    scene.call(partial(world.reconfigure_daemon, NodeId(2), vms=barred))
    scene.play("advance 1s")
    assert "n2 takes no VMs: it has no usable watchdog" in typed("status").out


def test_a_plan_during_a_failover_says_what_the_cluster_waits_for(typed: Type, root: Path) -> None:
    with simulated(str(root / "run"), "nodes 2 device=1", "vms", "boot", "settle", "vm create web on n2", "settle") as pair:
        pair.step_s = 1
        pair.play("kill n2", "advance 4s")
        why = "nothing can be planned now: no proof yet that n2 runs nothing"
        assert why in typed("plan", "--lose", "n1").err
        assert why in typed("why", "vm", "web").out
        assert pair.operators.status()["quorate"]


def test_without_a_quorum_the_answers_say_that(typed: Type, scene: Scene) -> None:
    scene.play("kill n1", "kill n2", "advance 10s")
    assert "nothing can be planned now: this node has no quorum;" in typed("plan", "--lose", "n3").err
    assert "this node has no quorum, and does not reach the daemon of n1" in typed("vm", "show", "web").out


def test_a_storage_that_has_failed(typed: Type, scene: Scene) -> None:
    scene.play("fault storage-hangs n1 notice=1", "advance 1s")
    line = "shared on n1 has FAILED: it hangs; 1 VM affected (web); reached by n2 and n3"
    assert line in typed("status").out
    assert line in typed("why", "node", "n1").out
    assert problems(scene) == ["storage-failed"]
    assert "storage shared has failed on n1: it hangs; it moves after 60 s" in typed("vm", "show", "web").out
    scene.play("fault storage-hangs n2 notice=1", "fault storage-hangs n3 notice=1", "advance 1s")
    assert "no other member reaches it, so the VM stays" in typed("vm", "list").out
