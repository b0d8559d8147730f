"""Storage that has failed on members: for how long others have reached it, and what this node does with its instances.

Nodes notice the beginning and the end of one outage at different times. So a time limit counts only while the same other
member reaches the storage (safety rule 31).

The shortest limit is the time that a node may need to notice an outage. A drain waits that long too.

The disk of one VM counts as a failed storage for that VM alone, if QEMU's own file fails or hangs while all its paths work
(effects/vm/devices). That VM is restarted and not migrated, because its guest has lost writes.
"""

from corolistener.core.disk import paths
from corolistener.core.model.health import StorageFailure
from corolistener.core.model.reports import VmState
from corolistener.core.model.rows import Placed
from corolistener.core.model.vm import Vm
from corolistener.core.placement import storage
from corolistener.core.protocol.events import StoragesChanged
from corolistener.core.protocol.log_codes import NoteCode
from corolistener.core.vms import mirror_access
from corolistener.core.vms.instance import Instance
from corolistener.core.vms.scope import VmsScope
from corolistener.ids import Instant, NodeId

NOTICE_MS = 15_000
"""Every node notices within this time that a storage has failed."""
SAVING_MS = 30_000
"""How long a guest whose storage has failed may take to shut down. It is short, because the guest may have no disks."""


def on_storages_changed(s: VmsScope, event: StoragesChanged) -> None:
    """Record which storages have failed their test on this node, and which are slow or nearly full."""
    for name in sorted(set(event.slow).difference(s.storages.slow)):
        s.out.log(NoteCode.STORAGE_SLOW, storage=name)
    s.storages.tested = event.failed
    s.storages.slow = event.slow
    for name in sorted(set(event.full).difference(s.storages.full)):
        s.out.log(NoteCode.STORAGE_FULL, storage=name)
    s.storages.full = event.full


def detected_failures(s: VmsScope) -> tuple[StorageFailure, ...]:
    """Return the failures that the tests have found, and those of mirrors."""
    return (*s.storages.tested, *mirror_access.storage_failures(s))


def _all_local_failures(s: VmsScope, now: Instant) -> tuple[StorageFailure, ...]:
    """Return the failures that were found, and the storage of a heartbeat disk that only this node lost."""
    tested = detected_failures(s)
    holding = s.config.vms.disk_storage
    lost = holding and paths.has_lost_disk_alone(s, s.me, now) and all(each.storage != holding for each in tested)
    return (*tested, StorageFailure(holding, "the heartbeat disk on it does not work")) if lost else tested


def _apply_failure_changes(s: VmsScope, failed: tuple[StorageFailure, ...], now: Instant) -> None:
    """Log the changes. A VM's pauses during an outage do not count against this node."""
    old, new = ({each.storage: each for each in told} for told in (s.storages.failed, failed))
    for name, each in sorted(new.items()):
        if old.get(name) != each:
            s.out.log(NoteCode.STORAGE_FAILED, storage=name, why=each.why)
    for name in sorted(old.keys() - new.keys()):
        s.out.log(NoteCode.STORAGE_BACK, storage=name)
        if not old[name].vm:
            s.storages.back_at = now
    for instance in s.instances.vms.values():
        if instance.vm.storages & new.keys():
            instance.pause.ask_for_other_node(0)
        elif instance.vm.storages & old.keys():
            instance.pause.set_trouble_count(0)
            instance.failures.delay_next_run(Instant(0))
    s.storages.failed = failed


def track_storage_failures(s: VmsScope, now: Instant) -> None:
    """Update this node's failures. Record since when each member has reached a storage that has failed on another member.

    Every member counts, so a new master need not begin again. A node without a lease may miss reports, and does not count.
    """
    if (mine := _all_local_failures(s, now)) != s.storages.failed:
        _apply_failure_changes(s, mine, now)
    failed = {(node, each.storage): each for node in s.group.present for each in storage.failures_on_node(s, node)}
    old = s.storages.reached
    if failed or old:
        s.storages.reached = {
            key: {other: old.get(key, {}).get(other, now) for other in storage.other_nodes_reaching(s, key[0], failed[key])}
            for key in (failed if s.lease.is_valid(now) else ())
        }
    if s.lease.is_valid(now):
        s.storages.alone = frozenset(name for (node, name), others in s.storages.reached.items() if node == s.me and others)


def reached_by_others_since(s: VmsScope, vm: Vm, node: NodeId) -> Instant | None:
    """Return since when others have reached all storages of the VM that have failed on `node`; None if they do not."""
    counted = [s.storages.reached.get((node, each.storage)) for each in storage.failures_affecting_vm(s, vm, node)]
    return max(min(each.values()) for each in counted if each) if counted and all(counted) else None


def has_outage_exceeded(s: VmsScope, vm: Vm, node: NodeId, limit_ms: int, now: Instant) -> bool:
    """Return whether others have reached the VM's failed storages for `limit_ms`. Never True for a limit of 0."""
    since = reached_by_others_since(s, vm, node)
    return since is not None and bool(limit_ms) and now >= since + limit_ms


def expiry_times(s: VmsScope) -> list[Instant]:
    """Return the times at which `has_outage_exceeded` or `must_kill_instance` may become True."""
    since = sorted({min(each.values()) for each in s.storages.reached.values() if each})
    asked = [each.asked_at for each in s.instances.vms.values() if each.asked_at is not None] if s.storages.failed else []
    limits = [Instant(at + limit_ms) for at in since for limit_ms in (NOTICE_MS, s.config.vms.storage_ms)]
    return limits + [Instant(at + SAVING_MS) for at in asked]


def has_failed_storage(s: VmsScope, vm: Vm) -> bool:
    """Return whether a storage of the VM has failed on this node."""
    return any(each.strands_vm(vm) for each in s.storages.failed)


def may_storage_be_down_for_all(s: VmsScope, vm: Vm) -> bool:
    """Return whether a storage of the VM may have failed for all nodes. Otherwise this node may still hold its locks."""
    return any(each.storage in vm.storages - s.storages.alone for each in s.storages.failed)


def has_hanging_storage(s: VmsScope, vm: Vm) -> bool:
    """Return whether a storage of the VM hangs on this node."""
    return any(each.hangs and each.strands_vm(vm) for each in s.storages.failed)


def must_kill_instance(s: VmsScope, instance: Instance, row: Placed, now: Instant) -> bool:
    """Return whether this node must kill its instance of a moving VM, because the VM's storage has failed here.

    A live migration gets the usual limit, because it may be almost complete.
    """
    if instance.killed or s.replica.ledger.panic is not None:
        return False
    if not row.to or row.frozen or s.me not in row.holders or not (instance.may_exist or not s.instances.known):
        return False
    if not row.live:
        return row.node == s.me and has_failed_storage(s, row.vm) and not _may_shut_down(s, instance, now)
    return has_hanging_storage(s, row.vm) and has_outage_exceeded(s, row.vm, s.me, s.config.vms.storage_ms, now)


def _may_shut_down(s: VmsScope, instance: Instance, now: Instant) -> bool:
    """Return whether the guest may still save its data. Its open files outlive an unmount, for example."""
    runs = s.instances.known and instance.state is VmState.RUNNING and not has_hanging_storage(s, instance.vm)
    return runs and (instance.asked_at is None or now < instance.asked_at + SAVING_MS)


def may_have_pending_write(s: VmsScope, instance: Instance) -> bool:
    """Return whether a write may still be on its way, even if the hypervisor shows the instance as suspended."""
    return not instance.foreign and (instance.suspending or (instance.may_exist and has_hanging_storage(s, instance.vm)))
