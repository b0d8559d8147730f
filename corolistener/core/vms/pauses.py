"""Determines the cause of a pause: this node, the VM's user, a hypervisor job, or a VM failure (safety rule 11).

If the cause is uncertain, the node assumes that it suspended the VM itself, and resumes the VM once it has a lease. At worst, a
user must then pause the VM again. That is better than a VM that stays suspended forever after an outage.
"""

from corolistener.core.model.config import Timing
from corolistener.core.model.reports import Pause, VmState
from corolistener.core.protocol.events import INCOMING_DESTROYED, LATCHED, PAUSED_BY_REVERT, ObservedInstance, Outcome
from corolistener.core.vms.instance import Instance, Operation
from corolistener.ids import Instant

TROUBLES = {
    Pause.IO_ERROR: "I/O error",
    Pause.NO_SPACE: "its storage is full; it goes on when there is room",
    Pause.PANICKED: "its system has crashed",
    Pause.WATCHDOG: "its own watchdog has stopped it",
    Pause.OTHER: "it pauses again after each resume",
}
"""The causes of a pause that count as failures. `Pause.OTHER` counts only if this node has just resumed the VM."""
DEAD = (Pause.PANICKED, Pause.WATCHDOG)
"""The causes after which only a restart helps. They count as crashes."""
SPACE_MS = 5000
"""The time between two attempts to resume a VM whose storage is full."""
HOLD_MS = 60_000
"""How long (ms) a VM must run after a pause before it counts as recovered."""
YOUNG_MS = 5000
"""How long (ms) after the hypervisor's first VM list a new daemon assumes that pauses do not come from users. The previous
daemon process may have requested such a pause."""


def noticed(
    instance: Instance, was: VmState | None, observed: ObservedInstance, steady: bool, now: Instant, timing: Timing
) -> None:
    """Record the cause of a pause.

    - `was`: the state of the instance before this report.
    - `steady`: True if this node has no reason to suspend its VMs.
    """
    had = instance.pause
    instance.labelled = observed.pause is Pause.USER and not observed.reverted
    seen, instance.unseen = not instance.unseen, False
    unwritten = instance.unheard and observed.pause is Pause.CALL
    if observed.generation == instance.started and instance.labelled is (had is Pause.USER) and not unwritten:
        instance.marks = 0
    if observed.state is VmState.RUNNING:
        _runs(instance, observed)
        return
    instance.pause = _reported(instance, observed, had, steady)
    if instance.pause is Pause.CALL and _users(instance, was, had, steady and seen):
        instance.pause = Pause.USER
        instance.pause_unreported = had is not Pause.USER
    if instance.pause is Pause.USER and instance.woken:
        instance.pause = Pause.CALL
    if _new_failure(instance, was, had, observed.late):
        _trouble(instance, now, timing)


def _runs(instance: Instance, observed: ObservedInstance) -> None:
    instance.pause = Pause.ASLEEP if observed.pause is Pause.ASLEEP else Pause.OTHER
    instance.woken = False
    instance.ours = instance.operation is Operation.SUSPEND and (instance.ticket is not None or instance.failures > 0)


def _reported(instance: Instance, observed: ObservedInstance, had: Pause, steady: bool) -> Pause:
    """Return the reported cause. The new pause of a reverted instance is its user's, unless a daemon may have asked for it."""
    new = observed.pause is Pause.CALL and had is not Pause.CALL
    if observed.reverted and new and steady and not (instance.ours or instance.unsure):
        return Pause.USER
    return observed.pause


def concluded(instance: Instance, outcome: Outcome) -> None:
    """Record the cause that a suspend or resume has found. The next report would come too late to prevent a resume."""
    if INCOMING_DESTROYED in outcome.facts:
        instance.gone()  # libvirt's event would look like a stop by the user
    if LATCHED in outcome.facts and instance.latch is not None:
        instance.latch.caught = True
    if PAUSED_BY_REVERT in outcome.facts and instance.pause is Pause.CALL and not instance.woken:
        instance.pause = Pause.USER


def _new_failure(instance: Instance, was: VmState | None, had: Pause, late: bool) -> bool:
    """Return True if the pause counts as a failure (see `TROUBLES`) and was not reported before."""
    if instance.pause is Pause.OTHER:
        return was is VmState.RUNNING and instance.operation is Operation.RESUME and not late
    return instance.pause in TROUBLES and (was is not VmState.SUSPENDED or had is not instance.pause)


def _users(instance: Instance, was: VmState | None, had: Pause, steady: bool) -> bool:
    """Return True if the VM's user requested the pause: the pause began while this node had a lease, and this node did not
    request it."""
    if was is VmState.SUSPENDED:
        return had is Pause.USER
    return was is VmState.RUNNING and steady and not instance.ours and instance.operation is not Operation.MIGRATE


def _trouble(instance: Instance, now: Instant, timing: Timing) -> None:
    """Count a pause caused by a VM failure. The delay before the next resume doubles with each consecutive pause."""
    if now >= instance.paused_at + HOLD_MS:
        instance.pauses = 0
    instance.pauses, instance.paused_at = instance.pauses + 1, now
    instance.pause_unreported = instance.pause not in DEAD  # these are logged as crashes
    if instance.pause in DEAD:
        instance.crashed(now, timing)
    elif instance.pause is Pause.NO_SPACE:
        instance.pause_unreported = instance.pauses == 1
        instance.pauses = 1  # every node has the same storage, so these pauses must not add up to a restart elsewhere
        instance.again_at = Instant(now + SPACE_MS)
    else:
        instance.again_at = Instant(now + timing.pause_ms(instance.pauses))
    instance.why = TROUBLES[instance.pause]


def label(instance: Instance) -> Pause:
    """Return the pause cause for the instance's label: `Pause.NODE`, `Pause.USER`, or `Pause.OTHER` if there is no cause."""
    if instance.notes:
        return Pause.NODE
    return Pause.USER if instance.pause is Pause.USER else Pause.OTHER


def recovered(instance: Instance, now: Instant) -> bool:
    """Reset the pause counter if the VM has run for `HOLD_MS` since its last pause. Return True if the counter was reset."""
    if not instance.pauses or instance.state is not VmState.RUNNING or now < instance.paused_at + HOLD_MS:
        return False
    instance.pauses, instance.elsewhere = 0, 0
    instance.why = instance.why if instance.crashes or instance.failures else ""
    return True


def due(instance: Instance) -> list[Instant]:
    """Return the times at which the instance must be examined again."""
    return (
        [instance.again_at, Instant(instance.paused_at + HOLD_MS)]
        if instance.pauses
        else [instance.again_at]
        if instance.crashes
        else []
    )
