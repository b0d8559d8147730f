"""Eviction: the master stops corosync on a quarantined member that cannot destroy its outdated instances.

Such a member cannot be readmitted, and it must not be fenced while it is a member. So the VMs that are placed on it would wait
forever. After the eviction the node counts as lost, and a fence agent, its watchdog or an operator can prove that it runs
nothing (safety.md, "The argument", 6)."""

from corolistener.core.fencing import agents
from corolistener.core.fencing.scope import FencingScope
from corolistener.core.ledger import replication
from corolistener.core.membership.facts import ViewFormed
from corolistener.core.model.config import EvictionPolicy
from corolistener.core.model.reports import Report, VmState
from corolistener.core.protocol.actions import KillNode, Until
from corolistener.core.protocol.log_codes import NoteCode
from corolistener.ids import Instant, NodeId


def outdated_instances(s: FencingScope, node: NodeId) -> list[Report]:
    """Return the node's instances of VMs that are placed on other nodes.

    Instances that belong to users are omitted: suspended rogue instances, and unmanaged VMs that only have the same name as a
    managed VM (safety rule 9).
    """
    ledger = s.replica.ledger
    ours = [each for each in s.group.peers[node].inventory.instances if each.generation or ledger.row_of(each.vm)]
    placed = [(each, ledger.placements[each.vm.name]) for each in ours if each.vm.name in ledger.placements]
    return [each for each, row in placed if node not in row.holders and not (each.rogue and each.state is VmState.SUSPENDED)]


def may_be_evicted(s: FencingScope, node: NodeId) -> bool:
    """Return whether `node` may be evicted.

    The other members must have quorum without `node`. The master, a node in maintenance and a node that is being fenced are
    never evicted, and no node is evicted in a panic.

    In a cluster of two nodes, only the node with the lower id may remove the other, as in cman.
    """
    if len(s.in_force.nodes) == 2 and node == min(entry.id for entry in s.in_force.nodes):
        return False
    others = [other for other in s.group.present if other != node]
    exempt = node in s.replica.ledger.maintenance or agents.is_agent_running(s, node)
    return node != s.elected.master and s.quorum.is_reached_by(others) and s.replica.ledger.panic is None and not exempt


def on_view_formed(s: FencingScope, fact: ViewFormed, now: Instant) -> None:
    """Log the quarantined members. A member is quarantined if its state no longer agrees with the cluster's state."""
    for node, peer in fact.formed.peers.items():
        if peer.disallowed:
            s.out.log(NoteCode.DISALLOWED, node=node, epoch=fact.formed.epoch)


def evict_overdue_member(s: FencingScope, now: Instant) -> None:
    """Evict a quarantined member that still has outdated instances after `reconcile_ms`. Only one member is evicted at a time,
    because each eviction changes the ring."""
    if not s.role.acting or s.config.vms.disallowed is EvictionPolicy.HOLD or s.replica.ledger.panic is not None:
        s.fencing.cleanup_awaited_since.clear()  # a member destroys nothing in a panic, so its time begins afterwards
        return
    if not s.group.settled or replication.committed_index(s) < 0:
        return
    for node, since in _track_cleanups(s, now).items():
        if now >= since + s.config.timing.reconcile_ms and may_be_evicted(s, node) and s.lease.ends is not None:
            s.fencing.cleanup_awaited_since[node] = now
            names = ",".join(each.vm.name for each in outdated_instances(s, node))
            s.out.log(NoteCode.KILLED, node=node, vms=names, why="its copies are outdated, and it cannot destroy them")
            s.out.emit(KillNode(s.out.new_ticket(), node, Until(s.group.ring, s.lease.ends)))
            return


def _track_cleanups(s: FencingScope, now: Instant) -> dict[NodeId, Instant]:
    """Return the quarantined members that have outdated instances, each with the time since which this master has waited."""
    awaited = {node: since for node, since in s.fencing.cleanup_awaited_since.items() if _may_have_outdated_instances(s, node)}
    late = {
        node: awaited.get(node, now)
        for node in s.group.present
        if s.group.peers[node].disallowed and outdated_instances(s, node)
    }
    s.fencing.cleanup_awaited_since = awaited | late
    return late


def _may_have_outdated_instances(s: FencingScope, node: NodeId) -> bool:
    """Return whether a member's time for the cleanup runs on. A daemon that keeps crashing must not put the eviction off."""
    if node not in s.group.peers:
        return node in s.group.pending
    return not s.group.peers[node].inventory.complete or bool(outdated_instances(s, node))


def cleanup_deadlines(s: FencingScope) -> list[Instant]:
    """Return the deadlines by which quarantined members must destroy their outdated instances."""
    return [Instant(since + s.config.timing.reconcile_ms) for since in s.fencing.cleanup_awaited_since.values()]
