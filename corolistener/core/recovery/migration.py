"""Moves VMs away from live nodes: on request, to drain a node, or because the node cannot keep a VM running.

A move is stored in the VM's ledger row (`to`). During the move, neither node starts or resumes the VM on its own. The master
ends the move only when it has reports from both nodes, or a proof that a lost node runs nothing. So a move survives a change of
master, a daemon restart, and a migration that fails half-way on either side. Rules: moves.md, "Moves".

A report counts only if its sender knew the VM's current row. The inventory in a Hello does not, because its sender may have
acted on an older row since. The target may have reported "no instance" and stalled before the instance arrived. So after the
attempt, the master sets `asked` in the row, and both nodes report again. The proofs `farewell` and `suspend` are never valid
for a target.
"""

from collections.abc import Sequence
from dataclasses import replace
from typing import assert_never

from corolistener.core.fencing import proofs, schedule
from corolistener.core.fencing.node_states import NodeState, node_state_of
from corolistener.core.ledger import member_reports, wishes
from corolistener.core.membership import presence
from corolistener.core.model import needs
from corolistener.core.model.migration import moves
from corolistener.core.model.reports import Pause, Report, VmState
from corolistener.core.model.rows import Maintenance, Placed
from corolistener.core.model.wish import Goal
from corolistener.core.placement import choices, eligibility, inputs, storage
from corolistener.core.placement.obstacles import Obstacle
from corolistener.core.placement.planner import Placement, Plan
from corolistener.core.protocol import commands
from corolistener.core.protocol.log_codes import NoteCode
from corolistener.core.recovery import home_marks, restarts
from corolistener.core.recovery.planning import REPORT_LAG_MS
from corolistener.core.recovery.scope import RecoveryScope
from corolistener.core.vms import move_table, outages
from corolistener.core.vms.move_table import Destination, Ending, Source
from corolistener.ids import Instant, NodeId, VmName

PARALLEL_MOVES = 2
"""The maximum number of VMs that move off one node at a time. More migrations would share the node's bandwidth, and each would
take longer."""
PASSED_MOST = 2
"""How many slow migrations do not count toward `PARALLEL_MOVES`, so that other VMs pass them."""
FINAL_AGAIN_MS = 1_800_000
"""Retry interval after a migration that was cancelled or did not converge. Each attempt would slow the guest down again."""
AGAIN_MS = 60_000
"""Retry interval for a VM that could not be moved, or that no node can keep running."""
PASSING = (Pause.BUSY.value, Pause.STARTING.value)
"""The causes of a temporary pause. A VM is not moved during such a pause, because the move would discard its memory."""
IN_TRANSIT_MS = 5000
"""How long to wait for reports about a VM that has left one node and does not run on the other one yet."""
FAILOVER_FIRST_MS = 120_000
"""How long a drain waits for a proof after that was due. If none is due, the time counts from the loss of the node."""


# -- ending moves


def conclude_moves(s: RecoveryScope, lost: set[NodeId], now: Instant) -> dict[VmName, Placed]:
    """Return the new rows of VMs whose move has ended or needs new reports. `lost`: nodes that are proven to run nothing."""
    ledger = s.replica.ledger
    s.planning.in_transit_since = {name: since for name, since in s.planning.in_transit_since.items() if name in ledger.moving}
    noted = {*s.planning.failed_to, *s.planning.spare_attempts, *s.planning.retry_at}
    s.planning.forget_vms(name for name in noted if name not in ledger.placements or not ledger.placements[name].on)
    rows = {name: ledger.placements[name] for name in sorted(ledger.moving)}
    found = {name: _conclude_move(s, row, lost, now) for name, row in rows.items() if not row.frozen}
    return {name: row if row.to else moves.without_move_marks(row) for name, row in found.items() if row is not None}


