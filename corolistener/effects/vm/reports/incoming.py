"""Reports whether the guest of an incoming migration has run before its instance has ended (safety rule 54).

A read of the state can miss a short run. But QEMU announces a resume before the guest executes, and libvirt delivers the events
of one connection in order. If QEMU dies just then, libvirt may not read the announcement. So only an orderly exit counts.
"""

import asyncio
from collections.abc import Callable, Coroutine
from typing import Any

import libvirt

from corolistener.core.protocol.events import ArrivalEnded, Event
from corolistener.effects.vm.connections import Told
from corolistener.host.hypervisor import domain_log
from corolistener.host.threads import run_in_thread
from corolistener.ids import VmName

ARRIVES = (libvirt.VIR_DOMAIN_EVENT_STARTED, libvirt.VIR_DOMAIN_EVENT_STARTED_MIGRATED)
HARMLESS = (
    libvirt.VIR_DOMAIN_EVENT_DEFINED,
    libvirt.VIR_DOMAIN_EVENT_UNDEFINED,
    libvirt.VIR_DOMAIN_EVENT_SUSPENDED,
    libvirt.VIR_DOMAIN_EVENT_SHUTDOWN,
)
LOG_WAITS_S = (0.0, 0.05, 0.2, 0.75)
"""QEMU's last line reaches the log through virtlogd, and may be later than the event."""


class Incoming:
    """Follows the events of one connection."""

    def __init__(
        self, observe: Callable[[Event], None], spawn: Callable[[Coroutine[Any, Any, None]], None], logs: str = domain_log.LOGS
    ) -> None:
        self._observe = observe
        self._spawn = spawn
        self._logs = logs
        self._ran: dict[VmName, bool] = {}
        self._ended: dict[VmName, Told] = {}

    def on_libvirt_event(self, news: Told) -> None:
        """Take note of an event of libvirt. An unknown one may mean that the guest has run."""
        if news.kind != "lifecycle" or news.event in HARMLESS:
            return
        name = VmName(news.name)
        ran = self._ran.get(name)
        self.forget_vm(name)
        if (news.event, news.detail) == ARRIVES:
            self._ran[name] = False
        elif ran is not None and news.event == libvirt.VIR_DOMAIN_EVENT_RESUMED:
            self._ran[name] = True
        elif ran and news.event == libvirt.VIR_DOMAIN_EVENT_STOPPED:
            self._observe(ArrivalEnded(name, ran=True))
        elif ran is not None and news.event == libvirt.VIR_DOMAIN_EVENT_STOPPED:
            self._ended[name] = news
            self._spawn(self._report_never_ran_if_orderly(name, news))

    async def _report_never_ran_if_orderly(self, name: VmName, end: Told) -> None:
        """Report that the guest has never run, if QEMU's exit was orderly and nothing has happened to the VM since."""
        for wait_s in LOG_WAITS_S:
            await asyncio.sleep(wait_s)
            orderly = await run_in_thread(lambda: domain_log.has_exited_in_order(name, self._logs))
            if self._ended.get(name) is not end:
                return
            if orderly:
                self._observe(ArrivalEnded(name, ran=False))
                break
        self.forget_vm(name)

    def forget_vm(self, name: VmName) -> None:
        """Report nothing about the present instance."""
        self._ran.pop(name, None)
        self._ended.pop(name, None)

    def forget_all(self) -> None:
        """Call this when events may have been lost."""
        self._ran.clear()
        self._ended.clear()
