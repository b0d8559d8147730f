"""Debian's real fence agents against ipmi_sim (lab.bmc), and what `check`, `fence --test` and `node edit` say about agents."""

import shutil
import signal
import tomllib
from collections.abc import Iterator

import pytest

from lab import bmc, manual
from lab.agents import PASSWORD, agent
from lab.node import Node
from lab.stories import noted, status
from lab.vm_stories import Vms, vms
from lab.waiting import wait_for

A, B = 9001, 9002
FLAGS = {"use_sudo": False, "ipmitool_path": "/usr/bin/ipmitool", "sudo_path": "/bin/false"}
"""The agent fails if it takes `use_sudo` for switched on."""


@pytest.fixture
def made(machine_can: None) -> Iterator[Vms]:
    if reason := bmc.cannot():
        pytest.skip(f"no lab with a BMC here: {reason}")
    with vms(fencing={"agent": None}) as made:
        yield made


@pytest.fixture(scope="module")
def idle(machine_can: None) -> Iterator[Vms]:
    """Provide one cluster for the tests that switch no node off."""
    if reason := bmc.cannot():
        pytest.skip(f"no lab with a BMC here: {reason}")
    with vms(fencing={"agent": None}) as made:
        yield made


def configure(made: Vms, node: Node, fences: list[int], *agents: dict[str, object]) -> None:
    """Give one node these agents, and wait until every node knows which nodes it can fence."""
    before = node.log_text().count(" settings ")
    node.write_settings(**_with(made, list(agents)))
    node.send("daemon", signal.SIGHUP)
    wait_for(lambda: node.log_text().count(" settings ") > before, "the settings are read")

    def told(other: Node) -> bool:
        return [row["fences"] for row in status(other).get("nodes", ()) if row["id"] == node.nodeid] == [fences]

    wait_for(lambda: all(map(told, made.on)), "every node knows")


def test_a_node_with_two_power_supplies_is_off_only_when_both_are(made: Vms) -> None:
    n1, n2, n3 = made.cluster.nodes
    bmc.start(n1, n3, (A, B))
    second = bmc.agent(3, B, {"password": "wrong"}, group="psu", then="off")
    configure(made, n1, [3], bmc.agent(3, A, FLAGS, group="psu", then="off"), second)
    made.start("web", n3)
    n3.cut()
    wait_for(lambda: noted(n1, "fence-agent-failed", node=3), "the second supply stays on")
    assert (bmc.is_on(n1, A), bmc.is_on(n1, B), n3.on, made.proofs(n3)) == (False, True, True, set())
    n1.write_settings(**_with(made, [bmc.agent(3, port, FLAGS, group="psu", then="off") for port in (A, B)]))
    n1.send("daemon", signal.SIGHUP)
    made.runs_on("web", n1, n2)
    assert (bmc.is_on(n1, B), n3.on, made.proofs(n3)) == (False, False, {"agent"})


def test_the_agent_of_the_manual_switches_a_node_off(made: Vms) -> None:
    """The commands come from the page, and make the table that an administrator would write into the settings."""
    n1, n2, n3 = made.cluster.nodes
    bmc.start(n1, n3, (623,))
    options = {"ip": "127.0.0.1", "username": "admin", "password": PASSWORD, "lanplus": True}
    table = {"nodes": ["n3"], "program": "fence_ipmilan", "options": options}
    _, add, test, _ = (each.replace("n2", "n3") for each in manual.commands("fencing", "Set up a fence agent"))
    cipher = "cipher=3"  # as the page advises, because ipmi_sim does not answer ipmitool's probe
    n2.cli(*add.replace("192.0.2.102", "127.0.0.1").split()[1:], cipher, input=f"{PASSWORD}\n")
    (added,) = tomllib.loads(n1.path("/etc/corolistener/corolistener.shared.toml").read_text())["fencing"]["agent"]
    assert added == table | {"nodes": [3], "options": table["options"] | {"cipher": "3"}}
    assert "n3 is on" in n1.cli(*test.split()[1:]).stdout
    assert "not every master can fence n3" not in n1.cli("check", check=False).stdout
    made.start("web", n3)
    n3.cut()
    made.runs_on("web", n1, n2)
    assert made.proofs(n3) == {"agent"}


def run_fence_test(made: Vms, table: dict[str, object]) -> tuple[int, str]:
    """Give n1 this agent for n3. Return the exit status and the output of `fence --test`."""
    n1 = made.node(1)
    n1.write_settings(**_with(made, [table]))
    done = n1.cli("fence", "--test", "3", check=False)
    return done.returncode, done.stdout + done.stderr


def test_what_the_test_of_real_agents_finds(idle: Vms) -> None:
    n1, _, n3 = idle.cluster.nodes
    bmc.start(n1, n3, (A, B))
    code, said = run_fence_test(idle, bmc.agent(3, A, {**FLAGS, "use_sudo": "no"}))
    assert code == 0
    assert said.splitlines()[0] == f"{bmc.AGENT}: n3 is on"
    assert run_fence_test(idle, bmc.agent(3, A, {**FLAGS, "use_sudo": True}))[0] == 1
    n1.path(f"{bmc.PLACE}/{B}.on").unlink()
    code, said = run_fence_test(idle, bmc.agent(3, B))
    assert code == 1
    assert "reports it as off" in said
    shutil.copy("/usr/sbin/fence_scsi", n1.path(f"{bmc.PLACE}/renamed"))
    for program in ("fence_heuristics_ping", f"{bmc.PLACE}/renamed"):
        code, said = run_fence_test(idle, {"nodes": [3], "program": program})
        assert code == 1
        assert "does not cut the power" in said
    n1.write_settings(**idle.cluster.settings)


def test_a_node_that_only_has_an_agent_for_itself_and_is_renamed(idle: Vms) -> None:
    n1, n2, n3 = idle.cluster.nodes
    configure(idle, n3, [], agent("n3"))
    for command in (("check",), ("fence", "--test", "n3")):
        done = n3.cli(*command, check=False)
        assert done.returncode == 1
        assert "no other member" in done.stdout + done.stderr
    configure(idle, n2, [3], agent("n3"))
    assert "not every master can fence n3" in n3.cli("fence", "--test", "n3").stderr
    assert "not every master can fence n3: no agent for it is on n1" in n1.cli("check", check=False).stdout
    refused = n1.cli("node", "edit", "3", "--name", "third", check=False)
    assert refused.returncode == 1
    assert "depend on its name in the settings of n2, n3" in refused.stderr
    by_id = agent(3, options={"plug": "{node}"})
    configure(idle, n3, [1], by_id, agent(1))
    configure(idle, n2, [1, 3], by_id, agent(1))
    configure(idle, n1, [], agent("third"))
    n1.cli("node", "edit", "3", "--name", "third")
    wait_for(lambda: status(n2)["nodes"][0]["fences"] == [3], "the table for the new name applies without a reload")
    configure(idle, n1, [])
    n1.cli("node", "edit", "3", "--name", "n3")


def _with(made: Vms, agents: list[dict[str, object]]) -> dict[str, dict[str, object]]:
    settings = made.cluster.settings
    return {**settings, "fencing": {**settings["fencing"], "agent": agents}}
