"""When a node without a lease gives up its suspended instances.

Safety rule 28, giving up a suspended VM: A node destroys a suspended instance on evidence: a poison request, or a ledger that
places the VM elsewhere. A timer replaces the evidence only to free an image lock.

Safety never needs this, because a node that returns compares with the ledger before it resumes.

The node cannot know whether the others were cut off too, and the timer then costs all VMs their memory for nothing. So it runs
only if nothing else can free the lock:

| condition | the timer |
|---|---|
| no timeout is a proof about the node, or the storages have no locks between nodes | does not exist |
| the VM's storage has failed, and no other member was known to reach it | begins when the storage is back |
| the disk shows no living quorum with a lease, or a node with a lease and no proof about this one | begins anew |
| the disk shows a node with a lease and with such a proof | counts from the end of the lease, even with a fence agent |
| every other node has a fence agent for this node | is ten minutes |

Block devices without lvmlockd, mirrors, NFS with local locks, rbd, iscsi and Xen's image files have no locks between nodes,
unless libvirt has a `lock_manager` (effects/vm/storages).

A node ignores a request if its own ledger has a later term, or if the sender's cell stands still, or shows another process or
no lease.
"""

from dataclasses import replace

from corolistener.core.fencing import drill_results, endurance, kinds
from corolistener.core.membership import admission
from corolistener.core.membership.facts import ViewFormed
from corolistener.core.model.vm import Vm
from corolistener.core.vms import outages
from corolistener.core.vms.scope import VmsScope
from corolistener.ids import Instant


def is_node_abandoned(s: VmsScope, now: Instant) -> bool:
    """Return True if this node must assume that other nodes start its VMs. `must_give_up_vm` selects the instances to
    destroy."""
    over = node_abandoned_at(s)
    return over is not None and now >= over


def must_give_up_vm(s: VmsScope, vm: Vm) -> bool:
    """Return whether an abandoned node gives this VM up: for a poison request, or to free a lock that it can reach."""
    return s.disk.promise.since is not None or (
        s.config.vms.may_lock_disks(vm) and not outages.may_storage_be_down_for_all(s, vm)
    )


def node_abandoned_at(s: VmsScope) -> Instant | None:
    """Return when `abandoned` becomes True, or None if it never does.

    The timer counts from the time at which this node began to suspend its VMs. The other members count a lease more, so the
    locks are usually free when they start these VMs.

    The timer begins anew while the heartbeat disk shows that no node has taken the VMs, and when a storage returns. The ring
    often returns together with the storage.
    """
    since = s.instances.since
    disk = s.disk
    if since is not None and disk.promise.since is not None:
        return disk.promise.since
    if since is None:
        return None
    if disk.written_off:
        waits_ms = memory_kept_ms(s)
    else:
        since = max(since, disk.spared_at, disk.alone_at, s.storages.back_at)
        waits_ms = _lock_patience_ms(s)
    return None if waits_ms is None else Instant(since + waits_ms)


def _lock_patience_ms(s: VmsScope) -> int | None:
    """Return how long this node keeps its locks without any news. A short watchdog does not shorten that."""
    means = _means_of_proof(s)
    if (isolation := s.config.vms.isolation) is not None and means.known.watchdog_ms:
        means = replace(means, known=replace(means.known, watchdog_ms=isolation.usual_ms))
    return endurance.lock_retention_ms(means)


def _can_all_others_fence_me(s: VmsScope) -> bool:
    """Return whether every other node can switch this node off. A node that has not reported is taken to be like this one."""
    if drill_results.has_failed(s.replica.ledger, s.me, drill_results.AGENT):
        return False
    others = (entry.id for entry in s.in_force.nodes if entry.id != s.me)
    return all(s.instances.fencers.get(node, bool(s.config.vms.fences)) for node in others)


def on_view_formed(s: VmsScope, fact: ViewFormed, now: Instant) -> None:
    """Remember which members can fence this node. The answer is needed when they are out of reach."""
    for node, peer in fact.formed.peers.items():
        if peer.fences is not None:
            s.instances.fencers[node] = s.me in peer.fences


def shortest_proof_timeout_ms(s: VmsScope) -> int | None:
    """Return the shortest timeout (ms), counted from lease expiry, after which other nodes may assume that no VM runs here.

    Return None if other nodes may never assume that from a timeout alone.
    """
    return endurance.proof_timeout_after_lease_ms(_means_of_proof(s))


def memory_kept_ms(s: VmsScope) -> int | None:
    """Return how long this node keeps its suspended instances if other nodes go on without it; None if it keeps them."""
    return endurance.memory_kept_ms(_means_of_proof(s))


def _means_of_proof(s: VmsScope) -> endurance.Means:
    """Return what the other nodes have against this node. A new process may not have heard about two_node yet."""
    vms = s.config.vms
    exclusive = s.quorum.exclusive and (bool(s.quorum.needed) or len(s.in_force.nodes) > 2)
    accepted = (
        ()
        if s.arming.unwatched
        else drill_results.trusted_proof_kinds(s.replica.ledger, s.me, kinds.valid_proof_kinds(vms, vms.weak))
    )
    return endurance.Means(s.config.timing, admission.armed_announcement(s), accepted, exclusive, _can_all_others_fence_me(s))


def mark_outdated_after_recovery(s: VmsScope, now: Instant) -> None:
    """Mark the suspended instances as outdated if an operator's recovery ends a long wait (safety rule 28).

    The absent nodes may have run these VMs meanwhile. The recovery gives up the ledger that would show it.
    """
    instances = s.instances
    instances.overdue = instances.unadmitted and (instances.overdue or _may_vms_run_elsewhere(s, now))
    if instances.overdue and (s.replica.trusted or s.replica.version.recovery != instances.recovery):
        instances.outdated |= {name for name, each in instances.vms.items() if each.may_exist and not each.foreign}
    instances.recovery = s.replica.version.recovery
    instances.outdated = {name for name in instances.outdated if name in instances.vms and instances.vms[name].may_exist}


def _may_vms_run_elsewhere(s: VmsScope, now: Instant) -> bool:
    """Return whether other nodes can have a proof by a timeout. A new process cannot know for how long the lease has lapsed."""
    since = s.instances.since
    if since is None or (least := shortest_proof_timeout_ms(s)) is None:
        return False
    return s.disk.written_off or not s.lease.ever_held or now >= max(since, s.disk.spared_at) + least
