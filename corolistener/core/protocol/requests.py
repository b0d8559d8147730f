"""Operator requests about VMs and nodes. Every type has a place in wire/ring.py."""

from dataclasses import dataclass

from corolistener.ids import NodeId, VmName


@dataclass(frozen=True, slots=True)
class Policy:
    """The policy of a VM that an administrator wants. None: unchanged. `nodes` empty: the VM may run on any node."""

    priority: int | None = None
    start_order: int | None = None
    together: frozenset[str] | None = None
    apart: frozenset[str] | None = None
    nodes: frozenset[NodeId] | None = None
    managed: bool | None = None


@dataclass(frozen=True, slots=True)
class StartOrder:
    """Run the VM: where it was, or on `node`."""

    name: VmName
    node: NodeId = NodeId(0)


@dataclass(frozen=True, slots=True)
class StopOrder:
    """Shut the VM down and do not start it again. `force`: without asking the guest."""

    name: VmName
    force: bool = False


@dataclass(frozen=True, slots=True)
class MoveOrder:
    """Move the VM to the node `to`, or to the fitting node with the most free memory. `live`: without stopping the VM."""

    name: VmName
    to: NodeId = NodeId(0)
    live: bool = True


@dataclass(frozen=True, slots=True)
class PolicyOrder:
    """Change the policy of a VM. The node that has the VM carries this out."""

    name: VmName
    policy: Policy


@dataclass(frozen=True, slots=True)
class ForgetOrder:
    """Remove the VM from the ledger. Then it is not started any more, and its name is free."""

    name: VmName


@dataclass(frozen=True, slots=True)
class MaintenanceOrder:
    """Start (`on`) or end the maintenance of a node: it gets no VMs, and with `drain` its own VMs are moved off.

    `leaving`: the node itself requests this, for the lifetime of its process.
    """

    node: NodeId
    on: bool = True
    drain: bool = False
    leaving: bool = False


@dataclass(frozen=True, slots=True)
class FenceOrder:
    """Use the fence agents of a lost node now."""

    node: NodeId


Order = StartOrder | StopOrder | MoveOrder | PolicyOrder | MaintenanceOrder | FenceOrder | ForgetOrder
