"""Updates the ledger from members' reports: VMs to adopt, and VMs that their users stopped, moved, renamed or released.

The settings and a VM's metadata only decide whether the VM is adopted. Once a VM is in the ledger, every reported instance of
the VM is taken into account. VMs are identified by UUID. If two VMs have the same name, the ledger row with that name is frozen
and neither VM is touched. See safety rules 1, 9 and 12.
"""

from collections.abc import Sequence
from dataclasses import dataclass, field, replace

from corolistener.core.fencing import holds
from corolistener.core.ledger import adoption_marks, member_reports, wishes
from corolistener.core.membership import presence
from corolistener.core.membership.formation import Peer
from corolistener.core.model import needs, origin
from corolistener.core.model.config import NodeEntry, node_display_name
from corolistener.core.model.migration import outside
from corolistener.core.model.migration.belongings import are_elsewhere
from corolistener.core.model.reports import Pause, Report, VmState
from corolistener.core.model.rows import Placed, Rows
from corolistener.core.model.vm import Vm
from corolistener.core.model.wish import Goal
from corolistener.core.placement import inputs
from corolistener.core.protocol.log_codes import NoteCode
from corolistener.core.recovery import migration
from corolistener.core.recovery.scope import RecoveryScope
from corolistener.core.vms import rogues
from corolistener.ids import NodeId, VmName


@dataclass(slots=True)
class Draft:
    """A ledger change in preparation.

    - `nodes`: for each VM that is being adopted, the nodes on which it runs.
    """

    s: RecoveryScope
    placed: dict[VmName, Placed] = field(default_factory=dict)
    forgotten: set[VmName] = field(default_factory=set)
    nodes: dict[VmName, list[NodeId]] = field(default_factory=dict)
    names: dict[str, VmName] = field(default_factory=dict)

    def row_by_name(self, name: VmName) -> Placed | None:
        """Return the row with this name, including the changes of this draft, or None."""
        row = self.placed.get(name)
        return row if row is not None or name in self.forgotten else self.s.replica.ledger.placements.get(name)

    def row_of(self, vm: Vm) -> Placed | None:
        """Return the row of this VM, including the changes of this draft, or None. A renamed VM is found by its UUID."""
        row = self.row_by_name(vm.name)
        if row is not None and row.vm.matches_uuid(vm.uuid):
            return row
        name = self.names.get(vm.uuid) or self.s.replica.ledger.names.get(vm.uuid)
        return self.row_by_name(name) if name is not None else None

    def put_row(self, row: Placed) -> None:
        """Add this row, or replace the row with the same name."""
        self.placed[row.vm.name] = row
        if row.vm.uuid:
            self.names[row.vm.uuid] = row.vm.name

    def forget_row(self, row: Placed, why: str) -> None:
        """Remove this row."""
        self.forgotten.add(row.vm.name)
        self.placed.pop(row.vm.name, None)
        self.s.out.log(NoteCode.VM_FORGOTTEN, vm=row.vm.name, node=row.node, why=why)


def reconcile_reports(s: RecoveryScope) -> tuple[dict[VmName, Placed], set[VmName]]:
    """Return the new and changed rows, and the names of the rows to remove."""
    draft = Draft(s)
    for node in s.group.present:
        if not s.group.peers[node].disallowed:
            _apply_inventory(draft, node, s.group.peers[node])
    _thaw_resolved_vms(draft)
    return draft.placed, draft.forgotten


def missed_mark_changes(s: RecoveryScope, halted: bool) -> Rows:
    """Return the change with the marks of safety rule 55 that `reconcile_reports` misses. It must precede a thaw or a move's
    end.

    `reconcile_reports` does not run in a panic (`halted`), and ignores the report of a moving or frozen VM that has no
    instance.
    """
    ledger = s.replica.ledger
    names = ledger.placements.keys() if halted else ledger.moving | ledger.frozen
    rows = (_with_reported_mark(s, ledger.placements[name]) for name in sorted(names))
    return Rows(placed=tuple(filter(None, rows)))


