"""The origin of a VM's definition: the node on which the VM last had an instance (safety rule 15).

The ledger's definition came from that node. So a different definition on that node is newer: a user has changed it. A different
definition on any other node is a leftover.

The origin is stored in `Vm.later`, together with the definition that it is about. In a stored row with another definition, the
origin is void.
"""

from dataclasses import replace

from corolistener.core.model.later import has_stored_field, with_fields
from corolistener.core.model.vm import Vm
from corolistener.core.model.vm_later import Origin, VmLater
from corolistener.ids import NodeId

SHORT = 16
"""The number of characters of a checksum that an origin keeps."""


def with_disks_fingerprint(later: VmLater, disks: str) -> VmLater:
    """Return `later` as a hypervisor reports it for a definition whose disks have the fingerprint `disks`."""
    return with_fields(later, disks=disks)


def with_origin_at(vm: Vm, node: NodeId, definition: str) -> Vm:
    """Return a VM that the hypervisor of `node` has reported, with its origin. `definition`: what the VM's row will name."""
    disks = vm.later.disks
    return vm if disks is None else _with_origin(vm, Origin(node, definition[:SHORT], disks))


def with_any_disks(vm: Vm) -> Vm:
    """Return a VM that may start from its stored definition, even if the VM last had other disks."""
    found = valid_origin_of(vm)
    return vm if found is None else _with_origin(vm, found._replace(disks=""))


def _with_origin(vm: Vm, origin: Origin) -> Vm:
    return replace(vm, later=with_fields(vm.later, origin=origin, disks=None))


def is_recorded(vm: Vm) -> bool:
    """Return whether the VM has an origin, even a void one. The oldest stored rows have none."""
    return has_stored_field(vm.later, "origin")


def valid_origin_of(vm: Vm) -> Origin | None:
    """Return the origin of the VM's definition, or None if the origin is unknown or void."""
    found = vm.later.origin
    return found if found is not None and found.definition == vm.definition[:SHORT] else None


def is_at(vm: Vm, node: NodeId) -> bool:
    """Return whether the definition in the hypervisor of `node` is at least as new as the ledger's."""
    found = valid_origin_of(vm)
    return found is not None and found.node == node


def is_elsewhere(vm: Vm, node: NodeId) -> bool:
    """Return whether the VM is known to have had its last instance on a node other than `node`."""
    found = valid_origin_of(vm)
    return found is not None and found.node != node
