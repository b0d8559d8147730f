"""A cluster of two nodes with fence agents, and the steps that the stories about two nodes share."""

import contextlib
import os
import signal
from collections.abc import Callable, Iterator
from typing import Any

from lab import qdevice
from lab.cluster import Cluster, Conf, Node, assert_stays, plain_conf, wait_for
from lab.stories import everything, holds_nothing, master_is, status
from lab.vm_stories import Vms, vms

TIMERS = {"token": 1000, "coefficient": 0}


def two_node_conf(*words: Any, **timers: Any) -> str:
    """Return a corosync.conf with `two_node`, as `init` and `join` make it."""
    return plain_conf(*words, quorum="\ttwo_node: 1\n", **timers)


@contextlib.contextmanager
def pair(conf: Conf = two_node_conf, before: Callable[[Cluster], object] = lambda cluster: None) -> Iterator[Vms]:
    """Provide two nodes for VMs, with the witness. n1 is master. `before` is called before anything is started."""
    with vms(2, conf=conf, timers=TIMERS, before=before) as made:
        whole(made.cluster)
        yield made


def whole(cluster: Cluster) -> tuple[Node, Node]:
    """Wait until both nodes are members, and `plan` says that either could be lost. Return the master and the slave."""

    def so() -> Node | None:
        seen = [status(node) for node in cluster.nodes]
        if not all(each and all(node["eligible"] for node in each["nodes"]) and each["ledger"]["committed"] for each in seen):
            return None
        master = cluster.node(seen[0]["master"])
        return master if everything(master) and all(survivable(master, node) for node in cluster.nodes) else None

    master = wait_for(so, "each of the two nodes could be lost", every=0.2)
    return master, cluster.others(master)[0]


def survivable(asked: Node, lost: Node) -> bool:
    """Return whether `plan` on the node `asked` promises a failover after the loss of `lost`."""
    return asked.cli("plan", "--lose", lost.name, check=False).returncode == 0


def goes_on(made: Vms, node: Node, *names: str) -> None:
    """Wait until this node alone is master, and runs these VMs."""
    for name in names:
        made.runs_on(name, node)
    master_is(made.cluster, node, [node])


def restarts_a_crashed_vm(made: Vms, node: Node, name: str) -> None:
    pid = node.hypervisor.processes()[name]
    os.kill(pid, signal.SIGKILL)
    wait_for(lambda: node.hypervisor.processes().get(name, pid) != pid, f"{name} is started again")
    made.runs_on(name, node)


def only_waits(made: Vms, node: Node, *names: str, seconds: float = 8) -> None:
    """Check that a lone node takes nothing and fences no node, for longer than a slave's delay. It must say what helps."""
    calls = sum(call.by == node.nodeid for call in made.power.switches)
    wait_for(lambda: status(node).get("alone"), f"{node.name} says what it waits for")
    assert_stays(
        lambda: holds_nothing(node) and not any(node.name in made.witness.running_on(name) for name in names),
        f"{node.name} takes nothing",
        seconds,
        every=0.3,
    )
    assert sum(call.by == node.nodeid for call in made.power.switches) == calls
    command = f"corolistener recover --without {made.cluster.others(node)[0].name}"
    for words in (("status",), ("why", "master"), ("vm", "show", names[0])):
        said = node.cli(*words).stdout
        assert command in said, said
        assert "recover --ledger" not in said


def boots_cut_off(node: Node) -> None:
    """Reboot a node whose link to the other node is still down."""
    if node.on:
        node.power_off()
    node.power_on()
    qdevice.cut_ring(node)
    node.start_all(pull=False)
