"""Resumes that keep failing end in a boot, unless waiting can help."""

import pytest

from corolistener.sim.runs.script import Teller


def paused_and_refusing(*pausing: str) -> Teller:
    teller = Teller()
    teller.play(["nodes 3", "vms progress", "boot", "settle", "vm create a on n2", "settle", "advance 6s"])
    teller.play(["hang n2 vm-resume-fails", *pausing])
    return teller


def paused_while_no_daemon_ran() -> Teller:
    """The new daemon takes the pause for its own."""
    return paused_and_refusing("daemon-kill n2", "vm suspend a on n2", "daemon-start n2")


def test_the_guest_boots() -> None:
    teller = paused_while_no_daemon_ran()
    teller.play(["advance 80s"])
    assert not teller.vm_world.executions.ends
    teller.play(["advance 20s"])
    assert len(teller.vm_world.executions.ends) == 1
    assert teller.vm_world.executions.now["a"]


@pytest.mark.long
@pytest.mark.parametrize("why", ["user", "full", "absent", "libvirtd"])
def test_a_guest_that_can_recover_keeps_its_memory(why: str) -> None:
    if why == "user":
        teller = paused_and_refusing("vm suspend a on n2")
    elif why == "full":
        teller = paused_and_refusing("fault datastore-full n2 all")
    elif why == "absent":
        teller = paused_while_no_daemon_ran()
        teller.play(["advance 70s", "storage n1 lost", "storage n2 lost", "storage n3 lost"])
    else:
        teller = paused_while_no_daemon_ran()
        teller.play(["advance 70s", "hypervisor n2 stop"])
    teller.play(["advance 130s"])
    assert "a" in teller.vm_world.nodes[2].hypervisor.instances
    assert not teller.vm_world.executions.ends
