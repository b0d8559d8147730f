"""Live moves that nothing forces: failback, the return after a maintenance, the mending of rules, and balancing.

core/placement/balance plans them, for an operator or automatically. The plan goes into the ledger as the agenda. The master
begins one move at a time, and only if the gate is open (core/recovery/hold_off) and the move is still possible (safety rule
37).

An automatic move that has failed is tried again after 2 and after 4 hold-offs, and then left to the operator.
"""

from collections.abc import Callable, Iterable, Sequence
from dataclasses import replace

from corolistener.core.ledger import member_reports
from corolistener.core.model import preferences
from corolistener.core.model.preference_limits import FAILURES_MOST
from corolistener.core.model.reports import VmState
from corolistener.core.model.rows import EMPTY, Placed, Rows
from corolistener.core.placement import balance, choices, inputs, storage
from corolistener.core.placement.balance import Goals, Rebalancing
from corolistener.core.placement.board import GroupMove, Resident
from corolistener.core.placement.planner import Placement
from corolistener.core.protocol.log_codes import NoteCode
from corolistener.core.protocol.requests import PolicyRequest
from corolistener.core.recovery import hold_off, home_marks, migration
from corolistener.core.recovery.agenda import Agenda, agenda_of
from corolistener.core.recovery.scope import RecoveryScope
from corolistener.ids import Instant, VmName

Keeps = Callable[[Rows], bool]
"""Returns whether a change of the ledger keeps `[vms] tolerate`."""
LOOK_MS = 5000
"""The time between two searches that find nothing, and from a change of a policy to the next search."""
REST = 10
"""For how many hold-offs a VM rests after a move, or after `[vms] tolerate` has refused one."""
WORK_PER_MS = 40
"""The work of a search for each millisecond of the heartbeat interval, so that a plan cannot end the lease."""
OVERCOMMITS = "it would give up the room of [vms] tolerate"


def advance_agenda(s: RecoveryScope, keeps: Keeps, now: Instant) -> Rows:
    """Return the next change of the ledger for voluntary moves. The master calls this when it has nothing else to change."""
    ledger = s.replica.ledger
    pacing = s.planning.pacing
    agenda = agenda_of(ledger)
    if agenda.begun:
        return EMPTY if any(name in ledger.moving for name, _ in agenda.moves[0].vms) else _retire_first_move(s, agenda, now)
    if pacing.released:
        names, pacing.released = pacing.released, set()
        if rows := reset_failures_and_holds(s, names):
            return Rows(placed=rows)
    if not _are_voluntary_moves_in_use(s) or now < max(hold_off.hold_off_ends_at(s), pacing.look_at):
        return EMPTY
    pacing.back_off, pacing.rests = (
        {vm: at for vm, at in each.items() if now < at} for each in (pacing.back_off, pacing.rests)
    )
    found = _plan_or_begin_move(s, agenda, keeps, now)
    if not found:
        pacing.look_at = Instant(now + LOOK_MS)
    return found


def _are_voluntary_moves_in_use(s: RecoveryScope) -> bool:
    ledger = s.replica.ledger
    return bool(ledger.returning or agenda_of(ledger).moves) or s.config.vms.voluntary.balance != "off"


def recheck_times(s: RecoveryScope) -> list[Instant]:
    """Return when the master must look for voluntary moves again."""
    pacing = s.planning.pacing
    return (
        [hold_off.hold_off_ends_at(s), pacing.look_at, *pacing.back_off.values(), *pacing.rests.values()]
        if _are_voluntary_moves_in_use(s)
        else []
    )


def _plan_or_begin_move(s: RecoveryScope, agenda: Agenda, keeps: Keeps, now: Instant) -> Rows:
    if outdated := home_marks.rows_clearing_stale_homes(s):
        return Rows(placed=outdated)
    if not (agenda.moves or _may_find_moves(s)) or hold_off.why_not_calm(s):
        return EMPTY
    if agenda.moves:
        return _begin_first_move(s, agenda, keeps, now)
    how = s.config.vms.voluntary.balance
    residents = (_with_pacing_limits(s, row, each) for row, each in _resident_vms(s))
    chain = next(
        balance.plan_move_chains(inputs.nodes_taking_vms(s), residents, _balance_goals(s, how != "off", how == "memory")), ()
    )
    if chain and not keeps(rows_after_moves(s, chain)):
        for name, _ in chain[-1].vms:
            s.planning.pacing.back_off[name] = Instant(now + REST * s.config.vms.voluntary.hold_off_ms)
            s.log_if_changed(f"vm-{name}", NoteCode.VM_NOT_MOVED, vm=name, to=chain[-1].to, why=OVERCOMMITS)
        return EMPTY
    return Rows(extras=(Agenda(chain).to_row(),)) if chain else EMPTY


