"""The verdict's table, and that `status`, its problems and `plan` follow it in simulated clusters."""

import re
from dataclasses import replace

import pytest

from corolistener.core.membership import verdict
from corolistener.core.membership.verdict import ACTS, Absence, Boot, Members, Need, NeedsOperator, Votes, Wait, Waits
from corolistener.core.status import failover
from corolistener.diagnosis.problems import find_problems
from corolistener.sim.runs.script import Teller

NOW = 1000
VOTES = Votes(absent=(2,), enough=True)
BOOT = Boot(beaten=False, minority=False, link_dead=False, heard_at=NOW)
HALF = Members(missing=(2,), voted=True, stores=True, commits=False)
PAIR = "nodes 2 device=1 disk arbiter lease_ms=7130 no-cloud"


@pytest.mark.parametrize(
    ("facts", "expected"),
    [
        ({"boot": BOOT}, ACTS),
        ({"corosync": False}, NeedsOperator(Need.COROSYNC)),
        ({"removed": True}, NeedsOperator(Need.REMOVED, (2,))),
        ({"missed_recovery": True}, NeedsOperator(Need.OUTDATED, (2,))),
        ({"counted": False, "counted_at": 5}, Waits(Wait.RING, 5)),
        ({"enough": False}, NeedsOperator(Need.TOO_FEW, (2,))),
        ({"enough": False, "half": True}, NeedsOperator(Need.NO_VOTE, (2,))),
        ({"enough": False, "half": True, "ballot_ends": 7}, Waits(Wait.BALLOT, 7, (2,))),
        ({"enough": False, "ballot_ends": 7, "left_out": (2,)}, NeedsOperator(Need.OUTDATED, (2,))),
        ({"boot": replace(BOOT, heard_at=NOW + 1)}, Waits(Wait.LISTENING, NOW + 1, (2,))),
        ({"boot": replace(BOOT, link_dead=True)}, NeedsOperator(Need.NO_NETWORK, (2,))),
        ({"boot": replace(BOOT, beaten=True)}, NeedsOperator(Need.OUTDATED, (2,))),
        ({"boot": replace(BOOT, minority=True)}, NeedsOperator(Need.OUTDATED, (2,))),
    ],
)
def test_the_quorum(facts, expected):
    assert verdict.judge_side(replace(VOTES, **facts), HALF, [], NOW) == expected


@pytest.mark.parametrize(
    ("lacking", "why"),
    [
        ("joined", Need.NOT_JOINED),
        ("stores", Need.STATE_DISK),
        ("complete", Need.INCOMPLETE),
        ("current", Need.OUTDATED),
        ("voted", Need.NO_DAEMON),
    ],
)
def test_a_half_needs_every_fact(lacking, why):
    assert verdict.judge_side(VOTES, replace(HALF, **{lacking: False}), [], NOW) == NeedsOperator(why, (2,))


def test_the_first_proof_about_each_node_counts():
    by_agent = Absence(2, spared=False, proof_at=9000, agent_at=2000)
    by_timeout = Absence(3, spared=False, proof_at=5000, agent_at=None)
    assert verdict.judge_proofs([by_agent, by_timeout]) == Waits(Wait.PROOF, 5000, (2, 3))
    assert verdict.judge_proofs([by_agent, replace(by_timeout, proof_at=None)]) == NeedsOperator(Need.NO_PROOF, (3,))
    assert verdict.judge_proofs([replace(by_agent, spared=True)]) == NeedsOperator(Need.LINK_DEAD, (2,))


def test_the_table_has_every_reason():
    table = verdict.__doc__
    assert set(re.findall(r"^\| `([a-z-]+)` \|", table, re.MULTILINE)) == {each.value for each in (*Wait, *Need)}


def cluster(nodes, vms):
    teller = Teller()
    teller.play([nodes, f"vms boots=never {vms}", "boot", "advance 5s", "vm create a on n1", "advance 5s"])
    return teller


def status(teller, node):
    return teller.w.daemons[node].pump.core.status(teller.w.clock(node))


