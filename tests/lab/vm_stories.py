"""What tests about VMs share: clusters whose nodes run VMs, and functions that wait for states of such a cluster.

The witness watches from before the first VM until the end, whatever the test is about. At the end `Vms` asserts that no VM ever
ran twice at once and that no image ever had two writers.
"""

import contextlib
import json
from collections.abc import Callable, Iterable, Iterator, Mapping
from pathlib import Path
from typing import Any

from lab.agents import PASSWORD, Power, agent
from lab.audit import why_answers
from lab.cluster import Cluster, Conf, in_parallel, plain_conf, wait_for
from lab.dog import Dog
from lab.machine import SHARED
from lab.node import Node
from lab.run_with_dog import VIRTUAL
from lab.stories import noted, status
from lab.vm_witness import VmWitness
from lab.waiting import past_unrest, tails

URI, MIGRATE_URI = "qemu:///system", "qemu+tcp://{address}/system?unsafe=1"
WATCHDOG_MS = 4000
QUICK = {"grace_ms": 500, "margin_ms": 300, "restart_ms": 3000, "watchdog_timeout_ms": WATCHDOG_MS, "heartbeat_ms": 200}
"""Durations for the tests: short, but in the same order as the usual ones."""
TIMERS = {"token": 600, "coefficient": 0}
"""Not the tuned profile: a machine that boots guests stalls for longer than its token, and a lost node is fenced."""


def settings(nodes: Iterable[int], timing: Mapping[str, int], **sections: dict[str, Any]) -> dict[str, dict[str, Any]]:
    """Return corolistener.toml for a node that runs VMs. All nodes have fence agents unless `fencing` overrides this."""
    agents = [agent(*nodes, options={"plug": "{node}", "passwd": PASSWORD}, then="off")]
    fencing = {**timing, "agent": agents, **sections.pop("fencing", {})}
    vms = {"uri": URI, "migrate_uri": MIGRATE_URI, "migrate_tls": False, "shared_storage": [SHARED], **sections.pop("vms", {})}
    return {"vms": _set(vms), "fencing": _set(fencing), **sections}


def _set(section: Mapping[str, Any]) -> dict[str, Any]:
    return {key: value for key, value in section.items() if value is not None}


def cared_for(nodes: Iterable[Node], *names: str) -> None:
    """Wait until each of these nodes has these VMs in its committed ledger and their definitions on its disk."""
    wait_for(lambda: all(_knows(node, name) for node in nodes for name in names), f"{', '.join(names)} in everybody's care")


def _committed(seen: dict[str, Any]) -> bool:
    """Return whether a status shows a committed ledger. The first release calls the key `stable`."""
    ledger = seen.get("ledger", {})
    return bool(ledger.get("committed") or ledger.get("stable"))


def _knows(node: Node, name: str) -> bool:
    """Return whether the node's list for libvirt's hook names the VM, and its disk has a definition of the VM."""
    listed = node.path("/var/lib/corolistener/managed")
    shelf = node.path(f"/var/lib/corolistener/definitions/vm-{name}")
    known = listed.exists() and name in listed.read_text().split() and shelf.exists() and any(shelf.glob("*.xml"))
    return known and _committed(status(node))


