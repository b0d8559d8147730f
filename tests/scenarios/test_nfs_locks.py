"""A lost node that may still use its NFS server keeps its locks there, because its unmanaged VMs need them."""

import pytest

from .test_isolation import Isolating
from .test_sequences import PAIR, THREE


def told(hosts, *commands):
    return "\n".join(hosts.teller.play(commands))


def promises_a_report(hosts):
    return hosts.world.daemons[1].pump.core.failover_survey()["endurance"]["reports_restart"]


@pytest.mark.parametrize("nodes", [PAIR, THREE])
def test_a_node_that_has_booted_without_corosync(nodes):
    hosts = Isolating(nodes)
    hosts.play("kill n2", "advance 10s")
    hosts.world.power_on(2, corosync=False, daemon=False)
    assert "ReportRestart" not in told(hosts, "advance 40s")
    assert hosts.all_run()


@pytest.mark.long
def test_a_node_that_has_lost_only_the_ring_and_the_heartbeat_disk():
    hosts = Isolating(THREE)
    story = told(hosts, "fault disk-hangs n3", "cut n3", "advance 75s")
    assert "proof=watchdog" in story
    assert "ReportRestart" not in story
    assert hosts.all_run()


@pytest.mark.long
def test_a_heartbeat_on_another_server_says_nothing_about_the_share():
    assert promises_a_report(Isolating())
    hosts = Isolating(PAIR, "disk-elsewhere")
    assert not promises_a_report(hosts)
    assert "ReportRestart" not in told(hosts, "kill n2", "advance 95s")
    assert hosts.all_run()


def test_a_fence_agent_needs_no_heartbeat_on_the_share():
    hosts = Isolating(THREE, "disk-elsewhere agents")
    hosts.play("kill n2", "advance 15s")
    assert hosts.all_run()


def test_a_node_that_answers_does_not_delay_the_report_of_another():
    hosts = Isolating("nodes 5 disk no-cloud")
    hosts.play("kill n4 n5", "advance 10s")
    hosts.world.power_on(4, corosync=False, daemon=False)
    assert "ReportRestart(n4)" not in told(hosts, "advance 15s")
    assert hosts.all_run()