def _conclude_move(s: RecoveryScope, row: Placed, lost: set[NodeId], now: Instant) -> Placed | None:
    """Return the next row of a moving VM, or None to wait."""
    here = member_reports.instance_report(s, row.vm.name, row.node)
    source = move_table.source_state(s, row, lost)
    destination = move_table.destination_state(s, row, lost)
    if source is not Source.GONE and not row.live:
        return _withdraw_cold_move(s, row, here, lost, now)
    if row.asked and here is not None and can_migrate(here) and not here.stuck:
        # The source is retrying the migration. Discard the target's earlier reports and restart the wait for new reports.
        s.planning.in_transit_since.pop(row.vm.name, None)
        return replace(row, asked=False)
    ending = move_table.ending_for(source, destination)
    if ending is Ending.WAIT:
        return None
    if ending is Ending.AT_TARGET:
        moved = replace(_with_move_ended_on(row, row.to), vm=needs.without_hold_ties(row.vm))
        return _log_move_and_clear_retries(s, moved, row.node, live=True)
    if destination is Destination.SUSPENDED:
        return _resolve_suspended_on_target(s, row, lost, now)
    if source is Source.GONE and (tied := _restart_if_state_uncopied(s, row, lost, now)) is not None:
        return tied
    if (again := confirm_target_is_empty(s, row, lost, now)) is not row:
        return again
    if source is Source.GONE:
        return _place_vanished_vm(s, row, lost, now)
    assert here is not None
    return _record_failed_move(s, row, here, ending, lost, now)


def _withdraw_cold_move(s: RecoveryScope, row: Placed, here: Report | None, lost: set[NodeId], now: Instant) -> Placed | None:
    """End a move that is not live if its source has given the shutdown up, or its target is lost before the guest is down.

    The master has no timer for this: only the source knows whether the guest has had its time.
    """
    if here is None or here.state is None:
        return None
    if here.unheeded and member_reports.has_seen_current_row(s, row.vm.name, row.node):
        return _record_failed_move(s, row, replace(here, stuck=here.unheeded), Ending.AT_SOURCE, lost, now)
    if row.to not in lost:
        return None
    keeps_memory = here.state is VmState.RUNNING or moves.relocation_of(row) is not None
    return _record_failed_move(s, row, here, Ending.AT_SOURCE if keeps_memory else Ending.BOOT, lost, now)


def _restart_if_state_uncopied(s: RecoveryScope, row: Placed, lost: set[NodeId], now: Instant) -> Placed | None:
    """Return the row that restarts a VM on its node, if it was shut down for a move and its last state cannot be copied."""
    if row.live or row.node in lost or not needs.state_kinds_of(row.vm) or _is_saved_on_source(s, row):
        return None
    why = dict(s.group.peers[row.node].inventory.belongings.failed).get(row.vm.name)
    return _record_failed_move(s, row, Report(row.vm, None, stuck=why), Ending.BOOT, lost, now) if why else None


def _record_failed_move(s: RecoveryScope, row: Placed, here: Report, ending: Ending, lost: set[NodeId], now: Instant) -> Placed:
    """Record a failed move, and return the row that keeps the VM on the source node. `here` is the source's report."""
    why = moves.cancellation_text(row) or here.stuck or f"{presence.node_name(s, row.to)} is lost"
    s.out.log(NoteCode.VM_NOT_MOVED, vm=row.vm.name, node=row.node, to=row.to, why=why)
    if row.live and ending is Ending.BOOT:
        s.planning.retry_at.pop(row.vm.name, None)  # it must boot again, and a drained node does not start it
    elif member_reports.move_would_fail_anywhere(s, row, here):
        s.planning.retry_at[row.vm.name] = Instant(now + FINAL_AGAIN_MS)
    elif row.to not in s.replica.ledger.maintenance:  # no back-off if the target is in maintenance: the retry uses another node
        s.planning.delay_next_move(row.vm.name, Instant(now + AGAIN_MS))
    if row.to not in lost:
        s.planning.failed_to.setdefault(row.vm.name, set()).add(row.to)
    anew = row.generation + 1 if ending is Ending.BOOT else row.generation
    return replace(row, to=NodeId(0), live=True, asked=False, generation=anew)


def confirm_target_is_empty(s: RecoveryScope, row: Placed, lost: set[NodeId], now: Instant) -> Placed | None:
    """Confirm that the target node of a move has no instance of the VM.

    Return `row` unchanged if that is confirmed. Return a changed row if the nodes must first be asked for new reports. Return
    None to wait.

    An earlier report of the target is not enough. The hypervisors transfer the instance without the daemons, so the target's
    daemon may have reported no instance and then stalled while the instance arrived. The changed row makes both nodes report
    again. The master then waits IN_TRANSIT_MS for late reports of the hypervisor.
    """
    if not row.live or row.to in lost:
        return row
    if not row.asked:
        s.planning.in_transit_since.pop(row.vm.name, None)
        return replace(row, asked=True)
    return row if _wait_for_late_reports(s, row, now) else None


