"""Sets the deadline at which the keeper ends the service (safety rule 4).

The other nodes start the service `lease + grace` after they lost this node. The keeper is a separate process, so it meets this
limit even if the daemon is dead or hangs. A working daemon releases the duties by itself, a little before the deadline.

At the deadline, the keeper kills service and database, and runs `corolistener let-go`, which releases the cloud IP and the
locks. A daemon that finds a deadline without the service lock repeats the stop, whatever the hook's `status` says. Without a
lease, the watchdog is fed only when service and database are confirmed stopped.
"""

from corolistener.core.mastership import service_limits
from corolistener.core.mastership.scope import MastershipScope
from corolistener.core.protocol.actions import Lock, SetDeadline
from corolistener.core.protocol.events import HoldingsFound, KeeperActed, KeeperSeen
from corolistener.core.protocol.log_codes import NoteCode
from corolistener.ids import Instant


def on_holdings_found(s: MastershipScope, event: HoldingsFound) -> None:
    """Adopt the deadline of the previous daemon process. If that process held the service lock, it had the right to run the
    service, and this process inherits the right."""
    s.keeper.deadline = event.deadline or Instant(0)
    s.holders.sole = Lock.SERVICE in event.locks and event.deadline != 0


def on_keeper_event(s: MastershipScope, event: KeeperSeen | KeeperActed, now: Instant) -> None:
    """Record the keeper's state. After it has acted, the duties are unknown, so this node takes or releases them again."""
    if isinstance(event, KeeperSeen):
        s.keeper.problem = event.problem
        if event.problem:
            s.out.log(NoteCode.KEEPER_MISSING, why=event.problem)
        return
    s.out.log(NoteCode.KEEPER_ACTED)
    for duty in s.duties.all_duties():
        if duty.had is not False:
            duty.on_external_change(False, now, s.config.timing)


def allows_acting(s: MastershipScope) -> bool:
    """Return whether the keeper's state allows this node to act as master. An acting master continues until it counts as
    unable, so that it hands over in an orderly way, and not at all if the keeper returns soon."""
    return not s.keeper.problem or (s.role.acting and not s.ability.unable)


def renew_deadline(s: MastershipScope, now: Instant) -> None:
    """Set the deadline before the first duty is taken, move it with the lease, and remove it after the last duty is gone."""
    old = s.keeper.deadline
    if old and now >= old:
        s.holders.sole = False
    needed = s.role.acting or not s.duties.service_stopped or (bool(old) and not s.duties.nothing_serves)
    s.keeper.deadline = _compute_deadline(s, now) if needed else Instant(0)
    if s.keeper.deadline != old:
        s.out.emit(SetDeadline(s.keeper.deadline))


def _compute_deadline(s: MastershipScope, now: Instant) -> Instant:
    """Return the deadline: halfway through the time that is reserved for the kill.

    A service that cannot be killed needs all its time for the stop. So its deadline is the time at which the stop must begin.
    """
    timing = s.config.timing
    serving = s.config.serving
    old = s.keeper.deadline
    lead_ms = (timing.grace_ms - timing.orderly_ms) // 2
    kill_at = None if s.role.acting or s.role.kill_at is None else Instant(s.role.kill_at + lead_ms)
    if not serving.killable and kill_at is not None and s.duties.service.ticket is not None and not s.duties.service.toward:
        return kill_at
    if s.lease.ends is None:  # the first deadline without a lease is for a service that a starting daemon has found
        return old or Instant(max(now, s.adopt_until or now) + timing.orderly_ms + lead_ms)
    after_ms = (
        service_limits.clean_stop_ms(s.role.serves_ms, timing) if serving.killable else s.role.serves_ms - serving.stop_ms
    )
    at = Instant(s.lease.ends + max(0, after_ms) + lead_ms)
    return min(at, max(old, kill_at)) if old and kill_at is not None else at  # a new lease does not prolong an overdue service
