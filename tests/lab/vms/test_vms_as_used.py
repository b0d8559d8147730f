"""VMs as people have them, in a real cluster: odd names."""

import json

import pytest

from lab.hypervisor import domain_xml
from lab.machine import LabError
from lab.node import Node
from lab.vm_stories import vms
from lab.waiting import wait_for

CALM = {"token": 3000, "coefficient": 0}
"""A lease that ends on a busy machine would abort a migration."""
NAMES = {"blank": "Büro 2 (O'Brien)", "long": "仮想機械" * 9}
"""By the names of their images and monitors."""


@pytest.fixture(autouse=True)
def can(machine_can: None) -> None:
    """Skip the test, with the reason, if this machine cannot run a lab."""


def running(node: Node) -> set[str]:
    return {line.strip() for line in node.hypervisor.virsh("list", "--name", "--state-running").splitlines() if line.strip()}


def listed(node: Node) -> dict[str, tuple[int, str]]:
    return {vm["name"]: (vm["node"], vm["state"]) for vm in json.loads(node.cli("vm", "list", "--json").stdout)["vms"]}


def define(node: Node, word: str, name: str) -> None:
    node.hypervisor.define(word, domain_xml(word).replace(f"<name>{word}<", f"<name>{name}<"))


def test_odd_names_are_guarded_migrated_and_relocated() -> None:
    with vms(timers=CALM) as made:
        n1, n2, n3 = made.cluster.nodes
        names = set(NAMES.values())
        with pytest.raises(LabError, match="cannot contain '/'"):
            define(n3, "slash", "a/b")
        for word, name in NAMES.items():
            made.cluster.storage.create_image(word)
            define(n3, word, name)
            n3.hypervisor.virsh("start", name)
        wait_for(lambda: listed(n1) == dict.fromkeys(names, (3, "running")), "they are managed")
        for word, name in NAMES.items():
            n1.cli("vm", "migrate", name, "--to", "n2", timeout=300)
            define(n1, word, name)
            assert f"corolistener: {name} does not start here" in n1.hypervisor.ask("start", name).stderr
            assert f'vm="{name}"' in n1.log_text()
        assert running(n2) == names
        n2.power_off()
        wait_for(lambda: sorted([*running(n1), *running(n3)]) == sorted(names), "each runs once again", 120)
