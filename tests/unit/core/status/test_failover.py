"""`plan` promises a failover exactly if it then happens, and a lone node names the command that helps. Simulated clusters."""

from dataclasses import replace
from itertools import combinations

import pytest

from corolistener.core.model import needs
from corolistener.core.model.vm_later import Losses
from corolistener.core.status import failover
from corolistener.core.status.failover import Lack
from corolistener.core.status.vms import Selection
from corolistener.ids import NodeId
from corolistener.sim.runs.script import Teller
from corolistener.sim.world.options import parse_vm
from corolistener.text import render, tolerance, vm_text
from corolistener.wire.control.layout import build_layout_answer

AGENTS, DOG, NOTHING = "agents watchdog=off", "watchdog=10s", "watchdog=off"


def cluster(nodes: str, fencing: str, *commands: str) -> Teller:
    teller = Teller()
    teller.play([f"nodes {nodes}", f"vms boots=never {fencing}", "boot", "settle", "vm create a on n1", "settle", *commands])
    return teller


def core(teller: Teller, node: int):
    return teller.w.daemons[NodeId(node)].pump.core


@pytest.mark.parametrize(
    ("nodes", "fencing", "before", "lose", "gaps"),
    [
        ("2 two_node", AGENTS, (), [1], []),
        ("2 two_node", DOG, (), [1], ["no-agent"]),
        ("2", AGENTS, (), [1], ["no-quorum"]),
        ("2 device=1", DOG, (), [1], []),
        ("2 device=1", AGENTS, (), [1], []),
        ("2 device=1", NOTHING, (), [1], ["no-proof"]),
        ("2 device=1", DOG, ("fault device-lost n1", "advance 1s"), [1], ["no-device"]),
        ("3", DOG, (), [1], []),
        ("3", NOTHING, (), [1], ["no-proof"]),
        ("3", f"{DOG} locks=never release", (), [1], []),
        ("3", DOG, ("fault panic n1", "advance 1s"), [1], ["panic"]),
        ("3", AGENTS, ("kill n3", "advance 20s"), [1], ["no-quorum"]),
        ("3 device=2", AGENTS, (), [1, 2], ["no-ledger"]),
        ("4", AGENTS, (), [1, 2], ["no-quorum"]),
        ("4 device=1", AGENTS, (), [1, 2], []),
    ],
)
def test_a_failover_is_promised_exactly_if_it_happens(nodes, fencing, before, lose, gaps) -> None:
    teller, survivor = cluster(nodes, fencing, *before), max(lose) + 1
    assert [each["why"] for each in core(teller, survivor).forecast_placements(frozenset(lose), False)["gaps"]] == gaps
    surveyed = next(each for each in core(teller, survivor).failover_survey()["losses"] if each["lose"] in (lose, [1]))
    assert len(lose) > 1 or [each["why"] for each in surveyed["gaps"]] == gaps
    teller.play([f"kill {' '.join(f'n{node}' for node in lose)}", "advance 60s"])
    (vm,) = core(teller, survivor).list_vms(Selection())["vms"]
    assert (vm["state"] == "running") == (not gaps)


@pytest.mark.parametrize(
    ("nodes", "faults", "serves"),
    [
        ("3", ("read-only n2", "read-only n3"), False),
        ("3", ("hook-missing n2", "hook-missing n3"), False),
        ("3 database replication=on,on,off", ("hook-missing n2",), False),
        ("3", ("read-only n2",), True),
        ("3", ("hook-missing n1", "hook-missing n3"), False),
    ],
)
def test_the_service_is_promised_exactly_if_a_survivor_can_run_it(nodes, faults, serves) -> None:
    teller = Teller()
    teller.play([f"nodes {nodes}", "boot", "settle", *(f"fault {each}" for each in faults), "advance 15s"])
    asked = core(teller, 3)
    master = asked.state.elected.master
    assert [each["why"] for each in asked.forecast_placements(frozenset([master]), False)["gaps"]] == ["no-master"] * (
        not serves
    )
    assert asked.layout_snapshot()[1].losses == serves
    teller.play([f"kill n{master}", "advance 40s"])
    assert any(each.service and each.locks for each in teller.w.machines.values()) == serves


