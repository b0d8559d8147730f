"""A VM, and the capacity of a node that may run VMs."""

from dataclasses import dataclass

from corolistener.core.model.vm_later import NOTHING, VmLater
from corolistener.ids import NodeId, VmName

Refused = tuple[tuple[str, frozenset[VmName]], ...]
"""The reasons for which trial starts have failed on a node, each with its VMs."""


@dataclass(frozen=True, slots=True)
class Vm:
    """The properties of a VM that the planner uses.

    - `priority`: VMs with a higher priority are placed first.
    - `start_order`: VMs with a lower start order start first.
    - `storages`: the storages that the VM's node must reach.
    - `together`: the VM's affinity groups. All VMs of such a group must run on the same node.
    - `apart`: the VM's anti-affinity groups. The VMs of such a group must run on different nodes.
    - `nodes`: the nodes on which the VM may run; None allows every node.
    - `definition`: the SHA-256 of the text from which a hypervisor starts the VM.
    - `uuid`: the VM's UUID; '' if unknown. A VM is identified by its UUID, not by its name (safety rule 9).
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
    later: VmLater = NOTHING

    def matches_uuid(self, uuid: str) -> bool:
        """Return whether an instance with this UUID can be this VM. An unknown UUID matches any VM."""
        return not self.uuid or not uuid or self.uuid == uuid


@dataclass(frozen=True, slots=True)
class Network:
    """What an active network of libvirt is on one node.

    - `need`: how VMs name it (core/model/need_texts), such as `network default`.
    - `devices`: the bridge, or the cards, through which it reaches other hosts.
    - `local`: its mode if it ends at the host (nat, route, open or isolated); else ''.
    """

    need: str
    devices: tuple[str, ...] = ()
    local: str = ""


@dataclass(frozen=True, slots=True)
class Processor:
    """What a guest with the host's own processor gets on one node.

    `absent`: the features that the node's libvirt knows, and that such a guest does not get.
    """

    vendor: str
    features: frozenset[str]
    absent: frozenset[str]


@dataclass(frozen=True, slots=True)
class BridgeBlock:
    """A node's firewall drops the packets that a bridge forwards.

    - `command`: lets the packets pass.
    - `is_certain`: False if they may pass all the same. Only a certain block keeps VMs off the node.
    """

    bridge: str
    command: str
    is_certain: bool


@dataclass(frozen=True, slots=True)
class Capacity:
    """The capacity that a member offers to VMs.

    - `reserved_memory_percent`: the share of the memory that is reserved for the node itself.
    - `vm_limit`: the maximum number of VMs on the node; None if there is no limit.
    - `lacks`: the requirements of managed VMs that the node does not meet (core/model/needs).
    - `unmanaged_kib`: the memory of the node's unmanaged VMs. A Hello has 0 here; a plan takes the value from the inventory.
    - `memory_overcommit_percent`: how much memory the node promises to VMs, as a share of the memory that is not reserved.
    - `migration_address`: the node's address in `[vms] migrate_network`, or ''.
    - `networks`: the networks of libvirt that managed VMs use.
    - `firewall`: the blocked bridges that managed VMs use.
    - `refused`: the failed trial starts. Unlike `lacks`, they do not forbid a last attempt (core/placement/inputs).
    - `processor`: None if it is unknown (core/placement/processors).
    """

    node: NodeId
    memory_kib: int
    cpus: int
    storages: frozenset[str] = frozenset()
    reserved_memory_percent: int = 0
    cpu_overcommit_percent: int = 1600
    vm_limit: int | None = None
    lacks: frozenset[str] = frozenset()
    unmanaged_kib: int = 0
    memory_overcommit_percent: int = 100
    migration_address: str = ""
    networks: tuple[Network, ...] = ()
    refused: Refused = ()
    processor: Processor | None = None
    firewall: tuple[BridgeBlock, ...] = ()

    @property
    def usable_kib(self) -> int:
        """The memory for managed VMs."""
        real_kib = self.memory_kib * (100 - self.reserved_memory_percent) // 100
        return real_kib * self.memory_overcommit_percent // 100 - self.unmanaged_kib


Key = tuple[VmName, str]
"""The name of a VM, and the SHA-256 of one of its definitions."""
