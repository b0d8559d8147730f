"""Keeps the service (the VM manager) informed of the node of each VM (`[service] placed`).

The master compares the committed ledger with what the manager has confirmed, and passes the differences to a hook. Nothing is
stored or queued. After each start of the service, on any node, all VMs are passed again, because the manager may have started
from an old copy of its database.

The relocated lock is created before the service starts only with `placed` and without `relocate`. That order also stops
VMmanager from loading its replica, which must not happen unless the operator has chosen it.
"""

from corolistener.core.ledger import replication
from corolistener.core.mastership.scope import MastershipScope
from corolistener.core.protocol.actions import TellPlacements
from corolistener.core.protocol.events import Outcome, Result
from corolistener.core.protocol.log_codes import NoteCode
from corolistener.core.protocol.outbox import Owner
from corolistener.ids import Instant, Ticket

REFRESH_MS = 300_000
"""The interval at which all VMs are passed again. This corrects a manager that has restored its database by itself."""


def call_placed_hook_if_due(s: MastershipScope, now: Instant) -> None:
    """Call the hook `placed` if the manager runs on this node, and does not know the node of some VM."""
    locations = s.delegation.locations
    service = s.duties.service
    if not (s.config.serving.told and s.role.acting and service.had) or service.found:
        locations.forget_known()
        locations.failures = 0
        locations.again_at = Instant(0)
        return
    if locations.ticket is not None or s.delegation.ticket is not None or now < locations.again_at:
        return  # the hook `relocate` comes first: VMs are waiting for it
    if not s.replica.open or replication.committed_index(s) < s.replica.version.index:
        return
    if now >= locations.refresh_at:
        locations.forget_known()
        locations.refresh_at = Instant(now + REFRESH_MS)
    _pass_changed_placements(s)


def _pass_changed_placements(s: MastershipScope) -> None:
    locations = s.delegation.locations
    rows = s.replica.ledger.placements
    before, locations.known = locations.known, {name: (row.vm.uuid, row.node) for name, row in rows.items()}
    if changed := tuple(rows[name] for name in sorted(rows) if before.get(name) != locations.known[name]):
        locations.ticket = s.out.new_ticket(Owner.LOCATIONS)
        s.out.emit(TellPlacements(locations.ticket, changed, s.in_force.nodes))


def on_hook_finished(s: MastershipScope, ticket: Ticket, outcome: Outcome, now: Instant) -> bool:
    """Record the hook's outcome. After a call that did not succeed, nothing is known of the manager's records."""
    locations = s.delegation.locations
    locations.ticket = None
    if outcome.result is Result.DONE:
        locations.failures = 0
        return True
    locations.forget_known()
    locations.failures += 1
    pause_ms = s.config.timing.retry_delay_ms(locations.failures)
    locations.again_at = Instant(now + pause_ms)
    if outcome.result is not Result.SUPERSEDED:
        s.out.log(NoteCode.EFFECT_FAILED, action="placed", result=outcome.result.value, why=outcome.why, again_ms=pause_ms)
    return True


def next_deadlines(s: MastershipScope) -> tuple[Instant, ...]:
    """Return the times of the next retry and of the next refresh."""
    return s.delegation.locations.again_at, s.delegation.locations.refresh_at