@pytest.mark.parametrize(("commits", "fault"), [(0, "server-broken"), (1, "server-cut")])
def test_standbys_that_do_not_follow_the_primary_are_a_gap(commits, fault) -> None:
    teller = cluster(f"3 database postgresql commits={commits} replication=on,on,on", AGENTS, "advance 6s")
    assert core(teller, 1).layout_snapshot()[1].losses == 1
    teller.play([f"fault {fault} n2", f"fault {fault} n3", "advance 10s"])
    assert core(teller, 1).forecast_placements(frozenset([1]), False)["gaps"] == [{"why": "not-streaming", "nodes": [2, 3]}]
    assert core(teller, 3).layout_snapshot()[1].losses == 0
    teller.play(["kill n1", "advance 40s"])
    assert not any(each.service for each in teller.w.machines.values())


def test_a_database_that_the_ledger_has_not_recorded_needs_a_replica_too() -> None:
    asked = core(cluster("3 database postgresql replication=on,off,off", AGENTS), 1)
    assert [asked.forecast_placements(frozenset([node]), False)["gaps"] for node in (1, 2)] == [
        [{"why": "no-replica", "nodes": []}],
        [],
    ]


def test_locks_that_last_until_a_boot_are_a_gap() -> None:
    teller = cluster("3", f"{DOG} locks=never")
    assert core(teller, 2).forecast_placements(frozenset([1]), False)["gaps"] == [{"why": "image-locks", "nodes": []}]
    assert core(teller, 2).layout_snapshot()[1].lost == (1,)
    teller.play(["kill n1", "advance 60s"])
    assert not teller.w.vm_world.executions.now["a"]


def test_without_a_quorum_a_vm_that_has_no_instance_is_down() -> None:
    teller = cluster("3", NOTHING, "kill n1 n2 n3", "boot n1", "advance 60s")
    told = core(teller, 1).list_vms(Selection(most=0))
    assert (told["states"], told["owed"]) == ({"down": 1}, {"no-quorum": 1})


def examine(teller: Teller, node: int, *wanted: str) -> None:
    vms = teller.w.daemons[NodeId(node)].config.vms
    teller.w.reconfigure_daemon(NodeId(node), vms=replace(vms, examined=needs.checksum_of(frozenset(wanted))))
    teller.play(["advance 1s"])


def test_what_a_target_has_not_examined_is_not_known_yet_and_delays_no_failover() -> None:
    teller = cluster("3", DOG, "vm create b on n1 needs=bridge:vmbr1", "settle")
    examine(teller, 2, "bridge vmbr1")
    examine(teller, 3)
    asked, unknown = core(teller, 1), [{"why": "not-known-yet", "nodes": [3]}]
    assert asked.forecast_placements(frozenset([1]), False)["gaps"] == unknown
    found = tolerance.evaluate_losses(build_layout_answer(asked), 1)
    assert (found["possible"], found["gaps"]) == (False, unknown)
    assert list(tolerance.report_lines(found, {}))[-1].startswith("not known yet: ")
    examine(teller, 3, "bridge vmbr1")
    assert (asked.forecast_placements(frozenset([1]), False)["gaps"], asked.layout_snapshot()[1].losses) == ([], 1)
    examine(teller, 3)
    teller.play(["kill n1", "advance 30s"])
    assert {(vm["node"], vm["state"]) for vm in core(teller, 2).list_vms(Selection())["vms"]} == {
        (2, "running"),
        (3, "running"),
    }


