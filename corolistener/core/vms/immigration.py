"""Instances that a host brings into the cluster, whatever the ledger says of their VMs.

Safety rule 56, a joining host's VMs: A VM that runs only on a joining host is taken as it is found, whatever an old row says.
Its instance counts as any other if the VM may have run elsewhere since.

If a row places the VM elsewhere, the instance is rogue at first. So the master freezes the row, and looks for other instances.
Without one, it places the VM here. Unlike other rogue instances, this one goes on, and its definition replaces the row's.

Meanwhile the guest is suspended only if the cluster would start the VM: its row is on, and has no mark of a migration out of
the cluster.
"""

from corolistener.core.ledger import member_reports
from corolistener.core.model import origin
from corolistener.core.model.migration import outside
from corolistener.core.model.reports import Pause, VmState
from corolistener.core.model.rows import Placed
from corolistener.core.protocol.log_codes import NoteCode
from corolistener.core.vms.instance import Brought, Instance
from corolistener.core.vms.scope import VmsScope


def on_first_listing(s: VmsScope) -> None:
    """Note that a node without a ledger may have brought all its instances."""
    for instance in s.instances.vms.values():
        if s.replica.blank and instance.state is not None:
            instance.brought = Brought.PERHAPS


def detect_migration_from_outside(s: VmsScope, instance: Instance, row: Placed | None) -> None:
    """Note that a VM that has left the cluster runs here. Only a migration brings a label."""
    if row is None or s.me in row.holders or instance.brought is not Brought.NO:
        return
    if outside.mark_of(row.vm) and instance.generation and instance.state is VmState.RUNNING:
        instance.brought = Brought.PERHAPS


def on_lease_expired(s: VmsScope) -> None:
    """Stop vouching for the memory of brought instances, because the others may start their VMs while this node is away.

    A VM with a mark starts only by force, in a new generation. So its instance is claimed again if the row has not changed.
    """
    if not s.instances.taken_in:
        return
    for instance in s.instances.vms.values():
        row = s.replica.ledger.row_of(instance.vm)
        if instance.brought is Brought.NO:
            continue
        if row is not None and outside.mark_of(row.vm):
            instance.brought = Brought.PERHAPS
            instance.lapsed_in = instance.lapsed_in or row.generation
        else:
            _end_claim(s, instance, row)


def update_claim_from_row(s: VmsScope, instance: Instance, row: Placed | None) -> None:
    """Update a brought instance from the committed ledger."""
    if instance.brought is Brought.NO:
        return
    if instance.lapsed_in and not _is_marked_row_unchanged(row, instance.lapsed_in):
        _end_claim(s, instance, row)
    elif row is None:
        if instance.pause.ours:  # any other instance is adopted as usual
            _claim_as_brought(s, instance)
    elif s.me in row.holders:
        _accept_placement(s, instance, row)
    elif not outside.mark_of(row.vm) and _may_be_outdated(s, instance, row):
        _end_claim(s, instance, row)
    else:
        _claim_as_brought(s, instance)
        instance.rogue = True


def _is_marked_row_unchanged(row: Placed | None, generation: int) -> bool:
    return row is not None and row.generation == generation and outside.mark_of(row.vm) is not None


def _may_be_outdated(s: VmsScope, instance: Instance, row: Placed) -> bool:
    """Return whether the VM may have run elsewhere since this instance did.

    A node whose disk has lost the ledger looks new too. Its suspended instances have labels, and may have been replaced.
    """
    if instance.brought is Brought.PERHAPS and instance.generation and instance.state is not VmState.RUNNING:
        return True
    others = (node for node in s.group.present if node != s.me)
    return any(member_reports.instance_report(s, row.vm.name, node) for node in others)


def _accept_placement(s: VmsScope, instance: Instance, row: Placed) -> None:
    """Make the instance's memory current for its row, until it has the row's label and the row has its definition.

    The master may place a VM that waits for room on a new node before that node has reported the instance.
    """
    is_news = origin.is_elsewhere(row.vm, s.me)
    if instance.brought is Brought.PERHAPS:
        if instance.generation or instance.state is not VmState.RUNNING or not is_news:
            _end_claim(s, instance, row)
            return
        _claim_as_brought(s, instance)
    if row.to or row.frozen:
        return
    instance.fresh = row.generation
    instance.rogue = False
    if instance.generation == row.generation and not is_news:
        _end_claim(s, instance, row)


def _claim_as_brought(s: VmsScope, instance: Instance) -> None:
    """Report the instance as brought. A pause that this node has not caused is its user's."""
    if instance.brought is Brought.CLAIMED:
        return
    if instance.state is VmState.SUSPENDED and instance.pause.cause is Pause.CALL and not instance.pause.ours:
        instance.pause.set_cause(Pause.USER)
    instance.brought = Brought.CLAIMED
    instance.lapsed_in = 0


def _end_claim(s: VmsScope, instance: Instance, row: Placed | None) -> None:
    """Treat the instance like any other from now on."""
    instance.brought = Brought.NO
    instance.lapsed_in = 0
    if instance.rogue and row is not None:
        s.out.log(NoteCode.VM_ROGUE, vm=instance.vm.name, belongs=row.node)
