"""Reads the counters of this node's migrations every second, and aborts those that are cancelled or make no progress.

Safety rule 39, an abort decides nothing: The source reports a failed migration only when the hypervisor's job has ended. An
abort may come after the last page, or wait in a libvirtd that hangs.

The move then ends like every other move (core/recovery/migration).

The source judges, because only it has the counters, and it needs no master for an abort. A cancellation is stored in the VM's
row, so it outlives the daemon and the master. A hung migration keeps its row, and counts on both nodes. A new daemon that finds
the job of its move watches it, and starts no second migration. A job that outlives a reported failure is aborted, because it
would keep the guest throttled.
"""

from corolistener.core.membership import presence
from corolistener.core.model.lifecycle import Mode
from corolistener.core.model.migration import moves
from corolistener.core.model.migration.transfer import SLOW_MS, Progress, Transfer
from corolistener.core.model.rows import NO_NODE, Placed
from corolistener.core.protocol.actions import SteerMigration
from corolistener.core.protocol.events import Outcome, Result
from corolistener.core.protocol.log_codes import NoteCode
from corolistener.core.protocol.outbox import Owner
from corolistener.core.vms import departure, emigration, mirror_access, user_moves
from corolistener.core.vms.instance import Instance, Operation
from corolistener.core.vms.scope import VmsScope
from corolistener.ids import Instant, Ticket

LOOK_MS = 1000
HUNG_MS = 30_000
"""If a move has not ended this long after an abort or a failure, requests stop waiting for it."""


def watch_migrations(s: VmsScope, now: Instant) -> list[Instant]:
    """Watch the migrations from this node. Return when to look again."""
    if not s.config.vms.migration.watched or s.mode in (Mode.LEFT, Mode.BROKEN):
        return []
    due: list[Instant] = []
    for _, instance in sorted(s.instances.vms.items()):
        if instance.transfer is not None or instance.sending:
            row = s.replica.ledger.row_of(instance.vm)
            leaves = row is not None and row.node == s.me and row.to and row.live
            emigration.track_mark_commit(s, row)
            due += _watch_migration(s, instance, row if leaves else None, now)
            due += emigration.abort_deadlines(s, instance)
    return due


def _watch_migration(s: VmsScope, instance: Instance, row: Placed | None, now: Instant) -> list[Instant]:
    """Watch one migration. `row` is None unless the VM moves live from this node."""
    before = instance.transfer
    transfer = _current_transfer(instance, row, now)
    if transfer is None and emigration.why_must_abort(s, instance, now):
        transfer = before or Transfer((instance.generation, NO_NODE), None, Progress(now, now), now)
    if transfer is not before:
        instance.transfer = transfer
    if transfer is None:
        return []
    if instance.sending and (why := _why_must_abort(s, instance, row, now)):
        _request_abort(s, instance, transfer, why, now)
    if instance.move.stuck and transfer.ending_at is None:
        transfer.ending_at = now
    _report_slow_or_hung(s, instance, transfer, now)
    if instance.sending and s.instances.known and transfer.ticket is None and now >= transfer.next_at:
        _send_steer_action(s, instance, transfer)
    ending = [] if transfer.ending_at is None else [Instant(transfer.ending_at + HUNG_MS)]
    return [transfer.next_at, Instant(transfer.progress.moved_at + SLOW_MS), *ending]


def _why_must_abort(s: VmsScope, instance: Instance, row: Placed | None, now: Instant) -> str:
    """Return why the migration must end whatever its progress, or ''."""
    if row is not None and moves.cancellation_text(row):
        return moves.cancellation_text(row)
    if why := emigration.why_must_abort(s, instance, now):
        return why
    if instance.move.stuck:
        return instance.move.stuck  # the job has outlived our connection to the hypervisor
    if departure.is_migration_time_over(s, now):
        return "its node leaves, and the guest needs the remaining time to shut down"
    if row is None:
        return ""
    if moves.user_job_of(row) and not presence.is_present(s, row.to):
        return f"the daemon of {presence.node_name(s, row.to)} is away"
    return mirror_access.why_target_lost_mirror(s, row)


