"""How an instance ends for a stop, a restart, a move that is not live, or this node's leave (safety rule 50).

A paused guest is resumed, and its power button is pressed again and again. Its power is cut when it has had
`[vms] shutdown_timeout_s` without an interruption, or at once if it cannot run.
"""

from corolistener.core.model.reports import Pause, VmState
from corolistener.core.model.rows import Placed
from corolistener.core.model.wish import Goal, Wish
from corolistener.core.protocol.log_codes import NoteCode
from corolistener.core.vms import emigration, orders, targets
from corolistener.core.vms.instance import Instance, Operation, Shutdown, Target
from corolistener.core.vms.scope import VmsScope
from corolistener.ids import Instant

IGNORED_MS = 900_000
"""If a shutdown is called off, the guest's end counts as that shutdown for this long after the last press."""


def track_and_adjust_target(
    s: VmsScope, instance: Instance, row: Placed | None, target: Target, sure: bool, now: Instant
) -> Target:
    """Begin, continue or call off the guest's shutdown. Return the target for this pass. `sure`: this node has a lease, is
    admitted, and the row is committed."""
    if target is Target.END and instance.state is not None:
        target = _advance_shutdown(s, instance, row, sure, now)
        _record_wish_goal(instance, orders.wish_to_fulfil(s, row))
        return target
    # even before its commit, because the master may end a start by then
    if (wish := orders.wish_to_fulfil(s, row)) is not None:
        _record_wish_goal(instance, wish)
    if target is not Target.DESTROY and (sure or target is not Target.KEEP):
        call_off_shutdown(s, instance, now, cancelled=sure and _is_stop_cancelled(s, instance, row))
    return target


def _record_wish_goal(instance: Instance, wish: Wish | None) -> None:
    if instance.shutdown is not None:
        instance.shutdown.goal = None if wish is None else wish.goal


def _is_stop_cancelled(s: VmsScope, instance: Instance, row: Placed | None) -> bool:
    """Return whether a stop has ended without a later wish. Then nobody wants a boot if the guest ends."""
    return instance.shutdown is not None and instance.shutdown.goal is Goal.STOP and orders.wish_to_fulfil(s, row) is None


def _advance_shutdown(s: VmsScope, instance: Instance, row: Placed | None, sure: bool, now: Instant) -> Target:
    """Begin or continue the shutdown, and return the instance's target. The first match decides."""
    if _has_never_run(instance):
        return Target.DESTROY
    forced = _is_stop_forced(s, row)
    if not forced and (instance.busy or not s.instances.known):
        call_off_shutdown(s, instance, now)  # the guest's time begins when it can be asked
        return Target.END if instance.busy else Target.KEEP
    shutdown = _start_shutdown_timer(s, instance, now)
    if forced or instance.rogue or _is_shutdown_overdue(s, instance, now):
        return Target.DESTROY
    if instance.state is VmState.RUNNING:
        return Target.END
    if not sure:
        return Target.KEEP
    if _may_resume(s, instance, row):
        return Target.END
    return Target.KEEP if shutdown.presses else Target.DESTROY


def _has_never_run(instance: Instance) -> bool:
    created = instance.operation is Operation.START and not instance.failures.attempts
    return created and instance.state is VmState.SUSPENDED and instance.pause.cause is Pause.CALL


def _is_stop_forced(s: VmsScope, row: Placed | None) -> bool:
    wish = orders.wish_to_fulfil(s, row)
    return wish is not None and wish.force and s.replica.ledger.panic is None


def _is_shutdown_overdue(s: VmsScope, instance: Instance, now: Instant) -> bool:
    return instance.asked_at is not None and now >= instance.asked_at + s.config.vms.shutdown_ms


def _may_resume(s: VmsScope, instance: Instance, row: Placed | None) -> bool:
    """Return whether the suspended guest can run, and no other node can have run the VM since its pause."""
    if row is None or row.node != s.me or not row.on or row.frozen or (row.to and row.live):
        return False
    if not targets.has_current_memory(instance, row) or emigration.mark_for(s, row) is not None:
        return False
    pauses_again = instance.pause.cause is Pause.OTHER and instance.pause.troubles > 0
    return instance.pause.cause is Pause.USER or (instance.resumable and not pauses_again)


def _start_shutdown_timer(s: VmsScope, instance: Instance, now: Instant) -> Shutdown:
    """Start the guest's time, unless it runs already."""
    if instance.shutdown is None or instance.shutdown.since is None:
        instance.shutdown = Shutdown(since=now)
        s.instances.forced.pop(instance.vm.name, None)
        s.instances.turn += 1
    return instance.shutdown


def call_off_shutdown(s: VmsScope, instance: Instance, now: Instant, cancelled: bool = False) -> None:
    """Stop the guest's time. A press of the button cannot be taken back, so the guest's end is expected for a while.

    The press of a `cancelled` stop is forgotten at once. The record of a running guest then ends with the removal of its label.
    """
    shutdown = instance.shutdown
    if shutdown is None:
        return
    shutdown.since = None
    age_ms = IGNORED_MS if shutdown.pressed_at is None else now - shutdown.pressed_at
    shutdown.ignored = shutdown.ignored or cancelled or age_ms >= IGNORED_MS
    over = age_ms >= s.config.vms.shutdown_ms or (cancelled and instance.state is not VmState.RUNNING)
    if over and not shutdown.lapsed:
        shutdown.lapsed = True
        s.instances.turn += 1


def record_power_cut(s: VmsScope, instance: Instance, row: Placed | None, now: Instant) -> None:
    """Report and log it if the destroy that begins now cuts a shutdown short."""
    name = instance.vm.name
    if not instance.ending or name in s.instances.forced:
        return
    s.instances.forced[name] = 0 if row is None else row.generation
    if _is_stop_forced(s, row):
        return
    s.out.log(NoteCode.VM_POWER_CUT, vm=name, why=_why_power_is_cut(s, instance, now))


def _why_power_is_cut(s: VmsScope, instance: Instance, now: Instant) -> str:
    if instance.shutdown is None or not instance.shutdown.presses:
        return "its guest could not be asked to shut down"
    if _is_shutdown_overdue(s, instance, now):
        return f"its guest has not shut down within {s.config.vms.shutdown_ms // 1000} s"
    return "its guest has not shut down, and cannot run on here"


def forget_old_power_cuts(s: VmsScope) -> None:
    """Forget the cuts for which no command can wait any more. A restart or a move ends in the next generation."""
    for name, generation in list(s.instances.forced.items()):
        row = s.replica.ledger.placements.get(name)
        if row is None or row.generation > generation + 1:
            del s.instances.forced[name]


def recheck_times(s: VmsScope, instance: Instance) -> list[Instant]:
    """Return the times at which the instance must be examined again."""
    shutdown = instance.shutdown
    if shutdown is None or shutdown.ignored or instance.state is None:
        return []
    limit_ms = s.config.vms.shutdown_ms
    if shutdown.since is not None:
        return [instance.press_at, Instant(shutdown.since + limit_ms)]
    if shutdown.pressed_at is None:
        return []
    return [Instant(shutdown.pressed_at + (IGNORED_MS if shutdown.lapsed else limit_ms))]
