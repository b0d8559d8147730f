"""VMs outlive their daemon (safety rule 49). The machines are judged, and the checkers see to it that nothing runs twice.

A hold keeps running VMs alive, and nothing more. These are its limits:

- A host has no hold before its first lease, and a keeper confirms no hold until a daemon has run in that boot.
- A daemon that is stopped before its first view leaves its node held, even in a healthy cluster.
- If the master's own keeper does not beat, a node in the ring without a daemon counts as held, even after its boot.
- The others need a lease and a margin to see that a lost node in their ring has no hold. Its fence agent waits that long.
- In a pair, the other host goes on alone beside a held node. If it then dies, the VMs of both wait for it, or for a recovery.
- Before a restart, a daemon sets the long timeout of its watchdog, if the ledger commits that within 10 s. If the next daemon
  never works, a proof takes that long. The other host of a pair commits nothing for as long, so it starts no VM and keeps its
  own short timeout: a stall of 10 s resets it.
"""

import pytest
from gate import first_in_gate

from corolistener.core.hold import permit
from corolistener.core.protocol.events import Outcome, Result
from corolistener.errors import InvariantViolation
from corolistener.sim.runs.script import Teller

from .test_sequences import PAIR, THREE

WITH_DEVICE = "nodes 2 device=1 no-cloud"
FOUR = "nodes 4 device=1 disk arbiter lease_ms=7130 no-cloud"
README = "watchdog=120s isolation=10s"
AGENTS = "agents"
CLUSTERS = [(PAIR, README), (THREE, AGENTS), (THREE, ""), (PAIR, AGENTS), (WITH_DEVICE, ""), (FOUR, "")]


class Site:
    """Hosts without image locks, each with one VM: v1 on n1, and so on. n1 is the master."""

    def __init__(self, nodes=THREE, options=""):
        self.teller = Teller()
        self.told = []
        self.play(nodes, f"vms boots=never {options}", "boot", "advance 5s")
        self.world = self.teller.w
        self.names = [f"n{node}" for node in self.world.machines]
        self.play(*(f"vm create v{node} on n{node}" for node in self.world.machines), "advance 3s")

    def play(self, *commands):
        self.told += self.teller.play(commands)

    def each(self, verb):
        self.play(*(f"{verb} {name}" for name in self.names))

    def interrupted(self):
        return {each.vm for each in self.world.vm_world.executions.past}

    def off(self):
        return {node for node, machine in self.world.machines.items() if not machine.powered}

    def runs_on(self, name):
        return set(self.world.vm_world.executions.now.get(name, ()))

    def serving(self):
        return {node for node, machine in self.world.machines.items() if machine.service}

    def failover_ms(self, node):
        """Return how long it takes until this node's VM runs on another node."""
        began = self.world.heap.now
        while not self.runs_on(f"v{node}") - {node}:
            assert self.world.heap.now < began + 120_000, "\n".join(self.told)
            self.play("advance 100ms")
        return self.world.heap.now - began

    def assert_unharmed(self):
        assert not self.interrupted() | self.off(), "\n".join(self.told)


@pytest.mark.parametrize("cluster", first_in_gate(CLUSTERS, 2))
@pytest.mark.parametrize(("fault", "repair"), [("daemon-kill", "daemon-start"), ("sigstop", "sigcont")])
def test_the_masters_daemon_is_away_and_only_the_service_moves(cluster, fault, repair):
    site = Site(*cluster)
    site.play(f"{fault} n1", "advance 40s")
    assert site.serving() == {2}
    assert site.world.daemons[2].pump.core.status(site.world.clock(2))["verdict"]["why"] == "held"
    site.play(f"{repair} n1", "settle")
    site.assert_unharmed()


@pytest.mark.parametrize("cluster", first_in_gate(CLUSTERS, 2))
@pytest.mark.parametrize(("fault", "repair"), [("daemon-kill", "daemon-start"), ("sigstop", "sigcont")])
def test_all_daemons_are_away_and_return_one_by_one(cluster, fault, repair):
    site = Site(*cluster)
    site.each(fault)
    for name in reversed(site.names):
        site.play("advance 25s", f"{repair} {name}")
    site.play("settle")
    site.assert_unharmed()


def test_the_last_daemon_of_three_suspends_nothing():
    site = Site()
    site.play("daemon-kill n1 n2", "advance 40s")
    site.assert_unharmed()


def test_a_message_breaks_all_cores():
    site = Site()
    site.play("fault poisoned n1 all", "advance 20s", "settle")
    site.assert_unharmed()


