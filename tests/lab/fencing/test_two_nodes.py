"""Two real nodes survive the loss of either one, for each kind in `lab.pairs`. The witness watches all VMs."""

import json

import pytest

from lab import postgres, qdevice
from lab.agents import Manner, Power
from lab.cluster import Cluster, Node, wait_for
from lab.conftest import MakeCluster
from lab.dog import Dog
from lab.pairs import (
    BARE,
    KINDS,
    TIMERS,
    Kind,
    boots_cut_off,
    goes_on,
    only_waits,
    pair,
    restarts_a_crashed_vm,
    survivable,
    whole,
    winner,
)
from lab.postgres import Writer, configure, follow, primaries, sql
from lab.stories import everything, noted, status
from lab.vm_stories import QUICK, Vms, cared_for, vms

pytestmark = pytest.mark.usefixtures("machine_can")
every_kind = pytest.mark.parametrize("kind", KINDS.values(), ids=KINDS)
FAULTS = {"killed": Node.power_off, "split": qdevice.cut_ring}
BOTH = ("web", "own")


def one_on_each(made: Vms) -> tuple[Node, Node]:
    n1, n2 = made.cluster.nodes
    made.start("web", n1)
    made.start("own", n2)
    return n1, n2


def returns(node: Node) -> None:
    if not node.on:
        node.power_off()  # a watchdog leaves the node's port behind
        node.power_on(start=True)
    else:
        qdevice.heal_ring(node)


@every_kind
def test_the_master_dies(kind: Kind) -> None:
    with pair(kind) as made:
        n1, n2 = made.cluster.nodes
        made.start("web", n1)
        n1.power_off()
        goes_on(made, n2, "web")
        assert made.proofs(n1) == kind.proofs
        restarts_a_crashed_vm(made, n2, "web")


@every_kind
@pytest.mark.parametrize("fault", FAULTS)
def test_either_node_is_lost_and_returns(kind: Kind, fault: str) -> None:
    """After a split, the node that was hit may be the winner."""
    with pair(kind) as made:
        one_on_each(made)
        for role in (0, 0, 1):
            hit = whole(made.cluster)[role]
            FAULTS[fault](hit)
            won, lost = winner(made, *BOTH)
            restarts_a_crashed_vm(made, won, "own")
            if won is hit:
                returns(hit)
            if won is not hit or not lost.on:
                returns(lost)
            whole(made.cluster)
            won.cli("vm", "migrate", "web", "--to", lost.name)
            made.runs_on("web", lost)
            made.cared_for(*BOTH)
        assert made.proofs(made.node(1)) | made.proofs(made.node(2)) == kind.proofs


@every_kind
def test_the_loser_never_goes_on_and_the_winner_always_does(kind: Kind) -> None:
    """The loser lacks what the winner has committed, and cannot know that. The winner knows that it alone is in sync."""
    with pair(kind) as made:
        _, n2 = one_on_each(made)
        n2.cut()
        won, lost = winner(made, *BOTH)
        made.cluster.storage.create_image("new")
        won.hypervisor.define("new")
        won.hypervisor.virsh("start", "new")
        cared_for([won], "new")
        if lost.on:  # it has not booted, and the vote turns to it after the winner's death
            won.power_off()
            lost.heal()
            only_waits(made, lost, *BOTH)
            lost.power_off()
        else:
            won.power_off()
        won.power_on(start=True)
        goes_on(made, won, *BOTH, "new")

        boots_cut_off(lost)
        only_waits(made, lost, *BOTH)
        assert everything(won)
        won.power_off()
        only_waits(made, lost, *BOTH)
        qdevice.heal_ring(lost)
        won.power_on(start=True)
        whole(made.cluster)
        for name in (*BOTH, "new"):
            made.runs_on(name, won, lost)


def test_a_fenced_node_without_wait_for_all_does_not_strike_back() -> None:
    conf = lambda *words, **timers: KINDS["agents"].conf(*words, **timers).replace("two_node", "wait_for_all: 0\n\ttwo_node")  # noqa: E731
    with pair(KINDS["agents"]._replace(conf=conf)) as made:
        n1, n2 = one_on_each(made)
        n1.power_off()
        goes_on(made, n2, *BOTH)
        boots_cut_off(n1)
        wait_for(n1.quorate, "corosync gives the fenced node a quorum")
        only_waits(made, n1, *BOTH)
        assert everything(n2)


@every_kind
def test_after_a_loss_of_all_power_one_node_waits_for_the_other(kind: Kind) -> None:
    with pair(kind) as made:
        n1, n2 = one_on_each(made)
        n1.power_off()
        n2.power_off()
        n2.power_on(start=True)
        only_waits(made, n2, *BOTH)
        n1.power_on(start=True)
        whole(made.cluster)
        for name in BOTH:
            made.runs_on(name, n1, n2)


