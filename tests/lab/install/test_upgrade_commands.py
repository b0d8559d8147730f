"""Commands and daemons of different releases work together, as they must during each package upgrade."""

import json
import sys
from pathlib import Path

import pytest
from released.trees import oldest_member

from lab.install.test_upgrade import built, switch
from lab.machine import CHECKOUT
from lab.node import Node
from lab.stories import PATIENT
from lab.vm_stories import vms

pytestmark = pytest.mark.long
READING = ("-l", "status", "vm list", "vm show web", "node list", "plan --lose 1", "config log")
CLIENT = "from corolistener.client import connect; print(connect().status()['ledger']['committed'])"


def operate(node: Node, commands: Path, to: int) -> None:
    """Read and change the cluster with the commands and the client in the tree `commands`."""
    python = ["env", f"PYTHONPATH={commands}", sys.executable, "-P"]

    def typed(command: str) -> str:
        return node.run([*python, "-m", "corolistener", *command.split()], timeout=180).stdout

    assert all(map(typed, READING))
    assert [each["rogue"] for each in json.loads(typed("vm show web --json"))["instances"]] == [False]
    assert node.run([*python, "-c", CLIENT]).stdout in ("True\n", "False\n")
    for command in ("maintenance 1 on", "maintenance 1 off", f"vm set web --priority {to}", f"vm migrate web --to {to}"):
        typed(command)
    assert json.loads(typed("vm show web --json"))["node"] == to


def test_commands_and_daemons_of_two_releases_work_together(machine_can: None) -> None:
    """At the end, a VM that the previous release has adopted fails over."""
    previous = built(oldest_member())
    with vms(fencing=PATIENT, release=previous) as made:
        n1, n2, n3 = made.cluster.nodes
        made.start("web", n1)
        operate(n2, CHECKOUT, 2)
        assert all(n2.cli("why", *about.split()).stdout for about in ("master", "vm web", "node 1"))
        assert "Traceback" not in n2.cli("check", check=False).stderr
        assert n2.cli("nodes").stdout

        for node in (n1, n2, n3):
            switch(made, node, None)
        operate(n2, previous, 3)
        n3.power_off()
        made.runs_on("web", n1, n2)
