"""The kinds of two-node cluster, and the steps that their stories share. The stories of `test_two_nodes` run for every kind."""

import contextlib
import os
import signal
from collections.abc import Callable, Iterator, Mapping
from typing import Any, NamedTuple

from lab import qdevice
from lab.cluster import Cluster, Conf, Node, plain_conf, stays, wait_for
from lab.stories import everything, master_is, nothing, status
from lab.vm_stories import Vms, vms

TIMERS = {"token": 1000, "coefficient": 0}


def two_node_conf(*words: Any, **timers: Any) -> str:
    """Return a corosync.conf with `two_node`, as `init` and `join` make it."""
    return plain_conf(*words, quorum="\ttwo_node: 1\n", **timers)


class Kind(NamedTuple):
    """What decides between the two nodes.

    - `sections`: additions to the settings. `dogs`: True if the nodes have watchdogs.
    - `prepare`: adds what the kind needs to a cluster whose nodes are on, before anything is started.
    - `proofs`: the kinds of proof by which a lost node's VMs may start.
    """

    conf: Conf
    proofs: set[str]
    sections: Mapping[str, Any] = {}
    dogs: bool = False
    prepare: Callable[[Cluster], object] = lambda cluster: None


KINDS = {
    "agents": Kind(two_node_conf, {"agent"}),
    "qdevice": Kind(qdevice.conf, {"watchdog"}, {"fencing": {"agent": None}}, dogs=True, prepare=qdevice.Qnetd),
}
BARE = Kind(two_node_conf, set(), {"fencing": {"agent": None}})
"""Nothing decides between the two nodes."""


@contextlib.contextmanager
def pair(kind: Kind, **sections: Any) -> Iterator[Vms]:
    """Provide two nodes for VMs, with the witness. n1 is master."""
    with vms(2, conf=kind.conf, timers=TIMERS, dogs=kind.dogs, before=kind.prepare, **kind.sections, **sections) as made:
        if kind.proofs:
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


def winner(made: Vms, *names: str) -> tuple[Node, Node]:
    """Wait until one node runs all these VMs as master. Return it, and the other node."""
    node = wait_for(
        lambda: next((it for it in made.on if all(made.witness.running_on(name) == [it.name] for name in names)), None),
        "one node runs all VMs",
    )
    goes_on(made, node, *names)
    (other,) = made.cluster.others(node)
    assert nothing(other)
    return node, other


def restarts_a_crashed_vm(made: Vms, node: Node, name: str) -> None:
    pid = node.hypervisor.processes()[name]
    os.kill(pid, signal.SIGKILL)
    wait_for(lambda: node.hypervisor.processes().get(name, pid) != pid, f"{name} is started again")
    made.runs_on(name, node)


def only_waits(made: Vms, node: Node, *names: str, seconds: float = 20) -> None:
    """Check that a lone node takes nothing and fences no node, for longer than any deadline. It must say what helps.

    With a quorum device, the service does not depend on the ledger. So the node may serve while the other node is off.
    """
    may_serve = "two_node: 1" not in node.corosync_conf and made.on == [node]
    calls = sum(call.by == node.nodeid for call in made.power.switches)
    wait_for(lambda: status(node).get("alone"), f"{node.name} says what it waits for")
    stays(
        lambda: (may_serve or nothing(node)) and not any(node.name in made.witness.running_on(name) for name in names),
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