def test_a_failover_ends_when_the_verdict_says_and_advises_nothing():
    teller = cluster(PAIR, "watchdog=30s")
    teller.play(["kill n1", "advance 4s"])
    assert status(teller, 2)["verdict"]["why"] == "ballot"
    teller.play(["advance 6s"])
    waiting = status(teller, 2)
    assert (waiting["verdict"]["state"], waiting["verdict"]["why"]) == ("waits", "proof")
    assert "waits-to-go-on" in [each["code"] for each in find_problems(waiting)]
    assert not [each for each in find_problems(waiting) if "corolistener fence" in each["text"] + each["remedy"]]
    teller.play([f"advance {waiting['verdict']['wait_ms'] - 100}ms"])
    assert status(teller, 2)["verdict"]["state"] == "waits"
    teller.play(["advance 300ms"])
    assert status(teller, 2)["verdict"]["state"] == "acts"


def test_a_daemon_without_corosync_does_not_blame_corosync_conf():
    """A host is in this state for some seconds of each boot."""
    teller = cluster("nodes 3", "watchdog=off")
    teller.play(["corosync-stop n1", "advance 1s"])
    found = status(teller, 1)["verdict"]
    assert found["why"] == "corosync"
    assert found["text"] == "the daemon is not connected to corosync; if that lasts, run `corolistener check`"


def test_a_corosync_of_another_cluster_blames_corosync_conf():
    teller = cluster("nodes 3", "watchdog=off")
    recount = teller.w.daemons[1].pump.core.state.recount
    recount.runs = replace(recount.runs, cluster="debian")
    assert status(teller, 1)["verdict"]["text"].startswith("corosync does not run with this cluster's corosync.conf")


def test_the_countdown_of_a_half_lasts_until_the_other_half_has_given_up():
    teller = cluster(PAIR, "watchdog=60s proofs=suspend,watchdog")
    teller.play(["kill n1", "advance 30s"])
    waiting = status(teller, 2)
    left_ms = waiting["owed"][0]["proof_ms"]
    assert left_ms == waiting["verdict"]["wait_ms"] > 30_000
    teller.play([f"advance {left_ms - 100}ms"])
    assert status(teller, 2)["owed"][0]["proof"] is None
    teller.play(["advance 300ms"])
    assert status(teller, 2)["verdict"]["state"] == "acts"


def test_the_wait_for_an_agent_includes_the_timeout_of_xapi():
    teller = Teller()
    teller.play(["nodes 3 xapi=30s no-cloud keep", "vms boots=never agents watchdog=off", "boot", "settle"])
    teller.play(["xapi init", "xapi start", "advance 8s", "cut n3", "advance 10s"])
    state = teller.w.daemons[1].pump.core.state
    runs_in_ms = status(teller, 1)["verdict"]["wait_ms"] - state.config.timing.agent_ms
    assert runs_in_ms > 15_000
    teller.play([f"advance {runs_in_ms - 100}ms"])
    assert not state.fencing.attempts
    assert teller.w.machines[3].powered
    teller.play(["advance 5s"])
    assert not teller.w.machines[3].powered


@pytest.mark.parametrize(
    ("nodes", "vms", "fault", "gap", "why"),
    [
        ("nodes 3", "watchdog=off", "advance 1s", "no-proof", "no-proof"),
        ("nodes 2 two_node", "", "advance 1s", "no-agent", "no-proof"),
        ("nodes 2 two_node", "agents", "fault uplink-lost n2", "link-dead", "link-dead"),
        ("nodes 3", "", "kill n3", "no-quorum", "too-few"),
    ],
)
def test_plan_foretells_the_verdict(nodes, vms, fault, gap, why):
    teller = cluster(nodes, vms)
    teller.play([fault, "advance 5s"])
    assert [each["why"] for each in failover.gaps_after_loss(teller.w.daemons[2].pump.core.state, frozenset({1}))] == [gap]
    teller.play(["kill n1", "advance 15s"])
    found = status(teller, 2)
    assert (found["verdict"]["state"], found["verdict"]["why"]) == ("needs-operator", why)
    assert "error" in [each["level"] for each in find_problems(found)]
