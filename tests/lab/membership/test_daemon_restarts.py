"""A restart of the daemon has no effect on the cluster or on VMs that it manages: safety rule 22."""

import pytest

from lab.audit import why_answers
from lab.cluster import CLOUD_IP
from lab.stories import PATIENT, await_settled, masters_in_log, noted, status
from lab.vm_stories import vms
from lab.waiting import wait_for

TIMES = 2
"""Restarts of the master's daemon. A slave's daemon restarts between them."""


@pytest.fixture(autouse=True)
def can(machine_can: None) -> None:
    """Skip the test, with the reason, if this machine cannot run a lab."""


def test_the_masters_daemon_is_restarted_again_and_again() -> None:
    """A new process sends its first Hello before it knows capacity and votes, and another one soon after."""
    with vms(fencing=PATIENT) as made:
        n1, n2, n3 = made.cluster.nodes
        made.start("web", n1)
        made.start("db", n2)
        await_settled(made.cluster, n1)
        service = n1.service_log()
        starts = {name: made.witness.starts(name) for name in ("web", "db")}
        paused = len(made.witness.intervals(state="paused"))
        roles = {node.name: len(noted(node, "role")) for node in (n2, n3)}
        for number in range(TIMES):
            n1.cli("prepare-restart")
            n1.stop_daemon()
            assert n1.holds(CLOUD_IP), f"restart {number}: the address stays"
            n1.start_daemon(supervised=True)
            wait_for(lambda: status(n1).get("phase") == "settled", f"restart {number}: n1 is master with everything")
            assert n1.holds(CLOUD_IP), f"restart {number}: the address stayed"
            if number == 0:
                n2.cli("prepare-restart")
                n2.stop_daemon()
                n2.start_daemon(supervised=True)
                await_settled(made.cluster, n1)
        await_settled(made.cluster, n1)
        assert not [line for node in made.cluster.nodes for line in noted(node, "disallowed")]
        assert n1.service_log() == service, "the service never stopped"
        assert not noted(n1, "address-dropped")
        assert {tuple(masters_in_log(node)) for node in made.cluster.nodes} == {(1,)}
        assert {node.name: len(noted(node, "role")) for node in (n2, n3)} == roles
        assert len(made.witness.intervals(state="paused")) == paused, "no VM was suspended for a moment"
        assert {name: made.witness.starts(name) for name in starts} == starts
        assert not made.power.switches
        assert why_answers(made.cluster) == 1 + 3 + 2, "the audit after each test asks about the master, the nodes and the VMs"
