"""`balance`, `vm set` with preferences, and `--stay`. Sockets and core are real; the ring is simulated."""

import json
from collections.abc import Iterator
from pathlib import Path

import pytest
from lab.waiting import wait_for

from unit.cli.conftest import Type
from unit.daemon.simulated import Scene, simulated

BEGIN = ("nodes 3", "vms memory=16G return hold-off=600s", "boot", "settle", "vm create web1 web2 db on n1", "settle")


@pytest.fixture
def scene(root: Path) -> Iterator[Scene]:
    with simulated(str(root / "run"), *BEGIN, me=2) as scene:
        yield scene


def shown(typed: Type, name: str) -> dict:
    return json.loads(typed("vm", "show", name, "--json").out)


def test_a_broken_rule_is_shown_and_mended(typed: Type, scene: Scene, root: Path) -> None:
    assert typed("vm", "set", "web1", "web2", "--apart", "web") == (0, "web1 is changed\nweb2 is changed\n", "")
    wait_for(lambda: "breaks a rule: it must not be with web2" in typed("vm", "list").out, "vm list shows it")
    assert "warning:      2 VMs run against a placement rule" in typed("status").out
    assert typed("balance", "--dry-run") == (
        0,
        "step  vm    from  to  because\n"
        "1     web1  n1    n2  a placement rule was broken\n"
        "2     db    n1    n3  the use of memory was uneven\n\n"
        "the nodes use 0 to 75 % of their memory, then 25 to 25 %\n",
        "",
    )
    first = typed("balance", "--most", "1")
    assert (first.status, first.out.splitlines()[-1]) == (0, "all moves are made"), first
    assert [shown(typed, name)["node"] for name in ("web1", "web2", "db")] == [2, 1, 1]
    assert "rules:" not in typed("status").out
    assert typed("balance").status == 0
    assert typed("balance") == (0, "the nodes use 25 to 25 % of their memory\nno move would improve the placement\n", "")


def test_a_balance_that_fails_or_is_cancelled_says_so(typed: Type, scene: Scene) -> None:
    assert "nothing to cancel" in typed("balance", "--cancel").err
    scene.play("hang n1 vm-migrate-fails")
    failed = typed("balance", "--most", "1")
    assert (failed.status, "1 of 1 VMs did not move (db)" in failed.err) == (1, True), failed
    scene.play("works n1 vm-migrate-fails", "hang n1 vm-migrate")
    assert typed("balance", "--no-wait").status == 0
    wait_for(lambda: shown(typed, "db")["to"], "the first move has begun")
    assert "is in progress" in typed("balance").err
    assert typed("balance", "--cancel", "--no-wait").status == 0
    scene.play("advance 1s", "works n1 vm-migrate", "advance 30s")
    assert [shown(typed, name)["node"] for name in ("web1", "web2")] == [1, 1]
    scene.play("panic n1 drill", "advance 1s")
    assert "panic mode" in typed("balance").err


def test_preferences_are_set_shown_and_cleared(typed: Type, scene: Scene) -> None:
    assert typed("vm", "set", "db", "--prefer", "n2=50,n3", "--failback", "yes").status == 0
    wait_for(lambda: "prefers:      n3=100, n2=50; failback: yes" in typed("vm", "show", "db").out, "it is recorded")
    assert "it prefers that node" in typed("plan", "--lose", "n1").out
    assert typed("vm", "migrate", "db", "--to", "n2").status == 0
    assert "no failback, because an operator has placed it" in typed("vm", "list").out
    assert typed("vm", "set", "db", "--prefer", "none", "--failback", "no").status == 0
    wait_for(lambda: [shown(typed, "db")[key] for key in ("prefer", "failback", "held")] == [[], False, False], "it is cleared")


def test_bad_input_changes_no_vm(typed: Type, scene: Scene) -> None:
    for words, why in (
        ("db wbe1 --priority 1", "wbe1"),
        ("db web1 web2 --apart g --nodes n1,n2", "the 3 VMs of group g cannot be apart"),
        ("db --prefer n1=5,1=7", "a node is named twice"),
        ("db --prefer n9", "n9"),
        ("db --prefer n1=0", "a score from 1 to 1000"),
        ("db --prefer n1=", "a score from 1 to 1000"),
    ):
        done = typed("vm", "set", *words.split())
        assert (bool(done.status), done.out, done.err.count("\n"), why in done.err) == (True, "", 1, True), done


def test_drained_vms_will_return_unless_they_stay(typed: Type, scene: Scene) -> None:
    assert typed("drain", "n1").status == 0
    assert typed("vm", "list").out.count("will return to n1") == 3
    assert typed("vm", "migrate", "db").status == 0
    assert typed("maintenance", "n1", "off").out.endswith("n1 is given VMs again; 2 VMs will return to it\n")
    assert typed("maintenance", "n1", "off", "--stay").out.endswith("n1 is given VMs again\n")
    assert "will return" not in typed("vm", "list").out
    assert "--stay belongs to" in typed("maintenance", "n1", "on", "--stay").err


def test_a_dry_run_warns_of_moves_that_tolerate_would_stop(typed: Type, root: Path) -> None:
    created = ("vm create big on n1 memory=12G", "vm create other on n2 memory=6G", "vm create small on n2 memory=6G")
    with simulated(str(root / "run"), "nodes 3", "vms memory=16G tolerate=1", "boot", "settle", *created, "settle"):
        assert "would give up the room of [vms] tolerate" in typed("balance", "--dry-run").out
        assert typed("balance").status == 1
        assert typed("balance", "--overcommit").status == 0
        assert json.loads(typed("balance", "--dry-run", "--json").out)["overcommits"] is False
