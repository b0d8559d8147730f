"""Puts the belongings of this node's VMs in place, and copies them after each change.

Safety rule 45, the newest TPM and variables: A VM starts with its newest TPM state, firmware variables and records of
snapshots. Its row names a copy, and the node whose files are at least as new.

The order is fixed: restore the files, restore the records, have the ledger name this node, and only then make copies. So a
leftover never becomes a copy, and a restore never undoes what a copy has recorded.

- Only the VM's node offers a copy. The master records it once a majority, or every member with a hypervisor, has fetched it.
- The named node and the origin keep their files unless these are missing or torn. Files are read until two reads agree, and are
  synced before they are copied. So a power loss leaves nothing older than the copy.
- A node does not release a stopped VM until its last copy is recorded. If that fails, a move ends on the former node.
- Before a live migration, the row marks the copy as moving. Only then does the source delete the records that the copy has.
  Whichever node has the VM afterwards finds the mark, and restores them.
- The source keeps its files until the row names the target for them, because the target may die at the arrival.
- The row keeps the needs `its TPM state` and `its firmware variables`, so a release without copies never starts the VM
  elsewhere. They do not count while the VM's node reports that its copies are current.
"""

from corolistener.core.ledger import copies, replication
from corolistener.core.membership import admission, presence
from corolistener.core.model.health import WHY_MOST
from corolistener.core.model.migration.belongings import are_elsewhere, copy_of
from corolistener.core.model.reports import Pause, VmState
from corolistener.core.model.rows import Placed
from corolistener.core.model.vm_later import Copy
from corolistener.core.protocol.actions import RestoreFiles, RestoreRecords, SaveCopy
from corolistener.core.protocol.events import BelongingsChanged, Outcome, Result
from corolistener.core.protocol.outbox import Owner
from corolistener.core.vms.belongings import copy_status
from corolistener.core.vms.instance import Instance, Operation
from corolistener.core.vms.local_state import CopyPace, Custody
from corolistener.core.vms.scope import VmsScope
from corolistener.ids import Instant, Ticket

RETRY_MS = 1000
OVERDUE_MS = 10_000
"""If a change is not on enough members after this time, the VM is tied to its node, and no move waits any longer."""


def on_belongings_changed(s: VmsScope, event: BelongingsChanged) -> None:
    """Take note of a change in the hypervisor's files."""
    s.belongings.found.add(event.uuid)
    name = s.replica.ledger.names.get(event.uuid)
    if name is not None and name in s.belongings.custodies:
        s.belongings.custodies[name].changed = True


def start_due_copies_and_restores(s: VmsScope, now: Instant) -> None:
    """Begin the next action for each VM of this node that has belongings."""
    _refresh_custodies(s)
    upto = replication.committed_index(s)
    leased = admission.may_run_vms(s, now) and admission.is_admitted(s, upto)
    for name, custody in s.belongings.custodies.items():
        row = s.replica.ledger.placements[name]
        instance = s.instances.vms.get(name) or Instance(row.vm)
        _track_instance_lifetime(s, custody, row, instance)
        if not leased:
            custody.behind_since = None
            continue
        _update_copy_health(s, custody, row, now)
        if custody.asked is None and now >= custody.retry_at and replication.is_committed(s, name, upto):
            custody.asked = _prepare_next_action(s, custody, row, instance, now)
            if custody.asked is not None:
                s.out.emit(custody.asked)


def _refresh_custodies(s: VmsScope) -> None:
    ledger = s.replica.ledger
    found = {ledger.names[uuid] for uuid in s.belongings.found if uuid in ledger.names}
    before = s.belongings.custodies
    s.belongings.custodies = {}
    for name in sorted(ledger.at.get(s.me, set()) & (ledger.copied | found)):
        row = ledger.placements[name]
        if row.node != s.me:
            continue
        placement = row.vm.uuid, row.generation, row.to
        custody = before.get(name)
        if custody is None or custody.placement != placement:
            copy = copy_of(row.vm)
            custody = Custody(placement, records=copy is None or copy == Copy(copy.sha256, s.me))
        s.belongings.custodies[name] = custody


def _track_instance_lifetime(s: VmsScope, custody: Custody, row: Placed, instance: Instance) -> None:
    """Notice the begin and the end of the VM's instance. While it exists, its files are the newest."""
    if custody.active and instance.state is None:
        custody.active = False
        custody.files = False  # libvirt deletes the TPM state of a transient VM
        custody.changed = True
        custody.pace = CopyPace()
    elif instance.state is not None and instance.vm.matches_uuid(row.vm.uuid):
        current = instance.generation == row.generation
        if current or not copy_status.may_files_be_outdated(s, custody, row):
            custody.active = custody.used = custody.files = True


def _update_copy_health(s: VmsScope, custody: Custody, row: Placed, now: Instant) -> None:
    """Find out whether the copies keep up."""
    why = custody.error or _why_copy_not_safe(s, custody, row)
    if not why:
        custody.behind_since = None
        custody.failure = ""
        custody.saved = custody.newest is not None
    elif custody.behind_since is None:
        custody.behind_since = now
    elif now >= custody.behind_since + OVERDUE_MS:
        custody.failure = why
    if now >= custody.pace.next_at and not custody.changed:
        custody.pace.restless = False