def _resolve_suspended_on_target(s: RecoveryScope, row: Placed, lost: set[NodeId], now: Instant) -> Placed | None:
    """Return the next row of a VM whose only instance is suspended on the target, or None to wait.

    That instance may have received only part of its memory. The master waits, because a complete instance starts to run soon.
    """
    there = member_reports.instance_report(s, row.vm.name, row.to)
    assert there is not None
    if moves.is_abandoned(row) or _is_paused_by_later_job(s, row, there):
        return None
    if row.node not in lost:
        if not _wait_for_late_reports(s, row, now):
            return None
        if restarts.has_node_bound_data(row) and (again := confirm_target_is_empty(s, row, lost, now)) is not row:
            return again  # the target then reports whether the VM has run there
    elif there.pause not in PASSING and not _wait_for_late_reports(s, row, now):
        return None  # the instance is complete, and its resume may be in flight
    return _restart_on_target(s, row) or _abandon_move(s, row)


def _is_paused_by_later_job(s: RecoveryScope, row: Placed, there: Report) -> bool:
    """Return whether a job keeps the instance paused after a user's migration has succeeded, such as a snapshot."""
    if not moves.user_job_of(row) or there.pause not in PASSING:
        return False
    return member_reports.has_handed_over(s, row)


def _abandon_move(s: RecoveryScope, row: Placed) -> Placed:
    """Return the row that gives the move up. The move cannot end yet, because the target may be resuming its instance."""
    target = presence.node_name(s, row.to)
    destroy = commands.virsh_command("destroy", row.vm.name)
    why = f"{target} must destroy its suspended instance; if that stays suspended, run `{destroy}` there"
    s.out.log(NoteCode.VM_NOT_MOVED, vm=row.vm.name, node=row.node, to=row.to, why=why)
    return moves.with_abandonment(row)


def _place_vanished_vm(s: RecoveryScope, row: Placed, lost: set[NodeId], now: Instant) -> Placed:
    """Return the new row of a moving VM of which neither node has an instance."""
    if _is_saved_on_source(s, row):
        return replace(_with_move_ended_on(row, row.node), on=False)
    off = _was_shut_down_by_user(s, row)
    if off and needs.ties_of(row.vm) and row.to not in lost and restarts.may_boot_on_target(s, row):
        return replace(_with_move_ended_on(row, row.to), on=False)
    if off or row.node in lost:
        return replace(_with_move_ended_on(row, row.node), on=not off)
    if row.to in lost:
        node = row.to if restarts.has_source_deleted_tpm_state(s, row) or needs.has_drifted(row.vm) else row.node
        return replace(_with_move_ended_on(row, node), generation=row.generation + 1)
    why = f"its newest data has not reached {presence.node_name(s, row.to)}"
    return _restart_on_target(s, row) or _record_failed_move(s, row, Report(row.vm, None, stuck=why), Ending.BOOT, lost, now)


def _restart_on_target(s: RecoveryScope, row: Placed) -> Placed | None:
    """Return the row that boots the VM on the target of its move, or None if it would lack data there."""
    if moves.is_abandoned(row) or _is_saved_on_source(s, row) or not restarts.may_boot_on_target(s, row):
        return None
    return _log_move_and_clear_retries(
        s,
        replace(
            _with_move_ended_on(row, row.to), generation=row.generation + 1, on=row.on and not _was_shut_down_by_user(s, row)
        ),
        row.node,
        live=False,
    )


def _with_move_ended_on(row: Placed, node: NodeId) -> Placed:
    """Return the row that ends the move on `node`."""
    return replace(row, node=node, to=NodeId(0), live=True, asked=False)


def _wait_for_late_reports(s: RecoveryScope, row: Placed, now: Instant) -> bool:
    """Start the wait if it has not begun. Return whether the master has waited IN_TRANSIT_MS for reports about this VM."""
    return now >= s.planning.in_transit_since.setdefault(row.vm.name, now) + IN_TRANSIT_MS


def _log_move_and_clear_retries(s: RecoveryScope, row: Placed, was: NodeId, live: bool) -> Placed:
    s.planning.failed_to.pop(row.vm.name, None)
    s.planning.spare_attempts.pop(row.vm.name, None)
    s.out.log(NoteCode.VM_MOVED, vm=row.vm.name, node=row.node, generation=row.generation, was=was, live=live)
    return row


def _is_saved_on_source(s: RecoveryScope, row: Placed) -> bool:
    """Return whether a user has saved the VM's memory. A boot would discard it."""
    return row.node in s.group.present and row.vm.name in s.group.peers[row.node].inventory.saved


