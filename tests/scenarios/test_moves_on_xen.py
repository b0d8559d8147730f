"""With Xen, the target of a live move waits for the source's report of success (safety rule 54)."""

from corolistener.sim.runs.script import Teller


def running_after(*lines: str) -> list[int]:
    """Return the nodes that run the VM, if these lines interrupt its move from n2 to n3."""
    teller = Teller()
    teller.play(["nodes 3", "vms xen", "boot", "settle", "vm create a on n2", "settle"])
    teller.play(["order n1 move a n3", "advance 100ms", *lines, "advance 40s"])
    return list(teller.vm_world.executions.now.get("a", ()))


def test_a_panic_does_not_prolong_the_pause() -> None:
    assert running_after("panic n1 doubt") == [3]


def test_the_migration_of_the_former_daemon_is_not_one_out_of_the_cluster() -> None:
    assert running_after("daemon-kill n2", "advance 100ms", "daemon-start n2") == [3]
