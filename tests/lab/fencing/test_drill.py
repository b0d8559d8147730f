"""`corolistener drill` on real nodes. tests/lab/rack/test_drill.py has the README's cluster."""

import json
import re
import signal
import sys
from concurrent.futures import ThreadPoolExecutor

from unit.cli.common.test_outputs import OUTPUTS, seen

from lab.agents import PASSWORD, Manner, agent
from lab.cluster import wait_for
from lab.machine import SHARED
from lab.stories import noted, status
from lab.vm_stories import vms

LIMIT_S = 240
RESULT = re.compile(r"(?m)^(\w+) +(passed|FAILED) ")


def drill(node, *words):
    done = node.cli("drill", *words, check=False, timeout=LIMIT_S)
    print(done.stdout, done.stderr)
    return done


def codes(node):
    return {each["code"] for each in json.loads(node.cli("status", "--json").stdout)["problems"]}


def outcomes(done):
    assert {path for _, path in seen("drill", json.loads(done.stdout))} == OUTPUTS["drill"][1].keys()
    return [(each["means"], each["passed"]) for each in json.loads(done.stdout)["trials"]]


def test_a_node_passes_and_its_vm_does_not_notice():
    with vms(dogs=True) as made, ThreadPoolExecutor() as pool:
        n1, n2, n3 = made.cluster.nodes
        made.start("web", n3)
        assert "ANOTHER MACHINE" in drill(n2, "n3", "--dry-run").stdout
        assert "add --yes" in drill(n2, "n3").stderr
        assert "run it on another node" in drill(n3, "n3", "--yes").stderr
        assert "would take the service" in drill(n2, "n1", "--yes").stderr
        assert not noted(n1, "drill-step")

        running = pool.submit(drill, n2, "n3", "--yes", "--json", "--timeout", "90")
        wait_for(lambda: noted(n1, "drill-step"), "the drill has begun")
        assert "another drill" in drill(n1, "n2", "--yes").stderr
        done = running.result()
        assert outcomes(done) == [("agent", True), ("locks", True), ("watchdog", True), ("locks", True)]
        assert done.returncode == 0
        assert json.loads(done.stdout)["failover_ms"] > 0
        wait_for(lambda: [each["passed"] for each in status(n3)["drills"]] == [True] * 3, "the node knows its results")
        assert not codes(n2) & {"maintenance", "drill-failed"}
        assert made.witness.starts("web") == 1
        assert "drill" not in n2.run(["ls", "-A", SHARED]).stdout


def test_an_agent_that_switches_nothing_off_is_not_used_until_it_is_cleared():
    with vms() as made:
        n1, n2, n3 = made.cluster.nodes
        made.power.manner[3] = Manner.LIES
        done = drill(n2, "n3", "--yes", "--json")
        assert (done.returncode, outcomes(done)) == (1, [("agent", False)])
        assert "drill-failed" in codes(n1)
        made.start("web", n3)
        assert n1.cli("plan", "--lose", "n3", check=False).returncode == 1
        made.power.manner.clear()
        n3.power_off()
        wait_for(lambda: status(n1)["verdict"]["state"] == "needs-operator", "no proof will come")
        assert "has failed its drill" in n1.cli("fence", "n3", check=False).stderr
        assert made.power.count("off", 3) == 1
        assert drill(n2, "n3", "--clear").returncode == 0
        made.runs_on("web", n1, n2)


def test_the_results_are_a_table_and_agents_alone_promise_no_time():
    with vms() as made:
        _, n2, _ = made.cluster.nodes
        said = drill(n2, "n3", "--yes", "--timeout", "90").stdout
        assert RESULT.findall(said) == [("agent", "passed"), ("locks", "passed")]
        assert re.search(r"VMs of n3 could start elsewhere after [\d.]+ s; promised: no limit", said)
        made.power.manner[3] = Manner.LIES
        said = drill(n2, "n3", "--yes", "--timeout", "90").stdout
        assert RESULT.findall(said) == [("agent", "FAILED")]
        assert "until a drill passes or --clear" in said


def test_an_agent_that_switches_the_commands_own_node_off_fails():
    wrong = agent(3, options={"plug": "2", "passwd": PASSWORD})
    with vms(fencing={"agent": [agent(1, 2), wrong]}) as made:
        n1, n2, _ = made.cluster.nodes
        drill(n2, "n3", "--yes")
        wait_for(lambda: not n2.on, "the wrong machine is off")
        wait_for(lambda: codes(n1) & {"drill-failed", "maintenance"} == {"drill-failed"}, "the master has cleared up", 60)


def test_a_node_that_never_returns_has_its_time_shown_but_not_stored():
    with vms(dogs=True, fencing={"agent": None}) as made:
        n1, n2, n3 = made.cluster.nodes
        made.start("web", n3)
        done = drill(n2, "n3", "--yes", "--timeout", "30")
        assert (done.returncode, n3.on) == (3, False)
        assert "the node fell silent" in done.stderr
        assert "switch it on" in done.stderr
        assert status(n1)["drills"] == []
        assert made.witness.starts("web") == 1
        n3.power_on(start=True)
        wait_for(lambda: not codes(n1) & {"maintenance", "node-absent"}, "the node is back in service", 60)


def test_an_interruption_leaves_nothing_behind_and_an_unmanaged_vm_forbids_the_drill():
    with vms(dogs=True, fencing={"agent": None, "watchdog_timeout_ms": 10_000}) as made:
        n1, n2, n3 = made.cluster.nodes
        for count, number in enumerate((signal.SIGINT, signal.SIGHUP, signal.SIGKILL), 1):
            n2.start(
                f"drill-{count}", ["env", "--default-signal", sys.executable, "-m", "corolistener", "drill", "n3", "--yes"]
            )
            wait_for(lambda count=count: len(noted(n3, "drill-step", step="starve")) == count, "the watchdog starves", 60)
            n2.send(f"drill-{count}", number)
            wait_for(lambda: "maintenance" not in codes(n1), "the maintenance has ended", 60)
            wait_for(lambda: n3.dog.told[-1] == "stopped", "the idle node's watchdog rests again")
            wait_for(lambda: "drill" not in n2.run(["ls", "-A", SHARED]).stdout, "the lock is gone")
        assert (n3.on, status(n1)["drills"]) == (True, [])
        made.start("own", n3)
        n3.cli("vm", "set", "own", "--manage", "no")
        wait_for(lambda: "not protected would be left" in drill(n2, "n3", "--dry-run").stderr, "the drill is refused")
