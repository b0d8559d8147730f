"""A scripted xapi plays its sequences against real daemons. lab/pool.py judges every query on the way."""

import json
import os
import re
import signal

import pytest

from lab import disk as lab_disk
from lab.disk import Manner
from lab.pool import CHECK, CONF, QUICK, RESTART, SCRIPTS, SICK, STATE_FILE, Pool
from lab.stories import status
from lab.waiting import stays, wait_for


@pytest.fixture(autouse=True)
def can(machine_can):
    if reason := lab_disk.cannot():
        pytest.skip(f"no shared disk here: {reason}")


def proofs(observer, node):
    return re.findall(rf"xapi-host-dead .*node={node.nodeid}\b.*proof=(\w+)", observer.log_text())


def restart_daemon(node):
    before = node.pid("daemon")
    node.kill_daemon()
    wait_for(lambda: node.pid("daemon") not in (None, before) and status(node).get("quorate"), f"{node.name} has a new daemon")


def test_the_master_is_cut_off_and_a_slave_takes_over():
    with Pool(3, old_kernel=True) as pool:
        n1, n2, n3 = pool.nodes
        pool.unarmed(n1, n2, n3)
        pool.enable(n1)
        assert [pool.call(node, "propose_master") for node in (n2, n1)] == ["FALSE", "TRUE"]
        wait_for(lambda: pool.query(n2).latencies["Xapi_healthcheck_latency"] >= 0, "xapi was checked")
        assert not n2.path("/var/log/xapi-restarts").exists()
        n1.cut()
        pool.dead(n1)
        assert (n1.dog.bitten, proofs(n2, n1)) == (True, ["disk"])
        assert sorted(pool.each(lambda node: pool.call(node, "propose_master"), (n2, n3))) == ["FALSE", "TRUE"]
        pool.disable_with_state_file(n2)
        pool.unarmed(n2, n3)


def test_an_outage_may_last_as_long_as_xapis_timeout():
    with Pool(3, agents=True, fencing=QUICK | {"watchdog_timeout_ms": None}) as pool:
        n1, n2, n3 = pool.nodes
        pool.enable(n1, HeartbeatTimeout=30, HeartbeatWatchdogTimeout=30)
        restart_daemon(n2)
        assert ["armed 30000" in node.dog.told for node in pool.nodes] == [True] * 3
        for cut in (pool.nodes, [n3]):
            for node in cut:
                node.cut()
            stays(lambda: all(node.on for node in pool.nodes), "no host is fenced", 23)
            for node in cut:
                node.heal()
            stays(lambda: all(node.on for node in pool.nodes), "no host is fenced after the outage", 12)
            pool.shows("liveness", pool.nodes)
        assert "xhad.conf asks for" not in n1.cli("check", check=False).stdout
        n3.cut()
        stays(lambda: pool.uuids[n3] in pool.query(n1).having("liveness"), "the host is live until the timeout", 28, 0.5)
        pool.dead(n3)
        assert not n3.on


def test_one_host():
    with Pool(1) as pool:
        (n1,) = pool.nodes
        for program, code in (("query_liveset", 14), ("propose_master", 14), ("disarm_fencing", 14), ("stop_daemon", 0)):
            pool.call(n1, program, code=code)
        pool.call(n1, "start_daemon", code=6)
        pool.configure(HeartbeatTimeout=2)
        assert re.search(r"HeartbeatTimeout 2 s .* \d+ ms", pool.call(n1, "start_daemon", code=7))
        pool.configure(HeartbeatWatchdogTimeout=2)
        assert "8000 ms" in pool.call(n1, "start_daemon", code=7)
        pool.configure()
        pool.call(n1, "start_daemon", code=8)
        pool.enable()
        pool.call(n1, "start_daemon", code=15)
        pool.call(n1, "set_pool_state", "init", code=15)
        restart_daemon(n1)
        assert pool.call(n1, "propose_master") == "TRUE"
        seen = wait_for(lambda: (seen := pool.query(n1)) and min(seen.latencies.values()) >= 0 and seen, "all is measured")
        assert seen.timeouts == {"T1": 10_000, "T2": 10_000, "T3": 10_000, "Wh": 10_000, "Ws": 25_000}
        pool.shut_down(n1)
        pool.boot(n1)  # all hosts are excluded
        pool.shows("excluded", [])

        n1.stop_daemon()  # a daemon that ends disarms, and its snapshot stays
        pool.unarmed(n1)
        assert pool.query(n1).status == "Online"
        pool.call(n1, "stop_daemon")
        pool.call(n1, "query_liveset", code=14)
        pool.call(n1, "set_pool_state", "invalid")
        n1.start_daemon(supervised=True)
        pool.call(n1, "start_daemon", code=11)
        pool.call(n1, "set_excluded", code=11)
        pool.call(n1, "set_pool_state", "active")
        pool.call(n1, "start_daemon")


