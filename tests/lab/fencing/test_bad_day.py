"""An ordinary bad day costs no VM: the ordinary events of docs/guide/fencing.md on real nodes, with default durations.

Most play on one kind of cluster. tests/scenarios/test_bad_day.py plays them on all kinds.
"""

import contextlib
import signal
import time
from pathlib import Path

import pytest

from lab import disk, sites
from lab.cluster import Node, stays, wait_for
from lab.disk import Manner
from lab.hypervisor import domain_xml
from lab.machine import SHARED
from lab.sites import LIMIT_S, NAMES, SITES, San, Site, all_run, busy, on, processes, shut_down, unharmed
from lab.stories import everything, master_is, noted, nothing, status
from lab.vm_stories import Vms
from lab.vms.test_recover import recover
from lab.vms.test_storage import NAS, mount, runs, start


@pytest.fixture(autouse=True)
def can(machine_can: None) -> None:
    if why := disk.cannot():
        pytest.skip(f"no shared disk here: {why}")


def ports_return_40_s_apart(site: Site, outage_s: int) -> None:
    with busy(site) as made:
        *early, late = nodes = made.cluster.nodes
        before = processes(*nodes)
        for node in nodes:
            node.cut()
        unharmed(before, outage_s)
        for node in early:
            node.heal()
        unharmed(before, 40)
        late.heal()
        all_run(made, *nodes)
        unharmed(before, 30)  # until start_grace_s is over
        assert not made.power.switches


@on("two-disk")
def test_the_switch_is_away_for_five_minutes_and_its_ports_return_40_s_apart(site: Site) -> None:
    ports_return_40_s_apart(site, outage_s=300)


@on("two-agents")
def test_no_agent_fences_the_host_whose_port_returns_late(site: Site) -> None:
    ports_return_40_s_apart(site, outage_s=30)


def test_check_names_the_cluster_that_does_not_survive_the_switch() -> None:
    with busy(SITES["three-watchdogs"]) as made:
        assert "such as the reboot of a switch, boots all VMs" in made.node(2).cli("check", check=False).stdout


def checked(node: Node) -> str:
    return " ".join(node.cli("check", check=False).stdout.split())


def test_ring_and_storage_are_away_for_the_time_that_check_states(tmp_path: Path) -> None:
    limit_s = 116.5
    with (
        contextlib.closing(San(tmp_path, NAMES[:2], faults=True)) as san,
        sites.empty(SITES["two-disk"], san.attach, vms=san.settings, fencing={"watchdog_timeout_ms": 120_000}) as made,
    ):
        nodes = made.cluster.nodes
        for name, node in zip(san.luns, nodes, strict=True):
            san.start(made, name, node)
        wait_for(lambda: f"storage together of up to {limit_s} s" in checked(nodes[1]), "check states the limit", every=1)
        before = processes(*nodes)
        with san.hanging(*nodes):
            for node in nodes:
                node.cut()
            unharmed(before, limit_s - 1)
            made.cluster.heal()
        for name in san.luns:
            san.await_writes(name)
        unharmed(before, 20)
        assert {san.counts(name).starts for name in san.luns} == {1}


@pytest.mark.parametrize("kind", [pytest.param(kind, marks=() if kind == "two-agents" else pytest.mark.long) for kind in SITES])
def test_the_only_cable_of_a_node_is_pulled(kind: str) -> None:
    with busy(SITES[kind]) as made:
        others = made.cluster.others(made.node(1))
        before = processes(*others)
        made.node(1).cut()
        all_run(made, *others)
        unharmed(before, 10)
        assert nothing(made.node(1))


@pytest.mark.parametrize(("site", "clean"), [(SITES["two-device"], True), (SITES["two-disk"], False)], ids=["device", "disk"])
def test_device_or_disk_is_away_while_a_node_is_off_and_while_it_boots(site: Site, clean: bool) -> None:
    with busy(site) as made:
        n1, n2 = made.cluster.nodes
        if clean:
            shut_down({n2: 0})
        else:
            n2.power_off()
        all_run(made, n1)
        before, pauses = processes(n1), made.witness.intervals(state="paused")
        if site.device:
            made.cluster.stations[0].stop("qnetd")
        else:
            made.cluster.disk.set(Manner.FAILS, n1, n2)
        unharmed(before, 40)
        made.power.switch_on(n2)
        wait_for(lambda: status(n2).get("master") == 1, "n2 is a member again", LIMIT_S)
        unharmed(before, 10)
        assert made.witness.intervals(state="paused") == pauses
        assert everything(n1)


def ended_cleanly(made: Vms, name: str) -> bool:
    """Return whether the guest got its power button pressed, and was not killed."""
    asked = [node for node in made.cluster.nodes if noted(node, "vm-asked-to-shut-down", vm=name)]
    return bool(asked) and not any(noted(node, "vm-stopped", vm=name) for node in asked)