class Vms:
    """A cluster whose nodes run libvirtd, corosync and corolistener, with a power switch and a witness."""

    def __init__(
        self,
        nodes: int = 3,
        *,
        dogs: bool = False,
        virtual: Iterable[int] = (),
        timers: dict[str, Any] | None = None,
        conf: Conf = plain_conf,
        release: Path | None = None,
        hook: bool = True,
        disk_faults: bool = True,
        before: Callable[[Cluster], object] = lambda cluster: None,
        **sections: Any,
    ) -> None:
        """`before` is called when the nodes are on, and nothing is started yet."""
        made = settings(range(1, nodes + 1), QUICK, **sections)
        self.cluster = Cluster(nodes, conf, hypervisor=True, hook=hook, settings=made, **(TIMERS if timers is None else timers))
        self.cluster.disk_faults, self._before = disk_faults, before
        self.dogs, self.virtual, self.release = dogs, frozenset(virtual), release
        self._stack = contextlib.ExitStack()

    def up(self) -> "Vms":
        """Start everything. Return when every node can be given VMs, which needs a master."""
        self._stack.callback(self.cluster.down)
        try:
            self._before(self.cluster.up())
            for node in self.cluster.nodes:
                node.dog = Dog(node) if self.dogs else None
                node.release = self.release
                if node.nodeid in self.virtual:
                    node.path(VIRTUAL).touch()
            self.power = self._stack.enter_context(Power(self.cluster))
            self.witness: VmWitness = self._stack.enter_context(self.cluster.vm_witness())
            in_parallel(lambda node: node.hypervisor.start_virtlogd(), self.cluster.nodes)
            for node in self.cluster.nodes:
                node.start_all(pull=False)
            wait_for(lambda: all(self.capable(node) for node in self.cluster.nodes), "every node may be given VMs")
        except BaseException:
            self._stack.close()
            raise
        return self

    def down(self, verdict: bool = True) -> None:
        """Check the witness's findings (with `verdict`), then end everything."""
        try:
            if verdict:
                self.witness.assert_never_twice()
        finally:
            self._stack.close()

    def node(self, nodeid: int) -> Node:
        return self.cluster.node(nodeid)

    @property
    def on(self) -> list[Node]:
        return [node for node in self.cluster.nodes if node.on]

    # -- VMs

    def start(self, name: str, node: Node, *, image: bool = True) -> None:
        """Define and start a VM on a node, as a user would. Return when it executes and the cluster manages it."""
        if image:
            self.cluster.storage.create_image(name)
        node.hypervisor.define(name)
        node.hypervisor.virsh("start", name)
        self.witness.await_running(name, node)
        wait_for(lambda: self.witness.starts(name), f"{name} has booted")
        self.cared_for(name)

    def install_hooks(self) -> None:
        """Install libvirt's hook after `hook=False`. Restart libvirtd, because it looks for hooks only when it starts."""
        for node in self.on:
            node.cli("hooks", "install")
            node.hypervisor.restart()
            wait_for(lambda node=node: len(noted(node, "hypervisor-connected")) >= 2, f"{node.name} is connected again")  # type: ignore[misc]
        wait_for(self._offer_room, "the view that announces the hypervisors is committed")

    def _offer_room(self) -> bool:
        """Return whether every node knows the capacity of all. Each announcement begins a term, and holds starts up."""
        for node in self.on:
            carriers = json.loads(node.cli("vm", "list", "--json").stdout)["nodes"]
            if not all(each["memory_mib"] for each in carriers if each["here"]) or not _committed(status(node)):
                return False
        return True

    def cared_for(self, *names: str) -> None:
        """Wait until every node that is on has these VMs in its committed ledger and their definitions on its disk."""
        cared_for(self.on, *names)

    def capable(self, node: Node) -> bool:
        """Return whether the node's hypervisor was reached, and the cluster has a master and a committed ledger."""
        seen = status(node)
        return bool(noted(node, "hypervisor-connected")) and seen.get("master") is not None and _committed(seen)

    def runs_on(self, name: str, *nodes: Node, limit: float = 90) -> Node:
        """Wait until the VM executes on exactly one node, which must be one of these. Return that node."""
        names = {node.name for node in nodes}

        def where() -> list[str]:
            running = self.witness.running_on(name)
            return running if len(running) == 1 and set(running) <= names else []

        found = wait_for(where, f"{name} runs once, on one of {sorted(names)}", limit)
        return next(node for node in nodes if node.name == found[0])

    def proofs(self, lost: Node) -> set[str]:
        """Return the kinds of proof about a node that any node has logged."""
        lines = [line for node in self.cluster.nodes for line in noted(node, "proven", node=lost.nodeid)]
        return {word.removeprefix("proof=") for line in lines for word in line.split() if word.startswith("proof=")}


@contextlib.contextmanager
def vms(nodes: int = 3, verdict: bool = True, **options: Any) -> Iterator[Vms]:
    """Provide `Vms` for a test. Check the witness's findings at the end, if `verdict` is True and the test did not fail."""
    made = Vms(nodes, **options).up()
    try:
        yield made
        why_answers(made.cluster)
    except BaseException:
        print(tails(100))  # when pytest asks for the logs, the cluster is already down
        past_unrest.update(made.cluster.unrest())
        made.down(verdict=False)
        raise
    made.down(verdict)


def lines_of_check(node: Node) -> list[str]:
    """Return the lines of `check`."""
    return node.cli("check", check=False).stdout.splitlines()
