"""A VM's boot wait: how long VMs with a higher start order wait for its guest agent (core/vms/boots)."""

from collections.abc import Iterable
from dataclasses import replace

from corolistener.core.model.later import with_fields
from corolistener.core.model.preference_limits import BOOT_WAIT_MOST_S
from corolistener.core.model.vm import Vm


def seconds_of(vm: Vm) -> int:
    """Return the VM's boot wait, within the limits; 0 if it has no boot wait."""
    return max(0, min(vm.later.boot_wait_s or 0, BOOT_WAIT_MOST_S))


def with_seconds(vm: Vm, seconds: int | None) -> Vm:
    """Return the VM as a hypervisor reports it if its definition has this boot wait."""
    return replace(vm, later=with_fields(vm.later, boot_wait_s=seconds or None))


def with_removal_stated(reported: Vm, known: Vm) -> Vm:
    """Return the reported VM, with a boot wait of 0 if only its row `known` still has a boot wait.

    A row keeps its boot wait if a report lacks the key, like the other lasting keys (`needs.updated_from_report`).
    """
    if reported.later.boot_wait_s is None and known.later.boot_wait_s:
        return replace(reported, later=with_fields(reported.later, boot_wait_s=0))
    return reported


def longest_delays_s(vms: Iterable[Vm]) -> dict[int, int]:
    """Return, for each start order, how long boot waits can delay it if these VMs start together."""
    longest: dict[int, int] = {}
    for vm in vms:
        longest[vm.start_order] = max(longest.get(vm.start_order, 0), seconds_of(vm))
    delays = {}
    total = 0
    for order in sorted(longest):
        delays[order] = total
        total += longest[order]
    return delays