@pytest.mark.parametrize("cluster", first_in_gate(CLUSTERS, 2))
@pytest.mark.parametrize("fault", first_in_gate(["cut", "kill"]))
def test_a_held_node_is_lost_and_fails_over_as_fast_as_a_dead_node_without_holds(cluster, fault):
    nodes, options = cluster
    control = Site(nodes, f"{options} hold=off")
    control.play("kill n2")
    site = Site(nodes, options)
    site.play("daemon-kill n2", "advance 30s", f"{fault} n2")
    assert site.failover_ms(2) <= control.failover_ms(2) + 100
    assert site.interrupted() == {"v2"}


@pytest.mark.long
def test_a_core_that_breaks_on_its_stored_ledger_suspends_nothing(monkeypatch):
    site = Site()

    def fail(s):
        site.world.daemons[s.me].poisoned = True
        raise InvariantViolation("poison", "a bad update")

    monkeypatch.setattr(permit, "on_ledger_recalled", fail)
    site.play("daemon-kill n2", "daemon-start n2", "advance 30s")
    site.assert_unharmed()


@pytest.mark.long
def test_a_master_that_keeps_breaking_holds_up_no_failover():
    site = Site("nodes 5 no-cloud")
    site.play("kill n5", *["advance 12s", "fault poisoned n1 one"] * 3)
    assert site.runs_on("v5")
    assert site.interrupted() == {"v5"}


@pytest.mark.long
@pytest.mark.parametrize("after", first_in_gate(["4s", "20s"]))
def test_the_last_working_daemon_is_stopped_for_the_repair(after):
    site = Site()
    site.play("daemon-kill n1 n2", f"advance {after}", "daemon-stop n3", "advance 80s")
    assert not site.world.daemons
    site.each("daemon-start")
    site.play("settle")
    site.assert_unharmed()


@pytest.mark.parametrize(("nodes", "after"), [(PAIR, "10ms"), (PAIR, "1s"), (THREE, "100ms"), (THREE, "2500ms")])
def test_a_daemon_is_stopped_before_it_has_heard_of_the_held_nodes(nodes, after):
    """After two seconds, the pair's daemon has a lease by the disk's vote, and shuts its VM down in order."""
    site = Site(nodes)
    site.each("daemon-kill")
    site.play("advance 15s", "daemon-start n1", f"advance {after}", "daemon-stop n1", "advance 40s")
    site.each("daemon-start")
    site.play("settle")
    site.assert_unharmed()


def test_a_daemon_is_stopped_before_libvirt_has_answered():
    site = Site()
    site.each("daemon-kill")
    site.play("advance 15s", "hypervisor n1 stop", "daemon-start n1", "advance 20s", "daemon-stop n1", "advance 40s")
    site.assert_unharmed()


def test_an_empty_node_that_is_stopped_beside_held_nodes_disarms_its_watchdog():
    site = Site()
    site.play("order n1 move v3 n2", "settle", "daemon-kill n1 n2", "advance 15s", "daemon-stop n3", "advance 5s")
    site.play("corosync-stop n3", "advance 25s")
    assert not site.off()


def test_the_only_node_that_a_recovery_has_left_does_not_hold():
    """The removed nodes would start its VMs again, because only a daemon tells them of their removal."""
    site = Site()
    site.play("kill n2 n3", "advance 20s", "recover n1 without n2 n3", "advance 20s")
    site.play("remove n1 n2", "advance 20s", "remove n1 n3", "advance 20s")
    assert site.runs_on("v2") == {1}
    site.play("daemon-kill n1", "advance 30s")
    assert not site.runs_on("v2")


@pytest.mark.long
def test_a_hold_outlasts_the_death_of_another_host():
    site = Site("nodes 5 no-cloud")
    site.play("daemon-kill n2", "advance 10s", "kill n1")
    assert site.failover_ms(1) < 25_000
    assert site.interrupted() == {"v1"}


def test_a_host_that_boots_without_a_daemon_loses_its_vm():
    site = Site()
    site.play("daemon-kill n2", "advance 10s", "kill n2", "advance 5s", "power n2 no-daemon")
    assert site.failover_ms(2) < 25_000


def test_the_other_host_of_a_pair_restarts_its_own_vm():
    site = Site(PAIR, README)
    site.play("daemon-kill n2", "advance 30s", "vm create new on n1", "advance 3s", "vm crash new on n1", "advance 10s")
    assert site.runs_on("new") == {1}
    assert site.interrupted() == {"new"}


def test_a_keeper_is_restarted_while_no_daemon_runs():
    site = Site(PAIR, README)
    site.each("daemon-kill")
    site.play("advance 15s", "fault keeper-missing n2", "advance 2s", "fault-ends keeper-missing n2", "advance 30s")
    site.assert_unharmed()


