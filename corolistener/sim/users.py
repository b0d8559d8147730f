"""Records the actions of VM owners in a virtual cluster. The checkers compare the cluster with this record."""

from collections.abc import Collection
from dataclasses import dataclass, field

from corolistener.core.model.vm import Vm
from corolistener.ids import NodeId, VmName
from corolistener.sim.instances import Instance

TOLD_MS = 10_000
"""How much later a master may still process a shutdown after its user has started the VM again by hand, in ms."""


@dataclass(slots=True)
class Users:
    """The actions of the VM owners. `vms`: all VMs. `wanted`: whether a VM should run. `doubled`: VMs of which a user started a
    second instance.

    `shut_down`: VMs that a user has ever shut down, or requested to stop (`ordered_down`). `began`: where and when a user
    started a VM by hand after the last shutdown. `let_go`: VMs that users have ever made unmanaged. `ended`: UUIDs of twins
    that they shut down. `paused`: instances that they suspended. `asked_up`: suspended instances that an operator requested to
    start again, with the request, which may be refused.
    """

    vms: dict[VmName, Vm] = field(default_factory=dict)
    wanted: dict[VmName, bool] = field(default_factory=dict)
    shut_down: set[VmName] = field(default_factory=set)
    ordered_down: set[VmName] = field(default_factory=set)
    began: dict[VmName, tuple[NodeId, int]] = field(default_factory=dict)
    doubled: set[VmName] = field(default_factory=set)
    let_go: set[VmName] = field(default_factory=set)
    ended: set[str] = field(default_factory=set)
    downs: dict[VmName, "Down"] = field(default_factory=dict)
    paused: dict[VmName, "Rest"] = field(default_factory=dict)
    asked_up: dict[VmName, tuple["Rest", int]] = field(default_factory=dict)

    def contradicts(self, name: VmName, holders: Collection[NodeId], now: int) -> str | None:
        """Return why the cluster must not regard a VM as shut down by its user now, or None.

        An operator request to stop it may be carried out late, so it always remains a valid reason. A shutdown by hand is valid
        only until its user has started the VM again where it belongs, and the node has had time to report that.
        """
        if name not in self.shut_down:
            return f"{name} is taken to be shut down, and no user did that"
        node, at = self.began.get(name, (NodeId(0), now))
        if node in holders and now > at + TOLD_MS and name not in self.ordered_down:
            return f"{name} is taken to be shut down, and its user started it on node {node} {now - at} ms ago"
        return None


@dataclass(frozen=True, slots=True)
class Down:
    """A shutdown of a VM by its user. `daemon`: the daemon that was listening. `generation`: the placement's generation."""

    at: int
    node: NodeId
    daemon: object
    generation: int


@dataclass(slots=True)
class Rest:
    """A user suspended this instance of a VM on this node while `daemon` ran there. `sure`: the daemon must have noticed it."""

    node: NodeId
    instance: Instance
    daemon: object
    sure: bool = False
