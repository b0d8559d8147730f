"""Closes the latch for a user's migration, and releases it after any migration that has failed early.

Safety rule 54, the latch: Memory that a migration has sent never runs on the source again, unless the VM has not run on the
target. The latch makes QEMU refuse that resume, whatever the storage locks.

`MigrateVm` closes the latch itself, and `ResumeVm` may release it. A latch that stayed would stop the guest after a snapshot.
The release of a suspended instance succeeds only if QEMU has not completed the migration. So its outcome tells that too.

After a complete migration, the latch is released only if this daemon has heard from the target, after the failure, that the VM
has never run there. A dump or a snapshot trips the latch too; libvirt then reports an error, and the daemon resumes the guest.
A caught instance is ended with SIGKILL, so that QEMU stores no outdated metadata of a qcow2.
"""

from corolistener.core.model.migration.transfer import Latch
from corolistener.core.model.reports import SourceMemory, VmState
from corolistener.core.model.rows import Placed
from corolistener.core.protocol.actions import LatchVm
from corolistener.core.protocol.events import TOO_LATE, Outcome, Result
from corolistener.core.protocol.outbox import Owner
from corolistener.core.vms import move_table
from corolistener.core.vms.instance import Instance
from corolistener.core.vms.scope import VmsScope
from corolistener.ids import Instant, Ticket

RETRY_MS = 1000


def close_for_job(s: VmsScope, instance: Instance, job: str) -> Latch | None:
    """Close the latch for a user's job. Return None until the hypervisor has answered."""
    if instance.latch is None or instance.latch.job != job:
        instance.latch = Latch(job, _send_latch_action(s, instance, closed=True, job=job))
    return instance.latch if instance.latch.ticket is None else None


def is_handover_unclear(instance: Instance) -> bool:
    """Return whether a migration has failed, and only the hypervisor knows whether the suspended instance has sent all."""
    if instance.state is not VmState.SUSPENDED or instance.busy or instance.sending:
        return False
    return bool(instance.move.stuck) and instance.move.memory is SourceMemory.PENDING


def release_if_due(s: VmsScope, instance: Instance, now: Instant) -> None:
    """Release the latch after a migration, if that is due."""
    if not any(now >= at for at in release_times(s, instance)):
        return
    latch = instance.latch = instance.latch or Latch()
    latch.job = ""
    latch.ticket = _send_latch_action(
        s, instance, closed=False, vouched=instance.paused_by_user and latch.vouched and not instance.move.stuck
    )


def release_times(s: VmsScope, instance: Instance) -> list[Instant]:
    """Return when the latch may be released. A guest that runs after its migration has not completed it."""
    latch = instance.latch
    if (latch is not None and latch.ticket is not None) or not s.instances.known:
        return []
    if instance.doubt or instance.sending or instance.ticket is not None:
        return []
    if is_handover_unclear(instance):
        return [Instant(0)]
    return [latch.retry_at] if latch is not None and _is_latch_needless(s, instance, latch) else []


def _is_latch_needless(s: VmsScope, instance: Instance, latch: Latch) -> bool:
    row = s.replica.ledger.row_of(instance.vm)
    stays = row is None or not row.to
    if instance.state is VmState.RUNNING:
        return stays or bool(instance.move.stuck)
    is_refused = bool(latch.error) and not latch.job
    return stays and instance.paused_by_user and (latch.vouched or not is_refused)  # its user must be able to resume it


def update_release_permission(s: VmsScope, instance: Instance, row: Placed) -> None:
    """Note whether a resume may release the latch. The move's end does not show that: it may rest on a stale report."""
    if instance.latch is None or row.node != s.me or not row.to or not row.live:
        return
    instance.latch.followed = True
    instance.latch.vouched = row.asked and move_table.destination_state(s, row) is move_table.Destination.NEVER_RAN


def may_resume_release_latch(instance: Instance) -> bool:
    return instance.latch is not None and instance.latch.vouched


def _send_latch_action(s: VmsScope, instance: Instance, closed: bool, job: str = "", vouched: bool = False) -> Ticket:
    ticket = s.out.new_ticket(Owner.LATCHES)
    s.out.emit(LatchVm(ticket, instance.vm.name, closed, instance.vm.uuid, job, vouched))
    return ticket


def on_latch_finished(s: VmsScope, ticket: Ticket, outcome: Outcome, now: Instant) -> bool:
    """Record the outcome of a `LatchVm`."""
    for instance in s.instances.vms.values():
        latch = instance.latch
        if latch is None or latch.ticket != ticket:
            continue
        s.instances.turn += 1
        latch.ticket = None
        if not latch.job and is_handover_unclear(instance):
            instance.move.record_memory_check(kept=outcome.result is Result.DONE)
        if outcome.result is not Result.DONE:
            latch.error = outcome.why or outcome.result.value
            latch.too_late = TOO_LATE in outcome.facts
            latch.retry_at = Instant(now + RETRY_MS)
        elif not latch.job:
            instance.latch = None
    return True
