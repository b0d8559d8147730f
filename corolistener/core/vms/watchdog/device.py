"""Stops the watchdog of an idle node, arms it again, and holds work back meanwhile.

An idle node has no duty of a master, no instance of a VM that is or would be managed, and no VM in the ledger. It does not tell
the others of the stop, because an announcement would add a commit to every failover. The announced timeout stays valid, because
the node arms the device before it starts or resumes a VM, takes the database or the service, or reports an instance that could
be adopted. If the arming fails, the node announces that it has no watchdog, and its work waits for that commit.
"""

from corolistener.core.ledger import replication
from corolistener.core.membership import admission
from corolistener.core.model.lifecycle import Mode
from corolistener.core.protocol.actions import SwitchWatchdog
from corolistener.core.protocol.events import Outcome, Result
from corolistener.core.protocol.outbox import Owner
from corolistener.core.vms.scope import VmsScope
from corolistener.core.vms.watchdog import timeout_changes
from corolistener.core.vms.watchdog_state import DeviceState


def record_timeout(s: VmsScope, timeout_ms: int, fresh: bool = False, feeds_slowly: bool = False) -> None:
    """Record the watchdog's timeout (0 if there is no watchdog). If the timeout has changed, announce it in a new Hello."""
    dog = s.watchdog
    if timeout_ms != dog.timeout_ms:
        s.out.hello = True
    if timeout_ms and dog.device is DeviceState.ABSENT:
        dog.device = DeviceState.ARMED
    dog.timeout_ms = timeout_ms
    dog.private = fresh
    dog.feeds_slowly = feeds_slowly


def stop_or_arm_as_needed(s: VmsScope) -> None:
    """Stop the watchdog while this node is idle, and arm it again when the node has work. Both need no message.

    The proof `watchdog` stays true, because the node begins no work until the device is `ARMED`. If the device cannot be
    armed again, the work waits until the ledger has committed that this node has no watchdog.
    """
    dog = s.watchdog
    if not dog.timeout_ms:
        if dog.resting and admission.is_announcement_committed(s, replication.committed_index(s)):
            dog.device = DeviceState.ABSENT
        return
    if dog.switching is not None or dog.closed:
        return
    if dog.resting and _is_relied_on(s):
        _begin_switch(s, DeviceState.ARMING)
    elif not dog.resting and _may_stop_device(s) and not _is_relied_on(s):
        _begin_switch(s, DeviceState.STOPPING)


def _begin_switch(s: VmsScope, state: DeviceState) -> None:
    s.watchdog.device = state
    s.watchdog.switching = s.out.new_ticket(Owner.WATCHDOG)
    s.out.emit(SwitchWatchdog(s.watchdog.switching, state is DeviceState.ARMING))


def _may_stop_device(s: VmsScope) -> bool:
    known = s.instances.known or not s.config.vms.hypervisor
    return (s.mode is Mode.RUNNING and known) or s.config.xapi is not None or s.arming.unwatched


def on_switch_finished(s: VmsScope, outcome: Outcome) -> None:
    """Record the outcome of a stop or an arming."""
    dog = s.watchdog
    dog.switching = None
    match dog.device, outcome.result:
        case DeviceState.STOPPING, Result.DONE if outcome.why:
            dog.device = DeviceState.STUCK
        case DeviceState.STOPPING, Result.DONE:
            dog.device = DeviceState.STOPPED
        case DeviceState.ARMING, Result.DONE:
            dog.device = DeviceState.ARMED
        case DeviceState.ARMING, Result.FAILED:
            dog.device = DeviceState.LOST
            record_timeout(s, 0)
        case _:
            dog.device = DeviceState.UNKNOWN


def _is_relied_on(s: VmsScope) -> bool:
    """Return True if this node has, or may have, a VM or a duty that other nodes would take over after its loss."""
    if s.config.xapi is not None:
        return s.guard.armed  # otherwise the node announces no watchdog
    if s.isolation.active or timeout_changes.needs_new_timeout(s):
        return True  # only an armed device can be given a timeout
    if s.drill.node == s.me and not s.arming.unwatched:
        return True
    duty = s.role.acting or s.me in s.holders.possible or not s.duties.nothing_held
    return not s.arming.unwatched and (duty or bool(s.replica.ledger.at.get(s.me)) or s.instances.any)


def may_announce_watchdog(s: VmsScope) -> bool:
    """Return True if this node may announce its watchdog: it runs, or the node is idle, or has no watchdog."""
    dog = s.watchdog
    return dog.switching is None and not (dog.timeout_ms and dog.resting and _is_relied_on(s))


def must_hold_work_back(s: VmsScope) -> bool:
    """Return True if this node must begin no work, because the other nodes rely on a watchdog that may be stopped.

    An isolated node has a longer timeout than they know.
    """
    return _may_be_stopped(s) or s.isolation.active


def _may_be_stopped(s: VmsScope) -> bool:
    return s.watchdog.resting and not s.arming.unwatched


def must_hide_instances(s: VmsScope) -> bool:
    """Return True if this node must not report its instances yet. The master would adopt them, and rely on the watchdog."""
    return _may_be_stopped(s) and s.instances.any
