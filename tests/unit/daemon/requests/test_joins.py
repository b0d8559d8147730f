"""Machines that would harm the cluster or themselves are refused, and the error explains how to fix the problem."""

import pytest

from corolistener.coroconf.facts import read_facts
from corolistener.coroconf.tree import parse
from corolistener.daemon.requests.joins import (
    CLOCK_S,
    describe_clock_skew,
    describe_nodelist_conflict,
    describe_version_mismatch,
)
from corolistener.effects.config import corosync_check
from corolistener.ids import NodeId
from corolistener.wire.pull import Newcomer

NODE = "node {{\nnodeid: {0}\nname: n{0}\nring0_addr: 10.9.0.{0}\nring1_addr: 10.9.1.{0}\n}}\n"
FACTS = read_facts(parse(f"nodelist {{\n{NODE.format(2)}{NODE.format(3)}}}\n".encode()))


def newcomer(name: str = "n9", links: int = 2, corosync: str = "", clock_ms: int = 0) -> Newcomer:
    return Newcomer(("10.9.0.9", "10.9.1.9")[:links], (), name, corosync, clock_ms)


@pytest.mark.parametrize(("ahead_s", "words"), [(0, ""), (CLOCK_S, ""), (99, "99 s ahead of"), (-99, "99 s behind")])
def test_clocks_far_apart(ahead_s: float, words: str) -> None:
    why = describe_clock_skew(newcomer(clock_ms=int((1000 + ahead_s) * 1000)), 1000)
    assert words in why if words else why == ""


def test_another_corosync() -> None:
    ours = corosync_check.installed_version()
    assert ours is not None
    assert describe_version_mismatch(newcomer(corosync=f"{ours[0]}.{ours[1]}.99")) == ""
    why = describe_version_mismatch(newcomer(corosync=f"{ours[0]}.{ours[1] + 1}.0"))
    assert "install the same version on all nodes" in why


@pytest.mark.parametrize("name", ["n2", "n2.example.org", "10.9.0.2"])
def test_a_host_name_that_is_another_node_s(name: str) -> None:
    """corosync on the joining machine would identify itself as node 2."""
    assert "is the name of the node at 10.9.0.2,10.9.1.2" in describe_nodelist_conflict(newcomer(name), FACTS, None)
    assert "is the name of the node at 10.9.0.2,10.9.1.2" in describe_nodelist_conflict(newcomer(name), FACTS, NodeId(3))
    assert describe_nodelist_conflict(newcomer(name), FACTS, NodeId(2)) == ""


def test_a_link_without_an_address() -> None:
    assert "2 ring addresses, one for each link: join with --address A,B" in describe_nodelist_conflict(
        newcomer(links=1), FACTS, None
    )
    assert describe_nodelist_conflict(newcomer(links=1), FACTS, NodeId(9)) == "", "`node add` has given its addresses"
    assert describe_nodelist_conflict(newcomer(), FACTS, None) == ""