def _was_shut_down_by_user(s: RecoveryScope, row: Placed) -> bool:
    """Return whether a user shut the VM down during a live migration.

    The result is always False for a move that is not live. In such a move the daemon shuts the VM down itself, and a restarted
    daemon could wrongly attribute the shutdown to the user.
    """
    name = row.vm.name
    nodes = (row.node,) if moves.is_abandoned(row) else row.holders  # the log asks the user to destroy an abandoned instance
    return row.live and any(
        name in s.group.peers[node].inventory.ended for node in nodes if member_reports.has_seen_current_row(s, name, node)
    )


# -- starting moves


def can_migrate(report: Report) -> bool:
    """Return whether the instance runs, or its user has paused it. `inputs.why_immovable` knows further obstacles."""
    return report.state is VmState.RUNNING or (report.state is VmState.SUSPENDED and report.pause == Pause.USER.value)


def begin_move(s: RecoveryScope, row: Placed, to: NodeId, live: bool) -> Placed:
    """Return the row that moves a VM to node `to`. A VM that cannot migrate, or whose storage hangs, is started on `to`."""
    instance = member_reports.instance_report(s, row.vm.name, row.node)
    live = live and instance is not None and can_migrate(instance) and not storage.hangs_for_vm(s, row)
    s.out.log(NoteCode.VM_MOVES, vm=row.vm.name, node=row.node, to=to, live=live)
    return replace(
        moves.without_move_marks(home_marks.with_home_if_drained(s, wishes.without_wish(row))),
        to=to,
        live=live,
        asked=False,
        tried=(),
    )


def begin_next_drain_moves(s: RecoveryScope, now: Instant) -> dict[VmName, Placed]:
    """Return the rows of the next VMs to move away from a node that is being drained."""
    ledger = s.replica.ledger
    left = {name for node, each in ledger.maintenance.items() if each.drained for name in ledger.at.get(node, ())}
    s.planning.hindered_since = {name: since for name, since in s.planning.hindered_since.items() if name in left}
    for node, maintenance in sorted(ledger.maintenance.items()):
        if (
            not maintenance.drained
            or node not in s.group.present
            or s.group.peers[node].disallowed
            or _has_rejoined(s, maintenance)
        ):
            continue
        if found := _begin_moves_off_node(s, node, now):
            return found
    return {}


def _begin_moves_off_node(s: RecoveryScope, node: NodeId, now: Instant) -> dict[VmName, Placed]:
    """Return the rows of the next VMs to move away from `node`, within the limit of `PARALLEL_MOVES`."""
    ledger = s.replica.ledger
    rows = [ledger.placements[name] for name in sorted(ledger.at.get(node, ()))]
    room = free_move_slots(s, [row for row in rows if row.to and row.node == node and not _does_source_kill_instance(s, row)])
    waiting = [row for row in rows if row.relocatable and _is_back_off_over(s, row, now) and _check_ready_to_drain(s, row, now)]
    if (lost := _lost_node_to_wait_for(s, node, now)) is not None:
        why = f"the VMs of {presence.node_name(s, lost)} await a proof, and are placed first"
        for row in waiting:
            s.log_if_changed(f"vm-{row.vm.name}", NoteCode.VM_NOT_MOVED, vm=row.vm.name, why=why)
        return {}
    return _plan_drain_moves(s, waiting, room, now) if room > 0 and waiting else {}


def _lost_node_to_wait_for(s: RecoveryScope, node: NodeId, now: Instant) -> NodeId | None:
    """Return a lost node whose VMs may need the room that the drain of `node` would take, or None."""
    if _is_drain_urgent(s, node):
        return None
    return next((lost for lost, until in _pending_failovers(s).items() if now < until), None)


def _is_drain_urgent(s: RecoveryScope, node: NodeId) -> bool:
    """Return whether a drained node shuts down or has itself fenced. Its VMs would lose their memory."""
    peer = s.group.peers[node]
    return bool(
        s.replica.ledger.maintenance[node].incarnation
        or s.planning.leaving.get(node) == peer.incarnation
        or peer.health.fencing
    )


def _pending_failovers(s: RecoveryScope) -> dict[NodeId, Instant]:
    """Return the lost nodes whose VMs await a proof, each with the time until which drains wait."""
    if not s.replica.ledger.maintenance:
        return {}
    unproven = (node for node in proofs.nodes_awaiting_recovery(s) if s.replica.ledger.proof_about(node) is None)
    return {node: _drain_waits_until(s, node) for node in unproven if node in s.fencing.gone}


