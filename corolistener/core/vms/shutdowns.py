"""How an instance ends for a stop, a restart, a move that is not live, or this node's leave (safety rule 50).

A paused guest is resumed, and its power button is pressed again and again. It gets `[vms] shutdown_timeout_s` without an
interruption, or the longer time of its command. A guest that cannot run gets no time.

Then only this node's leave cuts the power. Otherwise the node gives the shutdown up, and its report makes the master withdraw
the order. A guest that still ends stays off after a stop. After a restart or a move it boots again, within IGNORED_MS.
"""

from dataclasses import replace

from corolistener.core.model.reports import Pause, Report, VmState
from corolistener.core.model.rows import Placed, is_same_term
from corolistener.core.model.wish import Goal, Wish
from corolistener.core.protocol.log_codes import NoteCode
from corolistener.core.vms import emigration, orders, outages, targets
from corolistener.core.vms.instance import Instance, Operation, Target
from corolistener.core.vms.parts.shutdown import Shutdown
from corolistener.core.vms.scope import VmsScope
from corolistener.ids import Instant

IGNORED_MS = 900_000
"""If a shutdown is called off, the guest's end counts as that shutdown for this long after the last press."""


def track_and_adjust_target(
    s: VmsScope, instance: Instance, row: Placed | None, target: Target, sure: bool, leaves: bool, now: Instant
) -> Target:
    """Begin, continue or call off the guest's shutdown. Return the target for this pass. `sure`: this node has a lease, is
    admitted, and the row is committed. `leaves`: the guest must end because this node leaves."""
    if target is Target.END and instance.state is not None:
        target = _advance_shutdown(s, instance, row, sure, leaves, now)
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


def _advance_shutdown(s: VmsScope, instance: Instance, row: Placed | None, sure: bool, leaves: bool, now: Instant) -> Target:
    """Begin or continue the shutdown, and return the instance's target. The first match decides."""
    if _has_never_run(instance):
        return Target.DESTROY
    forced = _is_stop_forced(s, row)
    if not (forced or leaves) and _why_given_up(s, instance):
        call_off_shutdown(s, instance, now)
        return Target.KEEP  # until the master withdraws the order
    if not forced and (instance.busy or not s.instances.known):
        call_off_shutdown(s, instance, now)  # the guest's time begins when it can be asked
        return Target.END if instance.busy else Target.KEEP
    shutdown = _run_shutdown_timer(s, instance, row, leaves, now)
    if forced or instance.rogue:
        return Target.DESTROY
    if not _is_shutdown_overdue(s, shutdown, now):
        if instance.state is VmState.RUNNING or (sure and _may_resume(s, instance, row)):
            return Target.END
        if shutdown.presses or not sure:
            return Target.KEEP
    if leaves or not _must_keep_power(s, instance, row):
        return Target.DESTROY
    _give_up_shutdown(s, instance, shutdown, now)
    return Target.KEEP


def _must_keep_power(s: VmsScope, instance: Instance, row: Placed | None) -> bool:
    """Return whether only `force` may end the instance.

    Any move ends a guest whose storage has failed here, and the cluster's own moves end one that cannot run here. Any reason
    ends a guest that has crashed, or may be outdated.
    """
    if row is not None and row.to and outages.has_failed_storage(s, row.vm):
        return False
    if instance.state is VmState.RUNNING:
        return True
    if row is None or instance.pause.cause in (Pause.PANICKED, Pause.WATCHDOG) or _may_be_outdated(s, instance, row):
        return False
    return orders.order_to_end_instance(s, row) is not None


def _give_up_shutdown(s: VmsScope, instance: Instance, shutdown: Shutdown, now: Instant) -> None:
    """Stop asking the guest, and report that. The master then withdraws the stop, the restart or the move."""
    shutdown.unheeded = _why_guest_is_not_down(s, instance, now)
    shutdown.unheeded_at = s.replica.version
    call_off_shutdown(s, instance, now)
    s.out.log(NoteCode.VM_NOT_SHUT_DOWN, vm=instance.vm.name, why=shutdown.unheeded)


