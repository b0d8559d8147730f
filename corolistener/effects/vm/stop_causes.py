"""Determines why an instance ended: a user ended it, we ended it, or it failed or moved.

libvirt first reports SHUTDOWN: either the guest turned itself off, or the node told QEMU to end. STOPPED follows. If a call to
libvirt destroyed, shut down or saved the VM, a user wanted that. A crash, a killed QEMU and a migration are not a user's
decision. Neither is an end that this daemon requested.
"""

import math
from collections.abc import Callable

import libvirt

from corolistener.ids import VmName

STOPPED_S = 10.0
"""Maximum delay of libvirt's event after we have destroyed an instance."""
SHUT_DOWN_S = 900.0
"""How long after our request a guest's shutdown is still attributed to that request."""
WILFUL = (
    libvirt.VIR_DOMAIN_EVENT_STOPPED_SHUTDOWN,
    libvirt.VIR_DOMAIN_EVENT_STOPPED_DESTROYED,
    libvirt.VIR_DOMAIN_EVENT_STOPPED_SAVED,
    libvirt.VIR_DOMAIN_EVENT_STOPPED_FROM_SNAPSHOT,
)
REMEMBERED = {
    libvirt.VIR_DOMAIN_SHUTOFF_SHUTDOWN: True,
    libvirt.VIR_DOMAIN_SHUTOFF_DESTROYED: True,
    libvirt.VIR_DOMAIN_SHUTOFF_SAVED: True,
    libvirt.VIR_DOMAIN_SHUTOFF_FROM_SNAPSHOT: True,
    libvirt.VIR_DOMAIN_SHUTOFF_CRASHED: False,
    libvirt.VIR_DOMAIN_SHUTOFF_FAILED: False,
    libvirt.VIR_DOMAIN_SHUTOFF_MIGRATED: False,
}
"""Maps libvirt's reason for the shut-off state to whether a user ended the VM. A restart of libvirtd deletes the reason."""


class Ends:
    """Ends of instances that have not been reported to the core yet. `clock` returns seconds."""

    def __init__(self, clock: Callable[[], float]) -> None:
        self._clock = clock
        self._asked: dict[VmName, float] = {}
        self._turned_off: dict[VmName, int] = {}
        self._ended: dict[VmName, bool] = {}

    def ask(self, name: VmName, within_s: float = math.inf) -> None:
        """Record that we requested the end of the instance. An end in the next `within_s` seconds is attributed to us."""
        self._asked[name] = self._clock() + within_s

    def begin(self, name: VmName) -> None:
        """Record that we start the VM. Earlier requests to end it no longer apply."""
        self._asked.pop(name, None)

    def shutdown(self, name: VmName, detail: int) -> None:
        """Record libvirt's SHUTDOWN event."""
        self._turned_off[name] = detail

    def stopped(self, name: VmName, detail: int) -> None:
        """Record libvirt's STOPPED event, and decide whether a user ended the instance."""
        ours = self._asked.get(name, -math.inf) >= self._clock()
        if self._asked.get(name) != math.inf:  # otherwise our call is in flight and sets the limit when it returns
            self._asked.pop(name, None)
        told = self._turned_off.pop(name, None) == libvirt.VIR_DOMAIN_EVENT_SHUTDOWN_HOST
        killed = told and detail == libvirt.VIR_DOMAIN_EVENT_STOPPED_SHUTDOWN
        self._ended[name] = not ours and not killed and detail in WILFUL

    def take(self, name: VmName) -> bool | None:
        """Whether a user ended the instance; None if it has not ended since the last call."""
        return self._ended.pop(name, None)

    def remembered(self, name: VmName, reason: int) -> bool | None:
        """Whether a user ended the VM, if the event of its end was lost. None if libvirt does not know."""
        by_user = REMEMBERED.get(reason)
        ours = self._asked.get(name, -math.inf) >= self._clock()
        return by_user and not ours if by_user is not None else None

    def forget(self) -> None:
        """Forget all recorded ends after a reconnect, because they may be stale."""
        self._turned_off.clear()
        self._ended.clear()
