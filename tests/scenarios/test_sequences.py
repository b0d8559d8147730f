"""Short sequences of ordinary events end well, also if a host stays off. Only the machines are judged at the end."""

import pytest

from corolistener.sim.runs.script import Teller

THREE = "nodes 3 disk no-cloud"
PAIR = "nodes 2 device=1 disk arbiter lease_ms=7130 no-cloud"


class Hosts:
    """A cluster with a watchdog and one VM on each host: v1 on n1, and so on."""

    def __init__(self, nodes, options=""):
        self.teller = Teller()
        self.play(nodes, f"vms watchdog=30s locks boots=never {options}", "boot", "advance 5s")
        for node in self.teller.w.machines:
            self.play(f"vm create v{node} on n{node}")
        self.play("advance 5s")
        self.first = self.running()

    def play(self, *commands):
        self.teller.play(commands)

    def shut_down(self, *hosts):
        self.play(*(f"host-stops {host}" for host in hosts), "advance 15s")
        self.play(*(f"corosync-stop {host}" for host in hosts), f"kill {' '.join(hosts)}", "advance 10s")

    def running(self):
        nodes = self.teller.w.vm_world.nodes.values()
        return {name: each for node in nodes for name, each in node.hypervisor.instances.items() if each.running}

    def all_run(self):
        return self.first.keys() <= self.running().keys()

    def kept(self):
        """Return the VMs that run with the memory that they had at first."""
        return {name for name, each in self.running().items() if each is self.first.get(name)}


@pytest.mark.parametrize("host", ["n1", "n3"])
def test_a_cable_is_out_briefly(host):
    hosts = Hosts(THREE)
    hosts.play(f"fault disk-hangs {host}", f"fault storage-hangs {host}", f"cut {host}", "advance 8s")
    hosts.play("heal", f"fault-ends disk-hangs {host}", f"fault-ends storage-hangs {host}", "advance 40s")
    assert hosts.kept() == {"v1", "v2", "v3"}


@pytest.mark.long
def test_one_host_stays_off_after_all_have_shut_down():
    hosts = Hosts(THREE)
    hosts.shut_down("n1", "n2", "n3")
    hosts.play("power n1", "power n2", "advance 400s")
    assert hosts.all_run()


@pytest.mark.long
def test_a_host_that_was_off_replaces_one_that_dies():
    hosts = Hosts(THREE)
    hosts.shut_down("n3")
    hosts.shut_down("n2")
    hosts.play("power n2", "advance 30s", "kill n2", "advance 10s", "power n3", "advance 400s")
    assert hosts.all_run()


@pytest.mark.long
def test_the_last_of_three_waits_for_a_second_after_its_boot():
    hosts = Hosts(THREE)
    for host in ("n3", "n2", "n1"):
        hosts.shut_down(host)
    hosts.play("power n1", "advance 150s")
    assert not hosts.running(), "the others may have removed it"
    hosts.play("power n2", "advance 150s")
    assert hosts.all_run()


@pytest.mark.long
def test_the_last_living_host_keeps_its_vm_until_another_returns():
    hosts = Hosts(THREE)
    hosts.play("kill n2 n3", "advance 100s", "power n2", "advance 60s")
    assert hosts.kept() == {"v1"}


def test_a_spare_bridge_does_not_stop_a_failover():
    hosts = Hosts(PAIR)
    hosts.play("vm create spare on n1 needs=bridge:br1", "advance 5s", "vm stop spare", "advance 5s")
    hosts.play("fault uplink-lost n2 br1", "advance 5s", "kill n1", "advance 70s")
    assert hosts.all_run()
    assert hosts.kept() == {"v2"}


def test_the_switch_reboots_during_a_migration():
    hosts = Hosts(THREE, "progress")
    hosts.play("fault guest-works n3 v3 200000", "order n1 move v3 n2", "advance 5s")
    hosts.play("cut n1 | n2 | n3", "advance 8s", "heal", "advance 30s")
    assert hosts.kept() == {"v1", "v2", "v3"}


@pytest.mark.long
def test_a_drain_leaves_a_lost_vm_its_room():
    hosts = Hosts(THREE, "watchdog=120s memory=10G,10G,10G")
    hosts.play("vm create drained on n2 memory=6G", "vm create lost on n3 memory=6G", "advance 5s")
    hosts.play("kill n3", "advance 10s", "order n1 maintenance n2 drain", "advance 160s")
    assert {"drained", "lost"} <= hosts.running().keys()


def test_a_migration_leaves_a_lost_vm_its_room():
    hosts = Hosts(THREE, "memory=10G,14G,10G")
    hosts.play("vm create lost on n3 memory=6G nodes=n1,n3", "advance 5s", "kill n3", "advance 5s")
    (answer,) = [line for line in hosts.teller.play(["order n1 move v2 n1", "advance 1s"]) if "answers" in line]
    assert "the only room of lost" in answer
    hosts.play("advance 60s")
    assert "lost" in hosts.running()


@pytest.mark.long
def test_votes_are_not_handed_to_a_node_that_cannot_write():
    hosts = Hosts(THREE)
    hosts.play("memory n1 full", "advance 15s")
    hosts.shut_down("n3")
    hosts.play("host-stops n2", "advance 300s", "corosync-stop n2", "kill n2", "power n2", "power n3", "advance 60s")
    assert hosts.all_run()


def test_a_master_that_leaves_does_not_take_the_vote_with_it():
    hosts = Hosts(PAIR, "progress")
    hosts.play("fault guest-works n1 v1 500", "host-stops n1", "advance 1s", "cut n1", "advance 60s")
    assert "v2" in hosts.kept()
    assert hosts.all_run()


@pytest.mark.long
def test_a_vm_that_a_failed_move_has_cost_its_memory_starts_at_once():
    hosts = Hosts(THREE, "progress")
    hosts.play("fault guest-works n3 v3 200000", "order n1 maintenance n3 drain", "advance 5s", "cut n1 | n2 | n3")
    hosts.play("advance 5s", "daemon-kill n1 n2", "daemon-start n1 n2", "advance 3s", "heal", "advance 30s")
    assert hosts.all_run()


def test_a_name_is_not_reused_before_its_node_has_stored_the_removal_even_in_a_new_view():
    hosts = Hosts(THREE)
    hosts.play("memory n3 full", "fault vm-recreated n3 v3 4000", "advance 15s", "daemon-kill n2", "daemon-start n2")
    hosts.play("advance 8s")
    assert "v3" not in hosts.teller.w.vm_world.newest().placements
