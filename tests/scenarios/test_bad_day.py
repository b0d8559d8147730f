"""Ordinary events (limits.md#when-vms-wait-for-you), on every kind of cluster and with every means of fencing.

Beside the checkers, each test looks at the simulated machines. The gate plays each story once, and the kinds of cluster and
the means take turns. The stories in outages and the aim `site` play more.

These coincidences cost time, and a user cannot prevent them:

- corosync forms a ring over 500 ms later than its timers say, or a tie-breaker's vote comes as the leases end. A survivor then
  suspends its VMs until it is readmitted, and the lost node's VMs may start on other nodes than `plan` has named.
- A migration begins in the milliseconds in which its target leaves. The farewell is then no proof, so the move waits for that
  node. If the source is shut down too, that takes three minutes longer.
- A node is lost between an adoption and the label. Its suspended instance keeps the image locked until the node is back.
- A lost node returns just as its fence agent acts. The master cancels the agent, but the node may be off already.
- corosync drops a heartbeat because its queue is full. The daemon logs `ring-stalled`, and has no lease until it is restarted
  or the ring changes.
"""

import re
from itertools import count, product

import pytest

from corolistener.sim.runs.script import Teller

KINDS = {
    "three": "nodes 3",
    "two_node": "nodes 2 two_node",
    "device": "nodes 2 device=1 lease_ms=9130",
    "disk": "nodes 2 device=1 disk arbiter lease_ms=7130",
}
MEANS = {"both": "agents", "agents": "agents watchdog=off", "watchdogs": ""}
TURNS = count()


class Site:
    """A cluster with one VM on each node: v1 on n1, and so on. n1 is the master."""

    def __init__(self, kind, means, words="locks"):
        self.teller = Teller()
        self.play(KINDS[kind], f"vms {MEANS[means]} {words}", "boot", "settle")
        self.world, self.vms = self.teller.w, self.teller.w.vm_world
        self.nodes = list(self.world.machines)
        self.play(*(f"vm create v{node} on n{node} order={len(self.nodes) - node}" for node in self.nodes), "advance 6s")
        self.begun = self.world.heap.now
        self.first = {node: self.vms.nodes[node].hypervisor.instances[f"v{node}"] for node in self.nodes}

    def play(self, *commands):
        self.teller.play(list(commands))

    def told(self, pattern):
        """Return the nodes to which something with this text has happened."""
        return {n for at, n, what in self.world.told if at > self.begun and isinstance(what, str) and re.search(pattern, what)}

    def reset(self):
        return self.told("bites|switched off")

    def where(self):
        return [list(self.vms.executions.now.get(f"v{node}", ())) for node in self.nodes]

    def kept(self):
        """Return the nodes whose VM runs in its first instance."""
        same = {n for n, first in self.first.items() if self.vms.nodes[n].hypervisor.instances.get(f"v{n}") is first}
        return {node for node in same if self.first[node].running}

    def paused(self, node):
        return any(each.vm == f"v{node}" and each.to > self.begun for each in self.vms.executions.past)

    def serving(self):
        return [
            node for node, machine in self.world.machines.items() if machine.powered and (machine.address or machine.service)
        ]

    def switch_reboots(self, seconds, words=""):
        """The first port is back after these seconds and the last 40 s later, and each forwards 30 s after that."""
        self.play(*(f"fault port-down n{node} late=30000 {words}" for node in self.nodes), f"advance {seconds}s")
        self.play(*(f"fault-ends port-down n{node}" for node in self.nodes[:-1]), "advance 40s")
        self.play(f"fault-ends port-down n{self.nodes[-1]}", "advance 60s")

    def shut_down(self, *nodes, words=""):
        self.play(*(f"fault host-shuts-down n{node} {words}" for node in nodes))

    def boot(self, *nodes):
        self.play(*(f"fault-ends host-shuts-down n{node}" for node in nodes))


def clusters(kinds=tuple(KINDS), without=()):
    """Parametrize over kinds and means. The gate takes one pair, and another kind and means for the next story."""
    turn = next(TURNS)
    usable = [each for each in product(kinds, MEANS) if each not in without]
    of_kind = [each for each in usable if each[0] == kinds[turn % len(kinds)]]
    chosen = of_kind[turn % len(of_kind)]
    found = [pytest.param(*each, marks=() if each == chosen else pytest.mark.long) for each in usable]
    return pytest.mark.parametrize(("kind", "means"), found)


NO_FAILOVER = [("two_node", "watchdogs")]
LOCK_TIMER = list(product(("three", "device"), ["watchdogs"]))