def _with_reported_mark(s: RecoveryScope, row: Placed) -> Placed | None:
    """Return the row with the mark that its node reports, or None if nothing changes. Only an instance ends a mark."""
    if row.node not in s.group.present or s.group.peers[row.node].disallowed:
        return None
    said = s.group.peers[row.node].inventory
    mark = outside.mark_of(row.vm)
    instance = said.instance_of(row.vm)
    if instance is not None:
        mark = outside.mark_of(_row_updated_from_report(row, row.node, instance, begins=False).vm)
    for report in said.edited:
        if report.vm.name == row.vm.name and member_reports.has_seen_current_row(s, row.vm.name, row.node):
            mark = outside.mark_of(report.vm) or mark
    return None if mark is outside.mark_of(row.vm) else replace(row, vm=outside.with_mark(row.vm, mark))


def _apply_inventory(draft: Draft, node: NodeId, peer: Peer) -> None:
    said = peer.inventory
    for report in said.instances:
        _apply_instance_report(draft, node, report)
    for report in said.edited:
        _apply_edited_definition(draft, node, report)
    _apply_stops_and_undefines(draft, node, peer)
    _clear_stored_adoption_marks(draft, node)


def _apply_instance_report(draft: Draft, node: NodeId, report: Report) -> None:
    row = draft.row_of(report.vm)
    name = report.vm.name
    if name in draft.forgotten:
        return
    if row is None or row.vm.name in draft.nodes:
        if not report.unmanaged and _check_vm_should_run(draft, node, report):
            _adopt_vm(draft, node, report, row)
    elif row.vm.name != name:
        _on_vm_renamed(draft, row, node, report)
    else:
        _update_row(draft, row, node, report)


def _update_row(draft: Draft, row: Placed, node: NodeId, report: Report) -> None:
    """Apply a member's report to the row of the same VM and name."""
    if report.let_go and row.node == node and not row.to:
        draft.forget_row(row, report.unmanaged)
    elif report.brought and (node != row.node or origin.is_elsewhere(row.vm, node)):
        _on_brought_instance(draft, row, node, report)
    elif _is_stop_interrupted(row, node, report):
        draft.put_row(wishes.with_wish(draft.s, row, Goal.STOP, force=True))
    elif (
        changed := _row_updated_from_report(
            row, node, report, _check_vm_should_run(draft, node, report), draft.s.in_force.nodes
        )
    ) != row:
        _put_row_and_log_freeze(draft, row, changed)


def _is_stop_interrupted(row: Placed, node: NodeId, report: Report) -> bool:
    """Return whether the VM was stopped while its node was lost. The proof has ended the stop, and outdated the instance."""
    is_off_here = row.node == node and not (row.on or row.to or row.frozen)
    is_suspended = report.state is VmState.SUSPENDED and report.pause in (Pause.OTHER.value, Pause.NODE.value)
    return is_off_here and is_suspended and 0 < report.generation == row.generation - 1


def _on_brought_instance(draft: Draft, row: Placed, node: NodeId, report: Report) -> None:
    """Handle an instance that its row does not describe yet (safety rule 56). The freeze is no fault, so it is not logged."""
    if node == row.node:
        if (vm := _vm_as_found(row, report)) != row.vm:
            draft.put_row(replace(row, vm=vm))
    elif not row.frozen:
        draft.put_row(replace(row, frozen=f"was found on {presence.node_name(draft.s, node)}"))


def _apply_edited_definition(draft: Draft, node: NodeId, report: Report) -> None:
    """Record the definition of a VM that has no instance. A user may have changed, renamed or released the VM."""
    row = draft.row_of(report.vm)
    if row is None or (vm := _vm_as_edited(row, node, report)) is None:
        return
    if report.let_go:
        draft.forget_row(row, report.unmanaged)
    elif holds.has_undefined_disks(draft.s, row):
        return  # the edit would end a tie that the node's keeper has not seen, and would cause again
    elif vm.name != row.vm.name:
        if draft.row_by_name(vm.name) is None and not row.on:
            draft.forget_row(row, f"it is called {vm.name} now")
            draft.put_row(replace(row, vm=vm))
    elif vm != row.vm:
        draft.put_row(replace(row, vm=vm))


