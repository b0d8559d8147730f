"""A node that loses ring and storage isolates its VMs. The checkers see to it that no old write lands.

Isolation has these limits:

- The daemon checks a block twice a second. If a confirmed block fails, the reset comes `isolation_watchdog_ms` after the check,
  which may be after the proof. It takes up to `watchdog_timeout_ms` if the daemon has failed too.
- If the NFS server has given the node's locks up, the kernel may recover only some of them. Until the VM's next start or
  migration, a second QEMU may then not be refused. The cluster does not rely on that lock.
- If an isolated node of a pair returns after its VMs were taken, it is a member until its reset. The other node then needs
  another proof, and starts no VM meanwhile.
"""

from dataclasses import replace

import pytest
from gate import first_in_gate

from corolistener.core.hold import permit
from corolistener.core.vms.isolation import stages
from corolistener.core.vms.watchdog import exposure
from corolistener.sim.checkers.rule import Violated
from corolistener.sim.machine.instances import Instance
from corolistener.sim.world import isolations

from .test_sequences import PAIR, THREE, Hosts


class Isolating(Hosts):
    def __init__(self, nodes=PAIR, options=""):
        super().__init__(nodes, f"watchdog=60s isolation=10s locks=90s {options}")
        self.world = self.teller.w
        self.names = [f"n{node}" for node in self.world.machines]

    def unplug(self, *hosts):
        self.play(*(f"fault port-down {host} storage writing" for host in hosts or self.names))

    def plug(self, *hosts):
        self.play(*(f"fault-ends port-down {host}" for host in hosts or self.names))

    def status(self, node):
        daemon = self.world.daemons[node]
        return daemon.pump.core.status(daemon.now())

    def executes(self, name):
        return set(self.world.vm_world.executions.now.get(name, ()))

    def off(self):
        return {node for node, machine in self.world.machines.items() if not machine.powered}

    def timeout_ms(self, node):
        return self.world.vm_world.nodes[node].watchdog.timeout_ms


@pytest.mark.long
@pytest.mark.parametrize("nodes", first_in_gate([PAIR, THREE]))
def test_the_switch_is_away_for_longer_than_both_timeouts(nodes):
    hosts = Isolating(nodes)
    hosts.unplug()
    hosts.play("advance 100s")
    assert hosts.status(1)["isolation"]["state"] == "isolated"
    assert "reset_ms" not in hosts.status(1)
    hosts.plug()
    hosts.play("advance 5s")
    assert hosts.kept() == hosts.first.keys()
    assert hosts.timeout_ms(1) == 10_000


@pytest.mark.parametrize("nodes", first_in_gate([PAIR, THREE]))
def test_a_dead_node_costs_neither_the_usual_timeout_nor_the_lease(nodes):
    hosts = Isolating(nodes)
    hosts.play("kill n2", "advance 25s")
    assert hosts.all_run()


@pytest.mark.long
@pytest.mark.parametrize(
    ("options", "outage", "off"),
    [("", "20s", set()), ("isolation=off watchdog=10s", "6500ms", set()), ("isolation=off watchdog=10s", "20s", {2})],
)
def test_the_ring_is_away_while_a_vm_cannot_be_suspended(options, outage, off):
    """`check` states the limit of 6.5 s."""
    hosts = Isolating(THREE, options)
    hosts.play("hang n2 vm-suspend", "cut n1 | n2 | n3", f"advance {outage}", "heal", "advance 15s")
    assert hosts.off() == off


@pytest.mark.parametrize(("timeout", "drain_ms"), [("5s", 3000), ("6s", 4000)])
def test_a_shorter_watchdog_outlasts_the_wait_for_queued_packets(monkeypatch, timeout, drain_ms):
    monkeypatch.setattr(isolations, "DRAIN_MS", (drain_ms, drain_ms, drain_ms))
    hosts = Isolating(PAIR, f"isolation={timeout}")
    hosts.unplug()
    hosts.play("advance 25s")
    assert hosts.status(1)["isolation"]["state"] == "isolated"
    assert not hosts.off()


@pytest.mark.long
def test_vms_wait_for_the_lease_if_the_server_refuses_the_report():
    hosts = Isolating()
    hosts.play("hang n1 activate-fails", "kill n2", "advance 85s")
    assert not hosts.all_run()
    hosts.play("advance 10s")
    assert hosts.all_run()


@pytest.mark.long
def test_a_node_whose_heartbeat_moves_keeps_its_locks():
    hosts = Isolating(THREE, "proofs=watchdog")
    told = "\n".join(hosts.teller.play(["cut n3", "advance 40s"]))
    assert "proof=watchdog" in told
    assert "ReportRestart" not in told


