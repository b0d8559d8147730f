"""Which outages this cluster survives, and how fast it fails over, by what its members have announced."""

from collections.abc import Collection

from corolistener.answers.vms import Endurance
from corolistener.core.fencing import drill_results, endurance, kinds, proofs, side
from corolistener.core.ledger import replication
from corolistener.core.model.config import ProofKind
from corolistener.core.status.scope import StatusScope
from corolistener.core.vms.isolation import nfs_locks
from corolistener.ids import NodeId


def cluster_endurance(s: StatusScope) -> Endurance | None:
    """Return the figures of the worst member that can run VMs; None without such a member, or without a second member."""
    hosts = [node for node in s.group.present if s.group.peers[node].hypervisor and node in s.replica.ledger.known]
    return _endurance_of_hosts(s, hosts, dict(s.config.vms.lock_ms)) if len(s.group.present) > 1 else None


def endurance_after_loss(s: StatusScope, nodes: Collection[NodeId]) -> Endurance | None:
    """Return the figures for the running VMs of these members; None if they have no such VM."""
    rows = [row for node in sorted(nodes) if node in s.group.present for row in s.replica.ledger.placements_on(node) if row.on]
    hosts = sorted({row.node for row in rows}.intersection(s.replica.ledger.known))
    return _endurance_of_hosts(s, hosts, {storage for row in rows for storage in row.vm.storages}, nodes)


def node_endurance(s: StatusScope, node: NodeId) -> Endurance | None:
    """Return the figures for any VM that this node may get."""
    return _endurance_of_hosts(s, [node], dict(s.config.vms.lock_ms)) if node in s.replica.ledger.known else None


def _endurance_of_hosts(
    s: StatusScope, hosts: list[NodeId], storages: Collection[str], lost: Collection[NodeId] = ()
) -> Endurance | None:
    """Return the figures of the worst of these hosts. `lost`: the nodes that are lost together with it."""
    vms = s.config.vms
    locks = _has_locking_storage(s)
    if not hosts:
        return None
    lasting = {each for each in storages if vms.lock_duration_ms([each])}
    reports = bool(lasting) and all(nfs_locks.would_members_end_locks(s, node, lasting) for node in hosts)
    return endurance.cluster_endurance(
        [_means_of_proof(s, node, locks, lost) for node in hosts], vms.lock_duration_ms(storages), vms.releases, reports
    )


def _means_of_proof(s: StatusScope, node: NodeId, locks: bool, lost: Collection[NodeId]) -> endurance.Means:
    vms = s.config.vms
    known = proofs.announcement_of(s, node)
    accepted = drill_results.trusted_proof_kinds(s.replica.ledger, node, kinds.valid_proof_kinds(vms, known.weak))
    agent = ProofKind.AGENT in accepted and all(
        node in side.nodes_fenceable_by(s, other) for other in s.group.present if other != node
    )
    half = not replication.can_commit(s, frozenset(s.group.present) - {node, *lost})
    return endurance.Means(s.config.timing, known, accepted, s.quorum.exclusive, agent, locks, s.has_disk, half)


def _has_locking_storage(s: StatusScope) -> bool:
    """Return whether a VM of the cluster, or a storage on which the next one may be, has locks between nodes."""
    vms = s.config.vms
    storages = vms.capacity.storages if vms.capacity is not None else frozenset()
    if not storages or not storages <= vms.unlocked:
        return True
    return any(vms.may_lock_disks(row.vm) for row in s.replica.ledger.placements.values())
