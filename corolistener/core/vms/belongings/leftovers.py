"""Clears the definition and the belongings that a VM has left on this node, once another node has taken them over.

Only VMs that the ledger had on this node are concerned. A definition that a user has made or edited stays.
A restart of the daemon or a quick `vm forget` skips that. So every node looks for the files of a forgotten VM once more:
libvirt would give its firmware variables to the next VM of that name.
"""

from corolistener.core.ledger import replication
from corolistener.core.membership import admission
from corolistener.core.model import origin
from corolistener.core.model.migration import moves
from corolistener.core.model.migration.belongings import are_elsewhere, copy_of
from corolistener.core.model.rows import Placed
from corolistener.core.model.vm import Vm
from corolistener.core.protocol.actions import ClearLeftovers
from corolistener.core.protocol.outbox import Owner
from corolistener.core.vms.scope import VmsScope
from corolistener.ids import Instant


def clear_departed_vms(s: VmsScope, now: Instant) -> None:
    """Notice which VMs have left, and clear what is due."""
    ledger = s.replica.ledger
    mine = s.belongings
    placed = _vms_defined_here(s)
    mine.departed = {uuid: vm for uuid, vm in (mine.departed | mine.placed).items() if uuid not in placed}
    mine.placed = placed
    mine.forgotten = {uuid: vm for uuid, vm in (mine.forgotten | mine.abroad).items() if uuid not in ledger.names}
    mine.abroad = _copied_vms_elsewhere(s)
    if not mine.departed and not mine.forgotten:
        return
    if not s.instances.known or not admission.may_run_vms(s, now) or ledger.panic is not None:
        return
    _clear_forgotten_vms(s)
    for uuid, vm in sorted(mine.departed.items()):
        row = ledger.row_of(vm) or ledger.placements.get(vm.name)
        if row is None:
            del mine.departed[uuid]  # it is the user's again
        elif _is_taken_over(s, vm, row):
            del mine.departed[uuid]
            _clear_leftovers(s, vm, row)


def _vms_defined_here(s: VmsScope) -> dict[str, Vm]:
    """Return this node's VMs by UUID. The target of a user's move defines the VM before it arrives."""
    rows = (row for row in s.replica.ledger.placements_on(s.me) if row.node == s.me or moves.user_job_of(row))
    return {row.vm.uuid: row.vm for row in rows if origin.is_recorded(row.vm)}


def _copied_vms_elsewhere(s: VmsScope) -> dict[str, Vm]:
    """Return the VMs of which this node can have only leftovers. On its own node, a VM's files are for its user to delete."""
    ledger = s.replica.ledger
    rows = (ledger.placements[name] for name in ledger.copied)
    return {row.vm.uuid: row.vm for row in rows if row.node != s.me or row.to or are_elsewhere(row.vm, s.me)}


def _clear_forgotten_vms(s: VmsScope) -> None:
    """Clear the files of the VMs whose removal from the ledger is committed. A namesake that is placed here replaces the files
    itself."""
    for uuid, vm in sorted(s.belongings.forgotten.items()):
        if replication.is_committed(s, vm.name, replication.committed_index(s)):
            del s.belongings.forgotten[uuid]
            if vm.name not in s.replica.ledger.at.get(s.me, ()):
                s.out.emit(ClearLeftovers(s.out.new_ticket(), vm, (), forgotten=True))


def _is_taken_over(s: VmsScope, vm: Vm, row: Placed) -> bool:
    """Return whether another node has the VM's definition and belongings, by a committed row. `row` is that of the VM, or of a
    new VM with its name."""
    instance = s.instances.vms.get(vm.name)
    if s.me in row.holders or row.frozen or (instance is not None and instance.may_exist):
        return False
    moved = origin.is_elsewhere(row.vm, s.me) and (copy_of(row.vm) is None or are_elsewhere(row.vm, s.me))
    return moved and replication.is_committed(s, row.vm.name, replication.committed_index(s))


def _clear_leftovers(s: VmsScope, vm: Vm, row: Placed) -> None:
    copied = copy_of(vm) is not None
    if vm.uuid in s.belongings.found and not copied:
        return  # no other node has these belongings
    if copied or vm.name in s.instances.written:
        ticket = s.out.new_ticket(Owner.BELONGINGS)
        s.belongings.clearing[ticket] = vm.uuid
        s.out.emit(ClearLeftovers(ticket, vm, (vm.definition, row.vm.definition)))
