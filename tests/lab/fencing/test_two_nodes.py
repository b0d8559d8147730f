"""Two real nodes with fence agents survive the loss of one: with two_node, and with a quorum device. The witness watches."""

import json
from typing import Any

import pytest

from lab import postgres, qdevice
from lab.agents import Power
from lab.cluster import Cluster, Node, wait_for
from lab.conftest import MakeCluster
from lab.pairs import (
    TIMERS,
    boots_cut_off,
    goes_on,
    only_waits,
    pair,
    survivable,
    two_node_conf,
    whole,
)
from lab.postgres import Writer, configure, follow, primaries, sql
from lab.stories import everything, noted
from lab.vm_stories import QUICK, Vms, vms

pytestmark = pytest.mark.usefixtures("machine_can")
BOTH = ("web", "own")


def one_on_each(made: Vms) -> tuple[Node, Node]:
    n1, n2 = made.cluster.nodes
    made.start("web", n1)
    made.start("own", n2)
    return n1, n2


def without_wait_for_all(*words: Any, **timers: Any) -> str:
    return two_node_conf(*words, **timers).replace("two_node", "wait_for_all: 0\n\ttwo_node")


def test_the_masters_cable_is_pulled_and_it_does_not_strike_back_after_its_boot() -> None:
    """The master reaches the other node's BMC, but has no carrier. After its boot, corosync gives it a quorum."""
    with pair(without_wait_for_all) as made:
        n1, n2 = one_on_each(made)
        n1.cut()
        goes_on(made, n2, *BOTH)
        assert made.proofs(n1) == {"agent"}
        assert made.witness.starts("own") == 1

        boots_cut_off(n1)
        wait_for(n1.quorate, "corosync gives the fenced node a quorum")
        only_waits(made, n1, *BOTH)
        assert everything(n2)
        qdevice.heal_ring(n1)
        whole(made.cluster)


def test_with_a_device_an_agent_is_enough() -> None:
    """The node that wins ties is cut off, so the other one gets the vote late. Without a watchdog, its lease must not lapse."""
    with pair(qdevice.conf, qdevice.Qnetd) as made:
        n1, n2 = one_on_each(made)
        n1.cut()
        goes_on(made, n2, *BOTH)
        assert made.proofs(n1) == {"agent"}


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
        assert "two nodes fail over only with" in done.stdout
        assert "corolistener fence agent list" in done.stderr, "the agent still names n3"
        wait_for(lambda: survivable(n2, n1), "n2 could go on alone")
        n1.power_off()
        goes_on(made, n2, *BOTH)
        assert not noted(n2, "vm-suspended")


def test_the_database_moves_and_loses_no_commit(make_cluster: MakeCluster) -> None:
    """With synchronous replication and no standby, commits wait for the operator."""
    settings = postgres.settings(1, 2)
    agents = [{**each, "then": "off"} for each in settings["fencing"]["agent"]]
    settings["fencing"] = QUICK | {"agent": agents}
    cluster: Cluster = make_cluster(corosync=False, nodes=2, conf=two_node_conf, settings=settings, **TIMERS)
    n1, n2 = cluster.nodes
    postgres.replicated(cluster, n1)
    sql(n1, "create table rows (n int primary key)")
    for node in cluster.nodes:
        configure(node, "synchronous_standby_names", "any 1 (*)")
    writer = Writer(cluster.add_station())
    with Power(cluster), writer.writing():
        for node in cluster.nodes:
            node.start_all(pull=False)
        follow(cluster, n1)
        wait_for(lambda: gaps_after_losing(n1) == ["no-standby"], "only the commits would wait")
        writer.goes_on()
        n1.power_off()
        wait_for(lambda: everything(n2) and primaries(cluster) == [2], "the standby is promoted")
        wait_for(lambda: "commits hang" in n2.cli("status").stdout, "it says that commits wait")
        configure(n2, "synchronous_standby_names", "")
        writer.goes_on()
    assert set(writer.confirmed[1:]) <= set(map(int, sql(n2, "select n from rows").split()))


def gaps_after_losing(node: Node) -> list[str] | None:
    done = node.cli("plan", "--lose", node.name, "--json", check=False)
    return [each["why"] for each in json.loads(done.stdout)["gaps"]] if done.stdout else None