def report_with_unheeded(s: VmsScope, report: Report) -> Report:
    instance = s.instances.vms.get(report.vm.name)
    why = "" if instance is None else _why_given_up(s, instance)
    return replace(report, unheeded=why) if why else report


def _why_given_up(s: VmsScope, instance: Instance) -> str:
    """Return why this node has given the shutdown up, or ''. That ends with any change of the row, which may be a new order."""
    shutdown = instance.shutdown
    if shutdown is None or not is_same_term(shutdown.unheeded_at, s.replica.version):
        return ""
    return shutdown.unheeded if shutdown.unheeded_at.index >= s.replica.changed.get(instance.vm.name, 0) else ""


def _has_never_run(instance: Instance) -> bool:
    created = instance.operation is Operation.START and not instance.failures.attempts
    return created and instance.state is VmState.SUSPENDED and instance.pause.cause is Pause.CALL


def _is_stop_forced(s: VmsScope, row: Placed | None) -> bool:
    order = orders.order_to_end_instance(s, row)
    return order is not None and order.force and s.replica.ledger.panic is None


def _guest_time_ms(s: VmsScope, shutdown: Shutdown) -> int:
    return s.config.vms.shutdown_ms + shutdown.extra_ms


def _is_shutdown_overdue(s: VmsScope, shutdown: Shutdown, now: Instant) -> bool:
    return shutdown.since is not None and now >= shutdown.since + _guest_time_ms(s, shutdown)


def _may_be_outdated(s: VmsScope, instance: Instance, row: Placed) -> bool:
    return not targets.has_current_memory(instance, row) or emigration.mark_for(s, row) is not None


def _may_resume(s: VmsScope, instance: Instance, row: Placed | None) -> bool:
    """Return whether the suspended guest can run, and no other node can have run the VM since its pause."""
    if row is None or row.node != s.me or not row.on or row.frozen or (row.to and row.live):
        return False
    if _may_be_outdated(s, instance, row):
        return False
    if instance.pause.cause is Pause.IO_ERROR:
        return instance.pause.troubles == 1 and not outages.has_failed_storage(s, row.vm)
    pauses_again = instance.pause.cause is Pause.OTHER and instance.pause.troubles > 0
    return instance.pause.cause is Pause.USER or (instance.resumable and not pauses_again)


def _run_shutdown_timer(s: VmsScope, instance: Instance, row: Placed | None, leaves: bool, now: Instant) -> Shutdown:
    """Start the guest's time, unless it runs already, and set its length. A leave grants only the setting's time, anew."""
    since = instance.asked_at
    if instance.shutdown is None or since is None:
        since = now
        instance.shutdown = Shutdown(since=now)
        s.instances.forced.pop(instance.vm.name, None)
    extra_ms = 0
    if leaves:
        extra_ms = (s.departure.emptying or since) - since
    elif (order := orders.order_to_end_instance(s, row)) is not None:
        extra_ms = order.shutdown_ms - s.config.vms.shutdown_ms
    instance.shutdown.extra_ms = max(0, extra_ms)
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


def record_power_cut(s: VmsScope, instance: Instance, row: Placed | None, now: Instant) -> None:
    """Report and log it if the destroy that begins now cuts a shutdown short."""
    name = instance.vm.name
    if not instance.ending or name in s.instances.forced:
        return
    s.instances.forced[name] = 0 if row is None else row.generation
    if _is_stop_forced(s, row):
        return
    s.out.log(NoteCode.VM_POWER_CUT, vm=name, why=_why_guest_is_not_down(s, instance, now))


def _why_guest_is_not_down(s: VmsScope, instance: Instance, now: Instant) -> str:
    shutdown = instance.shutdown
    if shutdown is None or not shutdown.presses:
        return "its guest could not be asked to shut down"
    if _is_shutdown_overdue(s, shutdown, now):
        return f"its guest has not shut down within {_guest_time_ms(s, shutdown) // 1000} s"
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
        return [instance.press_at, Instant(shutdown.since + _guest_time_ms(s, shutdown))]
    if shutdown.pressed_at is None:
        return []
    return [Instant(shutdown.pressed_at + (IGNORED_MS if shutdown.lapsed else limit_ms))]
