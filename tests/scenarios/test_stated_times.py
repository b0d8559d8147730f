"""The time that the views state for a proof is the time that it takes, for each kind of proof and of cluster."""

import pytest

from corolistener.core.model.config import Timing
from corolistener.core.status import outages
from corolistener.sim.runs.script import Teller

STEP_MS = 50
ASK_MS = 2000
LATE_MS = 300
"""For the step, the messages and the commit."""
CLUSTERS = {
    "three": ("nodes 3", "", 5130),
    "disk": ("nodes 2 device=1 disk arbiter lease_ms=7130 no-cloud", "", 7130),
    "qdevice": ("nodes 2 device=1 lease_ms=9130 no-cloud", "", 9130),
    "mirrors": ("nodes 3 no-cloud", "mirrors isolation=10s", 5130),
}
"""The nodes, their options for VMs, and their lease. n2 runs the VM."""
TIMING = Timing()
OVERLAPPING_MS = 10_000 + TIMING.margin_ms
ADDED_MS = TIMING.grace_ms + OVERLAPPING_MS


def cluster(name, vms="", slow_feeds=False):
    nodes, options, _ = CLUSTERS[name]
    teller = Teller()
    teller.play([nodes, f"vms boots=never {options} {vms}"])
    teller.w.vm_world.nodes[2].watchdog.feeds_slowly = slow_feeds
    teller.play(["boot", "settle"])
    if name == "mirrors":
        teller.play(["mirror n2 create web", "advance 10s", "vm create a on n2 mirrors=web", "advance 5s"])
    else:
        teller.play(["vm create a on n2", "settle"])
    return teller


def state(teller, node=1):
    return teller.w.daemons[node].pump.core.state


def stated_ms(teller):
    """Return the time of `plan --lose n2`."""
    return outages.endurance_after_loss(state(teller), [2])["failover_ms"]


def play_until_proof(teller, fault):
    """Return the kind of the proof about n2, the time until it, and the ends of all countdowns, counted from the fault."""
    world = teller.w
    began = world.heap.now
    teller.play(fault.split("; "))
    ends = set()
    while (proof := state(teller).replica.ledger.proof_about(2)) is None:
        assert world.heap.now < began + 60_000
        asks = (world.heap.now - began) % ASK_MS == 0
        for node in world.daemons.keys() - {2} if asks else ():
            owed = world.daemons[node].pump.core.status(world.clock(node)).get("owed", ())
            ends |= {world.heap.now - began + debt["limit_ms"] for debt in owed if "limit_ms" in debt}
        world.pass_time(STEP_MS)
    return proof.kind.value, world.heap.now - began, ends


def assert_takes_as_stated(teller, kind, fault="kill n2"):
    """Return the stated time."""
    stated = stated_ms(teller)
    found, took, ends = play_until_proof(teller, fault)
    assert found == kind
    assert stated <= took <= stated + LATE_MS
    assert ends
    assert took - LATE_MS <= min(ends) <= max(ends) <= took
    return stated


def in_gate(*names):
    return [pytest.param(name, marks=() if name in names else pytest.mark.long) for name in CLUSTERS]


@pytest.mark.parametrize("name", in_gate("three", "disk", "mirrors"))
def test_a_watchdog(name):
    assert assert_takes_as_stated(cluster(name), "watchdog") == TIMING.detection_ms + CLUSTERS[name][2] + OVERLAPPING_MS


@pytest.mark.parametrize("name", in_gate("disk"))
def test_a_suspension(name):
    """A half waits for the watchdog's timeout even so (safety rule 25)."""
    kind = "watchdog" if name in ("disk", "qdevice") else "suspend"
    assert_takes_as_stated(cluster(name, "proofs=watchdog,suspend"), kind)


@pytest.mark.parametrize("name", in_gate("qdevice"))
def test_a_suspension_without_a_watchdog(name):
    assert_takes_as_stated(cluster(name, "watchdog=off proofs=suspend"), "suspend")


@pytest.mark.parametrize("name", in_gate("disk"))
def test_a_held_node_that_dies(name):
    teller = cluster(name)
    stated = stated_ms(teller)
    teller.play(["daemon-kill n2", "advance 30s"])
    kind, took, _ = play_until_proof(teller, "kill n2")
    assert kind == "watchdog"
    assert stated <= took <= stated + LATE_MS


@pytest.mark.parametrize("name", in_gate("three"))
def test_an_agent_that_hangs(name):
    assert_takes_as_stated(cluster(name, "agents"), "watchdog", "agent n2 hangs; kill n2")


@pytest.mark.parametrize("name", in_gate("three"))
def test_an_agent_that_works_is_sooner(name):
    teller = cluster(name, "agents")
    stated = stated_ms(teller)
    kind, took, _ = play_until_proof(teller, "kill n2")
    assert kind == "agent"
    assert took < stated


def test_an_answer_on_the_heartbeat_disk_is_sooner():
    teller = cluster("disk")
    stated = stated_ms(teller)
    kind, took, _ = play_until_proof(teller, "cut n2")
    assert kind == "disk"
    assert took < stated


def test_a_bmc_gets_the_grace_for_a_late_feed():
    assert assert_takes_as_stated(cluster("three", slow_feeds=True), "watchdog") == TIMING.detection_ms + 5130 + ADDED_MS


def test_the_overlap_shortens_no_outage_that_vms_survive():
    figures = outages.cluster_endurance(state(cluster("three", "locks")))
    assert (figures["network_ms"], figures["with_storage_ms"]) == (10_000, 6500)
