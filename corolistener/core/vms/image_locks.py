"""Locks on the disks of VMs.

Safety rule 8, leave no image locks: Before its farewell, a leaving node destroys the suspended instances of VMs that other
nodes will start, because these instances lock their images. No node leaves an image to root either, which a guest on another
node may use (integrations/libvirt_hook/owners, effects/vm/devices/owners).

The locks of a dead node stay with the storage for a while. Its VMs wait for that, unless the storage hook ends the locks.

The storage hook runs on the VM's new node, which has the definition and the mount. It is asked about disks, not about the whole
node: after a proof by timeout, the node may be alive and run unmanaged VMs. No start waits for the hook, and it is not called
after a farewell. It is no proof, because a living client's queued write can still land.
"""

from corolistener.core.fencing import schedule
from corolistener.core.ledger import replication
from corolistener.core.membership import admission, presence
from corolistener.core.model.config import UNTIL_BOOT, ProofKind
from corolistener.core.model.lifecycle import Mode
from corolistener.core.model.reports import VmState
from corolistener.core.model.rows import Placed, is_same_term
from corolistener.core.protocol.actions import FreeDisks, Until
from corolistener.core.protocol.events import Outcome, Result
from corolistener.core.protocol.log_codes import NoteCode
from corolistener.core.protocol.outbox import Owner
from corolistener.core.vms.instance import Instance, Operation
from corolistener.core.vms.scope import VmsScope
from corolistener.ids import Instant, NodeId, Ticket, VmName

RETRY_MS = 2000
"""The longest time between two starts of a VM that waits for the lock of a lost node."""
COUNTED = 3
"""Later starts that fail on that lock are not counted. It is no power of two, for which every failure would be logged."""


def must_destroy_to_unlock(s: VmsScope, name: VmName, instance: Instance) -> bool:
    """Return True if this leaving node must destroy the instance to release its image lock, so another node can start the VM.

    The result is False while the VM's placement is uncommitted, because no other node starts the VM before the commit.
    """
    return _would_keep_image_locked(s, name, instance) and replication.is_committed(s, name, replication.committed_index(s))


def has_locks_to_release(s: VmsScope) -> bool:
    """Return True if this node must still destroy an instance before it sends `Farewell`."""
    return s.config.vms.hypervisor and any(
        _would_keep_image_locked(s, name, instance) for name, instance in s.instances.vms.items()
    )


def _would_keep_image_locked(s: VmsScope, name: VmName, instance: Instance) -> bool:
    """Return True if the instance holds an image lock that would stop other nodes from starting the VM after this node leaves.

    The answer is based on this node's replica of the ledger, including uncommitted changes. Destroying such an instance loses
    nothing, because its memory is outdated as soon as another node starts the VM.

    The result is False in these cases:
    - The ledger records the VM as shut down, so no node will start it.
    - The instance is rogue or foreign, so it belongs to its user.
    - The VM is already placed on another node. The local instance is then outdated, and does not delay the leave.
    - This node is alone, so no node receives its `Farewell`. This node is not alone if `ring_nodes` lists other nodes. During a
      ring change, the group can contain only this node, but the members of the next ring still receive the message.
    """
    row = s.replica.ledger.placements.get(name)
    heard = s.mode is Mode.LEAVING and len({*s.group.here, *s.group.ring_nodes}) > 1 and s.replica.ledger.panic is None
    held = instance.state is not None or instance.doubt or instance.may_run_by_operation
    return heard and held and not instance.rogue and not instance.foreign and row is not None and s.me in row.holders and row.on


# -- the locks of lost nodes


def lost_lock_holder(s: VmsScope, row: Placed) -> NodeId | None:
    """Return the lost node whose lock this VM may have to wait for on its new node."""
    node = s.locks.holders.get(row.vm.name)
    return node if node not in row.holders and s.config.vms.lock_duration_ms(row.vm.storages) else None


def remaining_lock_ms(s: VmsScope, row: Placed, node: NodeId, now: Instant) -> int | None:
    """Return about how long the storage still keeps the lock of that node; None if it keeps it until the node boots."""
    lock_ms = s.config.vms.lock_duration_ms(row.vm.storages)
    since = schedule.timeouts_start_at(s, node) if node in s.fencing.gone else now
    return None if lock_ms == UNTIL_BOOT else max(0, since + lock_ms - now)


def excuse_start_failed_on_lock(s: VmsScope, instance: Instance, outcome: Outcome, now: Instant) -> None:
    """Take back the count of a start that a lost node's lock has spoilt, because it would spoil it on every other node too.

    A start can also hang until the lease has ended, if the lost node had a delegation of the file.
    """
    row = s.replica.ledger.row_of(instance.vm)
    if instance.operation is not Operation.START or row is None or (node := lost_lock_holder(s, row)) is None:
        return
    timed_out = outcome.result is Result.TIMED_OUT and bool(remaining_lock_ms(s, row, node, now))
    if timed_out or outcome.result is Result.LATER:
        instance.failures.blame_start_on_lock(timed_out, COUNTED, Instant(now + RETRY_MS))


