"""Reports whether the guest of an incoming migration has run before its instance has ended (safety rule 54).

A read of the state can miss a short run. But QEMU announces a resume before the guest executes, and libvirt delivers the events
of one connection in order.
"""

from collections.abc import Callable

import libvirt

from corolistener.core.protocol.events import ArrivalEnded, Event
from corolistener.effects.vm.connections import Told
from corolistener.ids import VmName

ARRIVES = (libvirt.VIR_DOMAIN_EVENT_STARTED, libvirt.VIR_DOMAIN_EVENT_STARTED_MIGRATED)
HARMLESS = (
    libvirt.VIR_DOMAIN_EVENT_DEFINED,
    libvirt.VIR_DOMAIN_EVENT_UNDEFINED,
    libvirt.VIR_DOMAIN_EVENT_SUSPENDED,
    libvirt.VIR_DOMAIN_EVENT_SHUTDOWN,
)


class Incoming:
    """Follows the events of one connection."""

    def __init__(self, observe: Callable[[Event], None]) -> None:
        self._observe = observe
        self._ran: dict[VmName, bool] = {}

    def hear(self, news: Told) -> None:
        """Take note of an event of libvirt. An unknown one may mean that the guest has run."""
        if news.kind != "lifecycle" or news.event in HARMLESS:
            return
        name = VmName(news.name)
        ran = self._ran.pop(name, None)
        if (news.event, news.detail) == ARRIVES:
            self._ran[name] = False
        elif ran is not None and news.event == libvirt.VIR_DOMAIN_EVENT_RESUMED:
            self._ran[name] = True
        elif ran is not None and news.event == libvirt.VIR_DOMAIN_EVENT_STOPPED:
            self._observe(ArrivalEnded(name, ran))

    def forget(self, name: VmName) -> None:
        """Report nothing about the present instance."""
        self._ran.pop(name, None)

    def forget_all(self) -> None:
        """Call this when events may have been lost."""
        self._ran.clear()
