"""A scripted xapi plays its sequences against real daemons. lab/pool.py judges every query on the way."""

import os
import re

import pytest

from lab import disk as lab_disk
from lab.disk import Manner
from lab.pool import CHECK, CONF, RESTART, SCRIPTS, SICK, STATE_FILE, Pool
from lab.stories import status
from lab.waiting import assert_stays, wait_for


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
        assert proofs(n2, n1) == ["watchdog"]
        assert pool.call(n2, "propose_master") == "TRUE"
        pool.boot(n1)
        assert pool.call(n1, "propose_master") == "FALSE"

        pool.shut_down(n2)
        pool.dead(n2)
        pool.shows("excluded", [n2])
        assert proofs(n1, n2) == ["farewell"]
        assert pool.call(n1, "propose_master") == "TRUE"


def problems(node):
    return [each["code"] for each in status(node)["problems"]]


def test_a_failing_xapi_is_restarted_and_then_its_host_fences_itself():
    with Pool(1) as pool:
        (n1,) = pool.nodes
        restarts = n1.path("/var/log/xapi-restarts")
        pool.enable()
        wait_for(lambda: pool.query(n1).latencies["Xapi_healthcheck_latency"] >= 0, "xapi was checked")
        n1.path(CHECK).write_text("#!/nowhere\n")
        wait_for(lambda: "xapi-unchecked" in problems(n1), "a check that cannot be run is reported")
        assert "xapi-unhealthy" not in n1.log_text()

        n1.path(RESTART).chmod(0o644)
        n1.path(CHECK).write_text(SCRIPTS[CHECK])
        n1.path(SICK).touch()
        wait_for(lambda: "xapi-not-restarted" in problems(n1), "a restart that cannot be run is reported")
        n1.path(RESTART).chmod(0o755)
        wait_for(lambda: not {"xapi-unchecked", "xapi-not-restarted"} & set(problems(n1)), "xapi is restarted")
        wait_for(lambda: not n1.path(SICK).exists(), "the restart has helped")
        assert_stays(lambda: n1.on, "a restart that helps is enough", 3)

        n1.path(SICK).write_text("for good")
        pool.reset(n1)
        assert restarts.read_text().count("restart") == 2


def test_a_host_is_missing_and_the_state_file_fails():
    with Pool(2) as pool:
        n1, n2 = pool.nodes
        pool.configure(EnableJoinTimeout=2)
        pool.call(n1, "set_pool_state", "init")
        assert pool.uuids[n2] in pool.call(n1, "start_daemon", code=12)
        pool.disable_with_state_file(n1)
        pool.unarmed(n1, n2)

        pool.enable(n1, StateFileTimeout=3)
        pool.disk.set(Manner.HANGS, n2)
        pool.shows("statefile_access", [n1])
        assert [pool.query(node).warnings["statefile_lost"] for node in pool.nodes] == [False, True]
        pool.disk.set(Manner.FAILS, n1, n2)
        pool.shows("statefile_access", [])
        pool.call(n1, "set_pool_state", "invalid", code=8)
        pool.disk.set(Manner.WORKS, n1, n2)
        pool.shows("statefile_access", pool.nodes)

        header = pool.disk.cell(0)
        pool.disk.put(0, os.urandom(4096))
        pool.shows("statefile_corrupted", pool.nodes)
        pool.call(n1, "set_pool_state", "invalid", code=9)
        pool.disable_without_state_file()
        pool.unarmed(n1, n2)
        pool.disk.put(0, header)
        pool.configure()
        pool.call(n1, "start_daemon", code=10)
        pool.call(n1, "set_excluded", code=9)
        n1.path(CONF).write_text(n1.path(CONF).read_text().replace(n2.address, "192.0.2.1"))
        why = pool.call(n1, "start_daemon", code=7)
        assert n2.address in why
        assert "192.0.2.1" in why
        n2.path(STATE_FILE).unlink()
        pool.call(n2, "set_excluded", code=8)
