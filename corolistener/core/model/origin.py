"""The origin of a VM's definition: the node on which the VM last had an instance (safety rule 15).

The ledger's definition came from that node. So a different definition on that node is newer: a user has changed it. A different
definition on any other node is a leftover.

The origin is stored in `Vm.later`, together with the definition that it is about. An older daemon can change a row's definition
without knowing the origin. The origin is then void.
"""

import json
from dataclasses import replace
from functools import lru_cache
from typing import NamedTuple

from corolistener.core.model.later import Later
from corolistener.core.model.vm import Vm
from corolistener.ids import NodeId

KEY = "origin"
SEEN_KEY = "disks"
"""The key under which a hypervisor reports a fingerprint of the definition's disks. `stamped` turns this into an origin."""
SHORT = 16
"""The number of characters of a checksum that an origin keeps."""


class Origin(NamedTuple):
    """`disks`: the fingerprint of the disks in the newest definition on `node`; '' if an operator allows any disks."""

    node: NodeId
    disks: str


def seen(later: Later, disks: str) -> Later:
    """Return `later` as a hypervisor reports it for a definition whose disks have the fingerprint `disks`."""
    return tuple(sorted((*later, (SEEN_KEY, disks))))


def stamped(vm: Vm, node: NodeId, definition: str) -> Vm:
    """Return a VM that the hypervisor of `node` has reported, with its origin. `definition`: what the VM's row will name."""
    disks = dict(vm.later).get(SEEN_KEY)
    return vm if disks is None else replace(vm, later=_with(vm.later, node, definition, disks))


def with_any_disks(vm: Vm) -> Vm:
    """Return a VM that may start from its stored definition, even if the VM last had other disks."""
    found = of(vm)
    return vm if found is None else replace(vm, later=_with(vm.later, found.node, vm.definition, ""))


@lru_cache(maxsize=1 << 12)
def _with(later: Later, node: NodeId, definition: str, disks: str) -> Later:
    kept = [pair for pair in later if pair[0] not in (KEY, SEEN_KEY)]
    return tuple(sorted((*kept, (KEY, json.dumps([node, definition[:SHORT], disks])))))


def recorded(vm: Vm) -> bool:
    """Return whether the VM has an origin, even a void one. The rows that only older daemons have reported have no origin."""
    return KEY in dict(vm.later)


def of(vm: Vm) -> Origin | None:
    """Return the origin of the VM's definition, or None if the origin is unknown or void."""
    return _read(text, vm.definition[:SHORT]) if vm.later and (text := dict(vm.later).get(KEY)) else None


@lru_cache(maxsize=1 << 14)
def _read(text: str, definition: str) -> Origin | None:
    try:
        found = json.loads(text)
    except (ValueError, RecursionError):
        return None
    match found:
        case [int(node), str(about), str(disks), *_] if about == definition:
            return Origin(NodeId(node), disks)
        case _:
            return None


def is_at(vm: Vm, node: NodeId) -> bool:
    """Return whether the definition in the hypervisor of `node` is at least as new as the ledger's."""
    found = of(vm)
    return found is not None and found.node == node


def is_elsewhere(vm: Vm, node: NodeId) -> bool:
    """Return whether the VM is known to have had its last instance on a node other than `node`."""
    found = of(vm)
    return found is not None and found.node != node
