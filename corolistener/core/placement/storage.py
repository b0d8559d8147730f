"""Which VMs have lost their storage, according to the members' reports (safety rule 31)."""

from dataclasses import replace

from corolistener.core.ledger.scope import LedgerScope
from corolistener.core.model.health import StorageFailure
from corolistener.core.model.rows import Placed
from corolistener.core.model.vm import Capacity, Vm
from corolistener.ids import NodeId


def failures_on_node(s: LedgerScope, node: NodeId) -> tuple[StorageFailure, ...]:
    """Return the storages that have failed on this member; () for any other node."""
    peer = s.group.peers.get(node)
    return peer.health.storages if peer is not None else ()


def failures_affecting_vm(s: LedgerScope, vm: Vm, node: NodeId) -> list[StorageFailure]:
    """Return the VM's storages that have failed on this member."""
    return [each for each in failures_on_node(s, node) if each.strands_vm(vm)]


def stranded_vms(s: LedgerScope, node: NodeId) -> list[Placed]:
    """Return the VMs that should run on this member, although one of their storages has failed there."""
    rows = s.replica.ledger.placements_on(node) if failures_on_node(s, node) else ()
    return [row for row in rows if row.on and row.node == node and failures_affecting_vm(s, row.vm, node)]


def nodes_reaching(s: LedgerScope, storage: str) -> list[NodeId]:
    """Return the members that report that they reach a storage."""
    peers = ((node, s.group.peers[node]) for node in s.group.present)
    return [
        node
        for node, peer in peers
        if peer.capacity is not None
        and storage in peer.capacity.storages
        and all(each.storage != storage for each in peer.health.storages)
    ]


def capacity_after_repair(s: LedgerScope, host: Capacity) -> Capacity:
    """Return a member's capacity with its failed storages. Otherwise a failure would pin VMs, and so pass as their own flaw."""
    failed = {each.storage for each in failures_on_node(s, host.node) if not each.vm}
    return replace(host, storages=host.storages | failed)


def other_nodes_reaching(s: LedgerScope, node: NodeId, failure: StorageFailure) -> list[NodeId]:
    """Return the other members that reach the storage of a failure on `node`."""
    return [other for other in nodes_reaching(s, failure.lies_on or failure.storage) if other != node]


def hangs_for_vm(s: LedgerScope, row: Placed) -> bool:
    """Return whether a storage of the VM hangs on its node. A live migration would hang too, because it flushes the disks."""
    return any(each.hangs for each in failures_affecting_vm(s, row.vm, row.node))