@pytest.mark.parametrize("node", ["n3", "n1"])
def test_a_keeper_is_restarted_while_a_master_watches_the_hold(node):
    site = Site()
    site.play("daemon-kill n3", "advance 10s")
    site.play(f"fault keeper-missing {node}", "advance 3s", f"fault-ends keeper-missing {node}", "advance 25s")
    site.assert_unharmed()


def test_keepers_that_hang_harm_no_working_daemon():
    site = Site(PAIR, README)
    site.play("hang n1 hold", "hang n2 hold", "advance 30s")
    site.assert_unharmed()


def test_a_master_whose_keeper_hangs_takes_no_held_vm():
    site = Site()
    site.play("hang n1 hold", "advance 10s", "daemon-kill n3", "advance 40s")
    site.assert_unharmed()


def test_without_daemon_and_keeper_the_vm_fails_over():
    site = Site()
    site.play("hang n3 hold", "daemon-kill n3")
    assert site.failover_ms(3) < 35_000


def test_only_a_keeper_that_confirms_a_held_node_must_not_be_replaced():
    site = Site("nodes 5 no-cloud")
    site.play("hang n1 hold", "daemon-kill n3", "advance 20s")
    dispensable = {node for node, daemon in site.world.daemons.items() if daemon.pump.core.may_keeper_restart(daemon.now())}
    assert dispensable == {1}


def test_the_setting_limits_the_hold():
    site = Site(THREE, "hold=20s")
    site.play("daemon-kill n3", "advance 30s")
    site.assert_unharmed()
    assert site.failover_ms(3) < 20_000


@pytest.mark.parametrize("cluster", first_in_gate(CLUSTERS, 2))
def test_fence_ends_the_hold(cluster):
    site = Site(*cluster)
    site.play("daemon-kill n2", "advance 30s", "order n1 fence n2")
    assert site.failover_ms(2) < 30_000
    assert site.interrupted() == {"v2"}


def test_fence_is_refused_if_nothing_would_reset_the_node():
    site = Site(THREE, "watchdog=off")
    site.play("daemon-kill n2", "advance 10s", "order n1 fence n2", "advance 5s")
    assert "no-agent" in "\n".join(site.told)
    assert 2 in site.world.totem.nodes


@pytest.mark.long
def test_a_vm_that_waits_on_the_target_of_its_move_ends_the_hold():
    """The daemon hangs before it hears of the move, so its keeper could not know a limit."""
    site = Site()
    site.play("sigstop n3", "order n1 move v2 n3", "advance 30s")
    assert not site.runs_on("v2")
    site.play("advance 70s")
    assert site.runs_on("v2")
    assert site.runs_on("v3")


@pytest.mark.long
def test_a_vm_that_runs_on_the_source_of_its_move_does_not():
    site = Site()
    site.play("sigstop n2", "order n1 move v2 n3", "advance 90s")
    site.assert_unharmed()


def test_the_database_of_a_hung_master_moves():
    site = Site("nodes 3 database postgresql replication=on,on,on", AGENTS)
    site.play("sigstop n1", "advance 20s")
    assert site.serving() == {2}
    site.assert_unharmed()


def test_a_service_that_survives_its_kill_ends_the_hold():
    site = Site("nodes 3 database postgresql replication=on,on,on")
    site.world.machines[1].failing_kills = 10_000
    site.play("sigstop n1", "advance 40s")
    assert site.off() == {1}
    assert site.serving() == {2}


def test_bare_two_node_has_no_hold():
    site = Site("nodes 2 two_node", AGENTS)
    site.play("daemon-kill n2")
    assert site.failover_ms(2) < 15_000


def test_a_vote_is_handed_back():
    """n3 alone is in sync, and is cut off. corosync is still quorate on n1 and n2."""
    site = Site()
    site.play("daemon-kill n1", "advance 10s", "daemon-stop n2", "advance 20s", "cut n3")
    site.failover_ms(1)


@pytest.mark.parametrize(("nodes", "options", "timeout_ms"), [(PAIR, README, 0), (PAIR, README, 300_000)])
def test_a_watchdog_that_is_altered_under_running_vms_gives_no_early_proof(nodes, options, timeout_ms):
    site = Site(nodes, options)
    dog = site.world.vm_world.nodes[2].watchdog

    def altered(action):
        del dog.perform_action
        facts = ("timeout_ms", str(timeout_ms)), ("asked_ms", str(dog.timeout_ms))
        dog.disarm()
        dog.timeout_ms = timeout_ms
        dog.open(timeout_ms)
        return Outcome(Result.DONE, facts=facts)

    dog.perform_action = altered
    site.play("advance 15s")
    site.assert_unharmed()
    site.play("kill n2", "advance 40s")
    assert not site.runs_on("v2")
