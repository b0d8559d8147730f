"""Determines why an instance stopped: a user stopped it, this daemon stopped it, it crashed, or it migrated.

Safety rule 14, one cause of an end: The end of an instance has exactly one cause. Until the node knows it, the node starts
nothing, and reports the VM as `in-doubt`.

libvirt sends a SHUTDOWN event if the guest powered itself off or if a signal terminated QEMU. A STOPPED event follows. A stop
through libvirt's API (destroy, shutdown or save) is attributed to a user, unless this daemon made the call. A crash, a killed
QEMU and a migration are never attributed to a user.

The cause comes from the event, or from libvirt's stored reason if events were lost. Three seconds without a cause count as a
crash; a late event corrects that only before the next start. A stop that this node requested needs no event: the label
`ending="asked"` tells the next daemon process, and the target of a migration. If the stop is called off other than by `vm stop
--cancel`, the label explains a guest's shutdown for 15 minutes, but no destroy.
"""

import math
from collections.abc import Callable

import libvirt

from corolistener.effects.vm.meanings import Meaning, is_deliberate_stop
from corolistener.ids import VmName

STOPPED_S = 10.0
"""Maximum delay of libvirt's STOPPED event after we have destroyed an instance."""


class Ends:
    """Stores the cause of each VM stop until that cause is reported to the core. `clock` returns the time in seconds."""

    def __init__(self, clock: Callable[[], float]) -> None:
        self._clock = clock
        self._asked: dict[VmName, float] = {}
        self._obeyed: set[VmName] = set()
        self._pressed: set[VmName] = set()
        self._turned_off: dict[VmName, int] = {}
        self._ended: dict[VmName, bool] = {}
        self.undefined: set[VmName] = set()
        """The VMs that were undefined since their last read."""
        self.reverting: set[VmName] = set()
        """The VMs whose instance a revert has ended, until a read shows what has followed."""

    def record_own_stop_request(self, name: VmName, within_s: float = math.inf) -> None:
        """Record that this daemon asked the instance to stop. A stop within `within_s` seconds is attributed to the daemon.

        The call's end sets that deadline. If the instance has stopped by then, a later stop belongs to the next instance.
        """
        if within_s != math.inf and name in self._obeyed:
            self._asked.pop(name, None)
        else:
            self._asked[name] = self._clock() + within_s
        self._obeyed.discard(name)

    def set_power_button_pressed(self, name: VmName, pressed: bool) -> None:
        """Record whether a daemon has pressed the instance's power button. That explains a shutdown, but no destroy or save."""
        if pressed:
            self._pressed.add(name)
        else:
            self._pressed.discard(name)

    def record_own_start(self, name: VmName) -> None:
        """Record that this daemon is starting the VM. Earlier stop requests no longer apply."""
        self._pressed.discard(name)
        self._asked.pop(name, None)

    def forget_finished_stop_request(self, name: VmName) -> None:
        """Forget a stop that has found its instance gone, as after a migration. It must not explain the end of the next."""
        if self._asked.get(name) != math.inf:
            self._asked.pop(name, None)

    def on_shutdown_event(self, name: VmName, detail: int) -> None:
        """Record libvirt's SHUTDOWN event."""
        self._turned_off[name] = detail

    def on_start_hook(self, name: VmName) -> bool:
        """Record that libvirt's hook asks whether the VM may start. Return True if libvirt sends no event for such a start."""
        return False

    def on_stopped_event(self, name: VmName, detail: int, number: int = -1) -> None:
        """Record libvirt's STOPPED event for the instance with the id `number`, and decide whether a user stopped it."""
        ours = self._asked.get(name, -math.inf) >= self._clock()
        ours = ours or (name in self._pressed and detail == libvirt.VIR_DOMAIN_EVENT_STOPPED_SHUTDOWN)
        self._pressed.discard(name)
        if self._asked.get(name) == math.inf:  # our stop call is still running and has no deadline yet
            self._obeyed.add(name)
        else:
            self._asked.pop(name, None)
        told = self._turned_off.pop(name, None) == libvirt.VIR_DOMAIN_EVENT_SHUTDOWN_HOST
        killed = told and detail == libvirt.VIR_DOMAIN_EVENT_STOPPED_SHUTDOWN
        wilful = is_deliberate_stop(detail)
        if wilful is None:
            self.reverting.add(name)
        else:
            self.reverting.discard(name)
            self._ended[name] = wilful and not ours and not killed

    def was_deleted(self, name: VmName, had_instance: bool) -> bool:
        """Return whether the events since the VM's last read show that it no longer exists."""
        return name in self.undefined and (name in self._ended or not had_instance)

    def pop_stopped_by_user(self, name: VmName) -> bool | None:
        """Return whether a user stopped the instance, or None if the instance has not stopped since the last call."""
        return self._ended.pop(name, None)

    def pop_cause_after_read(self, name: VmName, now: int | None, same: bool, runs: bool) -> bool | None:
        """Like `pop_stopped_by_user`, after a read of the VM. `now` is the id of the instance that it has found, or None.

        If that is the `same` instance as before, the read may be older than a recorded stop, which is kept for the next read.
        """
        return None if same else self.pop_stopped_by_user(name)

    def by_user_from_shutoff_reason(self, name: VmName, meaning: Meaning) -> bool | None:
        """Return whether a user stopped the VM, according to libvirt's shut-off reason. None if the reason is unknown.

        This is the fallback for a stop event that was missed, and for the end of a revert.
        """
        by_user = meaning.by_user
        ours = self._asked.get(name, -math.inf) >= self._clock() or (name in self._pressed and meaning.by_guest)
        return by_user and not ours if by_user is not None else None

    def clear_recorded_events(self) -> None:
        """Forget all recorded stop events after a reconnect, because they may be stale."""
        self._turned_off.clear()
        self._ended.clear()
        self.undefined.clear()
        self.reverting.clear()


class Restarts(Ends):
    """For Xen, where libvirt reboots a guest by a destroy and a create, and then sends the same event as for a shutdown.

    If the create has succeeded, there is a new instance. If it has failed, only the question of the hook tells the difference.
    """

    def __init__(self, clock: Callable[[], float]) -> None:
        super().__init__(clock)
        self._last: dict[VmName, int] = {}
        self._rebooting: dict[VmName, int] = {}
        self._stopped: dict[VmName, int] = {}

    def on_start_hook(self, name: VmName) -> bool:
        if name in self._last:
            self._rebooting[name] = self._last[name]
        return True

    def on_stopped_event(self, name: VmName, detail: int, number: int = -1) -> None:
        if self._rebooting.pop(name, None) == number:
            detail = libvirt.VIR_DOMAIN_EVENT_STOPPED_FAILED
        self._stopped[name] = number
        super().on_stopped_event(name, detail, number)

    def by_user_from_shutoff_reason(self, name: VmName, meaning: Meaning) -> bool | None:
        failed = name in self._rebooting and self._rebooting[name] == self._last[name]
        return False if failed else super().by_user_from_shutoff_reason(name, meaning)

    def pop_cause_after_read(self, name: VmName, now: int | None, same: bool, runs: bool) -> bool | None:
        if now is None:
            return self.pop_stopped_by_user(name)
        if now >= 0:
            if runs and self._rebooting.get(name) == now:
                del self._rebooting[name]  # another program than the hook has asked
            if self._stopped.get(name) != now:
                self.pop_stopped_by_user(name)
            self._last[name] = now
        return None
