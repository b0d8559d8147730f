"""Reads the IP addresses of this node's running VMs for the VM witness: from their metadata, else from their guest agents.

A guest decides how long its agent takes. So the reads have their own connection to libvirt, and only one runs at a time.
"""

import asyncio
import contextlib
from collections.abc import Callable, Collection, Mapping
from functools import partial
from typing import Any
from xml.etree import ElementTree

import libvirt

from corolistener.core.protocol.events import AddressesSeen, Event
from corolistener.effects.vm.connections import Domain, Fault, plainly
from corolistener.effects.vm.inspection import find
from corolistener.host.threads import detached
from corolistener.host.vm_addresses import usable
from corolistener.ids import VmName

PING = "urn:corolistener:ping:1"
"""Namespace of the metadata `<ping>ADDRESS ...</ping>`."""
AGENT = "devices/channel/target[@name='org.qemu.guest_agent.0'][@state='connected']"
EVERY_S = 30.0


class GuestAddresses:
    """Sends `AddressesSeen` to the core (`observe`) whenever the addresses have changed."""

    def __init__(self, uri: str, observe: Callable[[Event], None]) -> None:
        self._uri, self._observe = uri, observe
        self._names: frozenset[VmName] = frozenset()
        self._due = asyncio.Event()
        self._task: asyncio.Task[None] | None = None

    def follow(self, names: Collection[VmName]) -> None:
        """Set the VMs whose addresses are needed. Without any, libvirt is not asked."""
        if self._names != frozenset(names):
            self._names = frozenset(names)
            self._due.set()
            self._task = self._task or asyncio.get_running_loop().create_task(self._watch())

    def close(self) -> None:
        if self._task is not None:
            self._task.cancel()

    async def _watch(self) -> None:
        told = AddressesSeen()
        while True:
            self._due.clear()
            with contextlib.suppress(Fault):  # the hypervisor's own connection reports that libvirt is away
                seen = await detached(plainly(partial(read, self._uri, self._names))) if self._names else AddressesSeen()
                if seen != told:
                    self._observe(told := seen)
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(EVERY_S):
                    await self._due.wait()


def read(uri: str, names: Collection[VmName]) -> AddressesSeen:
    """Return the addresses of those VMs that have an instance. Blocks. Raises libvirtError."""
    with contextlib.closing(libvirt.open(uri)) as connection:
        domains = ((name, find(connection, name)) for name in sorted(names))
        return AddressesSeen(tuple((name, _of(it)) for name, it in domains if it is not None and it.isActive()))


def _of(domain: Domain) -> tuple[str, ...]:
    live, written = (ElementTree.fromstring(domain.XMLDesc(flags)) for flags in (0, libvirt.VIR_DOMAIN_XML_INACTIVE))
    told = usable(word for top in (live, written) for word in top.findtext(f"metadata/{{{PING}}}ping", "").split())
    if told or live.find(AGENT) is None:
        return told
    try:
        return of_agent(live, domain.interfaceAddresses(libvirt.VIR_DOMAIN_INTERFACE_ADDRESSES_SRC_AGENT))
    except libvirt.libvirtError:  # the VM is suspended, or its agent does not answer
        return ()


def of_agent(top: ElementTree.Element, interfaces: Mapping[str, Any]) -> tuple[str, ...]:
    """Return the addresses on the VM's network cards. Those of a bridge for containers exist in many other machines too."""
    cards = {each.get("address", "").lower() for each in top.iterfind("devices/interface/mac")}
    own = (each for each in interfaces.values() if (each.get("hwaddr") or "").lower() in cards)
    return usable(address["addr"] for each in own for address in each.get("addrs") or ())
