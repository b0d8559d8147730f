"""The master's decisions about VMs: recording proofs, relocation, adoption, freezing, shutdown and panic.

A new master needs no handover. It finds the pending relocations in the ledger: they are the placements on lost nodes. So no
relocation is lost when a master dies.

In each pass, the master places only one group of VMs: those of lost nodes, those that failed too often, or those of a drained
node. The next group waits until the ledger has these placements. Otherwise two plans could use the same free memory.
"""

from collections.abc import Callable
from dataclasses import replace
from typing import NamedTuple

from corolistener.core.fencing import schedule
from corolistener.core.ledger import copies, replication
from corolistener.core.membership import presence
from corolistener.core.membership.facts import ViewFormed
from corolistener.core.model import arming
from corolistener.core.model.rows import EMPTY, Panic, Placed, Proven, Rows, Version
from corolistener.core.model.view import Epoch
from corolistener.core.model.vm import Capacity
from corolistener.core.placement import choices, inputs, networks
from corolistener.core.protocol.actions import Multicast
from corolistener.core.protocol.log_codes import NoteCode
from corolistener.core.protocol.messages import Alarm
from corolistener.core.recovery import (
    adoption,
    calm,
    disarming,
    drift,
    failing,
    fulfilment,
    homes,
    migration,
    retirement,
    stranded,
    voluntary,
)
from corolistener.core.recovery.scope import RecoveryScope
from corolistener.core.vms import outages
from corolistener.ids import Instant, NodeId, VmName


def propose_next_change(s: RecoveryScope, now: Instant, asked: Callable[[], Rows], keeps: voluntary.Keeps) -> None:
    """Propose the next change of the ledger, if this node is master. `asked` returns the next operator-requested change."""
    halted = s.replica.ledger.panic is not None
    calm.restart_hold_off_on_change(s, halted, now)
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


class PlanningInputs(NamedTuple):
    """Memo key: while it is unchanged, the master plans no relocation and no move."""

    ledger_version: Version
    epoch: Epoch
    news: int
    mirrors_turn: int
    new_proofs: tuple[Proven, ...]
    expired_timers: list[Instant]
    without_disk: tuple[NodeId, ...]


def _plan_vm_changes(s: RecoveryScope, now: Instant) -> Rows:
    """Return all changes that the ledger needs now."""
    proven = schedule.collect_new_proofs(s, now)
    placed, forgotten = adoption.reconcile_reports(s)
    key = PlanningInputs(
        ledger_version=s.replica.version,
        epoch=s.group.epoch,
        news=s.group.news,
        mirrors_turn=s.mirrors.turn,
        new_proofs=proven,
        expired_timers=[at for at in (*migration.recheck_times(s), *outages.expiry_times(s)) if now >= at],
        without_disk=tuple(s.disk.apart),
    )
    if s.planning.considered.update_if_changed(key):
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
        or stranded.begin_next_moves(s, now)
        or failing.relocate_failing_vm(s, now)
        or migration.begin_next_drain_moves(s, now)
    )


def _proven_lost_nodes(s: RecoveryScope, proven: tuple[Proven, ...]) -> set[NodeId]:
    """Return the lost nodes that run nothing, according to a proof in the ledger or a new proof in `proven`."""
    old = {node for node in s.replica.ledger.proofs if s.replica.ledger.proof_about(node) is not None}
    return {node for node in old | {each.node for each in proven} if not presence.is_present(s, node)}


# -- placements


class RelocationInputs(NamedTuple):
    """Memo key: while it is unchanged, a plan that found no room for any lost VM is not repeated."""

    ledger_version: Version
    epoch: Epoch
    lost: set[NodeId]
    leaving: set[NodeId]
    takers: list[Capacity]
    last_resorts: dict[NodeId, set[str]]


def _relocate_lost_vms(s: RecoveryScope, lost: set[NodeId]) -> dict[VmName, Placed]:
    """Return rows with new nodes for the VMs of lost nodes that are proven to run nothing."""
    rows = s.replica.ledger.placements
    names = {name for node in lost for name in s.replica.ledger.at.get(node, ())}
    owed_vms = {name: rows[name] for name in names if rows[name].relocatable}
    if not owed_vms or s.config.serving.relocates:  # see core/mastership/delegation
        return {}
    key = RelocationInputs(
        ledger_version=s.replica.version,
        epoch=s.group.epoch,
        lost=lost,
        leaving={node for node in s.replica.ledger.nodes_with_vms() if inputs.is_node_being_vacated(s, node)},
        takers=inputs.nodes_taking_vms(s, quick=True),
        last_resorts=networks.needs_lacking_only_a_card(s),
    )
    if not s.planning.roomless.update_if_changed(key):
        return {}
    planned = inputs.choose_nodes(s, owed_vms.values())
    if planned.placements:
        s.planning.roomless.clear()
    for each in planned.owed:
        s.log_if_changed(f"vm-{each.vm.name}", NoteCode.VM_NO_ROOM, vm=each.vm.name, why=inputs.format_refusals(each.refusals))
    found = {}
    for placement in planned.placements:
        row = owed_vms[placement.vm.name]
        anew = replace(homes.with_home_if_drained(s, row), node=placement.node, generation=row.generation + 1)
        found[placement.vm.name] = replace(anew, to=NodeId(0), live=True, tried=())
        s.out.told.pop(f"vm-{placement.vm.name}", None)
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
