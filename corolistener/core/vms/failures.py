"""VMs that this node cannot keep running or cannot move: counting failures, giving up, and trying again."""

from corolistener.core.membership import presence
from corolistener.core.model.migration import moves
from corolistener.core.model.reports import Pause, VmState
from corolistener.core.model.rows import Placed
from corolistener.core.protocol.log_codes import NoteCode
from corolistener.core.vms import outages, pauses, user_moves, written
from corolistener.core.vms.instance import CRASHES_MOST, STARTS_MOST, Instance, Operation, Target
from corolistener.core.vms.pauses import TROUBLES
from corolistener.core.vms.scope import VmsScope
from corolistener.core.vms.transfers import begin
from corolistener.ids import Instant

PAUSES_MOST, PAUSES_MOST_UNREACHED = 12, 3
"""After this number of consecutive pauses caused by failures, the VM should be tried on another node. With the default
back-off, 12 pauses take at least 2.5 minutes. `PAUSES_MOST_UNREACHED` applies if this node cannot reach one of the VM's
storages."""
LATE_REPORT_MS = 3000
"""How long (ms) the destination of a failed migration waits for a late hypervisor report that the VM has arrived."""


def noted(s: VmsScope, instance: Instance, now: Instant) -> None:
    """Log new crashes and pauses. Also check whether the wait for a stop's cause has ended, or a paused VM has recovered."""
    if instance.explain(now, s.config.timing) or pauses.recovered(instance, now):
        s.instances.turn += 1
    if instance.crash_unreported:
        instance.crash_unreported = False
        s.out.note(NoteCode.VM_CRASHED, vm=instance.vm.name, crashes=instance.crashes)
    if instance.pause_unreported:
        instance.pause_unreported = False
        if instance.pause is Pause.USER:
            s.out.note(NoteCode.VM_PAUSED, vm=instance.vm.name, why="its user has suspended it")
        elif instance.pauses & (instance.pauses - 1) == 0:
            s.out.note(NoteCode.VM_PAUSED, vm=instance.vm.name, why=instance.why, times=instance.pauses)


def _helpless(s: VmsScope, instance: Instance, row: Placed) -> bool:
    """Return True if the VM should be tried on another node, because it has paused too often after being resumed here.

    The suspended instance is kept until another node takes the VM.
    """
    if instance.elsewhere == row.generation or instance.state is not VmState.SUSPENDED or instance.pause not in TROUBLES:
        return False
    capacity = s.config.vms.capacity
    reached = capacity is not None and instance.vm.storages <= capacity.storages
    return instance.pauses >= (PAUSES_MOST if reached else PAUSES_MOST_UNREACHED)


def troubled(s: VmsScope, instance: Instance, row: Placed) -> None:
    """Update the failure state: stop retrying a VM that fails too often, retry after a new placement, clear finished moves."""
    left = instance.failing and not _tried_here(s, instance, row)
    if left or (instance.exhausted and instance.exhausted != row.generation):
        instance.asked_again()
        s.instances.turn += 1
    _follow_stop(s, instance, row)
    if instance.ended and (not row.on or s.me not in row.holders or (row.to and not row.live)):
        # Clear `ended`, because the ledger has recorded the shutdown, or the shutdown was part of a move. A later start of the
        # VM counts as a new request.
        instance.ended = False
        s.instances.turn += 1
    if row.node == s.me:
        _notice_save(s, instance, row)
        _follow_move(s, instance, row)
        _give_up(s, instance, row)


def _follow_stop(s: VmsScope, instance: Instance, row: Placed) -> None:
    """Report a user's stop again, if the ledger records the start before it only now.

    An operator's start has a new generation, unless this node reports that it may have an instance.
    """
    stopped = s.instances.stopped_in
    run = row.vm.uuid, row.generation
    if row.node != s.me or row.to or row.frozen or instance.there:
        stopped.pop(row.vm.name, None)
    elif instance.ended and not row.on:
        stopped[row.vm.name] = run
    elif row.on and stopped.pop(row.vm.name, None) == run:
        instance.ended = True
        s.instances.turn += 1


def _tried_here(s: VmsScope, instance: Instance, row: Placed) -> bool:
    """Return True if this node tries to run the VM: the VM is placed here, or has arrived here."""
    return row.node == s.me or (row.to == s.me and instance.operation is Operation.RESUME and instance.state is not None)