def _current_transfer(instance: Instance, row: Placed | None, now: Instant) -> Transfer | None:
    """Return the record of the migration that is running, or whose move has not ended. A job without a move gets none."""
    if instance.migrating and user_moves.has_job_ended_here(instance, row):
        return None
    transfer = instance.transfer
    move = None if row is None else (row.generation, row.to)
    attempt = instance.ticket if instance.operation is Operation.MIGRATE else None
    if move is not None and instance.sending and (transfer is None or attempt not in (None, transfer.attempt)):
        return Transfer(move, attempt, Progress(now, now), Instant(now + LOOK_MS))
    return transfer if transfer is not None and (instance.sending or transfer.move == move) else None


def _request_abort(s: VmsScope, instance: Instance, transfer: Transfer, why: str, now: Instant) -> None:
    if not transfer.why:
        transfer.why = why
        transfer.next_at = now
        transfer.ending_at = now
        s.out.log(NoteCode.VM_MIGRATION_ABORTED, vm=instance.vm.name, to=transfer.move[1], why=why)


def _report_slow_or_hung(s: VmsScope, instance: Instance, transfer: Transfer, now: Instant) -> None:
    """Report a slow or hung migration. It stays slow until its move ends, so that it causes few inventories."""
    to = transfer.move[1]
    progress = transfer.progress
    if instance.state is None or transfer.lag == moves.HUNG:
        return
    if transfer.ending_at is not None and now >= transfer.ending_at + HUNG_MS:
        waits = f"the move ends when the hypervisors of {presence.node_name(s, s.me)} and {presence.node_name(s, to)} answer"
        transfer.lag = moves.HUNG
        transfer.note = f"{transfer.why or instance.move.stuck}; {waits}"
    elif not transfer.lag and instance.sending and (progress.diverges or progress.is_slow(now)):
        why = "the guest changes its memory as fast as it is sent" if progress.diverges else "the transfer has stood still"
        transfer.lag = moves.SLOW
        transfer.note = f"its migration is slow: {why}"
    else:
        return
    s.out.log(NoteCode.VM_MIGRATION_SLOW, vm=instance.vm.name, to=to, why=transfer.note)


def _send_steer_action(s: VmsScope, instance: Instance, transfer: Transfer) -> None:
    """Ask for the counters. An abort is repeated, because the hypervisor ignores it before the job has begun."""
    transfer.ticket = s.out.new_ticket(Owner.TRANSFERS)
    downtime_ms = s.config.vms.migration.downtime_ms if transfer.progress.diverges and _is_cluster_migration(s, instance) else 0
    s.out.emit(SteerMigration(transfer.ticket, instance.vm.name, instance.vm.uuid, bool(transfer.why), downtime_ms))


def _is_cluster_migration(s: VmsScope, instance: Instance) -> bool:
    """The settings apply only to the cluster's migrations. A user decides how long their own takes, and its downtime."""
    return not moves.user_job_of(s.replica.ledger.row_of(instance.vm))


def on_steer_finished(s: VmsScope, ticket: Ticket, outcome: Outcome, now: Instant) -> bool:
    """Judge a migration after an attempt to read its counters.

    A timer alone never gives a migration up, because the daemon may have been too slow to see the progress.
    """
    for instance in s.instances.vms.values():
        if (transfer := instance.transfer) is None or transfer.ticket != ticket:
            continue
        transfer.ticket = None
        transfer.next_at = Instant(now + LOOK_MS)
        if outcome.result is Result.LATER:  # the migration waits for others on this node
            transfer.progress.moved_at = now
        if outcome.counters is not None:
            transfer.progress.record_counters(outcome.counters, now)
        timeout_ms = s.config.vms.migration.timeout_ms if _is_cluster_migration(s, instance) else 0
        if (
            timeout_ms
            and instance.sending
            and (why := transfer.progress.reason_to_give_up(timeout_ms, instance.vm.memory_kib, now))
        ):
            if not transfer.why:
                transfer.diverged = not transfer.progress.has_stalled(timeout_ms, instance.vm.memory_kib, now)
            _request_abort(s, instance, transfer, why, now)
    return True
