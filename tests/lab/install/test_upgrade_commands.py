"""Commands and daemons of different releases work together, as they must during each package upgrade."""

import json
import sys
from pathlib import Path

import pytest
from released.trees import oldest_member, tree

from lab.machine import CHECKOUT
from lab.node import Node
from lab.stories import PATIENT
from lab.vm_stories import vms

pytestmark = pytest.mark.long
READING = ("-l", "status", "vm list", "vm show web", "node list", "plan --lose 1", "config log")
CLIENT = "from corolistener.client import connect; print(connect().status()['ledger']['committed'])"


def source(commit: str) -> Path:
    return tree(commit) or pytest.skip(f"this checkout has no history with {commit}")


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


def test_these_commands_with_the_daemons_of_the_previous_release(machine_can: None) -> None:
    with vms(fencing=PATIENT, release=source(oldest_member())) as made:
        n1, n2, _ = made.cluster.nodes
        made.start("web", n1)
        operate(n2, CHECKOUT, 2)
        assert all(n2.cli("why", *about.split()).stdout for about in ("master", "vm web", "node 1"))
        assert "Traceback" not in n2.cli("check", check=False).stderr
        assert n2.cli("nodes").stdout


def test_the_commands_of_the_previous_release_with_these_daemons(machine_can: None) -> None:
    with vms(fencing=PATIENT) as made:
        n1, n2, _ = made.cluster.nodes
        made.start("web", n1)
        operate(n2, source(oldest_member()), 2)
