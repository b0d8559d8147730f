"""`plan --any`, its line in `status` and `check`, and `[vms] tolerate`. Sockets and core are real; the ring is simulated."""

import json
from collections.abc import Iterator
from pathlib import Path

import pytest

from corolistener.cli.vms import plan
from corolistener.client import connect_admin
from corolistener.text import tolerance
from unit.cli.checks.test_check import CONF
from unit.cli.conftest import Type
from unit.daemon.simulated import Scene, simulated

VMS = ("vm create spare memory=10G on n1", "settle", "vm stop spare", "vm create db on n2 memory=8G")
BEGIN = ("nodes 3", "vms memory=16G tolerate=1", "boot", "settle", *VMS, "vm create web on n3 memory=8G", "settle")
LOSES = "it would no longer be certain that all VMs survive the loss of any node ([vms] tolerate)"
UNMET = "warning: even without this change, not all VMs would survive the loss of any node"


@pytest.fixture
def scene(root: Path) -> Iterator[Scene]:
    with simulated(str(root / "run"), *BEGIN) as scene:
        yield scene


def checked(typed: Type) -> list[str]:
    return [each["level"] for each in json.loads(typed("check", "--json").out) if "[vms] tolerate" in each["text"]]


def test_the_plan_names_the_worst_case_and_the_pinned_vms(typed: Type, scene: Scene) -> None:
    scene.play("vm create dongle on n3 memory=2G nodes=n3", "settle")
    assert typed("plan", "--any", "1") == (
        0,
        "not protected, and only counted as load:\n"
        "vm      on  why\n"
        "dongle  n3  it may not run there (2 nodes)\n\n"
        "worst case: n2 is lost; 14 GiB would stay free\n"
        "yes: the protected VMs survive the loss of any node (the search was exhaustive)\n",
        "",
    )
    assert "note:         dongle is not protected [vms-pinned]" in typed("status").out
    done = typed("plan", "--any", "2")
    assert (done.status, "would have no quorum" in done.out) == (1, True)
    assert done.out.endswith("no: the cluster does not survive the loss of any 2 nodes (the search was exhaustive)\n")
    assert json.loads(typed("plan", "--any", "64", "--json").out)["possible"] is False


def test_no_view_promises_a_failover_that_no_node_could_serve(typed: Type, scene: Scene) -> None:
    assert typed("plan", "--lose", "1").status == 0
    scene.play("fault read-only n2", "fault read-only n3", "advance 15s")
    assert (typed("plan", "--lose", "1").status, typed("plan", "--any", "1").status) == (1, 1)
    shown = typed("status").out
    assert "a failover is blocked" in shown
    assert "tolerates:    not all VMs would survive the loss of a node" in shown


def test_the_plan_asks_again_while_the_answer_is_not_known_yet(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(plan, "AGAIN_S", 0)
    unknown, known = {"gaps": [{"why": "not-known-yet"}]}, {"gaps": []}
    assert plan._retry_until_known(iter([unknown, unknown, known]).__next__) == known
    assert plan._retry_until_known(lambda: unknown) == unknown


def test_a_search_that_is_too_large_says_so(typed: Type, scene: Scene, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(tolerance, "WORK", 100)
    assert typed("plan", "--any", "1").out.endswith("(not exhaustive, but proven by the free reserve)\n")
    monkeypatch.setattr(tolerance, "WORK", 0)
    done = typed("plan", "--any", "1")
    assert (done.status, done.out.splitlines()[-1].startswith("not proven: ")) == (1, True)
    assert "tolerates:    it is not proven that all VMs would survive" in typed("status").out


def test_a_start_is_refused_until_the_operator_overrides(typed: Type, scene: Scene, root: Path) -> None:
    (root / "corosync.conf").write_text(CONF)
    assert "tolerates:    the loss of any node\nload:         if one host fails, the VMs need 50 %" in typed("status").out
    assert checked(typed) == ["ok"]
    done = typed("vm", "start", "spare")
    assert done == (1, "", f"corolistener: spare is not started: {LOSES}; --overcommit does it anyway\n")
    with connect_admin(str(root / "run")) as hook:
        assert hook.request("may-start", {"vm": "spare"})["why"].startswith(LOSES)
    done = typed("vm", "start", "spare", "--overcommit")
    assert (done.status, done.err) == (0, f"corolistener: warning: {LOSES}\n")
    assert "not all VMs would survive the loss of any node ([vms] tolerate) [reserve-too-small]" in typed("status").out
    assert checked(typed) == ["warning"]
    done = typed("plan", "--any", "1")
    assert (done.status, "spare  n1    not enough memory (2 nodes)" in done.out) == (1, True)
    for words in (("maintenance", "n1", "on"), ("drain", "n1", "--no-wait")):
        done = typed(*words)
        assert (done.status, UNMET in done.err) == (0, True)


def test_the_warning_is_definite_if_the_quorum_has_no_vote_to_spare(typed: Type, scene: Scene) -> None:
    scene.play("kill n3", "advance 40s")
    assert typed("plan", "--any", "1").out.splitlines()[-1].startswith("no: ")
    assert UNMET in typed("maintenance", "n2", "on").err


def test_the_warning_is_not_definite_without_a_bad_case(typed: Type, scene: Scene, monkeypatch: pytest.MonkeyPatch) -> None:
    assert typed("vm", "start", "spare", "--overcommit").status == 0
    monkeypatch.setattr("corolistener.core.placement.losses.WORK_PER_NODE", 10**9)
    assert "warning: it is already uncertain" in typed("maintenance", "n1", "on").err


def test_each_command_has_the_override(typed: Type, scene: Scene) -> None:
    scene.play("vm create mail on n3 memory=2G", "settle")
    for words in (("maintenance", "n1", "on"), ("drain", "n1")):
        assert LOSES in typed(*words).err
        assert typed(*words, "--overcommit").status == typed("maintenance", "n1", "off").status == 0


def test_vms_of_a_lost_node_count_against_the_answer(typed: Type, scene: Scene) -> None:
    scene.play("kill n3", "advance 5s")
    assert "still on a node that is lost already: web\n" in typed("plan", "--any", "1").out
    assert "tolerates:    not all VMs would survive" in typed("status").out
    scene.play("kill n2", "advance 10s")
    assert "nothing can be planned" in typed("plan", "--any", "1").err
    assert "tolerates" not in typed("status").out


@pytest.mark.parametrize("words", [("--any", "0"), ("--any", "65"), ("--any", "x"), ("--any", "1", "--lose", "n1"), ()])
def test_bad_arguments(typed: Type, words: tuple[str, ...]) -> None:
    done = typed("plan", *words)
    assert (done.status, done.out, "--any" in done.err) == (2, "", True)