def test_two_hosts_go_on_by_the_arbiter_on_the_state_file():
    with Pool(2) as pool:
        n1, n2 = pool.nodes
        pool.enable(n1)
        n1.power_off()
        pool.dead(n1)
        assert (proofs(n2, n1), pool.call(n2, "propose_master")) == (["watchdog"], "TRUE")
        pool.boot(n1)
        assert pool.call(n1, "propose_master") == "FALSE"
        pool.shut_down(n2)
        pool.dead(n2)
        assert pool.call(n1, "propose_master") == "TRUE"
        pool.boot(n2)
        n2.cut()
        wait_for(lambda: n1.dog.bitten or n2.dog.bitten, "one of the two is reset")
        loser, winner = (n1, n2) if n1.dog.bitten else (n2, n1)
        pool.reset(loser)
        pool.dead(loser)
        assert (proofs(winner, loser)[-1], pool.call(winner, "propose_master")) == ("disk", "TRUE")
        pool.boot(loser)
        pool.disable_without_state_file()
        pool.unarmed(n1, n2)


def problems(node):
    return [each["code"] for each in json.loads(node.cli("status", "--json", check=False).stdout)["problems"]]


def test_a_state_file_without_room_for_the_heartbeat_disk():
    with Pool(4, kib=20) as pool:
        n1, n2, _, n4 = pool.nodes
        pool.enable(n1)
        restart_daemon(n2)
        wait_for(lambda: all(problems(node) == ["xapi-no-disk"] for node in pool.nodes), "only the note is shown")
        assert "no arbiter" in n2.cli("check", check=False).stdout
        n4.cut()
        pool.dead(n4)
        assert (n4.dog.bitten, proofs(n1, n4), "disk-lost" in n2.log_text()) == (True, ["watchdog"], False)
        pool.disable_with_state_file(n1)


def test_two_hosts_go_on_by_an_agent():
    with Pool(2, agents=True, disk={"arbiter": False}) as pool:
        n1, n2 = pool.nodes
        pool.enable(n2)
        n2.cut()
        pool.dead(n2)
        assert (n2.on, proofs(n1, n2), pool.call(n1, "propose_master")) == (False, ["agent"], "TRUE")


def test_shutdown_reboot_and_kill_of_a_slave_and_of_the_master():
    with Pool(3, agents=True) as pool:
        n1, n2, n3 = pool.nodes
        pool.enable(n1)
        for node in (n1, n3):
            restart_daemon(node)
        pool.shut_down(n3)
        pool.dead(n3)
        pool.shows("excluded", [n3])
        pool.boot(n3)
        pool.shows("excluded", [])
        n3.power_off()
        pool.dead(n3)
        pool.boot(n3)
        assert (proofs(n1, n3), pool.call(n3, "propose_master")) == (["farewell", "agent"], "FALSE")

        pool.shut_down(n1)
        assert pool.call(n2, "propose_master") == "TRUE"
        pool.boot(n1)
        assert pool.call(n1, "propose_master") == "FALSE"
        n2.power_off()
        pool.dead(n2)
        assert pool.call(n3, "propose_master") == "TRUE"
        pool.boot(n2)

        pool.shut_down(n1)
        pool.shut_down(n2)
        wait_for(lambda: not n3.quorate(), "the last host has no quorum")
        stays(lambda: n3.on, "the last host of a clean shutdown is not reset", 10)
        pool.shut_down(n3)


def test_cold_starts_and_exclusion():
    with Pool(3) as pool:
        n1, n2, n3 = pool.nodes
        pool.configure(EnableJoinTimeout=3)
        pool.call(n1, "set_pool_state", "init")
        assert all(pool.uuids[n3] in why for why in pool.each(lambda node: pool.call(node, "start_daemon", code=12), (n1, n2)))
        pool.disable_with_state_file(n1)
        pool.unarmed(n1, n2, n3)

        pool.enable(n3)
        for node in pool.nodes:
            node.power_off()
        pool.configure(pool.generation, BootJoinTimeout=8)
        pool.boot(n1, n2)
        pool.dead(n3)  # no daemon has seen it since the cold start
        assert pool.call(n1, "propose_master") == "TRUE"

        for disarmed in (0, 14):  # the emergency disable, twice
            pool.call(n2, "disarm_fencing", code=disarmed)
            pool.call(n2, "stop_daemon")
            pool.call(n2, "set_excluded")
        pool.call(n1, "stop_daemon")
        pool.configure(pool.generation, BootJoinTimeout=2)
        pool.call(n2, "start_daemon", code=18)
        pool.call(n2, "clear_excluded")
        pool.call(n2, "start_daemon")
        n1.power_off()
        n2.power_off()
        n3.power_on(start=True)
        pool.call(n3, "start_daemon", code=13)
        pool.unarmed(n3)