def _may_find_moves(s: RecoveryScope) -> bool:
    """Return False if an automatic plan would certainly be empty. This is much cheaper than the plan."""
    for name in s.replica.ledger.returning:
        row = s.replica.ledger.placements[name]
        scores = preferences.preferences_of(row.vm).scores
        if row.vm.together or row.later.marks.home or scores.get(row.node, 0) < max(scores.values(), default=0):
            return True
    return s.config.vms.voluntary.balance != "off"


# -- plans


def plan_for_operator(s: RecoveryScope, most: int) -> Rebalancing:
    """Return the moves of `corolistener balance`. An operator's request overrides all waiting times, and earlier failures."""
    return balance.plan_moves(
        inputs.nodes_taking_vms(s), (each for _, each in _resident_vms(s)), _balance_goals(s, True, True), most
    )


def _balance_goals(s: RecoveryScope, rules: bool, memory: bool) -> Goals:
    work = min(balance.WORK, WORK_PER_MS * s.config.timing.heartbeat_ms)
    return Goals(rules, s.config.vms.voluntary.threshold_percent if memory else None, work)


def _resident_vms(s: RecoveryScope) -> Iterable[tuple[Placed, Resident]]:
    """Yield the VMs that should run on members. A moving VM counts as arrived."""
    present = set(s.group.present)
    for row in s.replica.ledger.placements.values():
        if row.on and (node := row.to or row.node) in present:
            home, held, _ = row.later.marks
            fixed = bool(why_not_migratable(s, row))
            yield (
                row,
                Resident(
                    row.vm if fixed else inputs.vm_with_migration_needs(s, row), node, fixed, False, row.tried, home, held
                ),
            )


def _with_pacing_limits(s: RecoveryScope, row: Placed, resident: Resident) -> Resident:
    """Return the VM as an automatic plan sees it."""
    name = row.vm.name
    pacing = s.planning.pacing
    waits = name in pacing.back_off or row.later.marks.failures >= FAILURES_MOST
    return resident._replace(fixed=resident.fixed or waits, rests=resident.held or name in pacing.rests)


def why_not_migratable(s: RecoveryScope, row: Placed, ordered: bool = False) -> str:
    """Return why a VM cannot be migrated live now, or ''. `migration.begin_move` would restart such a VM.

    A paused VM moves only if that is `ordered`, because it can migrate only once before its next resume.
    """
    if row.frozen or row.to:
        return f"it {row.frozen or 'is moving'}"
    report = member_reports.instance_report(s, row.vm.name, row.node)
    if report is None:
        return "it does not run"
    why = (
        "its storage hangs"
        if storage.hangs_for_vm(s, row)
        else migration.why_not_movable_yet(s, row) or inputs.why_immovable(s, row)
    )
    able = migration.can_migrate(report) if ordered else report.state is VmState.RUNNING
    return why or ("" if able else "it is suspended")


def rows_after_moves(s: RecoveryScope, moves: Sequence[GroupMove]) -> Rows:
    """Return the change of the ledger that these moves amount to."""
    rows = s.replica.ledger.placements
    return Rows(placed=tuple(replace(rows[name], to=each.to) for each in moves for name, _ in each.vms))


# -- the agenda


