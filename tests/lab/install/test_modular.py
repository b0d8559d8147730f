"""libvirt's modular daemons: virtqemud serves the QEMU driver on a socket of its own, and there is no libvirtd.

Debian has no virtqemud. The client library and libvirtd are real here, but libvirtd's socket has the name of virtqemud's.
"""

import pytest

from lab.stories import noted, status
from lab.vm_stories import vms
from lab.waiting import wait_for


@pytest.fixture(autouse=True)
def can(machine_can: None) -> None:
    """Skip the test, with the reason, if this machine cannot run a lab."""


def test_the_socket_of_virtqemud_is_found() -> None:
    with vms(nodes=1) as made:
        n1 = made.node(1)
        made.start("web", n1)
        starts = made.witness.starts("web")
        run = n1.path("/run/libvirt")
        for each in run.glob("libvirt-sock*"):
            each.rename(run / each.name.replace("libvirt", "virtqemud"))
        connected = len(noted(n1, "hypervisor-connected"))
        n1.kill_daemon()  # its supervisor starts the next process
        wait_for(lambda: len(noted(n1, "hypervisor-connected")) > connected, "the next process is connected")
        wait_for(lambda: status(n1).get("ledger", {}).get("committed"), "and acts")
        made.runs_on("web", n1)
        assert made.witness.starts("web") == starts
        wait_for(lambda: "qemu:///system answers" in n1.cli("check", check=False).stdout, "`check` finds the socket, too")
