"""Closes the latch for a user's migration, and releases it after any migration that has failed early (safety rule 54).

`MigrateVm` closes the latch itself, and `ResumeVm` may release it. A latch that stayed would stop the guest after a snapshot.
"""

from corolistener.core.ledger import member_reports
from corolistener.core.model.migration.transfer import Latch
from corolistener.core.model.reports import VmState
from corolistener.core.model.rows import Placed
from corolistener.core.protocol.actions import LatchVm
from corolistener.core.protocol.events import Outcome, Result
from corolistener.core.protocol.outbox import Owner
from corolistener.core.vms.instance import Instance
from corolistener.core.vms.scope import VmsScope
from corolistener.ids import Instant, Ticket

RETRY_MS = 1000


def closed_for(s: VmsScope, instance: Instance, job: str) -> Latch | None:
    """Close the latch for a user's job. Return None until the hypervisor has answered."""
    if instance.latch is None or instance.latch.job != job:
        instance.latch = Latch(job, _ask(s, instance, closed=True))
    return instance.latch if instance.latch.ticket is None else None


def release_if_idle(s: VmsScope, instance: Instance, now: Instant) -> None:
    """Release the latch of a guest that runs although its migration is over. So QEMU has never sent its last page."""
    if any(now >= at for at in due(s, instance)):
        instance.latch = Latch(ticket=_ask(s, instance, closed=False))


def due(s: VmsScope, instance: Instance) -> list[Instant]:
    """Return when the latch may be released."""
    latch = instance.latch
    if latch is None or latch.ticket is not None or not s.instances.known:
        return []
    if instance.state is not VmState.RUNNING or instance.doubt or instance.sending or instance.ticket is not None:
        return []
    row = s.replica.ledger.row_of(instance.vm)
    return [latch.retry_at] if row is None or not row.to or instance.move.stuck else []


def follow(s: VmsScope, instance: Instance, row: Placed) -> None:
    """Note whether a resume may release the latch. The move's end does not show that: it may rest on a stale report."""
    if instance.latch is None or row.node != s.me or not row.to or not row.live:
        return
    instance.latch.followed = True
    answered = row.asked and member_reports.released(s, row, row.to)
    instance.latch.vouched = answered and row.vm.name in s.group.peers[row.to].inventory.unresumed


def yields_to_resume(instance: Instance) -> bool:
    return instance.latch is not None and instance.latch.vouched


def _ask(s: VmsScope, instance: Instance, closed: bool) -> Ticket:
    ticket = s.out.ticket(Owner.LATCHES)
    s.out.do(LatchVm(ticket, instance.vm.name, closed, instance.vm.uuid))
    return ticket


def finished(s: VmsScope, ticket: Ticket, outcome: Outcome, now: Instant) -> bool:
    """Record the outcome of a `LatchVm`."""
    for instance in s.instances.vms.values():
        latch = instance.latch
        if latch is None or latch.ticket != ticket:
            continue
        s.instances.turn += 1
        latch.ticket = None
        if outcome.result is not Result.DONE:
            latch.error = outcome.why or outcome.result.value
            latch.retry_at = Instant(now + RETRY_MS)
        elif not latch.job:
            instance.latch = None
    return True