def _begin_first_move(s: RecoveryScope, agenda: Agenda, keeps: Keeps, now: Instant) -> Rows:
    """Return the change that begins the first move of the agenda, or drops it if it is no longer possible."""
    first = agenda.moves[0]
    if why := _why_move_is_impossible(s, first) or (
        "" if agenda.overcommit or keeps(rows_after_moves(s, [first])) else OVERCOMMITS
    ):
        for name, source in first.vms:
            s.out.log(NoteCode.VM_NOT_MOVED, vm=name, node=source, to=first.to, why=why)
        return _retire_first_move(s, agenda, now)
    rows = [s.replica.ledger.placements[name] for name, _ in first.vms]
    moving = []
    for row in rows:
        to = choices.log_chosen_node(s.out, Placement(row.vm, first.to), first.cause)
        moved = replace(migration.begin_move(s, row, to, live=True), tried=row.tried)
        moving.append(home_marks.with_marks(moved, row.later.marks))
    return Rows(placed=tuple(moving), extras=(agenda._replace(begun=True).to_row(),))


def _why_move_is_impossible(s: RecoveryScope, move: GroupMove) -> str:
    """Return why a planned move is not possible now, or ''."""
    rows = s.replica.ledger.placements
    for name, source in move.vms:
        if name not in rows or not rows[name].on or rows[name].node != source:
            return f"{name} has been moved or stopped since the plan was made"
        if why := why_not_migratable(s, rows[name]):
            return f"{name} cannot be migrated: {why}"
    return inputs.why_vms_do_not_fit(s, [inputs.vm_with_migration_needs(s, rows[name]) for name, _ in move.vms], move.to)


def _retire_first_move(s: RecoveryScope, agenda: Agenda, now: Instant) -> Rows:
    """Return the change that takes the first move off the agenda, and counts its failure if it was automatic."""
    first = agenda.moves[0]
    pacing = s.planning.pacing
    hold_off_ms = s.config.vms.voluntary.hold_off_ms
    changed = []
    for name, source in first.vms:
        if (row := s.replica.ledger.placements.get(name)) is None:
            continue
        marks = row.later.marks
        if row.node == first.to:
            pacing.rests[name] = Instant(now + REST * hold_off_ms)
            marks = marks._replace(failures=0)
        elif row.node == source:
            marks = marks._replace(failures=min(marks.failures + (not agenda.by), FAILURES_MOST))
            pacing.back_off[name] = Instant(now + (hold_off_ms << marks.failures))
        if (new := home_marks.with_marks(row, marks)) is not row:
            changed.append(new)
    return Rows(placed=tuple(changed), extras=(agenda._replace(moves=agenda.moves[1:], begun=False).to_row(),))


# -- operators


def on_policy_request(s: RecoveryScope, request: PolicyRequest, now: Instant) -> None:
    """Wait for the rest of a `vm set` with several VMs. New preferences are a newer wish than an operator's earlier move."""
    pacing = s.planning.pacing
    pacing.look_at = Instant(now + LOOK_MS)
    if s.role.acting and (request.policy.prefer is not None or request.policy.failback is not None):
        pacing.released.add(request.name)


def row_after_cancel(s: RecoveryScope, row: Placed) -> Placed:
    """Return the row of a VM whose migration an operator cancels. If the move was automatic, it is not tried again."""
    agenda = agenda_of(s.replica.ledger)
    automatic = agenda.begun and not agenda.by and row.vm.name in dict(agenda.moves[0].vms)
    return home_marks.with_marks(row, row.later.marks._replace(failures=FAILURES_MOST)) if automatic else row


def reset_failures_and_holds(s: RecoveryScope, names: Iterable[VmName], keep_held: bool = False) -> tuple[Placed, ...]:
    """Forget the failed moves of these VMs, and that an operator has placed them. Return the rows that change."""
    found = []
    for name in sorted(names):
        s.planning.pacing.back_off.pop(name, None)
        if (row := s.replica.ledger.placements.get(name)) is not None:
            marks = row.later.marks
            if (new := home_marks.with_marks(row, marks._replace(held=marks.held and keep_held, failures=0))) is not row:
                found.append(new)
    return tuple(found)


def accept_operator_agenda(s: RecoveryScope, agenda: Agenda) -> Rows:
    """Return the change that records an operator's agenda. It begins without a hold-off."""
    s.planning.pacing.waived = True
    s.planning.pacing.look_at = Instant(0)
    return Rows(
        placed=reset_failures_and_holds(s, {name for each in agenda.moves for name, _ in each.vms}, keep_held=True),
        extras=(agenda.to_row(),),
    )
