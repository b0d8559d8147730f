"""Records the actions of VM owners in a virtual cluster. The checkers compare the cluster with this record."""

from collections.abc import Collection
from dataclasses import dataclass, field

from corolistener.core.model.vm import Vm
from corolistener.ids import NodeId, VmName
from corolistener.sim.machine.guests import Button
from corolistener.sim.machine.instances import Instance
from corolistener.sim.machine.vm_jobs import Guest

TOLD_MS = 10_000
"""The master may still treat a VM as shut down for this many ms after a user has restarted the VM by hand."""


@dataclass(slots=True)
class Users:
    """A record of what the owners of the VMs have done.

    - `vms`: all VMs, by name.
    - `wanted`: for each VM, True if it should run.
    - `shut_down`: the VMs that were shut down by a user or named in a stop request. A VM is removed once the cluster has had
      time to notice its restart.
    - `ordered_down`: the VMs in `shut_down` that were named in a stop request.
    - `forced`: the instances whose power an operator has ordered to cut.
    - `began`: the node and time of each VM's manual start since its last shutdown.
    - `doubled`: the VMs of which a user started a second instance. A VM is removed once only one instance is left.
    - `sent_out`: the VMs that a user has begun to migrate out of the cluster.
    - `let_go`: the VMs that a user has made unmanaged. A VM is removed once the cluster has had time to notice that the VM is
      managed again.
    - `hidden`: the instances (node, VM) that a node's settings have ever excluded from adoption.
    - `ended`: the UUIDs of twins (second VMs with the same name) that a user has shut down.
    - `redefined`: by VM name and UUID, the time of the last definition change that the cluster has had time to record.
    - `to_forget`: the VM that each `vm forget` request names, by request number.
    - `crashed`: the times at which each VM's guest or process has crashed.
    - `guests`: how the guests use their memory, if that is not the usual.
    - `buttons`: how the guests react to the power button, if that is not the usual.
    - `paused`: the instances that a user has suspended.
    - `asked_up`: the suspended instances that an operator asked to start, each with the request number. The cluster may refuse
      the request.
    """

    vms: dict[VmName, Vm] = field(default_factory=dict)
    wanted: dict[VmName, bool] = field(default_factory=dict)
    shut_down: set[VmName] = field(default_factory=set)
    ordered_down: set[VmName] = field(default_factory=set)
    forced: set[Instance] = field(default_factory=set)
    began: dict[VmName, tuple[NodeId, int]] = field(default_factory=dict)
    doubled: set[VmName] = field(default_factory=set)
    sent_out: set[VmName] = field(default_factory=set)
    let_go: set[VmName] = field(default_factory=set)
    hidden: set[tuple[NodeId, VmName]] = field(default_factory=set)
    ended: set[str] = field(default_factory=set)
    redefined: dict[tuple[VmName, str], int] = field(default_factory=dict)
    to_forget: dict[int, VmName] = field(default_factory=dict)
    crashed: dict[VmName, list[int]] = field(default_factory=dict)
    guests: dict[VmName, Guest] = field(default_factory=dict)
    buttons: dict[VmName, Button] = field(default_factory=dict)
    downs: dict[VmName, "Down"] = field(default_factory=dict)
    paused: dict[VmName, "Rest"] = field(default_factory=dict)
    asked_up: dict[VmName, tuple["Rest", int]] = field(default_factory=dict)

    def forget_earlier_shutdowns(self, name: VmName) -> None:
        """Forget the VM's earlier shutdowns and duplicates, because the cluster has had time to notice that it runs again."""
        if self.wanted.get(name):
            for excused in (self.shut_down, self.ordered_down, self.doubled):
                excused.discard(name)

    def record_crash(self, name: VmName, now: int) -> None:
        self.crashed.setdefault(name, []).append(now)

    def may_seem_shut_down(self, name: VmName, now: int) -> bool:
        """Return whether the VM is shut down, or was restarted so recently that the master may not have noticed the restart."""
        restarted = name in self.began and now <= self.began[name][1] + TOLD_MS
        return name in self.shut_down and (restarted or not self.wanted.get(name))

    def check_recorded_shutdown(self, name: VmName, holders: Collection[NodeId], now: int) -> str | None:
        """Return a violation if the cluster has no valid reason to record this VM as shut down by its user; otherwise None.

        An operator's stop request always justifies the record, because the request may be executed late. A manual shutdown
        justifies the record only until the user has restarted the VM on its assigned node and that node has had time to report
        the start.
        """
        if name not in self.shut_down:
            return f"{name} is taken to be shut down, and no user did that"
        node, at = self.began.get(name, (NodeId(0), now))
        if node in holders and now > at + TOLD_MS and name not in self.ordered_down:
            return f"{name} is taken to be shut down, and its user started it on node {node} {now - at} ms ago"
        return None


@dataclass(frozen=True, slots=True)
class Down:
    """A shutdown of a VM by its user.

    - `daemon`: the daemon that was connected to the hypervisor at that time.
    - `generation`: the generation of the VM's placement at that time.
    """

    at: int
    node: NodeId
    daemon: object
    generation: int


@dataclass(slots=True)
class Rest:
    """A record that a user suspended a VM instance.

    - `daemon`: the daemon that was running on the node at that time.
    - `sure`: True if that daemon has certainly received the suspend event.
    """

    node: NodeId
    instance: Instance
    daemon: object
    sure: bool = False
