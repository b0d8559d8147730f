"""Limits how long the service may keep running after this node has lost its lease or mastership.

Safety rule 4, the service needs the lease: The service runs only under the lease, and is gone `grace_ms` after its end, even if
an orderly stop takes longer. The other nodes start it only `lease + grace` after they lost this node.

The last quarter of the grace, at most 500 ms, is reserved for the kill. `KillService` cancels all other actions in its lane,
and is repeated until it succeeds. A broken node kills at once. A planned handover allows `timeout_s` for a clean stop, but only
while the node has its lease and is not quarantined. With `killable = false`, the node announces `timeout_s`, and the others
wait that long after the lease (safety rule 36).
"""

from corolistener.core.ledger import replication
from corolistener.core.mastership.scope import MastershipScope
from corolistener.core.membership import admission
from corolistener.core.model.config import Timing
from corolistener.core.model.lifecycle import Mode
from corolistener.core.model.rows import Known
from corolistener.ids import Instant


def may_last_ms(known: Known) -> int:
    """Return the maximum time (ms) that a node's service may keep running after the node's lease ends."""
    return max(known.grace_ms, known.stop_ms)


def raise_limit_if_committed(s: MastershipScope) -> None:
    """Raise the time limit for stopping the service, once the ledger has committed the new limit.

    Raising the limit earlier would be unsafe, because other nodes might start the service as soon as the old limit expires.
    """
    longest = may_last_ms(admission.own_announcement(s))
    if s.quorate and s.role.serves_ms < longest and admission.is_admitted(s, replication.committed_index(s)):
        s.role.serves_ms = longest


def lower_limit(s: MastershipScope) -> None:
    """Lower the time limit for stopping the service at once, because other nodes will soon rely on the shorter limit."""
    s.role.serves_ms = min(s.role.serves_ms, may_last_ms(admission.own_announcement(s)))


def on_ledger_recalled(s: MastershipScope) -> None:
    """Cap the time limit for stopping the service at the value that the previous daemon process announced.

    The other nodes rely on that value until the ledger has committed the value of this process.
    """
    known = s.replica.ledger.known.get(s.me)
    if known is not None:
        s.role.serves_ms = min(s.role.serves_ms, may_last_ms(known))


def clean_stop_ms(serves_ms: int, timing: Timing) -> int:
    """Return how much of `serves_ms` is available for a clean stop of the service. The rest is reserved for killing it."""
    return serves_ms - (timing.grace_ms - timing.orderly_ms)


def set_kill_deadline(s: MastershipScope, planned: bool, now: Instant) -> None:
    """Set the deadline for a clean stop of the service, after which the service is killed.

    In a planned handover, the service gets its full stop timeout. If the lease was lost, the timeout starts at the lease's
    expiry, even if this process noticed the expiry later.
    """
    if s.role.acting or s.duties.service.had is False:
        s.role.kill_at = None
        return
    if planned:
        at = Instant(now + s.config.serving.stop_ms)
    else:
        since = now if s.lease.ended_at is None else min(now, s.lease.ended_at)
        at = Instant(since + max(0, clean_stop_ms(s.role.serves_ms, s.config.timing)))
    if s.role.kill_at is None or at < s.role.kill_at:
        s.role.kill_at = at


def may_be_stopping_until(s: MastershipScope) -> Instant:
    """Return until when a service that cannot be killed may be stopping if the lease is not renewed; 0 for other services."""
    if s.config.serving.killable:
        return Instant(0)
    return s.role.kill_at or Instant((s.lease.ends or 0) + clean_stop_ms(s.role.serves_ms, s.config.timing))


def is_stop_overdue(s: MastershipScope, now: Instant) -> bool:
    """Return whether the deadline for a clean stop of the service has passed."""
    return s.role.kill_at is not None and now >= s.role.kill_at and s.mode is not Mode.ADOPTING


def kill_deadline(s: MastershipScope) -> Instant | None:
    """Return when the service must be killed."""
    return s.role.kill_at if not s.duties.service.hard else None
