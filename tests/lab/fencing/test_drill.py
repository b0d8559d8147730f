"""`corolistener drill` on real nodes. tests/lab/rack/test_drill.py has the README's cluster."""

import json
import re
import signal
import sys
from concurrent.futures import ThreadPoolExecutor

from unit.cli.common.test_outputs import OUTPUTS, keys_found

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
    assert {path for _, path in keys_found("drill", json.loads(done.stdout))} == OUTPUTS["drill"][1].keys()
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

        made.start("own", n3)
        n3.cli("vm", "set", "own", "--manage", "no")
        wait_for(lambda: "not protected would be left" in drill(n2, "n3", "--dry-run").stderr, "the drill is refused")


def test_an_agent_that_switches_nothing_off_or_the_wrong_node_fails():
    """The agent of n2 has the plug of n3."""
    wrong = agent(2, options={"plug": "3", "passwd": PASSWORD})
    with vms(fencing={"agent": [agent(1, 3), wrong]}) as made:
        n1, n2, n3 = made.cluster.nodes
        made.power.manner[3] = Manner.LIES
        done = drill(n2, "n3", "--yes")
        assert done.returncode == 1
        assert RESULT.findall(done.stdout) == [("agent", "FAILED")]
        assert "drill-failed" in codes(n1)
        made.start("web", n3)
        made.power.manner.clear()
        n3.power_off()
        wait_for(lambda: status(n1)["verdict"]["state"] == "needs-operator", "no proof will come")
        assert "has failed its drill" in n1.cli("fence", "n3", check=False).stderr
        assert made.power.count("off", 3) == 1
        assert drill(n2, "n3", "--clear").returncode == 0
        made.runs_on("web", n1, n2)
        made.power.switch_on(n3)
        wait_for(lambda: made.capable(n3) and not codes(n3) & {"drill-failed", "maintenance", "node-absent"}, "n3 is back")

        drill(n3, "n2", "--yes")
        wait_for(lambda: not n3.on, "the wrong machine is off")
        wait_for(lambda: codes(n1) & {"drill-failed", "maintenance"} == {"drill-failed"}, "the master has cleared up", 60)


def test_an_interruption_and_a_node_that_never_returns_leave_no_result():
    with vms(dogs=True, fencing={"agent": None, "watchdog_timeout_ms": 8000}) as made:
        n1, n2, n3 = made.cluster.nodes
        n2.start("drill", ["env", "--default-signal", sys.executable, "-m", "corolistener", "drill", "n3", "--yes"])
        wait_for(lambda: noted(n3, "drill-step", step="starve"), "the watchdog starves", 60)
        n2.send("drill", signal.SIGINT)
        wait_for(lambda: "maintenance" not in codes(n1), "the maintenance has ended", 60)
        wait_for(lambda: n3.dog.told[-1] == "stopped", "the idle node's watchdog rests again")
        wait_for(lambda: "drill" not in n2.run(["ls", "-A", SHARED]).stdout, "the lock is gone")
        assert n3.on

        done = drill(n2, "n3", "--yes", "--timeout", "18")
        assert done.returncode == 3
        assert not n3.on
        assert "the node fell silent" in done.stderr
        assert status(n1)["drills"] == []