def taken_and_back():
    hosts = Isolating()
    hosts.unplug("n2")
    hosts.play("advance 30s")
    assert hosts.executes("v2") == {1}
    hosts.plug("n2")
    hosts.play("advance 3s")
    return hosts


def test_a_node_whose_vm_was_taken_is_reset_with_its_block():
    hosts = taken_and_back()
    assert hosts.status(2)["isolation"] == {"state": "resetting", "why": "v2 was placed anew"}
    hosts.play(f"advance {hosts.status(2)['reset_ms']}ms")
    assert hosts.off() == {2}
    assert hosts.timeout_ms(2) == 10_000


@pytest.mark.long
def test_a_node_whose_vm_was_stopped_is_reset_because_its_writes_could_hit_a_restored_disk():
    hosts = Isolating()
    hosts.play("vm create p on n2 nodes=n2", "advance 5s")
    hosts.unplug("n2")
    hosts.play("order n1 stop v2", "advance 30s", "order n1 stop p", "advance 3s")
    hosts.plug("n2")
    hosts.play("advance 3s")
    assert hosts.status(2)["isolation"]["why"].endswith("was stopped meanwhile")


def test_no_isolation_ends_unless_the_ledger_rules_another_instance_out():
    s = Isolating().world.daemons[2].pump.core.state
    vms = stages._vms_to_isolate(s)
    [(uuid, generation)] = vms.generations
    assert not stages._why_may_have_run_elsewhere(s, vms)
    assert "placed anew" in stages._why_may_have_run_elsewhere(s, replace(vms, generations=((uuid, generation + 2),)))
    assert "no longer in the ledger" in stages._why_may_have_run_elsewhere(s, replace(vms, generations=(("forgotten", 1),)))
    assert "after a recovery" in stages._why_may_have_run_elsewhere(s, replace(vms, recovery=1))
    s.replica.trusted = True
    assert "after a recovery" in stages._why_may_have_run_elsewhere(s, vms)
    s.instances.known = False
    s.instances.vms.clear()
    assert stages._vms_to_isolate(s) == vms, "a user may have started it while the hypervisor is silent"


def test_an_isolation_covers_only_its_own_vms_and_ends_the_hold():
    daemon = Isolating().world.daemons[2]
    s = daemon.pump.core.state
    assert s.hold.permit.granted
    stages.continue_isolation(s, stages._vms_to_isolate(s))
    permit.update_permit(s, daemon.now())
    assert not s.hold.permit.granted
    s.isolation.stage = stages.IsolationStage.CONFIRMED
    assert exposure.are_vms_harmless(s, daemon.now())
    s.isolation.vms = replace(s.isolation.vms, generations=())
    assert not exposure.are_vms_harmless(s, daemon.now())


@pytest.mark.parametrize("nodes", [PAIR, THREE])
def test_the_checkers_see_a_needless_reset(nodes, monkeypatch):
    hosts = Isolating(nodes)
    hosts.unplug()
    hosts.play("advance 20s")
    monkeypatch.setattr(stages, "_why_may_have_run_elsewhere", lambda s, vms: "for nothing" if s.me == 2 else "")
    hosts.plug()
    with pytest.raises(Violated, match="node 2 loses its power"):
        hosts.play("advance 20s")


@pytest.mark.parametrize(("after", "finding"), [("10s", "may still land"), ("30s", "lives on with a block that leaks")])
def test_the_checkers_see_a_leak_that_the_daemon_misses(after, finding, monkeypatch):
    monkeypatch.setattr(stages, "CHECK_MS", 600_000)
    hosts = Isolating()
    hosts.unplug("n2")
    with pytest.raises(Violated, match=finding):
        hosts.play(f"advance {after}", "fault block-leaks n2", "advance 20s")


def test_the_checkers_see_an_isolation_that_ends_too_soon(monkeypatch):
    monkeypatch.setattr(stages, "_why_may_have_run_elsewhere", lambda s, vms: "")
    monkeypatch.setattr("corolistener.core.fencing.eviction.outdated_instances", lambda s, node: [])
    with pytest.raises(Violated, match="ends its isolation"):
        taken_and_back()


@pytest.mark.parametrize("fault", ["hang n2 isolation", "fault block-leaks n2"])
def test_an_isolation_that_is_not_confirmed_ends_in_a_reset_before_the_proof(fault):
    hosts = Isolating()
    hosts.play(fault)
    hosts.unplug("n2")
    hosts.play("advance 18s")
    assert (hosts.off(), hosts.executes("v2")) == ({2}, set())


