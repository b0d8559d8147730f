"""Storage that has failed on members, and what the cluster does about it. Every member gives the same answer."""

from corolistener.answers.status import FailedDevice, FailedStorage
from corolistener.core.membership import presence
from corolistener.core.mirrors import dependencies
from corolistener.core.model.config import UNTIL_BOOT, ProofKind
from corolistener.core.model.reports import Trouble
from corolistener.core.model.rows import Placed
from corolistener.core.placement import inputs, storage
from corolistener.core.protocol import commands
from corolistener.core.status.scope import StatusScope
from corolistener.core.vms import image_locks, self_fencing
from corolistener.core.vms.isolation import nfs_locks
from corolistener.ids import NodeId

ENDING_MS = 30_000
"""For this time after the proof, a lock that the cluster ends gets no countdown. That covers the VM's start too."""


def failed_devices(s: StatusScope) -> list[FailedDevice]:
    """Return the failed devices of the VMs of all members."""
    return [
        {"node": node, "vm": each.vm, "device": each.storage, "why": each.why, "restarts": bool(each.lies_on)}
        for node in s.group.present
        for each in storage.failures_on_node(s, node)
        if each.vm
    ]


def failed_storages(s: StatusScope, most: int | None) -> list[FailedStorage]:
    """Return the failed storages of all members. Each names at most `most` VMs."""
    found: list[FailedStorage] = []
    for node in s.group.present:
        rows = storage.stranded_vms(s, node)
        for each in (each for each in storage.failures_on_node(s, node) if not each.vm):
            vms: list[str] = [row.vm.name for row in rows if each.storage in row.vm.storages]
            found.append(
                {
                    "node": node,
                    "storage": each.storage,
                    "why": each.why,
                    "count": len(vms),
                    "vms": vms[:most],
                    "reached_by": list(storage.nodes_reaching(s, each.storage)),
                }
            )
    return found


def describe_storage_problem(s: StatusScope, row: Placed) -> str:
    """Return which storages and devices of a VM have failed on its node, and what happens next; '' if they work."""
    lost = storage.failures_affecting_vm(s, row.vm, row.node)
    where = presence.node_name(s, row.node)
    failed = [(f"storage {each.storage}", each.why) for each in lost if not each.vm]
    failed += [(each.storage, each.why) for each in storage.failures_on_node(s, row.node) if each.vm == row.vm.name]
    what = "; ".join(f"{name} has failed on {where}: {why}" for name, why in failed)
    if not lost:
        return what
    if mirror := dependencies.find_unserved_mirror(s, row.vm, {row.node}):
        return f"{what}; no other member has a current copy of the mirror {mirror.name}, so the VM stays"
    if not all(storage.other_nodes_reaching(s, row.node, each) for each in lost):
        return f"{what}; no other member reaches it, so the VM stays"
    return "; ".join(filter(None, (what, _describe_what_follows(s, row, where) if row.on and not row.frozen else "")))


def _describe_what_follows(s: StatusScope, row: Placed, where: str) -> str:
    if row.to and s.group.peers[row.node].health.fencing:
        return f"its process does not end, so {where} will be fenced when its other VMs have left"
    if row.to:
        why = "" if row.live else self_fencing.why_cannot_self_fence(s, row.node)
        return why and f"if its process does not end, switch {where} off and confirm that, because {why}"
    if not any(row.vm.storages <= each.storages for each in inputs.nodes_taking_vms(s, {row.node})):
        return "no member that reaches it takes VMs now"
    limit_s = s.config.vms.storage_ms // 1000
    order = f"`{commands.vm_command('relocate', row.vm.name)}` restarts it elsewhere now"
    if not limit_s or inputs.why_immovable(s, row):
        return order
    return f"it moves after {limit_s} s of that failure if another node has room, and {order}"


def describe_lock_wait(s: StatusScope, row: Placed, trouble: Trouble | None) -> str:
    """Return for which lock of a lost node a starting VM waits, and how long; '' if it does not.

    No node sees a lock end. A member knows only whether a start has failed on it, and how long the server may keep it.
    """
    node = image_locks.lost_lock_holder(s, row)
    if node is None or (trouble is not None and not trouble.locked):
        return ""
    name = presence.node_name(s, node)
    if _is_lock_being_ended(s, row, node):
        return "" if trouble is None else f"{name}'s lock has delayed its start, and the cluster ends that lock"
    if trouble is None and not _may_start_hang(s, row, node):
        return ""
    waits = f"{'may wait' if trouble is None else 'waits'} for the server to release {name}'s lock"
    lock_ms = s.config.vms.lock_duration_ms(row.vm.storages)
    if lock_ms == UNTIL_BOOT:
        return f"{waits}, which NFSv3 does only when {name} has booted"
    if node not in s.locks.proven_since:
        return waits
    left_ms = s.locks.proven_since[node] + lock_ms - s.pace.last_step  # until its proof, the node may have renewed the lock
    if left_ms <= 0:
        return f"{name}'s lock has delayed its start, and should have ended; if this lasts, {name} may still reach the server"
    return f"{waits}, at most {-(-left_ms // 1000)} s more if {name} is off"


def _is_lock_being_ended(s: StatusScope, row: Placed, node: NodeId) -> bool:
    since = s.locks.proven_since.get(node)
    if since is None or s.pace.last_step >= since + ENDING_MS:
        return False
    return s.config.vms.releases or nfs_locks.will_members_end_locks(s, node, row.vm.storages)


def _may_start_hang(s: StatusScope, row: Placed, node: NodeId) -> bool:
    """Return whether a start that has not failed may hang on a delegation. A node that has given its VMs up has none."""
    proof = s.replica.ledger.proof_about(node)
    if proof is None or proof.kind is ProofKind.DISK:
        return False
    return bool(image_locks.remaining_lock_ms(s, row, node, s.pace.last_step))