@pytest.mark.parametrize(
    ("kind", "seconds"),
    [
        pytest.param("three-watchdogs", (15, 0, 0), id="three-two-at-once"),
        pytest.param("two-disk", (15, 0), id="two-disk"),
    ],
)
def test_a_ups_shuts_the_hosts_down_in_turn(kind: str, seconds: tuple[int, ...]) -> None:
    with busy(SITES[kind]) as made:
        nodes = made.cluster.nodes
        order = NAMES[: len(nodes)][::-1]
        for place, name in enumerate(order, 1):
            nodes[0].cli("vm", "set", name, "--order", str(place))
        shut_down(dict(zip(nodes, seconds, strict=True)))
        assert [name for name in order if not ended_cleanly(made, name)] == []
        booted = time.clock_gettime_ns(time.CLOCK_BOOTTIME)
        for node in nodes:
            made.power.switch_on(node)
            unharmed(processes(*made.on), 10)
        all_run(made, *nodes)
        assert [each.vm for each in made.witness.intervals(state="running") if each.since > booted] == list(order)
        assert made.on == nodes


@on("three-watchdogs")
def test_a_host_reboots_while_another_is_down(site: Site) -> None:
    with busy(site) as made:
        n1, n2, n3 = made.cluster.nodes
        shut_down({n3: 0})
        all_run(made, n1, n2)
        shut_down({n2: 0})
        unharmed({n1: {}}, 40)
        assert n1.hypervisor.running() == set(n1.hypervisor.processes()), "no guest is left suspended"
        made.power.switch_on(n2)
        all_run(made, n1, n2)
        assert [name for name in NAMES if made.witness.starts(name) > 1 and not ended_cleanly(made, name)] == []


def boots_with_a_late_port(node: Node, seconds: float) -> None:
    """Boot a node whose port has a carrier but does not forward. It must start nothing until it does."""
    served = node.service_log()
    node.power_on()
    node.cut(carrier=True)
    node.start_all()
    stays(lambda: not node.hypervisor.processes() and nothing(node), f"{node.name} starts nothing", seconds, every=0.3)
    assert node.service_log() == served
    node.heal()
    wait_for(lambda: status(node).get("ledger", {}).get("committed"), f"{node.name} has the ledger", LIMIT_S)


@on("two-agents")
def test_a_former_survivor_boots_and_its_port_forwards_late(site: Site, tmp_path: Path) -> None:
    """Its ledger says that it alone is in sync, but the operator has recovered the other node without it."""
    with (
        contextlib.closing(San(tmp_path, ["web"], faults=False)) as san,
        sites.empty(site, san.attach, vms=san.settings) as made,
    ):
        n1, n2 = made.cluster.nodes
        san.start(made, "web", n1)
        n2.power_off()
        wait_for(lambda: noted(n1, "ledger-alone") and everything(n1), "n1 has gone on alone", LIMIT_S)
        n1.power_off()
        made.power.switch_on(n2)
        recover(n2, n1)
        wait_for(lambda: runs(n2, "web") and everything(n2), "n2 serves", LIMIT_S)
        before = processes(n2)
        boots_with_a_late_port(n1, 30)
        unharmed(before, 10)
        master_is(made.cluster, n1)
        assert n2.service_log()[-1][0] < n1.service_log()[-1][0], "the service has stopped on n2 before it starts on n1"
        assert (san.counts("web").starts, n1.hypervisor.processes()) == (2, {})


@pytest.mark.parametrize("heartbeat", [Manner.WORKS, Manner.HANGS], ids=["heartbeat-works", "heartbeat-hangs"])
def test_the_storage_hangs_on_one_of_two_nodes_with_the_disk(heartbeat: Manner) -> None:
    site = SITES["two-disk"]._replace(agents=True)
    with sites.empty(site, verdict=False, vms={"shared_storage": [NAS, SHARED]}) as made:
        n1, n2 = made.cluster.nodes
        made.cluster.storage.create_image("web")
        mount(n1)
        n2.run(["mkdir", NAS])
        n2.start("nas", ["bash", "-c", f"exec {disk.PYTHON} -I {disk.SERVER} {SHARED}/web.img {NAS} < <(sleep infinity)"])
        wait_for(lambda: n2.run(["test", "-e", f"{NAS}/web.img"], check=False).returncode == 0, "it is mounted")
        start(made, n2, domain_xml("web", f"{NAS}/web.img"))
        made.start("own", n1)
        before = processes(n1)
        made.witness.stop()  # it would hang on the image too
        n2.send("nas", signal.SIGSTOP)
        made.cluster.disk.set(heartbeat, n2)
        wait_for(lambda: made.cluster.storage.counts("web").starts == 2, "the VM has booted on n1", 2 * LIMIT_S, every=0.5)
        assert not n2.on
        unharmed(before, 5)
        assert everything(n1)
