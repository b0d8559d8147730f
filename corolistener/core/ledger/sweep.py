"""Compares the definitions on this node's disk with the ledger, again and again.

Only a sweep deletes definitions. The core first forgets all that the sweep may delete, so it never counts on a deleted file. A
forgotten definition that is needed again is stored and sent like a new one.

A missing or damaged file is fetched again, from this node's libvirt or from a member. The definitions that a row names or may
soon name stay, and so do the ten newest others of each VM. The rest goes a week after the VM has left the ledger and this
node's libvirt.
"""

from corolistener.core.ledger.scope import LedgerScope
from corolistener.core.model import origin
from corolistener.core.model.vm import Key
from corolistener.core.protocol.actions import SweepDefinitions
from corolistener.core.protocol.outbox import Owner
from corolistener.ids import Instant

EVERY_MS = 60_000
PER_VM_MS = 1000
"""A sweep reads each VM's definition, and the ledger's writes wait for it. So it is rarer with many VMs."""


def start_if_due(s: LedgerScope, now: Instant) -> None:
    """Begin a sweep if one is due. The timer starts with the first stored definition."""
    store = s.definitions
    next_at = Instant(now + max(EVERY_MS, PER_VM_MS * len(s.replica.ledger.placements)))
    if store.sweep_at is None:
        if store.on_disk:
            store.sweep_at = next_at
    elif now >= store.sweep_at:
        store.sweep_at = next_at
        if _may_sweep(s):
            _start_sweep(s)


def _may_sweep(s: LedgerScope) -> bool:
    """Return whether no older row can come back, and no work on definitions is in flight."""
    replica = s.replica
    final = replica.open and replica.committed == replica.version.index and replica.stored == replica.version
    return final and not s.definitions.writing and s.definitions.sweeping is None


def _start_sweep(s: LedgerScope) -> None:
    store = s.definitions
    here = {*s.instances.vms, *s.instances.defined, *(name for name, _ in store.recent)}
    if s.instances.known:
        store.local = {name: text for name, text in store.local.items() if name in here}
    needed = _needed_definitions(s)
    store.on_disk &= needed
    store.replicated &= needed
    store.recent.clear()
    store.sweeping = SweepDefinitions(s.out.new_ticket(Owner.DEFINITIONS), tuple(sorted(needed)))
    s.out.emit(store.sweeping)


def _needed_definitions(s: LedgerScope) -> set[Key]:
    """Return the definitions that a row names, or may soon name."""
    store = s.definitions
    vms = [row.vm for row in s.replica.ledger.placements.values()]
    named = {(vm.name, vm.definition) for vm in vms if vm.definition}
    local = {(text.name, text.definition) for text in store.local.values()}
    # Without an origin, only its earlier definitions tell a VM's leftover from a user's edit (core/vms/definition_reports).
    unsure = {vm.name for vm in vms if not origin.is_recorded(vm)}
    earlier = {(name, definition) for name, definition in store.on_disk if name in unsure}
    return named | local | earlier | store.recent | store.to_multicast