def _vm_as_edited(row: Placed, node: NodeId, report: Report) -> Vm | None:
    """Return the VM as `node` has defined it. Return None if the report is outdated, or must not change the row now."""
    newer = origin.is_at(row.vm, node) or report.vm.definition == row.vm.definition
    if row.node != node or row.to or row.frozen or not newer:
        return None
    return replace(report.vm, later=needs.updated_from_report(row.vm.later, report.vm.later))


def is_edit_pending(s: RecoveryScope, row: Placed) -> bool:
    """Return whether the VM's node has reported a change of the definition that the row does not contain yet."""
    reports = (each for each in s.group.peers[row.node].inventory.edited if each.vm.name == row.vm.name)
    return any(_vm_as_edited(row, row.node, each) not in (None, row.vm) for each in reports)


def _check_vm_should_run(draft: Draft, node: NodeId, report: Report) -> bool:
    """Return whether the report shows that the user wants the VM to run.

    That is true if the VM is running. It is also true if its user has started it paused, or the node suspended it for lack of a
    lease, provided that no other member has an instance.
    """
    by_node = report.brought or (report.pause == Pause.NODE.value and not report.generation)
    if report.state is not VmState.SUSPENDED or not (by_node or _is_started_paused(draft, node, report)):
        return report.state is VmState.RUNNING
    return rogues.has_no_instance_elsewhere(draft.s, report.vm, node)


def _is_started_paused(draft: Draft, node: NodeId, report: Report) -> bool:
    """Return whether a user has a paused instance of a VM that is not on. The end of the former instance is recorded first."""
    if report.pause != Pause.USER.value or report.vm.name in draft.s.group.peers[node].inventory.ended:
        return False
    row = draft.row_of(report.vm)
    return row is None or (not row.on and report.generation in (0, row.generation))


def _adopt_vm(draft: Draft, node: NodeId, report: Report, row: Placed | None) -> None:
    """Add a running VM to the ledger on its current node, and mark the VM as frozen if it runs on several nodes.

    A VM is not adopted while its node reports a name conflict, because that node would let the VM run without a lease. The node
    reports again after it has stored the removal of the other VM.
    """
    s = draft.s
    name = report.vm.name
    if row is None and (other := draft.row_by_name(name)) is not None:
        _resolve_name_conflict(draft, node, report, other)
    elif row is None and adoption_marks.may_keep_removed_row(s, node, name):
        return  # the VM began after the removal, so its node has seen no conflict
    elif (name, report.vm.uuid) not in s.group.peers[node].inventory.blocked:
        nodes = draft.nodes.setdefault(row.vm.name if row is not None else name, [])
        nodes.append(node)
        twice = f"runs on {presence.format_node_names(s, nodes)}" if len(nodes) > 1 else ""
        s.out.log(NoteCode.VM_FROZEN if twice else NoteCode.VM_PLACED, vm=name, node=nodes[0], why=twice)
        new = Placed(report.vm, node, report.generation or 1)  # its node would destroy an instance with another label
        draft.put_row(replace(row, frozen=twice) if row is not None else adoption_marks.with_adoption_mark(s, new))


def _resolve_name_conflict(draft: Draft, node: NodeId, report: Report, other: Placed) -> None:
    """Handle a new VM that has the name of the ledger row `other`. Remove that row if its VM is gone; otherwise freeze it."""
    s = draft.s
    if member_reports.is_name_reusable(s, other):
        draft.forget_row(other, f"another VM has its name, {report.vm.uuid}")
    elif other.node == node and other.vm.name in s.group.peers[node].inventory.ended:
        return  # the node will report again after the ledger has recorded the old VM's stop
    elif _is_starting(s, other) and not member_reports.has_seen_current_row(s, other.vm.name, node):
        return  # an operator may have started it in spite of this report; the freeze follows when it runs
    elif not other.frozen:
        why = f"has the name of another VM, {report.vm.uuid}, which runs on {presence.node_name(s, node)}"
        _put_row_and_log_freeze(draft, other, replace(other, frozen=why))


def _is_starting(s: RecoveryScope, row: Placed) -> bool:
    if not row.on or row.to or row.node not in s.group.present:
        return False
    return row.vm.name not in s.group.peers[row.node].inventory.running