def _drain_waits_until(s: RecoveryScope, lost: NodeId) -> Instant:
    """Return until when a drain waits for the proof about a lost node. No proof comes about a held node. Its time is in the
    past, so that `recheck_times` wakes a drain that has begun to wait."""
    match state := node_state_of(s, lost):
        case NodeState.HELD if lost not in s.fencing.requested:
            return s.fencing.gone[lost]
        case NodeState.HELD | NodeState.PERHAPS_HELD | NodeState.LOST:
            return Instant((schedule.proof_at_without_waits(s, lost) or s.fencing.gone[lost]) + FAILOVER_FIRST_MS)
        case NodeState.MEMBER | NodeState.RESTARTING | NodeState.OFF:
            return s.fencing.gone[lost]
        case _:
            assert_never(state)


def free_move_slots(s: RecoveryScope, leaving: list[Placed]) -> int:
    """Return how many more moves may begin beside these moves from one node. A hung migration sends nothing."""
    lags = [lag.lag for row in leaving if (lag := member_reports.migration_lag_of(s, row)) is not None]
    return PARALLEL_MOVES - len(leaving) + lags.count(moves.HUNG) + min(lags.count(moves.SLOW), PASSED_MOST)


def _does_source_kill_instance(s: RecoveryScope, row: Placed) -> bool:
    """Return whether the source of this move kills the instance. That needs no bandwidth, and may last until a fence."""
    return (not row.live and bool(storage.failures_affecting_vm(s, row.vm, row.node))) or storage.hangs_for_vm(s, row)


def _check_ready_to_drain(s: RecoveryScope, row: Placed, now: Instant) -> bool:
    """Return whether a drain can move the VM now. If not, log why.

    After an outage, the storage may work again before the node has noticed it. A move would then kill a healthy guest.
    """
    returning = storage.hangs_for_vm(s, row) and outages.reached_by_others_since(s, row.vm, row.node) is not None
    waits = returning and not outages.has_outage_exceeded(s, row.vm, row.node, outages.NOTICE_MS, now)
    why = "its storage hangs, and may return soon" if waits else why_not_movable_yet(s, row)
    if why and not wishes.wants_instance_ended(s, row):
        _log_drain_obstacle(s, row, why, now)
    return not why


def _log_drain_obstacle(s: RecoveryScope, row: Placed, why: str, now: Instant) -> None:
    """Log that the VM's state holds up a drain. The first such report may be older than the request, so that log line waits."""
    if _is_drain_urgent(s, row.node) or now >= s.planning.hindered_since.setdefault(row.vm.name, now) + REPORT_LAG_MS:
        s.log_if_changed(f"vm-{row.vm.name}", NoteCode.VM_NOT_MOVED, vm=row.vm.name, why=why)


def why_not_movable_yet(s: RecoveryScope, row: Placed) -> str:
    """Return why the VM cannot be moved yet, or '' if it can. The cause is usually temporary."""
    report = member_reports.instance_report(s, row.vm.name, row.node)
    if wishes.goal_of(s, row) is Goal.STOP:
        return "it is being stopped"
    if storage.hangs_for_vm(s, row):
        return ""  # it is restarted, whatever its state
    if silent := eligibility.describe_silent_libvirt(s, row.node):
        return silent
    if not member_reports.is_inventory_complete(s, row.node) or (report is not None and report.state is None):
        return "its hypervisor has not reported its state yet"  # the VM may be running, and `begin_move` would shut it down
    if wishes.wants_instance_ended(s, row):
        return "it is being restarted"
    if row.vm.name in s.group.peers[row.node].inventory.ended or _is_saved_on_source(s, row):
        return "its user has just ended or saved it"
    if report is not None and (_is_about_to_resume(s, row, report) or _has_resume_wish(s, row, report)):
        return "it is about to be resumed"
    return "the hypervisor is busy with it" if report is not None and report.pause in PASSING else ""


def _has_resume_wish(s: RecoveryScope, row: Placed, report: Report) -> bool:
    """A move would delete the wish of a `vm start`, and leave the VM paused."""
    return report.pause == Pause.USER.value and wishes.goal_of(s, row) is Goal.RUN


