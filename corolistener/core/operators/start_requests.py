"""How the master decides `vm start`."""

from dataclasses import replace

from corolistener.core.fencing.holds import has_undefined_disks
from corolistener.core.fencing.node_states import NodeState, node_state_of
from corolistener.core.ledger import member_reports, wishes
from corolistener.core.membership import presence
from corolistener.core.mirrors import dependencies
from corolistener.core.model import needs
from corolistener.core.model.migration import outside
from corolistener.core.model.reports import Pause, Report, VmState
from corolistener.core.model.rows import Placed
from corolistener.core.model.wish import Goal
from corolistener.core.operators import remedies
from corolistener.core.operators.overcommit import Admission
from corolistener.core.operators.pending import Refusal
from corolistener.core.operators.scope import OperatorsScope
from corolistener.core.placement import choices, holds, inputs
from corolistener.core.placement.planner import Placement
from corolistener.core.protocol import commands, unmanaged
from corolistener.core.protocol.log_codes import NoteCode
from corolistener.core.protocol.requests import (
    StartRequest,
)
from corolistener.core.recovery import adoption, home_marks
from corolistener.ids import NodeId, VmName


def decide_start(s: OperatorsScope, before: Placed, request: StartRequest, admission: Admission) -> Placed:
    """Return the row that starts the VM. Raises Refusal."""
    row = _row_after_start(s, _require_data_or_force(s, before, request), request.node)
    admission.check_start(before, row)
    admission.warning = (
        _ineffective_force_warning(s, before, request) or _blank_state_warning(s, before, request) or admission.warning
    )
    if request.force and (mirror := dependencies.find_unserved_mirror(s, row.vm)):
        admission.add_warning(
            f"--force accepts no stale copy of the mirror {mirror.name}; `corolistener status` shows what helps"
        )
    if adoption.is_name_contested(s, row):
        admission.add_warning(f"{row.vm.name} is not restarted after a failure while another VM has its name")
    _log_new_placement(s, before, row)
    if row.node != before.node:
        return home_marks.with_operator_hold(s, wishes.without_wish(row))
    return wishes.with_wish(s, row, Goal.RUN) if _needs_wish(s, before) else wishes.without_wish(row)


def decide_return_to_cluster(s: OperatorsScope, before: Placed, to: NodeId, admission: Admission) -> Placed:
    """Return the row that lets a VM migrate back into the cluster. It keeps its mark until it runs on `to`. Raises Refusal."""
    if not outside.has_left(before):
        raise Refusal("refused", f"{before.vm.name} has not left the cluster")
    row = _row_after_start(s, replace(before, vm=needs.for_live_migration(before.vm)), to)
    admission.check_start(before, row)
    s.out.log(NoteCode.VM_PLACED, vm=row.vm.name, node=to, was=before.node, why="it migrates back into the cluster")
    return home_marks.with_operator_hold(s, replace(row, vm=outside.with_mark(before.vm, outside.Mark.LEFT), on=False))


def _needs_wish(s: OperatorsScope, row: Placed) -> bool:
    """Return whether the VM's node may have to undo something: a stop, a pause, a sleep, or an unrecorded shutdown."""
    if node_state_of(s, row.node) is NodeState.OFF:
        return False
    report = member_reports.instance_report(s, row.vm.name, row.node)
    if report is None:
        return row.on
    plain = report.state is VmState.RUNNING and report.pause != Pause.ASLEEP.value and not report.ending
    return not plain or wishes.wish_of(s, row) is not None


def _stays_tied(s: OperatorsScope, row: Placed) -> bool:
    """Return whether the VM has changed during a hold, and may change again. `--force` cannot accept that in advance."""
    return (
        needs.has_drifted(row.vm) and not presence.is_present(s, row.node) and node_state_of(s, row.node) is not NodeState.OFF
    )


