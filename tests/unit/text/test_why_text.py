"""Tests that the explanations of `why` match the core's decisions in a simulated cluster."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from corolistener.text import render
from unit.cli.conftest import Type
from unit.daemon.simulated import Scene, simulated

BEGIN = (
    "nodes 3",
    "vms boots=never watchdog=off agents memory=16G",
    "boot",
    "settle",
    "vm create db memory=8G on n3",
    "settle",
)


@pytest.fixture
def scene(root: Path) -> Iterator[Scene]:
    with simulated(str(root / "run"), *BEGIN) as scene:
        yield scene


def said(typed: Type, *words: str) -> list[str]:
    done = typed("why", *words)
    assert (done.status, done.err) == (0, "")
    return done.out.splitlines()


def test_the_master_has_the_highest_priority_of_those_that_can_be(typed: Type, scene: Scene) -> None:
    assert said(typed, "master") == [
        "n1 is master: among the eligible nodes, it has the highest priority, 50",
        "n2, priority 40, could be master, too; `corolistener node edit n2 --priority 51` would make it master",
        "n3, priority 30, could be master, too; `corolistener node edit n3 --priority 51` would make it master",
    ]
    scene.play("edit n1 n2 51", "settle")
    assert said(typed, "master")[0] == "n2 is master: among the eligible nodes, it has the highest priority, 51"
    scene.play("kill n3", "settle")
    assert said(typed, "master")[2].startswith("n3, priority 30, is not in corosync's ring")
    scene.play("kill n2", "advance 20s")
    assert said(typed, "master")[0] == render.NO_QUORUM


def test_a_vm_stays_or_goes_for_a_reason(typed: Type, scene: Scene) -> None:
    assert said(typed, "vm", "db") == [
        "db is running on n3",
        "without n3, it would start on n1: that node has the most free memory",
        "  n1 can take it: 16 GiB are free",
        "  n2 can take it: 16 GiB are free",
        "a running VM is not moved automatically; `corolistener vm migrate db` moves it",
        "`corolistener vm show db` shows what it needs; `corolistener events --vm=db` shows its history",
    ]
    scene.play("vm create big memory=10G on n1", "vm create huge memory=10G on n2", "settle")
    assert said(typed, "vm", "db")[1] == "without n3, no node could start it: not enough memory (2 nodes)"
    assert said(typed, "vm", "db")[2] == "  n1 can take it as soon as 2048 MiB more memory is free there"
    assert "no VM is named 'd'" in typed("why", "vm", "d").err


def test_a_node_is_used_or_not(typed: Type, scene: Scene) -> None:
    assert said(typed, "node", "n2") == ["n2 could be master", "n2 gets VMs"]
    scene.play("order n1 maintenance n2", "advance 2s")
    assert said(typed, "node", "2")[:2] == ["n2 could be master", "n2 gets no VMs: in maintenance"]
    scene.play("daemon-kill n3", "advance 2s")
    assert said(typed, "node", "n3") == [
        "n3 is in corosync's ring, but its corolistener does not run",
        "VMs that are not protected cannot be listed for n3 (not a member)",
    ]


def test_there_is_an_answer_without_a_proof_and_without_a_quorum(typed: Type, scene: Scene) -> None:
    scene.play("agent n3 fails", "kill n3", "advance 15s")
    confirm = "if you are certain that n3 is off, `corolistener fence --confirm n3` confirms that"
    assert confirm in said(typed, "vm", "db")
    assert confirm in said(typed, "node", "n3")
    scene.play("fence --confirm n3 at n1", "advance 15s")
    assert said(typed, "node", "n3")[1] == "it runs nothing: confirmed by an operator"
    scene.play("kill n2", "advance 20s")
    assert said(typed, "vm", "db")[1] == render.NO_QUORUM
