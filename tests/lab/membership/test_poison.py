"""A message that breaks the decisions of every node: all VMs are suspended, no watchdog expires. safety rule 10."""

import pytest

from lab.run_with_dog import POISON
from lab.stories import noted
from lab.vm_stories import vms
from lab.waiting import assert_stays, wait_for

WATCHDOG_MS = 8000


@pytest.fixture(autouse=True)
def can(machine_can: None) -> None:
    """Skip the test, with the reason, if this machine cannot run a lab."""


def test_a_message_that_breaks_every_node_resets_none() -> None:
    with vms(dogs=True, fencing={"agent": None, "watchdog_timeout_ms": WATCHDOG_MS, "hold_s": 0}) as made:
        n1, n2, n3 = made.cluster.nodes
        for name, node in (("web", n1), ("db", n3)):
            made.start(name, node)
        before = {node.name: node.hypervisor.processes() for node in made.cluster.nodes}
        told = [list(node.dog.told) for node in (n1, n3)]  # n2 is idle, and has stopped its watchdog
        assert [each[-1] for each in told] == [f"armed {WATCHDOG_MS}"] * 2
        n2.cli("panic", "--reason", POISON, check=False)
        for node in made.cluster.nodes:
            [line] = wait_for(lambda node=node: noted(node, "invariant-broken"), f"{node.name} decides nothing any more")[:1]  # type: ignore[misc]
            assert POISON in line
        for name in ("web", "db"):
            made.witness.await_still(name)

        def quiet() -> bool:
            still = not any(map(made.witness.running_on, ("web", "db")))
            return still and all(node.on and node.hypervisor.processes() == before[node.name] for node in made.cluster.nodes)

        assert_stays(quiet, "suspended with their memory, and no node is reset", WATCHDOG_MS / 1000 + 2)
        assert [node.dog.told for node in (n1, n3)] == told, "fed all the time"

        ran = len(made.witness.intervals("db", "running"))
        n3.hypervisor.virsh("resume", "db")
        wait_for(lambda: len(made.witness.intervals("db", "running")) > ran, "somebody lets db run")
        made.witness.await_still("db")
        for node in made.cluster.nodes:
            node.kill_daemon()
        for name, node in (("web", n1), ("db", n3)):
            assert made.runs_on(name, node) is node
        assert not any(node.dog.bitten for node in made.cluster.nodes if node.dog)
