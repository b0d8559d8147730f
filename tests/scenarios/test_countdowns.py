"""What the views count down to after a loss, and that the checker of the countdowns detects false ones."""

import pytest

from corolistener.core.fencing import countdown, start_grace
from corolistener.core.status import node as node_status
from corolistener.core.status.vms import Selection
from corolistener.core.vms import image_locks
from corolistener.sim.checkers.checker import Violated
from corolistener.sim.runs.script import Teller
from corolistener.text import render, vm_text

from .test_sequences import PAIR, THREE

LOST = "the failover waits: no proof yet that n3 runs nothing"


def cluster(vms, story, nodes="nodes 3", home="n3"):
    teller = Teller()
    teller.play([nodes, f"vms boots=never {vms}", "boot", "advance 5s", f"vm create a on {home}", "advance 5s"])
    teller.play(story.split("; "))
    return teller


def heading(teller, node):
    return render.leading_warnings(teller.w.daemons[node].pump.core.status(teller.w.clock(node)))


def reasons(teller, node):
    (vm,) = teller.w.daemons[node].pump.core.list_vms(Selection())["vms"]
    return "; ".join(vm_text.describe_problems(vm, {}))


def runs(teller):
    return bool(teller.w.vm_world.executions.now.get("a"))


@pytest.mark.parametrize("failing_kills", [1, 1000])
def test_a_broken_node_announces_its_reset_only_while_its_service_survives(failing_kills):
    teller = cluster("hold=off", f"fault kills-fail n1 {failing_kills}; fault poisoned n1 all; advance 5s")
    status = teller.w.daemons[1].pump.core.status(teller.w.clock(1))
    teller.play(["advance 7s"])
    was_reset = not teller.w.machines[1].powered
    assert was_reset == ("reset_ms" in status) == (status["watchdog"]["state"] == "starve") == (failing_kills > 1)


@pytest.mark.parametrize("manner", ["hangs", pytest.param("fails", marks=pytest.mark.long)])
def test_the_watchdog_is_the_limit_whatever_the_agent_does(manner):
    teller = cluster("agents watchdog=20s", f"agent n3 {manner}; kill n3; advance 10s")
    assert heading(teller, 1) == heading(teller, 2) == [f"{LOST}; that ends by itself in at most 20 s"]
    teller.play(["advance 24s"])
    assert runs(teller)


def test_an_agent_alone_gives_no_time():
    teller = cluster("agents watchdog=off", "agent n3 hangs; kill n3; advance 10s")
    assert heading(teller, 1) == heading(teller, 2) == [LOST]


@pytest.mark.parametrize(("nodes", "means"), [(PAIR, "isolation=10s"), (THREE, "agents release")])
def test_a_lock_that_the_cluster_ends_gets_no_countdown(nodes, means):
    teller = cluster(f"watchdog=60s locks=90s {means}", "kill n2", nodes, "n2")
    shown = set()
    for _ in range(300):
        teller.play(["advance 100ms"])
        shown |= {reasons(teller, node) for node in teller.w.daemons}
    assert runs(teller)
    assert not [each for each in shown if "s more" in each]


@pytest.mark.long
def test_a_lock_that_the_cluster_fails_to_end_gets_one():
    faults = "fault vm-hangs n1 activate-fails; fault vm-hangs n2 activate-fails"
    teller = cluster("agents locks=90s release", f"{faults}; kill n3; advance 50s")
    assert reasons(teller, 2) == "waits for the server to release n3's lock, at most 46 s more if n3 is off"


def counted_from_the_loss(s, now, track=image_locks._track_lock_holders):
    track(s, now)
    s.locks.proven_since = {node: s.fencing.gone[node] for node in s.locks.proven_since}


def reset_at_once(s, status, now):
    if s.watchdog.starving is not None:
        status["reset_ms"] = 0


SABOTAGES = {
    "an agent is taken to answer in time": (
        (countdown, "wait_ends_by", lambda s, waits, now: waits.until),
        ("agents watchdog=120s", "agent n3 hangs; kill n3; advance 20s"),
    ),
    "a new master is taken to have seen the loss": (
        (countdown, "_do_master_timeouts_run", lambda s, node, now: node in s.fencing.gone),
        (
            "watchdog=20s",
            "kill n1 n3; advance 15s; power n1; advance 8s; daemon-stop n2; advance 30s",
            "nodes 7 priority=9,8,1,1,1,1,1",
        ),
    ),
    "signs of life are taken not to prolong a grace period": (
        (countdown, "grace_ends_by", lambda s, node, now: now + start_grace.remaining_ms(s, node, now)),
        ("", "kill n1 n2 n3; power n1; power n2; power n3 no-daemon; advance 90s"),
    ),
    "a node is taken to renew no lock after its loss": (
        (image_locks, "_track_lock_holders", counted_from_the_loss),
        ("agents watchdog=off locks=90s", "agent n3 works 15s; cut n3; advance 30s"),
    ),
    "a reset is announced too soon": (
        (node_status, "describe_isolation", reset_at_once),
        ("watchdog=30s", "fault vm-hangs n3 vm-suspend; cut n3; advance 20s"),
    ),
}
FIRST, *OTHERS = SABOTAGES


@pytest.mark.parametrize("name", [FIRST, *(pytest.param(name, marks=pytest.mark.long) for name in OTHERS)])
def test_the_checker_detects(name, monkeypatch):
    patch, story = SABOTAGES[name]
    cluster(*story)
    monkeypatch.setattr(*patch)
    with pytest.raises(Violated, match="a countdown is false"):
        cluster(*story)
