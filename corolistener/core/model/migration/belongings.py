"""A VM's belongings: what libvirt keeps for it on one host, such as TPM state and the records of snapshots (safety rule 45).

The cluster keeps a copy of them. The core sees only its checksum, because the content is secret.
"""

from dataclasses import dataclass, replace

from corolistener.core.model.later import with_fields
from corolistener.core.model.vm import Vm
from corolistener.core.model.vm_later import Copy
from corolistener.ids import NodeId, VmName


@dataclass(frozen=True, slots=True)
class CopyOffer:
    """The VM's node asks the master to record a copy. The offer is void if the row has another `generation` or `to`."""

    uuid: str
    generation: int
    to: NodeId
    copy: Copy


@dataclass(frozen=True, slots=True)
class Copies:
    """The part of a member's inventory about copies.

    - `stored`: the checksums of offered copies that the member has on its disk.
    - `lacking`: the checksums of copies that the member has failed to fetch.
    - `unsaved`: the member's stopped VMs whose last state is not in the ledger yet.
    - `failed`: the member's VMs whose state cannot be copied, each with the reason.
    """

    offers: tuple[CopyOffer, ...] = ()
    stored: tuple[str, ...] = ()
    lacking: tuple[str, ...] = ()
    unsaved: tuple[VmName, ...] = ()
    failed: tuple[tuple[VmName, str], ...] = ()


def copy_of(vm: Vm) -> Copy | None:
    """Return the copy that the VM's row names, or None."""
    return vm.later.copy


def with_copy(vm: Vm, copy: Copy | None) -> Vm:
    """Return the VM with this copy, or without any."""
    return replace(vm, later=with_fields(vm.later, copy=copy))


def are_elsewhere(vm: Vm, node: NodeId) -> bool:
    """Return whether the VM has a copy, and `node` is not known to have put it in place."""
    copy = copy_of(vm)
    return copy is not None and copy.node != node
