"""What `init` says about failover on the first node, and that each missing command exists."""

from dataclasses import replace

import pytest

from corolistener.cli.setup import verdict
from corolistener.core.model.config import ProofKind
from corolistener.settings.schema import Agent, Disk, Fencing, Settings, Vms

READY = Settings(vms=Vms(uri="qemu:///system", shared_storage=("/srv",)), disk=Disk(device="/srv/beats"))
SOFT = "Software Watchdog is a software watchdog"
ADD_VMS = "init --vms qemu:///system --shared-storage DIRECTORY"


@pytest.mark.parametrize(
    ("changes", "watchdog_ms", "weak", "answer", "missing"),
    [
        ({}, 10_000, "", "yes, as soon as a second node with a watchdog", None),
        ({"vms": Vms()}, 10_000, "", "no, because the cluster manages no VMs", ADD_VMS),
        ({"vms": Vms(uri="qemu:///system")}, 10_000, "", "no, because the cluster knows no shared storage", ADD_VMS),
        ({}, 0, "", "no, because nothing could prove", "init --softdog"),
        ({}, 10_000, SOFT, "no, because nothing could prove", "fence agent add"),
        ({"fencing": Fencing(weak_watchdogs=True)}, 10_000, SOFT, "yes", None),
        ({"fencing": Fencing(watchdog_module="softdog", weak_watchdogs=True)}, 0, "", "no", "fence agent add"),
        ({"fencing": Fencing(proofs=(ProofKind.AGENT,))}, 10_000, "", "no", "fence agent add"),
        ({"disk": Disk()}, 10_000, "", "yes with three nodes", "disk format"),
        ({"disk": Disk(), "agents": (Agent((1, 2), "fence_ipmilan"),)}, 0, "", "yes, as soon as a second node has", None),
    ],
)
def test_the_first_node(changes, watchdog_ms, weak, answer, missing):
    first, *rest = verdict.lines(replace(READY, **changes), {"nodes": [{"watchdog_ms": watchdog_ms}]}, weak)
    assert first.startswith(f"Failover: {answer}")
    assert [line.startswith(f"Missing: `corolistener {missing}") for line in rest] == ([True] if missing else [])