def test_the_plan_names_what_a_vm_loses() -> None:
    teller = cluster("2 device=1", DOG)
    later = needs.build_vm_later((), loses=Losses(media=frozenset({"/var/lib/seed.iso"}), consoles=frozenset({"192.0.2.7"})))
    teller.w.vm_world.create_vm_by_hand(replace(parse_vm("b", ()), later=later), NodeId(1))
    teller.play(["settle"])
    planned = core(teller, 1).forecast_placements(frozenset([1]), False)
    assert list(vm_text.forecast_lines(planned, {1: "n1", 2: "n2"}, "if n1 were lost"))[3:] == [
        "b: its console would listen on another address, unless n2 has 192.0.2.7 too",
        "b: its drive would be empty, unless n2 has /var/lib/seed.iso too",
        "if n1 were lost, 2 of 2 VMs would go to other nodes",
    ]


def test_the_devices_vote_must_be_on_the_survivor() -> None:
    asked = core(cluster("2 device=1", DOG), 1)
    asked.state.quorum.unserved = (NodeId(2),)
    assert asked.forecast_placements(frozenset([1]), False)["gaps"] == [{"why": "no-device", "nodes": [2]}]
    assert asked.forecast_placements(frozenset([2]), False)["gaps"] == []


@pytest.mark.parametrize(
    ("nodes", "commands", "said"),
    [
        ("2 two_node", ("kill n1",), "fence --confirm n1"),
        ("2 two_node", ("kill n1 n2", "power n2"), "recover --without n1"),
        ("2 device=1", ("kill n1 n2", "power n2"), "recover --without n1"),
        ("2 device=1", ("fault device-lost n1", "kill n1"), "the quorum device does not vote"),
        ("2 two_node", (), ""),
        ("3", ("kill n1 n3",), ""),
    ],
)
def test_a_lone_node_says_what_helps(nodes, commands, said) -> None:
    teller = cluster(nodes, NOTHING, *commands, "advance 30s")
    status = core(teller, 2).status(teller.w.daemons[NodeId(2)].now())
    assert (said in (status["alone"] or ""), bool(status["alone"]), status["ledger"]["waits"]) == (True, bool(said), None)


def test_every_gap_has_a_text() -> None:
    of_older_daemons = {"old-release", "old-console"}
    assert set(render.GAPS) == set(render.GAP_REMEDIES) == {each.value for each in Lack} | of_older_daemons


@pytest.mark.parametrize(
    ("nodes", "fencing", "before", "losses"),
    [
        ("2 two_node", AGENTS, (), 1),
        ("2 two_node", DOG, (), 0),
        ("3", NOTHING, (), 0),
        ("4 device=1", AGENTS, (), 2),
        ("5", DOG, (), 2),
        ("5", AGENTS, ("kill n5", "advance 20s"), 1),
    ],
)
def test_the_bearable_losses_are_those_of_trying_every_set(nodes, fencing, before, losses) -> None:
    s = core(cluster(nodes, fencing, *before), 1).state
    assert failover.find_bearable_losses(s, 9, failover.gaps_after_loss).losses == losses == tried(s)
    for node in s.group.present:
        for name, value in (("fences", ()), ("protocol", 3), ("unable", "no hook")):
            peer = s.group.peers[node]
            s.group.peers[node] = replace(peer, **{name: value})
            assert failover.find_bearable_losses(s, 9, failover.gaps_after_loss).losses == tried(s), (node, name)
            s.group.peers[node] = peer
        for changed in (replace(s.quorum, unserved=(node,)), replace(s.quorum, votes=s.quorum.votes | {node: 0})):
            s.quorum, usual = changed, s.quorum
            assert failover.find_bearable_losses(s, 9, failover.gaps_after_loss).losses == tried(s), node
            s.quorum = usual


def tried(s) -> int:
    sets = (lost for count in range(1, 9) for lost in combinations(s.group.present, count))
    return next(len(lost) - 1 for lost in sets if failover.gaps_after_loss(s, frozenset(lost), any_time=True))