def _on_vm_renamed(draft: Draft, row: Placed, node: NodeId, report: Report) -> None:
    """Handle a VM that is reported under a new name.

    If the report comes from the VM's own node, rename the ledger row. If the VM runs under the new name on another node, that
    is a second instance, so freeze the row.
    """
    s = draft.s
    name = report.vm.name
    if row.to or row.frozen or report.state is None:
        return
    if node == row.node and draft.row_by_name(name) is None and row.vm.name not in s.group.peers[node].inventory.by_name:
        draft.forget_row(row, f"it is called {name} now")
        vm = replace(report.vm, later=needs.updated_from_report(row.vm.later, report.vm.later))
        draft.put_row(replace(row, vm=vm, on=row.on or report.state is VmState.RUNNING))
    elif node not in row.holders and report.state is VmState.RUNNING:
        _put_row_and_log_freeze(draft, row, replace(row, frozen=f"runs as {name} on {presence.node_name(s, node)}"))


def _row_updated_from_report(
    row: Placed, node: NodeId, report: Report, begins: bool, nodes: Sequence[NodeEntry] = ()
) -> Placed:
    """Return the placement, updated from a member's report about its instance. `nodes`: the nodelist."""
    if report.rogue and not row.frozen and (row.to or node not in row.holders):
        return replace(row, on=True, frozen=f"was started by hand on {node_display_name(nodes, node)}")
    if node not in row.holders:
        return row
    row = adoption_marks.without_adoption_mark(row) if report.generation else row
    on = row.on or begins
    vm = row.vm
    # Use only the source node's report. During a move both nodes report the VM, and small differences between their reports
    # would make the row change back and forth forever.
    if report.vm != row.vm and node == row.node and not _may_report_be_outdated(row, node, report):
        vm = report.vm if report.vm.definition and not report.unmanaged else replace(report.vm, definition=row.vm.definition)
        vm = replace(vm, uuid=vm.uuid or row.vm.uuid, later=needs.updated_from_report(row.vm.later, vm.later))
    return row if on is row.on and vm == row.vm else replace(row, vm=vm, on=on)


def _may_report_be_outdated(row: Placed, node: NodeId, report: Report) -> bool:
    """Return whether the report may describe an earlier instance, whose definition is older than the row's."""
    if report.state is None:
        return origin.is_recorded(row.vm)
    unlabelled = not report.generation and report.state is VmState.SUSPENDED
    return (unlabelled or 0 < report.generation < row.generation) and origin.is_elsewhere(row.vm, node)


def _put_row_and_log_freeze(draft: Draft, row: Placed, changed: Placed) -> None:
    if changed == row:
        return
    draft.put_row(changed)
    if changed.frozen and not row.frozen:
        draft.s.out.log(NoteCode.VM_FROZEN, vm=row.vm.name, why=changed.frozen)


def _apply_stops_and_undefines(draft: Draft, node: NodeId, peer: Peer) -> None:
    """Update the ledger after user actions: mark shut-down VMs as off, and remove undefined VMs."""
    s = draft.s
    for name in peer.inventory.ended:
        row = draft.row_by_name(name)
        if row is None or wishes.wish_of(s, row) is not None:
            continue
        if row.frozen and outside.mark_of(row.vm):
            continue  # it may have migrated to a member without the hook, and `_place_where_found` places only a VM that is on
        if row.node == node and row.on and not row.to and member_reports.has_seen_current_row(s, name, node):
            draft.put_row(replace(row, on=False, tried=()))
    for name in peer.inventory.undefined:
        row = draft.row_by_name(name)
        if (
            row is not None
            and row.node == node
            and member_reports.is_name_reusable(s, row)
            and not member_reports.nodes_with_dormant_vm(s, row)
        ):
            draft.forget_row(row, "it was undefined")


def _clear_stored_adoption_marks(draft: Draft, node: NodeId) -> None:
    """Remove the marks of adoptions from earlier terms, once their node has stored the current term."""
    if not adoption_marks.has_stored_term(draft.s, node):
        return
    for marked in adoption_marks.rows_marked_in_earlier_terms(draft.s, node):
        if (row := draft.row_by_name(marked.vm.name)) is not None:
            draft.put_row(adoption_marks.without_adoption_mark(row))


