"""A VM, and the capacity of a node that may run VMs."""

from dataclasses import dataclass

from corolistener.core.model.later import Later
from corolistener.ids import NodeId, VmName


@dataclass(frozen=True, slots=True)
class Vm:
    """A VM as the planner sees it. VMs with a higher `priority` are placed first. VMs with a lower `start_order` start first.

    Its node must reach all `storages`. It must be on the same node as all other VMs of the groups in `together`, and on another
    node than all other VMs of the groups in `apart`. `nodes`: where it may run, None for any node. `definition`: the SHA-256 of
    the text that a hypervisor starts it from. `uuid`: its identity, '' if unknown. Its name is not its identity (safety.md,
    rule 9).
    """

    name: VmName
    memory_kib: int
    cpus: int = 1
    priority: int = 0
    start_order: int = 0
    storages: frozenset[str] = frozenset()
    together: frozenset[str] = frozenset()
    apart: frozenset[str] = frozenset()
    nodes: frozenset[NodeId] | None = None
    definition: str = ""
    uuid: str = ""
    later: Later = ()

    def is_same(self, uuid: str) -> bool:
        """Return whether an instance with this UUID can be this VM. An unknown UUID matches any VM."""
        return not self.uuid or not uuid or self.uuid == uuid


@dataclass(frozen=True, slots=True)
class Capacity:
    """The capacity of a member that may get VMs. It keeps `reserved_memory_percent` for itself. `vm_limit` None: no limit.

    `lacks`: the needs of VMs in the ledger that the node does not meet (core/model/needs).
    """

    node: NodeId
    memory_kib: int
    cpus: int
    storages: frozenset[str] = frozenset()
    reserved_memory_percent: int = 0
    cpu_overcommit_percent: int = 1600
    vm_limit: int | None = None
    lacks: frozenset[str] = frozenset()


Key = tuple[VmName, str]
"""The name of a VM, and the SHA-256 of one of its definitions."""
