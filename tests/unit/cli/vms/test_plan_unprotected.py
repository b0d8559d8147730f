"""Each verdict counts the running VMs that are not managed, on any node, or says that it cannot know them."""

import json
import re
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path

import pytest

from corolistener.core.vms import inventory
from unit.cli.checks.test_check import CONF
from unit.cli.conftest import Type
from unit.cli.fresh import prepare
from unit.daemon.simulated import Scene, simulated

VMS = ("vm create web on n1", "settle", "identity vm-hidden n1 shop", "settle", "vm create shop on n1", "advance 15s")
SHOP = {"node": 1, "count": 1, "vms": [{"name": "shop", "why": "the settings say so"}], "unknown": ""}
VERDICTS = ("status", "plan --lose n1", "plan --any 1", "drain n1 --dry-run", "why node n1")


def cluster(root: Path, me: int):
    return simulated(str(root / "run"), "nodes 3", "vms boots=never", "boot", "settle", *VMS, me=me)


@pytest.fixture
def scene(root: Path) -> Iterator[Scene]:
    with cluster(root, me=2) as scene:
        yield scene


@pytest.mark.parametrize("me", [1, 2])
def test_each_verdict_names_the_vm_and_keeps_its_exit_status(typed: Type, root: Path, me: int) -> None:
    with cluster(root, me):
        for command in VERDICTS:
            done = typed(*command.split())
            assert (done.status, "shop on n1 is not protected" in done.out) == (0, True), command
        assert "1 of 2 VMs would go to other nodes; shop" in typed("plan", "--lose", "n1").out
        assert "shop" not in typed("plan", "--lose", "n3").out
        shown = typed("vm", "show", "shop")
        assert (shown.status, "shop is running on n1, and not protected, because the settings say so" in shown.err) == (1, True)
        assert "use `virsh shutdown shop` on n1" in typed("vm", "stop", "shop").err
        assert "it runs on n1, and is not protected" in typed("vm", "forget", "shop").err
        for command in ("vm list", "vm list --node n1"):
            assert typed(*command.split()).out.splitlines()[1].split()[:5] == ["shop", "n1", "running", "-", "no"]
        for command in ("plan --lose n1", "plan --any 1", "vm list --node n1"):
            assert json.loads(typed(*command.split(), "--json").out)["unprotected_by_node"] == [SHOP]
        drained = typed("drain", "n1")
        assert (drained.status, "but not safe to switch off: shop still runs there" in drained.out) == (0, True)
        assert "not safe to switch off: shop still runs there" in typed("status").out
        assert "0 of 1 VM would go" in typed("drain", "n1", "--dry-run").out


def test_a_dead_node_that_only_votes_has_no_unknown_vms(typed: Type, root: Path) -> None:
    with simulated(str(root / "run"), "nodes 3", "vms boots=never", "boot", "settle") as scene:
        scene.call(scene.teller.vm_world.blind.add, 3)
        scene.play("kill n3", "advance 10s", "power n3", "advance 20s", "kill n3", "advance 20s")
        for command in ("status", "vm list", "why node n3", "plan --lose n3"):
            done = typed(*command.split())
            assert "not protected" not in done.out + done.err, command
        assert "bring n3 back first" in typed("plan", "--lose", "n2").out


def test_a_member_that_names_no_vms_still_has_them_counted(typed: Type, root: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    build = inventory.build_inventory
    monkeypatch.setattr(inventory, "build_inventory", lambda *given: replace(build(*given), unprotected_named=()))
    with cluster(root, me=2):
        for command in VERDICTS:
            assert "1 VM on n1 is not protected" in typed(*command.split()).out, command
        assert "switch off: 1 VM still runs there" in typed("drain", "n1").out


def test_the_names_are_bounded_and_the_count_is_not(typed: Type, scene: Scene) -> None:
    names = [f"own{number:02}" for number in range(24)]
    scene.call(scene.teller.vm_world.nodes[1].hypervisor.hidden.update, names)
    scene.call(scene.teller.vm_world.users.hidden.update, [(1, name) for name in names])
    scene.play(f"vm create {' '.join(names)} on n1", "advance 15s")
    (found,) = json.loads(typed("plan", "--lose", "n1", "--json").out)["unprotected_by_node"]
    assert (found["count"], len(found["vms"])) == (25, 20)
    assert "own04 and 20 more on n1 are not protected" in typed("status").out


@pytest.mark.long
@pytest.mark.parametrize(("fault", "why"), [("kill n1", "absent"), ("fault hypervisor-stopped n1", "unlisted")])
def test_a_node_that_cannot_list_its_vms_is_not_called_empty(
    typed: Type, scene: Scene, root: Path, fault: str, why: str
) -> None:
    (root / "corosync.conf").write_text(CONF)
    assert typed("drain", "n1").status == 0
    scene.play(fault, "advance 40s")
    (found,) = json.loads(typed("vm", "list", "--node", "n1", "--json").out)["unprotected_by_node"]
    assert found["unknown"] == why
    for command in ("plan --lose n1", "drain n1 --dry-run", "vm list", "vm show mail", "status", "top --once", "why node n1"):
        done = typed(*command.split())
        said = re.search("(cannot be listed|listed as last seen) for n1|shop on n1 is down", done.out + done.err)
        assert said, command
        assert "no VM runs there" not in done.out
    assert re.search("cannot be listed for n1|shop on n1 is down", typed("check").out)
    drained = typed("drain", "n1")
    if why == "absent":
        assert (drained.status, "n1 is no longer a member" in drained.err) == (1, True)
    else:
        assert (
            drained.status,
            "not safe to switch off" in drained.out,
        ) == (0, True)


def test_a_drill_is_refused_while_such_a_vm_may_run(typed: Type, scene: Scene) -> None:
    done = typed("drill", "n1", "--dry-run")
    assert (done.status, "not protected would be left on n1: shut them down (shop)" in done.err) == (1, True)
    scene.play("fault hypervisor-stopped n1", "advance 40s")
    done = typed("drill", "n1", "--dry-run")
    assert (done.status, "the VMs of n1 are unknown" in done.err) == (1, True)


def test_a_leave_says_that_its_own_vms_are_unknown(typed: Type, root: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    prepare(root, monkeypatch)
    with cluster(root, me=1) as scene:
        assert "cannot be listed" not in typed("leave", "--force", "--dry-run").err
        scene.play("fault hypervisor-stopped n1", "advance 40s")
        assert "not protected cannot be listed for n1" in typed("leave", "--force", "--dry-run").err