def _thaw_resolved_vms(draft: Draft) -> None:
    """Unfreeze each VM whose conflict is resolved: it no longer runs twice, and no other VM has its name."""
    s = draft.s
    rows = s.replica.ledger.placements
    frozen = [
        rows[name] for name in sorted(s.replica.ledger.frozen) if name not in draft.placed and name not in draft.forgotten
    ]
    if not frozen or not all(member_reports.is_inventory_complete(s, node) for node in s.group.present):
        return
    for row in frozen:
        if not is_name_contested(s, row):
            _thaw_if_single(draft, row)


def _thaw_if_single(draft: Draft, row: Placed) -> None:
    """Unfreeze a VM that has at most one instance. If a user started it on the wrong node, `_place_where_found` may move the
    placement."""
    s = draft.s
    found = [(node, s.group.peers[node].inventory.instance_of(row.vm)) for node in s.group.present]
    instances = [(node, report) for node, report in found if report is not None]
    if len(instances) <= 1 and not any(report.rogue for _, report in instances):
        draft.put_row(replace(row, frozen=""))
    elif len(instances) == 1:
        node, report = instances[0]
        if outside.mark_of(row.vm) and not report.generation and not report.brought:
            return  # only a migration brings a label; after a boot, the VM may also run outside (safety rule 55)
        _place_where_found(draft, row, node, report)


def _place_where_found(draft: Draft, row: Placed, node: NodeId, report: Report) -> None:
    """Place the VM on the node where a user started it, with a new generation. Without this change, the VM would run nowhere.

    The VM must have no instance elsewhere. If the VM is moving, an instance can still arrive on a node that has reported no
    instance. So the master first asks for new reports, as it does at the end of any move.
    """
    s = draft.s
    lost = {each for each in row.holders if s.replica.ledger.proof_about(each) is not None and not presence.is_present(s, each)}
    free = all(member_reports.has_released_or_is_off(s, row, each, lost) for each in row.holders if each != node)
    if not free or not (report.brought or _may_boot(s, row, node)):
        return
    if row.to and (asked := migration.confirm_target_is_empty(s, row, lost, s.pace.last_step)) is not row:
        if asked is not None:
            draft.put_row(asked)
        return
    if report.brought:
        draft.put_row(Placed(_vm_as_found(row, report), node, row.generation + 1))
        s.out.log(NoteCode.VM_PLACED, vm=row.vm.name, node=node, was=row.node, why="it was found there")
        return
    here = replace(wishes.without_wish(row), node=node, to=NodeId(0), live=True, asked=False)
    if outside.mark_of(row.vm):
        here = replace(here, vm=outside.with_mark(row.vm, None))  # it has migrated to a member without the hook
    draft.put_row(replace(here, frozen="", tried=(), generation=row.generation + 1))
    why = "its user started it there"
    s.out.log(NoteCode.VM_PLACED, vm=row.vm.name, node=node, was=row.node, why=why)


def _vm_as_found(row: Placed, report: Report) -> Vm:
    """Return the VM of a brought instance. Nothing of the old row counts, not even its copy (safety rule 56).

    A definition that the cluster has not stored stays the row's. The report's origin then keeps it from booting on other disks.
    """
    is_stored = report.vm.definition and not report.unmanaged and report.vm.name == row.vm.name
    return report.vm if is_stored else replace(report.vm, name=row.vm.name, definition=row.vm.definition)


def _may_boot(s: RecoveryScope, row: Placed, node: NodeId) -> bool:
    """Return whether a VM may boot from its row on the node where its user started it."""
    if needs.state_kinds_of(row.vm) and are_elsewhere(row.vm, node):
        return False  # the instance has blank or outdated state, which would replace the copy
    vm = needs.for_live_migration(row.vm)  # ignore local-data requirements, because the user chose this node
    return row.on and not inputs.why_vm_does_not_fit(s, vm, node, there=True)


def is_name_contested(s: RecoveryScope, row: Placed) -> bool:
    """Return whether a member reports a different VM that has the same name and is also eligible for adoption."""
    reports = filter(None, (s.group.peers[node].inventory.by_name.get(row.vm.name) for node in s.group.present))
    return any(not row.vm.matches_uuid(each.vm.uuid) and each.state is not None and not each.unmanaged for each in reports)
