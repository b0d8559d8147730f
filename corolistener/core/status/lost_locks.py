"""What operators are told about a starting VM whose disks a lost node may still lock (core/vms/image_locks).

No node sees a lock end. A member knows only whether a start has failed on it, and how long the server may keep it.
"""

from corolistener.core.membership import presence
from corolistener.core.model.config import UNTIL_BOOT, ProofKind
from corolistener.core.model.reports import Trouble
from corolistener.core.model.rows import Placed
from corolistener.core.status.scope import StatusScope
from corolistener.core.vms import image_locks
from corolistener.core.vms.isolation import nfs_locks
from corolistener.ids import NodeId

ENDING_MS = 30_000
"""For this time after the proof, a lock that the cluster ends gets no countdown. That covers the VM's start too."""


def lock_of(s: StatusScope, row: Placed, trouble: Trouble | None) -> str:
    """Return for which lock of a lost node a starting VM waits, and how long; '' if it does not."""
    node = image_locks.holder(s, row)
    if node is None or (trouble is not None and not trouble.locked):
        return ""
    name = presence.called(s, node)
    if _is_being_ended(s, row, node):
        return "" if trouble is None else f"{name}'s lock has delayed its start, and the cluster ends that lock"
    if trouble is None and not _may_hang(s, row, node):
        return ""
    waits = f"{'may wait' if trouble is None else 'waits'} for the server to release {name}'s lock"
    lock_ms = s.config.vms.locked_ms(row.vm.storages)
    if lock_ms == UNTIL_BOOT:
        return f"{waits}, which NFSv3 does only when {name} has booted"
    if node not in s.locks.proven_since:
        return waits
    left_ms = s.locks.proven_since[node] + lock_ms - s.pace.last_step  # until its proof, the node may have renewed the lock
    if left_ms <= 0:
        return f"{name}'s lock has delayed its start, and should have ended; if this lasts, {name} may still reach the server"
    return f"{waits}, at most {-(-left_ms // 1000)} s more if {name} is off"


def _is_being_ended(s: StatusScope, row: Placed, node: NodeId) -> bool:
    since = s.locks.proven_since.get(node)
    if since is None or s.pace.last_step >= since + ENDING_MS:
        return False
    return s.config.vms.releases or nfs_locks.ends(s, node, row.vm.storages)


def _may_hang(s: StatusScope, row: Placed, node: NodeId) -> bool:
    """Return whether a start that has not failed may hang on a delegation. A node that has given its VMs up has none."""
    proof = s.replica.ledger.proven(node)
    if proof is None or proof.kind is ProofKind.DISK:
        return False
    return bool(image_locks.left_ms(s, row, node, s.pace.last_step))
