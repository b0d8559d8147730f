"""Logs when libvirt starts and ends VMs, whoever has asked for that, and whether the cluster manages them or not."""

import libvirt

from corolistener.effects.vm.connections import Told
from corolistener.effects.vm.upkeep import Tell

STARTS = {libvirt.VIR_DOMAIN_EVENT_STARTED_BOOTED: "booted", libvirt.VIR_DOMAIN_EVENT_STARTED_RESTORED: "restored"}
ENDS = {
    libvirt.VIR_DOMAIN_EVENT_STOPPED_SHUTDOWN: "shutdown",
    libvirt.VIR_DOMAIN_EVENT_STOPPED_DESTROYED: "destroyed",
    libvirt.VIR_DOMAIN_EVENT_STOPPED_SAVED: "saved",
}
"""A crash and a migration have log codes of their own."""


class LifecycleLog:
    """`told` receives the log entries."""

    def __init__(self, told: Tell) -> None:
        self._told = told
        self._arriving: set[str] = set()
        """The instances whose end is no stop of the VM: they are still arriving by a migration."""

    def on_libvirt_event(self, news: Told) -> None:
        if news.kind != "lifecycle":
            return
        match news.event:
            case libvirt.VIR_DOMAIN_EVENT_STARTED if news.detail == libvirt.VIR_DOMAIN_EVENT_STARTED_MIGRATED:
                self._arriving.add(news.name)
            case libvirt.VIR_DOMAIN_EVENT_STARTED if news.detail in STARTS:
                self._arriving.discard(news.name)
                self._told("vm-began", {"vm": news.name, "how": STARTS[news.detail]})
            case libvirt.VIR_DOMAIN_EVENT_RESUMED | libvirt.VIR_DOMAIN_EVENT_SUSPENDED:
                self._arriving.discard(news.name)
            case libvirt.VIR_DOMAIN_EVENT_STOPPED:
                if news.detail in ENDS and news.name not in self._arriving:
                    self._told("vm-ended", {"vm": news.name, "how": ENDS[news.detail]})
                self._arriving.discard(news.name)
            case _:
                pass