@pytest.mark.long
@clusters()
def test_the_switch_is_away_for_five_minutes(kind, means):
    site = Site(kind, means, "" if (kind, means) in LOCK_TIMER else "locks")
    site.switch_reboots(300)
    assert (site.reset(), site.kept()) == (set(), set(site.nodes))
    assert len(site.serving()) == 1


@pytest.mark.long
@clusters()
def test_ring_and_storage_are_away_together(kind, means):
    timeout_proves = means != "agents" and kind != "two_node"
    site = Site(kind, means, "locks watchdog=120s" if timeout_proves else "locks")
    site.switch_reboots(40 if timeout_proves else 300, "storage writing")
    assert (site.reset(), site.kept()) == (set(), set(site.nodes))


@pytest.mark.long
def test_a_host_shuts_down_before_it_has_noticed_that_the_storage_is_back():
    site = Site("three", "agents")
    site.play(*(f"fault port-down n{node} storage" for node in site.nodes), "advance 20s")
    site.play("fault-ends port-down n1", "fault-ends port-down n2", "advance 20s", "fault-ends port-down n3", "advance 3s")
    site.shut_down(3)
    site.play("advance 40s")
    assert site.where()[2] in ([1], [2])
    assert site.vms.newest().placements["v3"].generation == 1


@clusters(without=NO_FAILOVER)
@pytest.mark.parametrize("master", [True, False])
def test_the_only_cable_of_a_node_is_pulled(kind, means, master):
    site = Site(kind, means)
    pulled = 1 if master else 2
    others = set(site.nodes) - {pulled}
    site.play(f"fault port-down n{pulled}", "advance 40s")
    assert site.reset() <= {pulled}
    assert site.kept() == others
    assert all(len(nodes) == 1 and nodes[0] in others for nodes in site.where())
    assert len(others.intersection(site.serving())) == 1


@clusters(("device", "disk"))
@pytest.mark.parametrize("order", ["off-first", "away-first", "dead-first"])
def test_device_or_disk_is_away_while_a_node_is_off(kind, means, order):
    site = Site(kind, means, "locks boots=never")
    fault = "device-lost" if kind == "device" else "disk-cut"
    away = [f"fault {fault} n1", *[f"fault {fault} n2"] * (kind == "disk"), "advance 40s"]
    off = ["kill n2" if order == "dead-first" else "fault host-shuts-down n2", "advance 40s"]
    site.play(*(away + off if order == "away-first" else off + away), "power n2", "advance 20s")
    assert site.reset() <= ({2} if order == "dead-first" else set())
    assert not site.paused(1)
    assert all(site.where())


@clusters()
@pytest.mark.parametrize("master", ["first", "last"])
def test_hosts_shut_down_and_boot_in_turn(kind, means, master):
    """The master always boots first."""
    site = Site(kind, means)
    last = 1 if master == "last" else site.nodes[-1]
    site.shut_down(*(node for node in site.nodes if node != last))
    site.play("advance 40s")
    assert site.where() == [[last]] * len(site.nodes)
    assert not site.paused(last)
    site.shut_down(last)
    site.play("advance 60s")
    assert not any(machine.powered for machine in site.world.machines.values())
    off_at = site.world.heap.now
    for node in site.nodes:
        site.boot(node)
        site.play("advance 20s")
    starts = [what.vm.name for at, _, what in site.world.told if at > off_at and type(what).__name__ == "StartVm"]
    assert starts == [f"v{node}" for node in reversed(site.nodes)]
    assert all(site.where())
    assert not site.reset()


@clusters(("three",))
def test_one_host_reboots_while_another_is_down(kind, means):
    site = Site(kind, means, "locks boots=never")
    site.play("kill n3", "advance 30s")
    site.shut_down(2, words="reboots")
    site.play("advance 60s")
    assert site.where() == [[1]] * 3
    site.boot(2)
    site.play("advance 20s")
    assert site.reset() <= {3}
    assert not site.paused(1)


@pytest.mark.long
@clusters()
@pytest.mark.parametrize("late", ["survivor", "other"])
def test_a_node_boots_with_a_port_that_forwards_late(kind, means, late):
    """n1 has gone on alone. The checkers object if anything runs twice."""
    site = Site(kind, means, "boots=never")
    others = site.nodes[1:]
    site.shut_down(*others)
    site.play("advance 40s")
    if late == "survivor":
        site.play("kill n1", *(f"power n{node}" for node in others), "advance 15s", "recover n2 without n1", "advance 20s")
    booting = [1] if late == "survivor" else others
    site.play(f"cut {' '.join(f'n{node}' for node in booting)}", *(f"power n{node}" for node in booting), "advance 50s")
    assert len(site.serving()) == 1
    assert set(booting).isdisjoint(site.serving())
    site.play("heal", "advance 20s")
    assert all(len(nodes) == 1 for nodes in site.where())
    assert not site.reset()