def _ineffective_force_warning(s: OperatorsScope, row: Placed, request: StartRequest) -> str:
    """Return a warning if `--force` has no effect."""
    if not request.force or not _stays_tied(s, row):
        return ""
    where = presence.node_name(s, row.node)
    return f"{row.vm.name} still waits for {where}, where it may change again: fence that node, then repeat this command"


def _blank_state_warning(s: OperatorsScope, row: Placed, request: StartRequest) -> str:
    """Return a warning if `--force` starts a VM without its state."""
    away = request.node not in (NodeId(0), row.node) or not presence.is_present(s, row.node)
    blank = holds.blank_state_warning(row.vm) if away and request.force and not request.blank_state else ""
    return blank and f"{row.vm.name} starts {blank}"


def _require_data_or_force(s: OperatorsScope, row: Placed, request: StartRequest) -> Placed:
    """Return the row from which the VM starts. Raises Refusal if the start would drop data and is not forced."""
    name = row.vm.name
    where = presence.node_name(s, row.node)
    here = presence.is_present(s, row.node)
    if here and member_reports.instance_report(s, name, row.node) is not None:
        return row
    away = request.node not in (NodeId(0), row.node)
    if here and away and adoption.is_edit_pending(s, row):
        raise Refusal("busy", f"the definition of {name} has just changed on {where}; ask again in a moment")
    if request.force:
        return _row_for_forced_start(s, row, request)
    if here and name in s.group.peers[row.node].inventory.saved:
        use = commands.virsh_command("start", name)
        discard = commands.virsh_command("managedsave-remove", name)
        mend = f"there, `{use}` continues with it, and `{discard}` discards it"
        raise Refusal("saved", f"the memory of {name} is saved on {where}: {mend}")
    if needs.ties_of(row.vm, needs.SAVED):
        code = "saved"
    elif needs.ties_of(row.vm, needs.LAST_DISKS):
        code = "disks"
    else:
        code = ""
    if code or _would_lack_data(s, row, away):
        raise Refusal(code or "no-room", f"{name} is not started: {holds.advice_for_tied_vm(row.vm, where, here)}")
    return row


def _row_for_forced_start(s: OperatorsScope, row: Placed, request: StartRequest) -> Placed:
    if _stays_tied(s, row):
        return row
    if row.node in s.group.present and has_undefined_disks(s, row):
        raise Refusal("busy", f"{presence.node_name(s, row.node)} is still recording its hold; ask again in a moment")
    return replace(row, vm=holds.without_local_needs(row.vm, request.blank_state))


def _would_lack_data(s: OperatorsScope, row: Placed, away: bool) -> bool:
    """Return whether the VM would have to boot without data that only its node has. `away`: another node is asked for."""
    if away:
        return bool(needs.ties_of(row.vm))
    return needs.has_drifted(row.vm) and not presence.is_present(s, row.node) and not _may_run_unseen(s, row)


def _row_after_start(s: OperatorsScope, row: Placed, node: NodeId) -> Placed:
    name = row.vm.name
    instance = member_reports.instance_report(s, row.vm.name, row.node)
    anew = replace(row, on=True, tried=(), generation=row.generation + 1)
    if node in (NodeId(0), row.node) and _may_run_unseen(s, row):
        return replace(row, tried=())  # the node would destroy an instance of an older generation
    if not presence.is_present(s, row.node):
        return _row_started_off_lost_node(s, anew, node)
    if node in (NodeId(0), row.node):
        return replace(row, on=True) if instance is not None else anew
    if instance is not None and instance.unmanaged:
        raise unmanaged_vm_refusal(s, name, row.node, instance)
    if wishes.goal_of(s, row) is Goal.STOP:
        raise Refusal("runs", f"{name} is still shutting down on {presence.node_name(s, row.node)}: ask again when it is off")
    if instance is not None or not member_reports.has_released_vm(s, row, node=row.node):
        raise _refusal_of_running_vm(s, row, node)
    if why := inputs.why_vm_does_not_fit(s, row.vm, node):
        raise Refusal("no-room", f"{name} does not fit on {presence.node_name(s, node)}: {why}; {remedies.ANOTHER_NODE}")
    return replace(anew, node=node)


