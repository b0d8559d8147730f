"""Decides whether the service (the VM manager) or the planner relocates the VMs of lost nodes.

With `[service] relocate`, the master does not plan relocations. The manager chooses the new nodes, in two ways. If it starts
without the relocated lock, it starts the VMs of lost nodes with libvirt, whose hook asks the daemon. And while VMs of nodes
with a proof are left, the master passes them to the hook `relocate`. Each start becomes an operator request, which the master
checks as usual.

The hook's outcome affects no decision. The current master calls the hook repeatedly while the ledger has such VMs.

Only the master's setting counts, so hook and planner never work at once. There is no fallback to the planner, which would use
nodes that the manager has blocked. Drains, and VMs that crash too often, still use the planner. The first start of a VM wins,
so the start order applies only among VMs of equal priority. If libvirt's start then fails, the chosen node starts the VM
itself.
"""

from corolistener.core.fencing import proofs
from corolistener.core.ledger import replication
from corolistener.core.mastership import locations
from corolistener.core.mastership.duties import DutyName
from corolistener.core.mastership.scope import MastershipScope
from corolistener.core.membership import presence
from corolistener.core.model.rows import Placed
from corolistener.core.placement import inputs
from corolistener.core.protocol.actions import RelocateVms
from corolistener.core.protocol.events import Outcome, Result
from corolistener.core.protocol.log_codes import NoteCode
from corolistener.core.protocol.outbox import Owner
from corolistener.ids import Instant, NodeId, Ticket, VmName


def adjust_wanted_locks(s: MastershipScope, wanted: dict[DutyName, bool], now: Instant) -> None:
    """Adjust the wanted lock files. The manager may start once the service lock exists, and relocates if the other is missing.

    If the planner relocates and the manager is told, the relocated lock comes first. If the manager relocates, the service lock
    waits for the proofs, and the relocated lock waits for the hook.
    """
    serving = s.config.serving
    relocated = s.duties.relocated_lock
    begins = s.role.acting and wanted[DutyName.SERVICE_LOCK] and not s.duties.service_lock.keeps
    if not (begins and serving.relocates):
        s.delegation.held_until = None
    if serving.relocates:
        if begins and not relocated.keeps and _check_wait_for_proofs(s, now):
            wanted[DutyName.SERVICE_LOCK] = False
        if s.delegation.ticket is not None and relocated.had is False:
            wanted[DutyName.RELOCATED_LOCK] = False
    elif serving.told and begins:
        wanted[DutyName.RELOCATED_LOCK] = True
        wanted[DutyName.SERVICE_LOCK] = relocated.had is True


def _check_wait_for_proofs(s: MastershipScope, now: Instant) -> bool:
    """Return whether the manager's start waits for a proof about a lost node with VMs.

    The wait is limited, because an operator needs the manager most when fencing fails. It is not needed for safety: libvirt's
    hook refuses a start without a proof.
    """
    committed = replication.committed_index(s) >= s.replica.version.index
    nodes = [node for node in proofs.nodes_awaiting_recovery(s) if not committed or s.replica.ledger.proof_about(node) is None]
    if nodes and s.delegation.held_until is None:
        s.delegation.held_until = Instant(now + s.config.serving.stop_ms)
        s.out.log(NoteCode.MANAGER_WAITS, nodes=",".join(map(str, nodes)), ms=s.config.serving.stop_ms)
    return bool(nodes) and s.delegation.held_until is not None and now < s.delegation.held_until


def is_managers_relocation(s: MastershipScope, name: VmName, uuid: str) -> bool:
    """Return whether a start of this VM with libvirt on this node is the manager's choice of a new node for the VM."""
    row = s.replica.ledger.placements.get(name)
    if not s.config.serving.relocates or s.replica.ledger.panic is not None or row is None:
        return False
    return row.vm.matches_uuid(uuid) and row.relocatable and _is_proven_off(s, row.node)


def call_due_hooks(s: MastershipScope, now: Instant) -> None:
    """Call the hooks `relocate` and `placed`, as far as they are due."""
    _call_relocate_hook_if_due(s, now)
    locations.call_placed_hook_if_due(s, now)


def next_deadlines(s: MastershipScope) -> tuple[Instant | None, ...]:
    """Return the times at which a hook or the relocated lock is retried, and at which the wait for proofs ends."""
    return s.delegation.again_at, s.delegation.held_until, s.duties.relocated_lock.retry_at, *locations.next_deadlines(s)


def _call_relocate_hook_if_due(s: MastershipScope, now: Instant) -> None:
    """Call the hook `relocate` if the VM manager runs on this node and VMs need relocation.

    New VMs are reported at once. Repeated calls for the same VMs have a back-off.
    """
    delegation = s.delegation
    service = s.duties.service
    if not s.config.serving.relocates or delegation.ticket is not None:
        return
    if not s.role.acting or not service.had or service.found or s.replica.ledger.panic is not None:
        delegation.reported = frozenset()
        return
    if not s.replica.open or replication.committed_index(s) < s.replica.version.index:
        return  # a proof is valid only when it is committed
    owed = _vms_to_relocate(s)
    before, delegation.reported = delegation.reported, frozenset((row.vm.name, row.generation) for row in owed)
    if not delegation.reported <= before:
        delegation.calls = 0
        delegation.again_at = now
    if owed and now >= delegation.again_at:
        _call_relocate_hook(s, owed)


def _call_relocate_hook(s: MastershipScope, owed: list[Placed]) -> None:
    """Call the hook with the VMs, sorted by priority, and with the nodes that can take them."""
    delegation = s.delegation
    delegation.ticket = s.out.new_ticket(Owner.DELEGATION)
    owed.sort(key=lambda row: (-row.vm.priority, row.vm.start_order, row.vm.name))
    entries = (s.nodelist_entry(each.node) for each in inputs.nodes_taking_vms(s))
    s.out.emit(RelocateVms(delegation.ticket, tuple(owed), tuple(entry for entry in entries if entry is not None)))


def _vms_to_relocate(s: MastershipScope) -> list[Placed]:
    ledger = s.replica.ledger
    lost = [node for node in ledger.proofs if _is_proven_off(s, node)]
    return [row for node in lost for name in ledger.at.get(node, ()) if (row := ledger.placements[name]).relocatable]


def _is_proven_off(s: MastershipScope, node: NodeId) -> bool:
    return s.replica.ledger.proof_about(node) is not None and not presence.is_present(s, node)


def on_hook_finished(s: MastershipScope, ticket: Ticket, outcome: Outcome, now: Instant) -> bool:
    """Record the hook's outcome. Always return True: only one call is in flight at a time, so the ticket cannot be stale."""
    s.delegation.ticket = None
    s.delegation.calls += 1
    pause_ms = s.config.timing.retry_delay_ms(s.delegation.calls)
    s.delegation.again_at = Instant(now + pause_ms)
    if outcome.result not in (Result.DONE, Result.SUPERSEDED):
        s.out.log(NoteCode.EFFECT_FAILED, action="relocate", result=outcome.result.value, why=outcome.why, again_ms=pause_ms)
    return True
