"""The master's decisions about VMs: recording proofs, relocation, adoption, freezing, shutdown and panic.

A new master needs no handover. It finds the pending relocations in the ledger: they are the placements on lost nodes. So no
relocation is lost when a master dies.

In each pass, the master places only one group of VMs: those of lost nodes, those that failed too often, or those of a drained
node. The next group waits until the ledger has these placements. Otherwise two plans could use the same free memory.
"""

from collections.abc import Callable
from dataclasses import replace

from corolistener.core.fencing import schedule
from corolistener.core.ledger import copies, replication
from corolistener.core.membership import presence
from corolistener.core.membership.facts import ViewFormed
from corolistener.core.model import arming
from corolistener.core.model.rows import EMPTY, Panic, Placed, Proven, Rows
from corolistener.core.placement import choices, inputs
from corolistener.core.protocol.actions import Multicast
from corolistener.core.protocol.log_codes import NoteCode
from corolistener.core.protocol.messages import Alarm
from corolistener.core.recovery import (
    adoption,
    disarming,
    drift,
    fulfilment,
    hold_off,
    home_marks,
    migration,
    retirement,
    start_failures,
    storage_failover,
    voluntary,
)
from corolistener.core.recovery.scope import RecoveryScope
from corolistener.ids import Instant, NodeId, VmName


def propose_next_change(s: RecoveryScope, now: Instant, asked: Callable[[], Rows], keeps: voluntary.Keeps) -> None:
    """Propose the next change of the ledger, if this node is master. `asked` returns the next operator-requested change."""
    halted = s.replica.ledger.panic is not None
    hold_off.restart_hold_off_on_change(s, halted, now)
    if not replication.may_propose(s):
        return
    rows = (
        _pending_panic_change(s)
        or adoption.missed_mark_changes(s, halted)
        or (EMPTY if halted else drift.next_tie_changes(s, now))
    )
    rows = rows or asked() or (EMPTY if halted else _plan_vm_changes(s, now) or voluntary.advance_agenda(s, keeps, now))
    rows = rows or retirement.next_change(s, now) or copies.record_safe_offers(s)
    if rows:
        replication.propose_change(s, rows)


def _plan_vm_changes(s: RecoveryScope, now: Instant) -> Rows:
    """Return all changes that the ledger needs now."""
    proven = schedule.collect_new_proofs(s, now)
    placed, forgotten = adoption.reconcile_reports(s)
    lost = _proven_lost_nodes(s, proven)
    fulfilled = fulfilment.rows_of_fulfilled_wishes(s, lost)
    placed = {name: row for name, row in fulfilled.items() if name not in forgotten} | placed
    # Make only one kind of change at a time, because each plan assumes that no other change consumes capacity.
    adopts = bool(placed or forgotten)
    going = {} if adopts else _move_most_urgent_vms(s, lost, now)
    placed = going | migration.conclude_moves(s, lost, now) | placed
    if not adopts and not going:
        s.planning.retry_at = {name: at for name, at in s.planning.retry_at.items() if now < at}
    rows = tuple(placed[name] for name in sorted(placed))
    return Rows(placed=rows, proven=proven, forgotten=tuple(sorted(forgotten)), recalled=migration.nodes_back_from_leave(s))


def _move_most_urgent_vms(s: RecoveryScope, lost: set[NodeId], now: Instant) -> dict[VmName, Placed]:
    """Return the rows of the most urgent VMs that must leave their nodes."""
    return (
        _relocate_lost_vms(s, lost)
        or storage_failover.begin_next_moves(s, now)
        or start_failures.relocate_failing_vm(s, now)
        or migration.begin_next_drain_moves(s, now)
    )


def _proven_lost_nodes(s: RecoveryScope, proven: tuple[Proven, ...]) -> set[NodeId]:
    """Return the lost nodes that run nothing, according to a proof in the ledger or a new proof in `proven`."""
    old = {node for node in s.replica.ledger.proofs if s.replica.ledger.proof_about(node) is not None}
    return {node for node in old | {each.node for each in proven} if not presence.is_present(s, node)}