@pytest.mark.parametrize("after", ["12s", "30300ms"])
def test_a_block_that_begins_to_leak_ends_in_a_reset_after_the_short_timeout(after):
    hosts = Isolating(options="watchdog=120s")
    hosts.unplug("n2")
    hosts.play(f"advance {after}")
    assert hosts.status(2)["isolation"]["state"] == "isolated"
    hosts.play("fault block-leaks n2", "advance 12s")
    assert hosts.off() == {2}


@pytest.mark.long
def test_a_brief_leak_costs_nothing():
    hosts = Isolating()
    hosts.unplug()
    hosts.play("advance 15s", "fault block-leaks n2", "advance 2s")
    assert hosts.status(2)["isolation"]["state"] == "isolating"
    hosts.play("fault-ends block-leaks n2", "advance 15s")
    hosts.plug()
    hosts.play("advance 5s")
    assert hosts.kept() == {"v1", "v2"}


@pytest.mark.long
def test_a_new_daemon_finds_the_isolation():
    hosts = Isolating()
    hosts.unplug()
    hosts.play("advance 15s", "daemon-kill n2", "advance 14s", "daemon-start n2", "advance 70s")
    hosts.plug()
    hosts.play("advance 10s")
    assert hosts.kept() == {"v1", "v2"}


@pytest.mark.long
def test_a_daemon_that_is_stopped_in_an_isolation_leaves_its_watchdog_armed():
    hosts = Isolating()
    hosts.unplug()
    hosts.play("advance 15s", "daemon-stop n2", "advance 65s")
    assert hosts.off() == {2}


@pytest.mark.long
def test_an_isolated_half_goes_on_if_the_other_never_returns():
    hosts = Isolating()
    hosts.unplug()
    hosts.play("advance 20s", "kill n1")
    hosts.plug("n2")
    hosts.play("advance 100s")
    assert hosts.all_run()
    assert hosts.kept() == {"v2"}


@pytest.mark.long
def test_the_switch_fails_during_a_start():
    hosts = Isolating()
    hosts.play("vm stop v2", "advance 5s", "order n1 start v2 n2", "advance 100ms")
    hosts.unplug()
    hosts.play("advance 70s")
    hosts.plug()
    hosts.play("advance 20s")
    assert (hosts.off(), hosts.executes("v2")) == (set(), {2})


@pytest.mark.parametrize(
    ("nodes", "step", "why"),
    [
        (PAIR, "vm create db on n2 storage=other", "db has a storage that cannot be blocked"),
        (PAIR, "fault vm-let-go n2 v2", "v2, which is not protected"),
        ("nodes 3", "advance 1s", "without a heartbeat disk"),
    ],
)
def test_the_usual_timeout_applies_where_the_short_one_would_cost_something(nodes, step, why):
    hosts = Isolating(nodes, "two-storages")
    hosts.play(step, "advance 5s")
    assert why in hosts.status(2)["isolation"]["why"]
    assert hosts.timeout_ms(2) == hosts.world.vm_world.newest().known[2].watchdog_ms == 60_000


@pytest.mark.long
@pytest.mark.parametrize("has_run", [False, True])
def test_the_leftover_of_a_migration_costs_a_reset_only_if_it_has_run(has_run):
    """The target cannot destroy the instance before the outage."""
    hosts = Isolating()
    source, target = (hosts.world.vm_world.nodes[node].hypervisor for node in (1, 2))
    hosts.play("hang n2 vm-stop", "hang n2 vm-suspend")
    target.instances["v1"] = Instance(source.instances["v1"].vm, generation=1, arriving=True)
    target.report_instance_change("v1")
    hosts.play("advance 200ms")
    if has_run:
        hosts.world.daemons[2].pump.core.state.instances.vms["v1"].pause.clear_from_birth()
    hosts.unplug()
    hosts.play("advance 40s")
    assert hosts.off() == ({2} if has_run else set())
    hosts.plug()
    hosts.play("works n2 vm-stop", "works n2 vm-suspend", "advance 20s")
    assert has_run or (hosts.kept() == hosts.first.keys() and "v1" not in target.instances)


def test_an_unseen_start_may_have_replaced_a_leftover():
    state = Isolating().world.daemons[2].pump.core.state
    instance = state.instances.vms["v2"]
    instance.pause.on_instance_appeared(migrated=False, suspending=False)
    row = replace(state.replica.ledger.placements["v2"], generation=2)
    assert stages._is_leftover(state, instance, row)
    state.instances.on_hypervisor_lost()
    assert not stages._is_leftover(state, instance, row)
