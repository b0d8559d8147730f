"""Which requests about a VM are refused in which state of the VM and of its node.

Every such request passes here before anything changes. What depends on its arguments, such as room on a target, is checked
where the request is carried out.

| the VM's node           | start                   | stop                 | restart, move, set | forget            |
| is a member             | yes                     | yes                  | yes                | unless it runs    |
| restarts its daemon     | refused                 | refused              | refused            | refused           |
| is held, or lost        | waits for the daemon,   | waits for the daemon | refused            | only if it is off |
|                         | or for a failover       | or for a proof       |                    |                   |
| is proven off           | yes, on another node    | yes                  | refused            | yes               |

A request that the table lacks is refused unless the node is a member, and the VM neither moves nor is frozen.

A command that waits stays in force after its timeout, until another replaces it. A VM whose stop waits does not fail over.
"""

from typing import assert_never

from corolistener.core.fencing.node_states import NodeState, node_state_of
from corolistener.core.hold.hold_status import may_vm_be_on
from corolistener.core.ledger import member_reports, wishes
from corolistener.core.membership import presence
from corolistener.core.model.migration import moves, outside
from corolistener.core.model.rows import NO_NODE, Placed
from corolistener.core.operators import remedies
from corolistener.core.operators.pending import Refusal
from corolistener.core.operators.scope import OperatorsScope
from corolistener.core.placement import eligibility, holds
from corolistener.core.protocol import commands
from corolistener.core.protocol.requests import (
    CancelRequest,
    ForgetRequest,
    MoveRequest,
    PolicyRequest,
    RestartRequest,
    StartRequest,
    StopRequest,
    VmRequest,
)


def find_refusal(s: OperatorsScope, request: VmRequest, row: Placed) -> Refusal | None:
    """Return why the request is refused, or None. The first match decides."""
    name = row.vm.name
    if isinstance(request, CancelRequest):
        return None
    if row.frozen and not _is_allowed_while_frozen(s, request, row):
        return Refusal("frozen", remedies.describe_frozen_vm(s, row))
    if row.to and not _concerns_present_move(request, row):
        way = f"from {presence.node_name(s, row.node)} to {presence.node_name(s, row.to)}"
        if absent := [node for node in row.holders if not presence.is_present(s, node)]:
            why = f"the move waits for {presence.format_node_names(s, absent)}, where no daemon answers"
            return Refusal("moves", f"{name} is on its way {way}, but {why}: see `corolistener status`")
        why = f"{name} is on its way {way}: repeat the command when it has arrived"
        if not row.live:
            why += f"; `{commands.vm_command('relocate --force', name)}` does not wait for its guest"
        return Refusal("moves", why)
    return _refusal_by_outside_mark(s, request, row) or _refusal_by_node_state(s, request, row)


def _concerns_present_move(request: VmRequest, row: Placed) -> bool:
    """Return whether the request is a user's migration that takes the move over, or forces a move that waits for the guest."""
    if not isinstance(request, MoveRequest):
        return False
    if request.job:
        return moves.may_user_job_take_over(row, request.to)
    return request.force and not row.live and request.to in (NO_NODE, row.to)


def _refusal_by_outside_mark(s: OperatorsScope, request: VmRequest, row: Placed) -> Refusal | None:
    """Refuse what would boot a VM that may run outside the cluster (safety rule 55)."""
    name = row.vm.name
    mark = outside.mark_of(row.vm)
    if mark is None or not isinstance(request, StartRequest | RestartRequest | MoveRequest):
        return None
    if row.node in s.group.present and member_reports.instance_report(s, name, row.node) is not None:
        show = commands.vm_command("show", name)
        return Refusal("moves", f"{name} is in a migration with a host outside the cluster; see `{show}`")
    if isinstance(request, StartRequest) and request.force:
        return None
    if isinstance(request, MoveRequest) and request.job == outside.RETURN and not row.on:
        return None
    return Refusal(
        "left", f"{name} is not started: {holds.advice_for_departed_vm(row.vm, mark if row.on else outside.Mark.LEFT)}"
    )


def _is_allowed_while_frozen(s: OperatorsScope, request: VmRequest, row: Placed) -> bool:
    match request:
        case ForgetRequest() | CancelRequest():
            return True
        case StartRequest():
            return not presence.is_present(s, row.node) or wishes.wants_instance_ended(s, row)
        case StopRequest():
            return row.node in s.group.present and not _has_second_instance(s, row)  # it would stop only the original
        case PolicyRequest():
            return row.node in s.group.present
        case _:
            return False


def _has_second_instance(s: OperatorsScope, row: Placed) -> bool:
    """Return whether another member reports an instance of the VM too."""
    others = (node for node in s.group.present if node != row.node)
    return any(member_reports.instance_report(s, row.vm.name, node) is not None for node in others)


def _refusal_by_node_state(s: OperatorsScope, request: VmRequest, row: Placed) -> Refusal | None:
    where = f"{row.vm.name} is on {presence.node_name(s, row.node)}"
    state = node_state_of(s, row.node)
    match state:
        case NodeState.MEMBER:
            return _refusal_on_member(s, request, row, where)
        case NodeState.RESTARTING:
            return Refusal("busy", f"{where}, whose daemon is restarting; ask again in a moment")
        case NodeState.HELD | NodeState.PERHAPS_HELD:
            return _refusal_on_held_node(s, request, row, where)
        case NodeState.LOST if isinstance(request, ForgetRequest) and may_vm_be_on(s, row):
            confirm = f"corolistener fence --confirm {presence.command_argument(s, row.node)}"
            return Refusal("no-proof", f"{where}, which is lost, and may still run it: if that node is off, run `{confirm}`")
        case NodeState.LOST if row.on:
            outlook = "it is started elsewhere after a proof; repeat the command then, or see `corolistener status`"
            return _refusal_on_absent_node(s, request, row, f"{where}, which is not here: {outlook}")
        case NodeState.LOST | NodeState.OFF:
            way = f"repeat the command once that node is back, or {row.vm.name} runs on another"
            return _refusal_on_absent_node(s, request, row, f"{where}, which is not here: {way}")
        case _:
            assert_never(state)


def _refusal_on_member(s: OperatorsScope, request: VmRequest, row: Placed, where: str) -> Refusal | None:
    if isinstance(request, ForgetRequest) and row.on and not member_reports.is_inventory_complete(s, row.node):
        why = eligibility.describe_silent_libvirt(s, row.node) or "that node has not reported its VMs"
        return Refusal("runs", f"{where}, and may still run there: {why}")
    return None


def _refusal_on_held_node(s: OperatorsScope, request: VmRequest, row: Placed, where: str) -> Refusal | None:
    fence = f"corolistener fence {presence.command_argument(s, row.node)}"
    why = f"{where}, whose VMs may run on without a daemon: repair that daemon, or give the node up with `{fence}`"
    if may_vm_be_on(s, row) and isinstance(request, ForgetRequest):
        return Refusal("no-proof", why)
    return _refusal_on_absent_node(s, request, row, why)


def _refusal_on_absent_node(s: OperatorsScope, request: VmRequest, row: Placed, why: str) -> Refusal | None:
    """Refuse what needs the node's daemon now. A start or a stop waits in the ledger."""
    match request:
        case StartRequest() | StopRequest() | ForgetRequest() | CancelRequest():
            return None
        case MoveRequest() | RestartRequest():
            return Refusal("node-lost", why) if may_vm_be_on(s, row) else None
        case _:
            return Refusal("node-lost", why)
