"""The results of `balance`, `maintenance_result` and `drain` (core/operators/results)."""

from typing import assert_never

from corolistener.core.fencing.node_states import NodeState, node_state_of
from corolistener.core.ledger import wishes
from corolistener.core.membership import presence
from corolistener.core.mirrors import dependencies
from corolistener.core.model.rows import Placed
from corolistener.core.operators.pending import Followed
from corolistener.core.operators.request_progress import (
    NAMED_MOST,
    UNSTORED,
    Done,
    Result,
    is_change_settled,
    track_moves_and_failures,
    why_change_is_missing,
    why_move_hangs,
)
from corolistener.core.operators.scope import OperatorsScope
from corolistener.core.placement import inputs
from corolistener.core.protocol.requests import (
    BalanceRequest,
    MaintenanceRequest,
)
from corolistener.core.recovery import migration
from corolistener.core.recovery.agenda import agenda_of
from corolistener.core.recovery.planning import DRAIN_ATTEMPTS, REPORT_LAG_MS
from corolistener.ids import Instant, NodeId, VmName

# -- balance


def balance_result(s: OperatorsScope, each: Followed, request: BalanceRequest) -> Result:
    """A balance has ended when its agenda is gone. It is done if each VM is where the agenda wanted it."""
    agenda = agenda_of(s.replica.ledger)
    rows = s.replica.ledger.placements
    if not is_change_settled(s, each):
        return None
    if agenda.by:
        each.targets = each.targets or {name: move.to for move in agenda.moves for name, _ in move.vms}
        return None
    if not request.most:
        return Done(each.where)
    missed = sorted(name for name, to in each.targets.items() if name in rows and rows[name].node != to)
    if missed:
        names = ", ".join(missed[:NAMED_MOST]) + (", ..." if len(missed) > NAMED_MOST else "")
        return f"{len(missed)} of {len(each.targets)} VMs did not move ({names}); the master's log says why, as vm-not-moved"
    return Done(each.where) if each.targets else UNSTORED


# -- a node


def maintenance_result(s: OperatorsScope, each: Followed, request: MaintenanceRequest) -> Result:
    """A maintenance is done when the ledger has it, and a drain when the VMs have left too."""
    node = request.node
    name = presence.node_name(s, request.node)
    found = s.replica.ledger.maintenance.get(node)
    if not is_change_settled(s, each):
        return None
    if (found is not None) != request.on or (request.drain and found is not None and not found.drained):
        return why_change_is_missing(s, each, f"the maintenance of {name} was changed by another request")
    if not request.drain:
        return Done(node)
    cancel = f"`corolistener maintenance {presence.command_argument(s, node)} off`"
    match state := node_state_of(s, node):
        case NodeState.MEMBER | NodeState.RESTARTING:
            return _track_drain_result(s, each, node)
        case NodeState.HELD | NodeState.PERHAPS_HELD:
            why = f"{name} has no working daemon, and VMs may still run there: repair the daemon, do not reboot"
            return f"{why}; the drain then continues, unless {cancel} ends it"
        case NodeState.LOST | NodeState.OFF:
            return f"{name} is no longer a member; it stays in maintenance until {cancel}"
        case _:
            assert_never(state)


def wait_for_new_obstacles(s: OperatorsScope, each: Followed, now: Instant) -> None:
    """Let a drain wait for the next reports when it meets a new obstacle. A snapshot's job outlasts the pause of its VM."""
    if not isinstance(each.request, MaintenanceRequest) or not each.request.drain:
        return
    rows = [row for row in s.replica.ledger.placements_on(each.request.node) if row.on and not row.to]
    obstacles = {why for row in rows if (why := inputs.why_immovable(s, row)) and not migration.why_not_movable_yet(s, row)}
    if obstacles - each.obstacles and now + REPORT_LAG_MS <= each.until:
        each.stale_until = Instant(now + REPORT_LAG_MS)
    each.obstacles = obstacles


def _track_drain_result(s: OperatorsScope, each: Followed, node: NodeId) -> Result:
    """A drain is done when no VM should run on the node, and no resync needs it.

    It has failed when none of the remaining VMs can be moved, or when a VM elsewhere works on the node's disk.
    """
    ledger = s.replica.ledger
    for name in sorted({*ledger.moving, *each.moving} & ledger.placements.keys()):
        track_moves_and_failures(s, each, ledger.placements[name], node)
    left = [row for name in sorted(ledger.at.get(node, ())) if (row := ledger.placements[name]).on]
    if dependencies.resyncs_awaited_by_drain(s, node):
        return None
    if not left:
        danger = dependencies.why_host_must_stay_on(s, node)
        return f"no VM runs on {presence.node_name(s, node)}, but {danger}" if danger else Done(node)
    if any(row.to and not row.frozen and not why_move_hangs(s, row) for row in left):
        return None
    stay = _unmovable_vms(s, each, left, node)
    if len(stay) < len(left):
        return None
    reasons = "; ".join(f"{name}: {why}" for name, why in sorted(stay.items())[:NAMED_MOST])
    count = "1 VM is" if len(left) == 1 else f"{len(left)} VMs are"
    return f"{count} left on {presence.node_name(s, node)}; {reasons}; the cluster will retry"


def _unmovable_vms(s: OperatorsScope, each: Followed, left: list[Placed], node: NodeId) -> dict[VmName, str]:
    """Return those of the VMs `left` that this drain cannot move, with the reasons."""
    stay = {row.vm.name: f"in conflict: it {row.frozen}" for row in left if row.frozen}
    for row in left:
        failures = each.failures.get(row.vm.name, [])
        spent = len(failures) >= DRAIN_ATTEMPTS or (bool(failures) and row.vm.name in each.final)
        if why := why_move_hangs(s, row) or (failures[-1] if spent else ""):
            stay[row.vm.name] = f"it could not be moved: {why}"
    rest = [row for row in left if row.vm.name not in stay and not _obstacle_may_end(s, each, row)]
    return stay | {
        owed.vm.name: inputs.format_refusals(owed.refusals) for owed in inputs.choose_nodes(s, rest, {node}, live=True).owed
    }


def _obstacle_may_end(s: OperatorsScope, each: Followed, row: Placed) -> bool:
    """Return whether the drain waits for a VM that cannot be migrated.

    A shutdown, or a job that has paused its VM, ends soon. Any other obstacle may have ended since its report.
    """
    if wishes.wants_instance_ended(s, row):
        return True
    if not inputs.why_immovable(s, row):
        return False
    return each.stale_until is not None or bool(migration.why_not_movable_yet(s, row))