def _notice_save(s: VmsScope, instance: Instance, row: Placed) -> None:
    lies = instance.state is None and not instance.doubt and instance.ticket is None
    if row.on and not row.to and lies and not instance.ended and written.saved(s.instances, row, s.me):
        # The VM's memory was saved, but the hypervisor's event was lost. Treat the VM as shut down, because a fresh start would
        # discard the saved memory.
        instance.ended, instance.ended_at = True, None
        s.instances.turn += 1


def _follow_move(s: VmsScope, instance: Instance, row: Placed) -> None:
    if instance.tried is not None and instance.tried != (row.generation, row.to):
        instance.tried, instance.stuck, instance.unmoved = None, "", instance.stuck
        instance.consent = ""
        s.instances.turn += 1
    if instance.unmoved and (row.to or s.me not in s.replica.ledger.maintenance):  # the reason is stale
        instance.unmoved = ""
        s.instances.turn += 1
    if row.to and row.live and not instance.stuck and instance.ticket is None and (why := _hindered(s, instance, row)):
        instance.tried, instance.stuck = (row.generation, row.to), why
        s.instances.turn += 1


def postponed(s: VmsScope, instance: Instance, row: Placed | None, target: Target, now: Instant) -> Target:
    """Return the desired state `target`, but delay destroying an incoming instance, because its migration may be complete."""
    if row is not None and row.node == s.me and moves.job_of(row):
        return user_moves.on_source(instance, target, now)
    if target is not Target.DESTROY or not instance.busy or row is None or row.to != s.me:
        instance.grace_until = None
        return target
    instance.grace_until = instance.grace_until or Instant(now + LATE_REPORT_MS)
    return Target.KEEP if now < instance.grace_until else target


def _give_up(s: VmsScope, instance: Instance, row: Placed) -> None:
    if instance.exhausted or row.to or outages.affects(s, row.vm):  # then core/recovery/stranded decides
        return
    if _helpless(s, instance, row):
        instance.elsewhere = row.generation
        s.instances.turn += 1
        s.out.note(NoteCode.VM_GIVEN_UP, vm=instance.vm.name, why=instance.why)
    starts = instance.failures - instance.locked if instance.failing and instance.state is None else 0
    if instance.crashes >= CRASHES_MOST or starts >= STARTS_MOST:
        instance.exhausted = row.generation
        s.instances.turn += 1
        s.out.note(NoteCode.VM_GIVEN_UP, vm=instance.vm.name, why=instance.why)


def _hindered(s: VmsScope, instance: Instance, row: Placed) -> str:
    """Return the reason why a live migration cannot begin or was interrupted, or '' if there is no known obstacle."""
    if user_moves.is_over(instance, row) or user_moves.has_lost_target(s, row):
        return _dropped(instance, row) or "it was interrupted"
    if instance.state is VmState.SUSPENDED:
        reasons = {**TROUBLES, Pause.USER: "by its user", Pause.OTHER: ""}
        why = reasons.get(instance.pause, "")
        return "" if instance.busy else f"it is suspended: {why}" if why else "it is suspended"
    if instance.state is not VmState.RUNNING or instance.migrating:  # core/vms/transfers watches an earlier process's job
        return ""
    return _dropped(instance, row) or instance.immovable or _unreachable(s, row)


def _dropped(instance: Instance, row: Placed) -> str:
    """Return why this move's migration was aborted, cancelled or interrupted, or ''."""
    move, transfer = (row.generation, row.to), instance.transfer
    aborted = transfer.why if transfer is not None and transfer.move == move else ""
    return aborted or moves.cancelled(row) or ("it was interrupted" if instance.tried == move else "")


def _unreachable(s: VmsScope, row: Placed) -> str:
    peer = s.group.peers.get(row.to)
    able = peer is not None and not peer.disallowed and row.to in s.group.present and row.to not in s.replica.ledger.maintenance
    if not able:
        return f"{presence.called(s, row.to)} takes no VMs now"
    if begin.address(s, row) is None:
        return f"{presence.called(s, row.to)} has no address in {s.config.vms.migration.network} ([vms] migrate_network)"
    return ""