def _refusal_of_running_vm(s: OperatorsScope, row: Placed, node: NodeId) -> Refusal:
    """Return why a VM that has an instance is not started on another node. A move is advised only if the VM fits there."""
    where = f"{row.vm.name} is on {presence.node_name(s, row.node)}"
    if why := inputs.why_vm_does_not_fit(s, needs.for_live_migration(row.vm), node):
        return Refusal("runs", f"{where}, and does not fit on {presence.node_name(s, node)}: {why}; {remedies.ANOTHER_NODE}")
    migrate = commands.vm_command(f"migrate --to {presence.command_argument(s, node)}", row.vm.name)
    return Refusal("runs", f"{where}: `{migrate}` or `relocate` moves it")


def _may_run_unseen(s: OperatorsScope, row: Placed) -> bool:
    """Return whether the VM may have an instance that its node cannot report."""
    if not row.on or row.frozen:
        return False
    if row.node in s.group.present:
        return not member_reports.is_inventory_complete(s, row.node)
    return node_state_of(s, row.node) is not NodeState.OFF


def _row_started_off_lost_node(s: OperatorsScope, anew: Placed, node: NodeId) -> Placed:
    """Return the ledger row that starts a lost node's VM on `node`, even if the VM is frozen or off. May raise Refusal."""
    name = anew.vm.name
    lost = presence.node_name(s, anew.node)
    if node in (NodeId(0), anew.node):
        if anew.frozen:
            mend = f"`{commands.vm_command('start --on NODE', name)}` starts it"
            if s.replica.ledger.proof_about(anew.node) is None:
                mend = f"{_advice_without_proof(s, anew.node)}; after a proof, {mend}"
            raise Refusal("frozen", f"{name} is in conflict: it {anew.frozen}; {mend}")
        return anew  # the master relocates the VM after a proof that the lost node runs nothing
    if s.replica.ledger.proof_about(anew.node) is None:
        why = f"{name} is on {lost}, which is lost, and nothing proves yet that it runs nothing"
        raise Refusal("no-proof", f"{why}; {_advice_without_proof(s, anew.node)}")
    for other in s.group.present:
        if s.group.peers[other].inventory.instance_of(anew.vm) is not None:
            raise Refusal("runs", f"{name} is on {presence.node_name(s, other)} as well: destroy that instance first")
    if why := inputs.why_vm_does_not_fit(s, anew.vm, node):
        raise Refusal("no-room", f"{name} does not fit on {presence.node_name(s, node)}: {why}; {remedies.ANOTHER_NODE}")
    return replace(anew, node=node, frozen="")


def _advice_without_proof(s: OperatorsScope, node: NodeId) -> str:
    """A node that may be held cannot be confirmed, and its VMs probably run."""
    if node_state_of(s, node) is not NodeState.LOST:
        return "see `corolistener status`"
    name = presence.node_name(s, node)
    confirm = f"corolistener fence --confirm {presence.command_argument(s, node)}"
    return f"bring {name} back; only if you are certain that {name} is off, run `{confirm}`"


def _log_new_placement(s: OperatorsScope, before: Placed, row: Placed) -> None:
    if row.node != before.node:
        if not presence.is_present(s, before.node):
            s.out.log(NoteCode.VM_PLACED, vm=row.vm.name, node=row.node, was=before.node, generation=row.generation)
        choices.log_chosen_node(s.out, Placement(row.vm, row.node), "ordered")


def unmanaged_vm_refusal(s: OperatorsScope, name: VmName, node: NodeId, report: Report) -> Refusal:
    """Return the refusal for a VM that runs, but is not managed."""
    where = presence.node_name(s, node)
    way = unmanaged.advice_for_unmanaged_vm(name, report.unmanaged, where)
    why = unmanaged.describe_reason(report.unmanaged)
    return Refusal("unmanaged", f"{name} runs on {where}, and is not protected, because {why}; {way}")
