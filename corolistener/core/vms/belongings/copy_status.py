"""What follows from the state of a VM's belongings: whether it may start or migrate, and what this node reports.

While the other nodes lack a current copy, snapshots prevent a live migration, and a migration drops the checkpoints that no
copy has. If a VM has never had a copy, `vm start --force` acts like `--blank-state`, and warns.
"""

from dataclasses import replace

from corolistener.core.model import needs, origin
from corolistener.core.model.migration.belongings import Copies, CopyOffer, are_elsewhere, copy_of
from corolistener.core.model.reports import Report
from corolistener.core.model.rows import Placed
from corolistener.core.model.vm_later import Copy
from corolistener.core.protocol.events import ObservedInstance
from corolistener.core.protocol.log_codes import NoteCode
from corolistener.core.vms.belongings import fetching
from corolistener.core.vms.instance import Instance, Operation
from corolistener.core.vms.local_state import Custody
from corolistener.core.vms.scope import VmsScope
from corolistener.ids import Instant


def may_files_be_outdated(s: VmsScope, custody: Custody, row: Placed) -> bool:
    """Return whether the VM's files here may be older than the copy. The origin counts too: earlier releases record only it."""
    newest = custody.files or custody.used or origin.is_at(row.vm, s.me)
    return are_elsewhere(row.vm, s.me) and not newest


def is_vm_in_libvirt(s: VmsScope, custody: Custody, row: Placed) -> bool:
    """Return whether libvirt has the VM. After a live migration, the source has only what libvirt is about to delete."""
    migrates = row.to and row.live
    return custody.active or (s.instances.defined.get(row.vm.name) == row.vm.uuid and not migrates)


def copy_to_record(s: VmsScope, custody: Custody, row: Placed) -> Copy | None:
    """Return the copy that the ledger should name; None if this node has no claim."""
    copy = copy_of(row.vm)
    if copy is not None and copy.node != s.me:
        return Copy(copy.sha256, s.me) if custody.records else None
    return custody.newest


def _why_copy_may_be_stale(custody: Custody) -> str:
    """Return why the copy may be much older than the VM's files, or ''."""
    return custody.failure or ("the guest changes it too often" if custody.pace.restless else "")


def _is_saved(custody: Custody) -> bool:
    return custody.saved and not custody.changed and custody.asked is None


# -- operations


def check_operation_may_begin(s: VmsScope, instance: Instance, operation: Operation, row: Placed | None, now: Instant) -> bool:
    """Return whether an operation may begin. A start that never could counts as failed, so that the usual rules take over."""
    if row is None or (custody := s.belongings.custodies.get(row.vm.name)) is None:
        return True
    if operation is Operation.MIGRATE:
        return custody.saved or bool(custody.failure)
    if operation is not Operation.START or custody.files or copy_of(row.vm) is None:
        return True
    if custody.failure:
        instance.count_refused_start(custody.failure, now, s.config.timing)
    return False


def why_uncopied(s: VmsScope, row: Placed) -> str:
    """Return why no copies of a VM's belongings are recorded, or ''."""
    custody = s.belongings.custodies.get(row.vm.name)
    return "" if custody is None else custody.failure


def migration_copy_checksum(row: Placed) -> str:
    """Return the checksum of the copy from which the records are restored after this migration, however it ends; or ''."""
    copy = copy_of(row.vm)
    return copy.sha256 if copy is not None and copy.moving else ""


def why_files_not_ready(s: VmsScope, row: Placed) -> str:
    """Return why the VM would start here with blank or outdated files, or ''."""
    custody = s.belongings.custodies.get(row.vm.name)
    if custody is None or not may_files_be_outdated(s, custody, row):
        return ""
    return custody.error or "its firmware variables and TPM state are not in place yet; try again in a moment"


def is_last_copy_pending(s: VmsScope) -> bool:
    """Return whether a leaving node must stay, because the last state of a VM is not copied yet."""
    active = any(each.active and not each.failure for each in s.belongings.custodies.values())
    return active or bool(s.belongings.report.unsaved)


# -- reports


def record_snapshots(s: VmsScope, observed: ObservedInstance) -> None:
    """Take note of an instance's snapshots."""
    name = observed.vm.name
    s.belongings.snapshots.pop(name, None)
    if observed.snapshots:
        s.belongings.snapshots[name] = observed.snapshots
        s.belongings.found.add(observed.vm.uuid)


def with_copy_state(s: VmsScope, report: Report) -> Report:
    """Return the report about a VM, with whether the copy frees it from this node."""
    row = s.replica.ledger.row_of(report.vm)
    custody = None if row is None else s.belongings.custodies.get(row.vm.name)
    if custody is None or custody.failure:
        snapshots = s.belongings.snapshots.get(report.vm.name)
        if snapshots and not report.unmanaged and report.state is not None:
            report = replace(report, immovable=snapshots)
    if row is None or not report.vm.later:
        return report
    why = "" if custody is None else _why_copy_may_be_stale(custody)
    was_copied = needs.is_state_copied(row.vm) and not report.brought
    copied = was_copied or (custody is not None and custody.saved)
    vm = needs.with_copy_status(report.vm, copied and not why, why)
    return report if vm is report.vm else replace(report, vm=vm)


def refresh_copies_report(s: VmsScope) -> None:
    """Prepare this node's report, and log the VMs whose copy may be stale."""
    for name, custody in s.belongings.custodies.items():
        if why := _why_copy_may_be_stale(custody):
            s.log_if_changed(f"copy-{name}", NoteCode.NOT_COPIED, vm=name, why=why)
        else:
            s.out.told.pop(f"copy-{name}", None)
    s.belongings.report = _build_copies_report(s)


def _build_copies_report(s: VmsScope) -> Copies:
    shelf = s.belongings.shelf
    offers = []
    unsaved = []
    for name, custody in s.belongings.custodies.items():
        row = s.replica.ledger.placements[name]
        copy = copy_to_record(s, custody, row)
        if copy is not None and copy != copy_of(row.vm):
            offers.append(CopyOffer(*custody.placement, copy))
        if _owes_last_copy(s, custody, row):
            unsaved.append(name)
    offered = {(each.uuid, each.copy.sha256) for each in fetching.offers_of_other_members(s)}
    return Copies(
        offers=tuple(offers),
        stored=tuple(sorted(sha256 for _, sha256 in offered & shelf.stored)),
        lacking=tuple(sorted(sha256 for _, sha256 in shelf.failed)),
        unsaved=tuple(unsaved),
        failed=tuple((name, each.failure) for name, each in s.belongings.custodies.items() if each.failure),
    )


def _owes_last_copy(s: VmsScope, custody: Custody, row: Placed) -> bool:
    if custody.active or _is_saved(custody) or custody.failure or not is_vm_in_libvirt(s, custody, row):
        return False
    return not has_only_leftovers(s, custody, row)


def has_only_leftovers(s: VmsScope, custody: Custody, row: Placed) -> bool:
    """Return whether the VM has last run elsewhere, and has no copy that could replace the files here."""
    return copy_of(row.vm) is None and not custody.used and origin.is_elsewhere(row.vm, s.me)
