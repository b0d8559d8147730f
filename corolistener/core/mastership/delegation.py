"""Lets the service (the VM manager) relocate the VMs of lost nodes (`[service] relocate`).

With this setting, the master does not plan relocations. Instead the master calls a hook, and passes the VMs of the nodes that
are proven to run nothing. The manager only chooses the new nodes. The manager starts each VM through an operator request, which
the master checks as usual.

The hook's outcome affects no decision. The current master calls the hook repeatedly while the ledger has such VMs
(design.md#delegation).
"""

from corolistener.core.ledger import replication
from corolistener.core.mastership.scope import MastershipScope
from corolistener.core.membership import presence
from corolistener.core.model.rows import Placed
from corolistener.core.placement import inputs
from corolistener.core.protocol.actions import RelocateVms
from corolistener.core.protocol.events import Outcome, Result
from corolistener.core.protocol.log_codes import NoteCode
from corolistener.core.protocol.outbox import Owner
from corolistener.ids import Instant, Ticket


def proceed(s: MastershipScope, now: Instant) -> None:
    """Call the hook `relocate` if the VM manager runs on this node and VMs need relocation.

    New VMs are reported at once. Repeated calls for the same VMs have a back-off.
    """
    delegation, service = s.delegation, s.duties.service
    if not s.config.serving.relocates or delegation.ticket is not None:
        return
    if not s.role.acting or not service.had or service.found or s.replica.ledger.panic is not None:
        delegation.reported = frozenset()
        return
    if not s.replica.open or replication.committed(s) < s.replica.version.index:
        return  # a proof is valid only when it is committed
    owed = _owed(s)
    before, delegation.reported = delegation.reported, frozenset((row.vm.name, row.generation) for row in owed)
    if not delegation.reported <= before:
        delegation.calls, delegation.again_at = 0, now
    if owed and now >= delegation.again_at:
        _call_hook(s, owed)


def _call_hook(s: MastershipScope, owed: list[Placed]) -> None:
    """Call the hook with the VMs, sorted by priority, and with the nodes that can take them."""
    delegation = s.delegation
    delegation.ticket = s.out.ticket(Owner.DELEGATION)
    owed.sort(key=lambda row: (-row.vm.priority, row.vm.start_order, row.vm.name))
    entries = (s.entry(each.node) for each in inputs.takers(s))
    s.out.do(RelocateVms(delegation.ticket, tuple(owed), tuple(entry for entry in entries if entry is not None)))


def _owed(s: MastershipScope) -> list[Placed]:
    ledger = s.replica.ledger
    lost = [node for node in ledger.proofs if ledger.proven(node) is not None and not presence.here(s, node)]
    return [row for node in lost for name in ledger.at.get(node, ()) if (row := ledger.placements[name]).relocatable]


def finished(s: MastershipScope, ticket: Ticket, outcome: Outcome, now: Instant) -> bool:
    """Record the hook's outcome. Always return True: only one call is in flight at a time, so the ticket cannot be stale."""
    s.delegation.ticket = None
    s.delegation.calls += 1
    pause_ms = s.config.timing.pause_ms(s.delegation.calls)
    s.delegation.again_at = Instant(now + pause_ms)
    if outcome.result not in (Result.DONE, Result.SUPERSEDED):
        s.out.note(NoteCode.EFFECT_FAILED, action="relocate", result=outcome.result.value, why=outcome.why, again_ms=pause_ms)
    return True
