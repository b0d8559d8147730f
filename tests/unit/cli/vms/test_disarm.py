"""`disarm` and `arm` in a simulated cluster. Sockets, request handling and core are real."""

import json
from collections.abc import Iterator
from pathlib import Path

import pytest

from corolistener.core.protocol.actions import SwitchWatchdog
from corolistener.core.protocol.events import Outcome, Result
from corolistener.ids import NodeId
from corolistener.wire import values
from unit.cli.conftest import Type
from unit.cli.setup.test_config import CONF
from unit.daemon.simulated import Scene, simulated

BEGIN = ("nodes 3", "vms boots=never", "boot", "settle", "vm create web mail on n1", "vm create db on n3", "settle")
DONE = "disarmed: all members have stood down, and no VM is protected until `corolistener arm`\n"


@pytest.fixture
def scene(root: Path) -> Iterator[Scene]:
    with simulated(str(root / "run"), *BEGIN) as scene:
        yield scene


def test_every_listing_says_who_why_and_since_when(typed: Type, scene: Scene, root: Path) -> None:
    (root / "corosync.conf").write_text(CONF % (3, 99))
    assert typed("disarm", "--reason", "{0} %s, ledger 1") == (0, DONE, "")
    listings = ("-l", "status", "nodes", "node list", "vm list", "vm show web", "why master", "services", "plan --lose 3")
    for words in (*listings, "disk status", "hooks list", "journal list", "fence agent list", "settings show"):
        done = typed(*words.split())
        first = (done.err or done.out).splitlines()[0].removeprefix("corolistener: ")
        assert first.startswith("DISARMED by "), words
        assert " at n1 since 20" in first
        assert first.endswith(": {0} %s, ledger 1; no VM is protected until `corolistener arm`")
    for words in ("plan --lose 3", "plan --any 1", "check"):
        done = typed(*words.split())
        assert (done.status, "disarmed" in done.out.lower()) == (1, True), words
    again = typed("disarm", "--reason", "another")
    assert (again.status, again.out) == (0, "the cluster was disarmed already\n" + DONE)
    assert json.loads(typed("status", "--json").out)["panic"]["reason"] == "{0} %s, ledger 1"


@pytest.mark.parametrize("reason", ["", " ", "two\nlines", "\033[2J", "x" * 501])
def test_a_reason_is_one_short_line(typed: Type, scene: Scene, reason: str) -> None:
    assert typed("disarm", "--reason", reason) == (1, "", "corolistener: reason: expected one line of at most 500 characters\n")


def test_arm_says_what_it_found(typed: Type, scene: Scene) -> None:
    assert typed("arm").out.splitlines()[-1] == "the cluster was armed already"
    typed("disarm", "--reason", "storage")
    scene.play("vm crash web on n1", "vm create new on n2", "kill n3", "advance 10s")
    dry = typed("arm", "--dry-run")
    assert (dry.status, [line.split(":")[0] for line in dry.out.splitlines()]) == (
        1,
        [
            "vm   node  found",
            "db   n3    should run, but its node is absent",
            "web  n1    should run, but does not",
            "new  n2    is new",
            "n3 is absent",
            "VMs that are as the ledger says",
        ],
    )
    assert typed("arm")[:2] == (0, dry.out + "armed: all members protect their VMs again\n")
    assert "n3: not armed since `corolistener arm`" in typed("status").out


def test_arm_tells_a_silent_hypervisor_from_an_absent_node(typed: Type, scene: Scene) -> None:
    typed("disarm", "--reason", "libvirt")
    scene.play("fault hypervisor-stopped n3", "advance 40s")
    assert "db  n3    should run, but the hypervisor of its node does not report its state\n" in typed("arm", "--dry-run").out


def test_members_that_do_not_follow_are_named(typed: Type, scene: Scene) -> None:
    scene.play("fault memory-full n3")
    late = typed("disarm", "--reason", "cables")
    assert (late.status, late.out.startswith("NOT stood down yet: n3; do not begin")) == (1, True)
    late = typed("arm")
    assert (late.status, late.out.splitlines()[-1].startswith("armed, but NOT yet on n3")) == (1, True)


@pytest.mark.long
def test_an_absent_node_and_a_watchdog_that_cannot_stop_are_named(typed: Type, scene: Scene) -> None:
    dog = scene.teller.vm_world.nodes[NodeId(1)].watchdog
    perform = dog.perform_action
    dog.perform_action = lambda action: (
        Outcome(Result.DONE, "nowayout") if isinstance(action, SwitchWatchdog) else perform(action)
    )
    scene.play("kill n2", "advance 5s")
    lines = typed("disarm", "--reason", "cables").out.splitlines()
    assert [line[:52] for line in lines[:2]] == [
        "not a member: n2; a node stands down when it joins",
        "warning: on n1, the watchdog cannot be stopped (nowa",
    ]
    scene.play("cut n1", "advance 60s")
    assert "no quorum" in typed("arm").err, "the daemon has fed the watchdog without a lease"


def test_a_journal_can_hold_the_state_of_a_disarmed_node(typed: Type, scene: Scene) -> None:
    typed("disarm", "--reason", "cables")
    mine = scene.teller.w.daemons[NodeId(1)].pump.core.state.arming
    assert (mine.spares, values.unpack(values.pack(mine))) == (True, mine)


def test_disarm_replaces_a_panic(typed: Type, scene: Scene) -> None:
    typed("panic", "--reason", "smoke")
    assert "`corolistener recover` ends that" in typed("arm").err
    assert typed("disarm", "--reason", "fire").out == "the panic now ends with `corolistener arm`\n" + DONE
    assert "`corolistener arm` ends both" in typed("recover").err
    typed("arm")
    assert json.loads(typed("status", "--json").out)["panic"] is None