def _why_copy_not_safe(s: VmsScope, custody: Custody, row: Placed) -> str:
    """Return why the newest copy is not safe yet, or ''."""
    copy = copy_status.copy_to_record(s, custody, row)
    if copy is None:
        return ""
    lacking = [node for node in s.group.present if copy.sha256 in s.group.peers[node].inventory.belongings.lacking]
    hosts = {node for node in s.group.present if s.group.peers[node].hypervisor}
    if lacking and not copies.is_safe_on(s, hosts.difference(lacking)):
        return f"{presence.format_node_names(s, lacking)} cannot fetch the copy"
    return "" if copy == copy_of(row.vm) else "too few nodes have stored the copy"


def _prepare_next_action(
    s: VmsScope, custody: Custody, row: Placed, instance: Instance, now: Instant
) -> SaveCopy | RestoreFiles | RestoreRecords | None:
    copy = copy_of(row.vm)
    if copy is not None and _needs_file_restore(s, custody, row, instance):
        if instance.may_exist or not s.instances.known or not _has_tried_to_fetch(s, row, copy):
            return None
        if s.instances.defined.get(row.vm.name) != row.vm.uuid:
            custody.records = False  # libvirt has no records without the VM
        outdated = copy_status.may_files_be_outdated(s, custody, row)
        return RestoreFiles(
            s.out.new_ticket(Owner.BELONGINGS), row.vm, copy.sha256, outdated, row.generation, copies.copy_series_of(row)
        )
    if not copy_status.is_vm_in_libvirt(s, custody, row) or _is_starting(row, instance):
        return None
    if copy is not None and not custody.records:
        if instance.sending or not _has_tried_to_fetch(s, row, copy):
            return None
        return RestoreRecords(s.out.new_ticket(Owner.BELONGINGS), row.vm, copy.sha256, copy.node != s.me)
    return _prepare_save_action(s, custody, row, now) if _is_copy_due(s, custody, row, now) else None


def _prepare_save_action(s: VmsScope, custody: Custody, row: Placed, now: Instant) -> SaveCopy:
    copy = copy_of(row.vm)
    custody.changed = False
    custody.pace.count_copy(now)
    moving = bool(row.to) and row.live
    handed_over = moving and bool(copy_status.migration_copy_checksum(row))
    return SaveCopy(s.out.new_ticket(Owner.BELONGINGS), row.vm, copy.sha256 if copy else "", moving, handed_over)


def _needs_file_restore(s: VmsScope, custody: Custody, row: Placed, instance: Instance) -> bool:
    """Return whether the files must be restored. Missing files are restored only for a start: a user may delete the VM."""
    starts = row.on and not row.to and not instance.ended
    return not custody.files and (starts or copy_status.may_files_be_outdated(s, custody, row))


def _has_tried_to_fetch(s: VmsScope, row: Placed, copy: Copy) -> bool:
    """Return whether this node has tried to get the copy. Without it, a restore fails if it needs the copy."""
    key = row.vm.uuid, copy.sha256
    return key in s.belongings.shelf.stored or key in s.belongings.shelf.failed


def _is_starting(row: Placed, instance: Instance) -> bool:
    """Return whether the VM is being started. libvirt may be creating its files, and other work would delay the start."""
    if instance.state is VmState.SUSPENDED:
        return instance.pause.cause is Pause.STARTING or (instance.operation is Operation.START and not row.to)
    return instance.state is None and instance.may_run_by_operation


def _is_copy_due(s: VmsScope, custody: Custody, row: Placed, now: Instant) -> bool:
    if not custody.changed or now < custody.pace.next_at or are_elsewhere(row.vm, s.me):
        return False
    if copy_status.has_only_leftovers(s, custody, row):
        return False
    return bool(custody.failure) or custody.newest in (None, copy_of(row.vm))  # else a busy guest would outrun every commit


def on_action_finished(s: VmsScope, ticket: Ticket, outcome: Outcome, now: Instant) -> bool:
    """Record the outcome of an action, unless its custody has ended."""
    s.belongings.clearing.pop(ticket, None)
    for custody in s.belongings.custodies.values():
        if custody.asked is not None and custody.asked.ticket == ticket:
            _record_outcome(s, custody, outcome, now)
            custody.asked = None
    return True


def _record_outcome(s: VmsScope, custody: Custody, outcome: Outcome, now: Instant) -> None:
    if outcome.result is not Result.DONE:
        custody.error = (outcome.why or outcome.result.value)[:WHY_MOST]
        custody.retry_at = Instant(now + (OVERDUE_MS if custody.failure else RETRY_MS))
        custody.changed = True
        return
    custody.error = ""
    match custody.asked:
        case RestoreFiles():
            custody.files = True
        case SaveCopy(moving=moving):
            custody.newest = Copy(dict(outcome.facts)["sha256"], s.me, moving)
            custody.saved = False
        case _:
            custody.records = True


def next_deadlines(s: VmsScope) -> list[Instant]:
    """Return when an action or a fetch may begin, and when a copy is overdue."""
    at = list(s.belongings.shelf.failed.values())
    for custody in s.belongings.custodies.values():
        at += [custody.retry_at, custody.pace.next_at]
        if custody.behind_since is not None:
            at.append(Instant(custody.behind_since + OVERDUE_MS))
    return at
