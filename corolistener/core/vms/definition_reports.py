"""What this node reports about the definitions in its hypervisor, whether their VMs run or not.

Safety rule 15, the newest definition: The stored definition is as new as the instance. The node reads a VM again after
everything that may change it, and no VM starts from a definition with other disks.

Only on the VM's origin (core/model/origin) is a different definition a user's edit. The origin reports data that only it has as
needs that no other node meets, so `plan` knows in advance. `vm start --force` drops these needs. A transient VM has the
definition that libvirt derives from the instance. If libvirt loses the definition of a running VM, the daemon restores it.
"""

from collections.abc import Callable, Container, Iterator, Mapping
from dataclasses import replace
from functools import lru_cache

from corolistener.core.ledger.definitions import DefinitionStore
from corolistener.core.model import boot_wait, needs, origin
from corolistener.core.model.migration.belongings import are_elsewhere
from corolistener.core.model.reports import Report
from corolistener.core.model.rows import Ledger, Placed
from corolistener.core.model.ties import Tie
from corolistener.core.model.vm import Key, Vm
from corolistener.core.vms.instance import Instance
from corolistener.core.vms.instances import Instances
from corolistener.ids import NodeId, VmName


@lru_cache(maxsize=1 << 12)  # each pass reports every instance, and this would be most of its work
def report_with_origin(report: Report, row: Placed | None, me: NodeId) -> Report:
    """Return the report with this node as the origin of the definition.

    If the other nodes cannot get the definition, and the definition has other disks than the ledger's, the VM needs this node.
    """
    if row is not None and (stated := boot_wait.with_removal_stated(report.vm, row.vm)) is not report.vm:
        report = replace(report, vm=stated)
    known = row.vm.definition if row is not None else ""
    named = known if report.unmanaged else report.vm.definition or known
    vm = origin.with_origin_at(report.vm, me, named)
    if vm is report.vm:
        return report
    if row is None or not (report.unkept or report.unmanaged) or needs.ties_of(vm, needs.LOCAL_DISK):
        return replace(report, vm=vm)
    older = needs.ties_of(row.vm, needs.NEWEST) or _has_other_disks(replace(vm, definition=named), row.vm)
    return replace(report, vm=needs.with_ties(vm, [Tie(needs.NEWEST)] if older else []))


def _has_other_disks(vm: Vm, before: Vm) -> bool:
    now = origin.valid_origin_of(vm)
    then = origin.valid_origin_of(before)
    return now is not None and then is not None and now.disks != then.disks


def has_current_saved_memory(instances: Instances, row: Placed, me: NodeId) -> bool:
    """Return True if this node has an up-to-date saved memory image of the VM: no node has started the VM since the save."""
    return row.node == me and instances.saved.get(row.vm.name) == row.generation and not origin.is_elsewhere(row.vm, me)


def edited_vm_reports(
    instances: Instances, ledger: Ledger, me: NodeId, store: DefinitionStore, completed: Callable[[Report], Report]
) -> Iterator[Report]:
    """Yield a report for each VM of this node that has no instance, and whose definition here is newer than its ledger row."""
    for name, defined in sorted(instances.written.items()) if instances.known else ():
        found = completed(defined)
        row = ledger.row_of(found.vm)
        if row is None or row.node != me or row.to:
            continue
        instance = instances.vms.get(name) or Instance(found.vm)
        if instance.may_exist:
            continue
        if origin.is_at(row.vm, me):
            report = _report_on_origin(
                found, row, me, store.replicated, store.refused, has_current_saved_memory(instances, row, me)
            )
        elif (not row.on or instance.failing) and _becomes_origin(found.vm, row, store.on_disk):
            report = Report(origin.with_origin_at(replace(row.vm, later=found.vm.later), me, row.vm.definition), None)
        else:
            continue
        if report is not None and (report.let_go or differs_from_row(report.vm, row.vm)):
            yield report


def _becomes_origin(here: Vm, row: Placed, stored: Container[Key]) -> bool:
    """Return whether this node becomes the origin of a definition, although the ledger records no instance on this node.

    That is harmless if the definitions are equal. The oldest stored rows of stopped VMs have no origin. A
    definition that the cluster has never stored is then the user's edit.
    """
    if are_elsewhere(row.vm, row.node):
        return False  # the origin's files count as the newest
    unseen = not row.on and not origin.is_recorded(row.vm) and (here.name, here.definition) not in stored
    return here.definition == row.vm.definition or unseen


def _report_on_origin(
    found: Report, row: Placed, me: NodeId, replicated: Container[Key], unkept: Mapping[VmName, str], asleep: bool
) -> Report | None:
    """Return the report about a definition on the VM's origin. Return None while a renamed VM's definition is not delivered."""
    vm = found.vm
    if (vm.name, vm.definition) not in replicated:
        if vm.name != row.vm.name:
            return None
        vm = replace(vm, definition=row.vm.definition)
    report = report_with_origin(replace(found, vm=vm, unkept=unkept.get(vm.name, "")), row, me)
    unsettled = () if _has_other_disks(report.vm, row.vm) else needs.ties_of(row.vm, needs.LAST_DISKS)
    memory = [Tie(needs.SAVED)] if asleep else []
    return replace(report, vm=needs.with_ties(report.vm, [*unsettled, *memory]))


def differs_from_row(vm: Vm, known: Vm) -> bool:
    """Compare a VM without an instance to its row. The row also has the CPU of the last instance, which does not count."""
    same = replace(vm, later=known.later) == known and needs.needs_of(vm) == needs.needs_of(known)
    return not same or origin.valid_origin_of(vm) != origin.valid_origin_of(known)