def track_and_free_lost_locks(s: VmsScope, now: Instant) -> None:
    """Follow which lost nodes may hold locks, and have the storage hook end them. No start waits for the hook."""
    locks = s.locks
    ledger = s.replica.ledger
    if not (s.config.vms.lock_ms or s.config.vms.releases or locks.holders):
        return
    _track_lock_holders(s, now)
    if s.config.vms.releases:
        _request_lock_release(s, now)
    if locks.ticket is None and replication.committed_index(s) >= s.replica.version.index:
        locks.holders = {
            name: node for name, node in locks.holders.items() if not _runs_on_its_node(s, ledger.placements[name])
        }


def _track_lock_holders(s: VmsScope, now: Instant) -> None:
    locks = s.locks
    ledger = s.replica.ledger
    for node in ledger.nodes_with_vms():
        if not presence.is_present(s, node):
            locks.holders.update((row.vm.name, node) for row in ledger.placements_on(node) if row.on)
    locks.holders = {
        name: node for name, node in locks.holders.items() if name in ledger.placements and _is_lost_without_farewell(s, node)
    }
    holders = {*locks.holders.values(), *(node for node in s.drill.struck if _is_lost_without_farewell(s, node))}
    proven = (node for node in sorted(holders) if ledger.proof_about(node) is not None)
    locks.proven_at = {node: locks.proven_at.get(node, s.replica.version) for node in proven}
    locks.proven_since = {node: locks.proven_since.get(node, now) for node in locks.proven_at}


def _is_lost_without_farewell(s: VmsScope, node: NodeId) -> bool:
    """A node that has said farewell has ended its instances, and may still use the storage."""
    proof = s.replica.ledger.proof_about(node)
    return not presence.is_present(s, node) and (proof is None or proof.kind is not ProofKind.FAREWELL)


def _runs_on_its_node(s: VmsScope, row: Placed) -> bool:
    report = s.group.peers[row.node].inventory.instance_of(row.vm) if row.node in s.group.peers else None
    return report is not None and report.state is VmState.RUNNING


def _request_lock_release(s: VmsScope, now: Instant) -> None:
    """Ask once for each VM that has come to this node. Cancel that if its reason ends, such as by the node's return."""
    locks = s.locks
    rows = s.replica.ledger.placements
    free = admission.may_run_vms(s, now) and s.replica.ledger.panic is None
    due = frozenset((name, node) for name, node in locks.holders.items() if free and may_release_lock(s, rows[name], node))
    if due - locks.asked or (locks.ticket is not None and locks.asked - due):
        held = tuple((entry, rows[name].vm) for name, node in sorted(due) if (entry := s.nodelist_entry(node)) is not None)
        locks.ticket = s.out.new_ticket(Owner.LOCKS)
        s.out.emit(FreeDisks(locks.ticket, Until(s.group.ring, s.lease.ends or now), held))
    locks.asked = due


def may_release_lock(s: VmsScope, row: Placed, node: NodeId) -> bool:
    """Return whether both the proof about an absent node and the VM's place on this node are committed."""
    if not is_proof_committed(s, node) or row.holders != (s.me,) or not row.on:
        return False
    if row.vm.definition and (row.vm.name, row.vm.definition) not in s.definitions.on_disk:
        return False
    return replication.is_committed(s, row.vm.name, replication.committed_index(s))


def is_proof_committed(s: VmsScope, node: NodeId) -> bool:
    """Return whether the proof about an absent node is committed."""
    proven_at = s.locks.proven_at.get(node)
    if proven_at is None or node in s.group.ring_nodes:
        return False
    return replication.committed_index(s) >= (proven_at.index if is_same_term(proven_at, s.replica.version) else 0)


def on_free_disks_finished(s: VmsScope, ticket: Ticket, outcome: Outcome, now: Instant) -> bool:
    """Log what the hook has done. After a failure, the VMs wait as they would without a hook."""
    locks = s.locks
    if ticket != locks.ticket:
        return True
    locks.ticket = None
    nodes = ",".join(map(str, sorted({node for _, node in locks.asked})))
    if outcome.result is Result.SUPERSEDED:
        locks.asked = frozenset()
    elif outcome.result is not Result.DONE:
        s.out.log(NoteCode.DISKS_NOT_FREED, nodes=nodes, why=outcome.why)
    elif nodes:
        s.out.log(NoteCode.DISKS_FREED, nodes=nodes, vms=len(locks.asked))
    return True