def test_the_state_file_fails():
    with Pool(3) as pool:
        n1, n2, n3 = pool.nodes
        pool.enable(n1)
        pool.disk.set(Manner.HANGS, n3)
        pool.shows("statefile_access", [n1, n2])
        assert [pool.query(node).warnings["statefile_lost"] for node in pool.nodes] == [False, False, True]
        pool.disk.set(Manner.FAILS, n1, n2, n3)
        pool.shows("statefile_access", [])
        pool.call(n1, "set_pool_state", "invalid", code=8)
        stays(lambda: all(node.on for node in pool.nodes), "no host is fenced", 10)
        pool.disk.set(Manner.WORKS, n1, n2, n3)
        pool.shows("statefile_access", pool.nodes)

        header = pool.disk.cell(0)
        pool.disk.put(0, os.urandom(4096))
        pool.shows("statefile_corrupted", pool.nodes)
        pool.call(n1, "set_pool_state", "invalid", code=9)
        pool.disable_without_state_file()
        pool.call(n1, "start_daemon", code=8)
        pool.disk.put(0, header)
        pool.configure()
        pool.call(n1, "start_daemon", code=10)
        pool.call(n1, "set_excluded", code=9)
        n1.path(CONF).write_text(n1.path(CONF).read_text().replace(n3.address, "192.0.2.1"))
        why = pool.call(n1, "start_daemon", code=7)
        assert (n3.address in why, "192.0.2.1" in why) == (True, True)

        pool.enable(n2)
        pool.disk.set(Manner.FAILS, n3)
        pool.shows("statefile_access", [n1, n2])
        pool.disable_with_state_file(n2)  # n3 hears of it on the ring
        pool.unarmed(n1, n2, n3)
        n3.path(STATE_FILE).unlink()
        pool.call(n3, "set_excluded", code=8)


def test_programs_that_cannot_be_run_on_any_host_harm_none():
    with Pool(3) as pool:
        pool.enable()
        wait_for(lambda: all(pool.query(node).latencies["Xapi_healthcheck_latency"] >= 0 for node in pool.nodes), "checks ran")

        def shown(*codes):
            wait_for(lambda: all(problems(node) == list(codes) for node in pool.nodes), f"the problems are {codes}", 30)
            stays(lambda: not any(node.dog.bitten for node in pool.nodes), "no host is reset", 4)

        for node, text in zip(pool.nodes, ("#!/nowhere\n", "#!/usr/bin/env nothing\n", "#!/bin/sh\nkill -9 $$\n"), strict=True):
            node.path(CHECK).write_text(text)
        shown("xapi-unchecked")
        assert not any("xapi-unhealthy" in node.log_text() for node in pool.nodes)
        assert [node.log_text().count("xapi-unchecked") for node in pool.nodes] == [1, 1, 1]

        for node in pool.nodes:
            node.path(RESTART).chmod(0o644)
            node.path(CHECK).write_text(SCRIPTS[CHECK])
            node.path(SICK).touch()
        shown("xapi-not-restarted")
        for node in pool.nodes:
            node.path(RESTART).chmod(0o755)
        shown()
        assert [node.path("/var/log/xapi-restarts").read_text() for node in pool.nodes] == ["restart\n"] * 3


def test_hosts_fence_themselves():
    with Pool(3) as pool:
        n1, n2, n3 = pool.nodes
        pool.enable(n1)
        wait_for(lambda: pool.query(n3).latencies["Xapi_healthcheck_latency"] >= 0, "xapi was checked")
        n3.path(SICK).touch()
        wait_for(lambda: not n3.path(SICK).exists(), "xapi is restarted")
        stays(lambda: n3.on, "a restart that helps is enough", 3)
        n3.path(SICK).write_text("for good")
        pool.dead(n3)
        pool.reset(n3)
        assert n3.path("/var/log/xapi-restarts").read_text().count("restart") == 2
        n3.path(SICK).unlink()
        pool.boot(n3)

        pool.run(n2, "set_excluded")  # while it is armed
        pool.dead(n2)
        pool.reset(n2)
        pool.shows("excluded", [n2])
        pool.boot(n2)

        n3.send("daemon", signal.SIGSTOP)
        pool.dead(n3)
        assert (n3.dog.bitten, proofs(n1, n3)[-1]) == (True, "watchdog")
        pool.reset(n3)
        pool.boot(n3)

        pool.call(n3, "disarm_fencing")
        n3.cut()
        stays(lambda: n3.on and pool.uuids[n3] in pool.query(n1).having("liveness"), "a disarmed host stays live", 16, 0.5)