@pytest.mark.parametrize("kind", [BARE, KINDS["qdevice"]], ids=["bare", "qdevice"])
def test_a_clean_shutdown_needs_no_agent(kind: Kind) -> None:
    with pair(kind) as made:
        n1, n2 = one_on_each(made)
        for leaves, rest in ((n1, n2), (n2, n1)):
            leaves.stop_daemon()
            leaves.stop_corosync()
            leaves.power_off()
            goes_on(made, rest, *BOTH)
            restarts_a_crashed_vm(made, rest, "own")
            rest.power_off()
            rest.power_on(start=True)
            goes_on(made, rest, *BOTH)
            leaves.power_on(start=True)
            wait_for(lambda it=leaves: "yes" in it.cli("node", "list").stdout.splitlines()[it.nodeid], "it takes VMs again")
        assert not made.power.switches


def test_with_a_device_an_agent_is_enough() -> None:
    """The node that wins ties is cut off, so the other one gets the vote late. Without a watchdog, its lease must not lapse."""
    with pair(Kind(qdevice.conf, {"agent"}, prepare=qdevice.Qnetd)) as made:
        n1, n2 = one_on_each(made)
        n1.cut()
        goes_on(made, n2, *BOTH)
        assert made.proofs(n1) == {"agent"}


def test_a_slave_whose_master_cannot_fence_it_wins() -> None:
    with pair(KINDS["agents"]) as made:
        n1, n2 = one_on_each(made)
        made.power.manner[2] = Manner.FAILS
        n2.cut(carrier=True)  # a node without a carrier would yield
        assert winner(made, *BOTH) == (n2, n1)


def test_three_nodes_shrink_to_two_that_fail_over() -> None:
    """The removal switches two_node on by a reload, which votequorum does not report."""
    with vms(3, timers=TIMERS) as made:
        n1, n2, n3 = made.cluster.nodes
        made.start("web", n1)
        made.start("own", n2)
        n3.stop_daemon()
        n3.power_off()
        wait_for(lambda: len(n1.membership().members) == 2, "n3 has left the ring")
        done = n1.cli("node", "remove", "n3")
        assert ("two nodes fail over only with" in done.stdout, done.stderr) == (True, "")
        wait_for(lambda: survivable(n2, n1), "n2 could go on alone")
        n1.power_off()
        goes_on(made, n2, *BOTH)
        assert not noted(n2, "vm-suspended")


@every_kind
def test_the_database_moves_and_loses_no_commit(make_cluster: MakeCluster, kind: Kind) -> None:
    """With synchronous replication and no standby, commits wait: for the former primary, or for the operator."""
    settings = postgres.settings(1, 2) | {key: value for key, value in kind.sections.items() if key != "fencing"}
    agents = [{**each, "then": "off"} for each in settings["fencing"]["agent"]]
    settings["fencing"] = QUICK | {"agent": agents} | kind.sections.get("fencing", {})
    cluster: Cluster = make_cluster(corosync=False, nodes=2, conf=kind.conf, settings=settings, **TIMERS)
    n1, n2 = cluster.nodes
    kind.prepare(cluster)
    postgres.replicated(cluster, n1)
    sql(n1, "create table rows (n int primary key)")
    for node in cluster.nodes:
        configure(node, "synchronous_standby_names", "any 1 (*)")
        node.dog = Dog(node) if kind.dogs else None
    writer = Writer(cluster.add_station())
    with Power(cluster), writer.writing():
        for node in cluster.nodes:
            node.start_all(pull=False)
        for master, other in ((n1, n2), (n2, n1)):
            follow(cluster, master)
            wait_for(lambda it=master: said_about_losing(it, it) == ["no-standby"], "only the commits would wait")
            writer.goes_on()
            master.power_off()
            wait_for(lambda it=other: everything(it) and primaries(cluster) == [it.nodeid], "the standby is promoted")
            wait_for(lambda it=other: "commits hang" in it.cli("status").stdout, "it says that commits wait")
            if master is n1:
                master.power_on(start=True)
        configure(n1, "synchronous_standby_names", "")
        writer.goes_on()
        n2.power_on(start=True)
        follow(cluster, n1)
    assert status(n2)["master"] == 1
    assert set(writer.confirmed[1:]) <= set(map(int, sql(n1, "select n from rows").split()))


def said_about_losing(asked: Node, lost: Node) -> list[str] | None:
    done = asked.cli("plan", "--lose", lost.name, "--json", check=False)
    return [each["why"] for each in json.loads(done.stdout)["gaps"]] if done.stdout else None
