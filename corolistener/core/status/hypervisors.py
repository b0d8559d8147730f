"""Describes the nodes that can run VMs, for operators."""

from collections import Counter
from dataclasses import replace

from corolistener.answers.vms import Capacity, Carrier
from corolistener.core.ledger import replication, sync
from corolistener.core.membership import admission, presence
from corolistener.core.model.ineligibility import Closed
from corolistener.core.model.rows import Maintenance
from corolistener.core.placement import eligibility
from corolistener.core.status import failover
from corolistener.core.status.scope import StatusScope
from corolistener.ids import NodeId

UNKNOWN: Capacity = {
    "memory_mib": None,
    "reserved_percent": None,
    "free_mib": None,
    "cpus": None,
    "limit": None,
    "storages": None,
    "lacks": None,
}


def describe_vm_hosts(s: StatusScope) -> list[Carrier]:
    """Return each node that is in the nodelist, may have VMs, is in maintenance, or holds up a half, sorted by id."""
    used = Counter[NodeId]()
    count = Counter[NodeId]()
    for row in s.replica.ledger.placements.values():
        for node in row.holders if row.on else ():
            used[node] += row.vm.memory_kib
            count[node] += 1
    names = {entry.id: entry.name for entry in s.in_force.nodes}
    # `fence --confirm` must find a node that was removed
    awaited = sync.absent_in_sync_nodes(s) if replication.is_quorate_but_cannot_commit(s) else []
    nodes = sorted({*names, *awaited, *s.replica.ledger.nodes_with_vms(), *s.replica.ledger.maintenance})
    return [_describe_vm_host(s, node, names.get(node, ""), used[node], count[node]) for node in nodes]


def _describe_vm_host(s: StatusScope, node: NodeId, name: str, used_kib: int, vms: int) -> Carrier:
    peer = s.group.peers.get(node)
    row = s.replica.ledger.maintenance.get(node)
    why = _why_takes_no_vms(s, node)
    return {
        "id": node,
        "name": name,
        "here": node in s.group.present,
        "hypervisor": has_hypervisor(s, node),
        "takes": not why,
        "why": why,
        **_describe_capacity(s, node, used_kib),
        "needed_for": failover.gaps_after_shutdown(s, node) if row is not None and node in s.group.present else [],
        "vms": vms,
        "blocked": [vm for vm, _ in peer.inventory.blocked] if peer is not None else [],
        "maintenance": None
        if row is None
        else {"drained": row.drained, "by": _maintenance_requester(s, row), "leaving": bool(row.incarnation)},
    }


def has_hypervisor(s: StatusScope, node: NodeId) -> bool | None:
    """Return whether a node's settings name a hypervisor, or None if that is unknown."""
    peer = s.group.peers.get(node)
    if peer is not None and node in s.group.present:
        return peer.hypervisor
    known = s.replica.ledger.known.get(node)
    if known is not None and admission.VOTES_ONLY in known.later:
        return False
    return None


def _describe_capacity(s: StatusScope, node: NodeId, used_kib: int) -> Capacity:
    peer = s.group.peers.get(node)
    if peer is None or (capacity := peer.capacity) is None:
        return UNKNOWN
    return {
        "memory_mib": capacity.memory_kib // 1024,
        "reserved_percent": capacity.reserved_memory_percent,
        "free_mib": (replace(capacity, unmanaged_kib=peer.inventory.unmanaged_kib).usable_kib - used_kib) // 1024,
        "cpus": capacity.cpus,
        "limit": capacity.vm_limit,
        "storages": sorted(capacity.storages),
        "lacks": sorted(capacity.lacks),
    }


def _why_takes_no_vms(s: StatusScope, node: NodeId) -> str:
    """Return the code of the reason why a node gets no new VMs, or ''."""
    if node in s.group.present and not s.quorate:
        return Closed.NO_QUORUM.value
    why = eligibility.why_closed(s, node)
    return "" if why is None else why.value


def _maintenance_requester(s: StatusScope, row: Maintenance) -> str:
    """Return who asked for a maintenance. A node's own request is stored with its id, by which every release recognises it."""
    return row.by.replace(f"node {row.node}", presence.node_name(s, row.node)) if row.incarnation else row.by