def _is_about_to_resume(s: RecoveryScope, row: Placed, report: Report) -> bool:
    """Return whether the VM's node or an I/O error has suspended the instance, and the node still tries to resume it."""
    failing = any(
        each.name == row.vm.name and (each.given_up or each.elsewhere) for each in s.group.peers[row.node].inventory.troubles
    )
    stumbled = (
        report.pause == Pause.IO_ERROR.value and not report.immovable and not storage.failures_affecting_vm(s, row.vm, row.node)
    )
    suspended = report.state is VmState.SUSPENDED and (stumbled or report.pause in (Pause.OTHER.value, Pause.NODE.value))
    return suspended and report.generation in (0, row.generation) and not failing


def choose_other_node(s: RecoveryScope, row: Placed, live: bool, companions: Sequence[Placed] = ()) -> Plan:
    """Choose another node for a VM and its companions. A node to which a recent move has failed is the last resort."""
    failed = s.planning.failed_to.get(row.vm.name, set())
    planned = inputs.choose_nodes(s, [row, *companions], {row.node} | failed, live)
    if planned.placements or not failed:
        return planned
    del s.planning.failed_to[row.vm.name]
    return inputs.choose_nodes(s, [row, *companions], {row.node}, live)


def _plan_drain_moves(s: RecoveryScope, waiting: list[Placed], room: int, now: Instant) -> dict[VmName, Placed]:
    """Return the rows of the next VMs to move. VMs whose last move failed come last, one at a time."""
    rows = {row.vm.name: row for row in waiting}
    failed = s.planning.failed_to
    if fresh := [row for row in waiting if row.vm.name not in failed]:
        planned = inputs.choose_nodes(s, fresh, {row.node for row in fresh}, live=True)
        if found := _begin_planned_moves(s, planned, rows, room, now):
            return found
    for row in [row for row in waiting if row.vm.name in failed]:
        if found := _begin_planned_moves(s, choose_other_node(s, row, live=True), rows, room, now):
            return found
    return {}


def _begin_planned_moves(
    s: RecoveryScope, planned: Plan, rows: dict[VmName, Placed], room: int, now: Instant
) -> dict[VmName, Placed]:
    """Return the rows of the first `room` planned moves. Log and delay the VMs that fit nowhere."""
    for each in planned.owed:
        row = rows[each.vm.name]
        why = inputs.format_refusals(each.refusals)
        # A VM that cannot be migrated gets no back-off, so that it moves as soon as its node reports that it can.
        if inputs.why_immovable(s, row):
            _log_drain_obstacle(s, row, why, now)
            continue
        s.log_if_changed(f"vm-{each.vm.name}", NoteCode.VM_NOT_MOVED, vm=each.vm.name, why=why)
        # Neither does a VM that no node has refused: a node that takes VMs may be booting. A mirror may be catching up.
        obstacles = {refusal.obstacle for refusal in each.refusals} - {Obstacle.FAULT}
        if obstacles and Obstacle.MIRROR not in obstacles:
            s.planning.retry_at[each.vm.name] = Instant(now + AGAIN_MS)
    return {
        each.vm.name: begin_move(s, rows[each.vm.name], choices.log_chosen_node(s.out, each, "drain"), live=True)
        for each in first_placements_with_groups(planned, room)
    }


def first_placements_with_groups(planned: Plan, room: int) -> list[Placement]:
    """Return the first `room` placements, and those of the VMs that must be together with them: a group moves as one."""
    names = {name for each in planned.placements[:room] if each.reason is not None for name in each.reason.unit}
    return [each for each in planned.placements if each.vm.name in names]


def recheck_times(s: RecoveryScope) -> list[Instant]:
    """Return when the master must recheck moves that have failed or are waiting for reports or for a failover."""
    in_transit = (Instant(since + IN_TRANSIT_MS) for since in s.planning.in_transit_since.values())
    hindered = (Instant(since + REPORT_LAG_MS) for since in s.planning.hindered_since.values())
    return [*s.planning.retry_at.values(), *in_transit, *hindered, *_pending_failovers(s).values()]


def _is_back_off_over(s: RecoveryScope, row: Placed, now: Instant) -> bool:
    return now >= s.planning.retry_at.get(row.vm.name, now)


def nodes_back_from_leave(s: RecoveryScope) -> tuple[NodeId, ...]:
    """Return the nodes that entered maintenance only for a graceful leave and have since rejoined with a new daemon process."""
    return tuple(node for node, each in sorted(s.replica.ledger.maintenance.items()) if _has_rejoined(s, each))


def _has_rejoined(s: RecoveryScope, maintenance: Maintenance) -> bool:
    peer = s.group.peers.get(maintenance.node)
    return bool(maintenance.incarnation) and peer is not None and peer.incarnation != maintenance.incarnation
