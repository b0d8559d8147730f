"""An isolated node may have a longer timeout than the other nodes count, but only while no proof needs its reset."""

from dataclasses import replace

import pytest

from .test_isolation import Isolating
from .test_sequences import PAIR, THREE


def isolated(nodes=PAIR, after="15s"):
    hosts = Isolating(nodes)
    hosts.unplug()
    hosts.play(f"advance {after}")
    assert hosts.status(2)["isolation"]["state"] == "isolated"
    assert hosts.timeout_ms(2) == 60_000
    return hosts


@pytest.mark.long
@pytest.mark.parametrize(("nodes", "after"), [(PAIR, "15s"), (THREE, "15s"), ("nodes 3", "70s")])
def test_a_check_that_fails_brings_the_short_timeout_back(nodes, after):
    hosts = isolated(nodes, after)
    hosts.play("hang n2 isolation", "advance 12s")
    assert hosts.off() == {2}


@pytest.mark.long
def test_so_does_the_first_check_of_a_new_daemon():
    hosts = isolated()
    hosts.play("daemon-kill n2", "hang n2 isolation", "daemon-start n2", "advance 12s")
    assert hosts.off() == {2}


@pytest.mark.long
def test_new_daemons_do_not_put_that_reset_off():
    hosts = isolated()
    hosts.play("hang n2 isolation")
    for _ in range(3):
        hosts.play("advance 3s", "daemon-kill n2", "daemon-start n2")
    hosts.play("advance 3s")
    assert hosts.off() == {2}


@pytest.mark.long
def test_a_check_that_fails_for_a_moment_costs_nothing():
    hosts = isolated()
    hosts.play("hang n2 isolation", "advance 3s", "works n2 isolation", "advance 20s")
    assert hosts.timeout_ms(2) == 60_000
    hosts.plug()
    hosts.play("advance 10s")
    assert hosts.kept() == {"v1", "v2"}


@pytest.mark.long
def test_the_timeout_stays_short_until_the_service_has_stopped():
    hosts = Isolating()
    (master,) = (node for node in hosts.world.machines if hosts.status(node)["acting"])
    hosts.play(f"fault service-not-killable n{master} 15000ms", "advance 5s")
    hosts.play(f"hang n{master} service-stop", f"fault kills-fail n{master} 1000")
    hosts.unplug()
    hosts.play("advance 12s")
    assert hosts.status(master)["isolation"]["state"] == "isolated"
    assert hosts.timeout_ms(master) == 10_000
    hosts.play("advance 20s")
    assert hosts.off() == {master}


def prepare_restart(hosts, node):
    vms = hosts.world.daemons[node].config.vms
    hosts.world.reconfigure_daemon(node, vms=replace(vms, isolation=replace(vms.isolation, restarting=True)))


def test_an_empty_host_has_stopped_its_watchdog_again_before_its_daemon_restarts():
    hosts = Isolating(THREE)
    hosts.play("order n1 move v3 n2", "advance 20s")
    pump = hosts.world.daemons[3].pump
    seen = []
    with pump.journal.stream_steps_to(lambda step: seen.append((pump.core.retimes, pump.core.armed_ms))):
        prepare_restart(hosts, 3)
        hosts.play("advance 5s")
    assert (True, 10_000) in seen
    assert {armed_ms for waits, armed_ms in seen if not waits} == {0}


def update_badly(hosts, node):
    """The daemon prepares its restart, and no other follows."""
    prepare_restart(hosts, node)
    hosts.play("advance 10s", f"daemon-kill n{node}")


@pytest.mark.parametrize(("after", "timeout_ms"), [("20s", 10_000), ("80s", 60_000)])
def test_the_second_host_of_a_bad_update_gets_the_long_timeout_only_once_it_commits_alone(after, timeout_ms):
    hosts = Isolating()
    update_badly(hosts, 1)
    hosts.play(f"advance {after}")
    update_badly(hosts, 2)
    hosts.play("advance 70s")
    assert hosts.timeout_ms(1) == 60_000
    assert hosts.timeout_ms(2) == timeout_ms
    assert hosts.off() == set()
