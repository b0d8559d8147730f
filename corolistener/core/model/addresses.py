"""The IP addresses at which the VM witness pings a VM. They are stored in `Vm.later`, so they outlive the VM's node."""

from collections.abc import Sequence
from dataclasses import replace

from corolistener.core.model.later import with_fields
from corolistener.core.model.vm import Vm

MOST = 4
"""The maximum number of addresses of one VM."""
ALIVE = "alive"
SILENT = "silent"
UNKNOWN = "unknown"
"""What a ping shows about a VM. UNKNOWN: the VM has no address that could be pinged."""


def with_addresses(vm: Vm, addresses: Sequence[str]) -> Vm:
    """Return the VM with these addresses."""
    return replace(vm, later=with_fields(vm.later, addresses=tuple(addresses[:MOST])))


def addresses_of(vm: Vm) -> tuple[str, ...]:
    """Return the addresses that the VM's node has reported; none if the format is unknown."""
    return vm.later.addresses or ()