# -- placements


def _relocate_lost_vms(s: RecoveryScope, lost: set[NodeId]) -> dict[VmName, Placed]:
    """Return rows with new nodes for the VMs of lost nodes that are proven to run nothing."""
    rows = s.replica.ledger.placements
    names = {name for node in lost for name in s.replica.ledger.at.get(node, ())}
    owed_vms = {name: rows[name] for name in names if rows[name].relocatable}
    if not owed_vms or s.config.serving.relocates:  # see core/mastership/delegation
        return {}
    planned = inputs.choose_nodes(s, owed_vms.values())
    for each in planned.owed:
        s.log_if_changed(f"vm-{each.vm.name}", NoteCode.VM_NO_ROOM, vm=each.vm.name, why=inputs.format_refusals(each.refusals))
    found = {}
    for placement in planned.placements:
        row = owed_vms[placement.vm.name]
        anew = replace(home_marks.with_home_if_drained(s, row), node=placement.node, generation=row.generation + 1)
        found[placement.vm.name] = replace(anew, to=NodeId(0), live=True, tried=())
        for topic in ("vm", "stranded", "failing"):
            s.out.told.pop(f"{topic}-{placement.vm.name}", None)
        choices.log_chosen_node(s.out, placement, "node-lost")
        s.out.log(NoteCode.VM_PLACED, vm=placement.vm.name, node=placement.node, was=row.node, generation=row.generation + 1)
    return found


# -- panic


def _pending_panic_change(s: RecoveryScope) -> Rows:
    """Return the ledger change that starts or ends a panic, if an operator requested it and it is not applied yet."""
    alarm = s.planning.alarm
    if alarm is None or not would_change_panic(alarm, s.replica.ledger.panic):
        return EMPTY
    if alarm.calm:
        return Rows(calm=True, known=disarming.rows_for_missing_nodes(s) if alarm.by else ())
    if alarm.by:
        return Rows(panic=arming.build_disarm_row(alarm.reason, alarm.by, alarm.at, s.replica.version))
    return Rows(panic=Panic(alarm.reason, "", alarm.at))


def would_change_panic(alarm: Alarm, panic: Panic | None) -> bool:
    """Return whether the request changes the ledger. `disarm` replaces a panic, and only `arm` ends it."""
    if alarm.by:
        return alarm.calm == (arming.disarm_order_of(panic) is not None)
    return arming.is_ordinary_panic(panic) if alarm.calm else panic is None


def on_alarm_delivered(s: RecoveryScope, message: Alarm) -> None:
    """Store a request to begin or end a panic until the ledger records it.

    Every node stores the request, because the master may die before it changes the ledger.
    """
    s.planning.alarm = message if would_change_panic(message, s.replica.ledger.panic) else None


def on_view_formed(s: RecoveryScope, fact: ViewFormed, now: Instant) -> None:
    """Drop a pending panic request if the cluster continued without this node. Otherwise resend the request for new members."""
    if s.planning.alarm is not None and s.me in fact.formed.left_behind:
        s.planning.alarm = None
    elif s.planning.alarm is not None:
        s.out.emit(Multicast(s.planning.alarm))


def log_and_clear_alarm(s: RecoveryScope, rows: Rows, before: Panic | None) -> None:
    """If this ledger change begins or ends a panic, log that and clear the pending request."""
    if rows.panic is not None and (order := arming.disarm_order_of(rows.panic)) is not None:
        s.out.log(NoteCode.DISARMED, by=order.by, reason=rows.panic.reason, at=rows.panic.at)
    elif rows.calm and arming.disarm_order_of(before) is not None:
        s.out.log(NoteCode.ARMED, by=s.planning.alarm.by if s.planning.alarm is not None else "")
    elif rows.panic is not None:
        s.out.log(NoteCode.PANIC, reason=rows.panic.reason, at=rows.panic.at)
    elif rows.calm:
        s.out.log(NoteCode.RECOVERED)
    else:
        return
    s.planning.alarm = None
