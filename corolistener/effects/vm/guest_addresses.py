"""Reads the IP addresses of this node's running VMs for the VM witness: from their metadata, else from their guest agents.

A guest decides how long its agent takes. So each agent is asked on its own connection, and no report waits long for it.
"""

import asyncio
import contextlib
from collections.abc import Callable, Collection, Mapping
from functools import partial
from typing import Any
from xml.etree import ElementTree

import libvirt

from corolistener.core.protocol.events import AddressesSeen, Event
from corolistener.effects.vm.connections import AGENTS_MOST, Domain, Fault, wrap_errors_as_fault
from corolistener.effects.vm.inspection import find_domain, read_xml_texts
from corolistener.host.threads import run_in_thread
from corolistener.host.vm_addresses import pingable_addresses
from corolistener.ids import VmName

PING = "urn:corolistener:ping:1"
"""Namespace of the metadata `<ping>ADDRESS ...</ping>`."""
AGENT = "devices/channel/target[@name='org.qemu.guest_agent.0'][@state='connected']"
EVERY_S = 30.0
ANSWER_S = 2.0
"""How long a report waits for the agents. A later answer is in the next report."""


class GuestAddresses:
    """Sends `AddressesSeen` to the core (`observe`) whenever the addresses have changed."""

    def __init__(self, uri: str, observe: Callable[[Event], None]) -> None:
        self._uri = uri
        self._observe = observe
        self._names: frozenset[VmName] = frozenset()
        self._due = asyncio.Event()
        self._task: asyncio.Task[None] | None = None
        self._agents = asyncio.Semaphore(AGENTS_MOST)
        self._asking: dict[VmName, asyncio.Task[None]] = {}
        self._answers: dict[VmName, tuple[str, ...]] = {}

    def set_watched_vms(self, names: Collection[VmName]) -> None:
        """Set the VMs whose addresses are needed. Without any, libvirt is not asked."""
        if self._names != frozenset(names):
            self._names = frozenset(names)
            self._due.set()
            self._task = self._task or asyncio.get_running_loop().create_task(self._report_addresses_forever())

    def close(self) -> None:
        if self._task is not None:
            self._task.cancel()
        for task in self._asking.values():
            task.cancel()

    async def _report_addresses_forever(self) -> None:
        told = AddressesSeen()
        while True:
            self._due.clear()
            with contextlib.suppress(Fault):  # the hypervisor's own connection reports that libvirt is away
                seen = await self._collect_addresses() if self._names else AddressesSeen()
                if seen != told:
                    self._observe(told := seen)
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(EVERY_S):
                    await self._due.wait()

    async def _collect_addresses(self) -> AddressesSeen:
        found = await run_in_thread(wrap_errors_as_fault(partial(_read_metadata_addresses, self._uri, self._names)))
        agents = {name for name, addresses in found.items() if addresses is None}
        new = {name: asyncio.create_task(self._ask_agent_and_store(name)) for name in sorted(agents - self._asking.keys())}
        self._asking |= new
        if new:
            await asyncio.wait(new.values(), timeout=ANSWER_S)
        self._answers = {name: self._answers.get(name, ()) for name in agents}
        return AddressesSeen(tuple((name, found[name] or self._answers.get(name, ())) for name in found))

    async def _ask_agent_and_store(self, name: VmName) -> None:
        try:
            async with self._agents:
                self._answers[name] = await run_in_thread(
                    wrap_errors_as_fault(partial(_query_agent_addresses, self._uri, name))
                )
        except Fault:  # the VM is suspended or gone, or its agent does not answer
            self._answers[name] = ()
        finally:
            del self._asking[name]


def _read_metadata_addresses(uri: str, names: Collection[VmName]) -> dict[VmName, tuple[str, ...] | None]:
    """Return the addresses in the metadata of the VMs that have an instance; None if the agent must be asked. Blocks."""
    with contextlib.closing(libvirt.open(uri)) as connection:
        domains = ((name, find_domain(connection, name)) for name in sorted(names))
        return {name: _metadata_addresses_of(it) for name, it in domains if it is not None and it.isActive()}


def _metadata_addresses_of(domain: Domain) -> tuple[str, ...] | None:
    """Return the addresses in the VM's metadata; None if it has none and its agent is connected."""
    live, written = map(ElementTree.fromstring, read_xml_texts(domain))
    told = pingable_addresses(word for top in (live, written) for word in top.findtext(f"metadata/{{{PING}}}ping", "").split())
    if told or live.find(AGENT) is None:
        return told
    return None


def _query_agent_addresses(uri: str, name: VmName) -> tuple[str, ...]:
    """Ask a VM's agent for its addresses. Blocks for as long as the agent hangs."""
    with contextlib.closing(libvirt.open(uri)) as connection:
        domain = connection.lookupByName(name)
        live = ElementTree.fromstring(read_xml_texts(domain).live)
        return addresses_on_network_cards(live, domain.interfaceAddresses(libvirt.VIR_DOMAIN_INTERFACE_ADDRESSES_SRC_AGENT))


def addresses_on_network_cards(top: ElementTree.Element, interfaces: Mapping[str, Any]) -> tuple[str, ...]:
    """Return the addresses on the VM's network cards. Those of a bridge for containers exist in many other machines too."""
    cards = {each.get("address", "").lower() for each in top.iterfind("devices/interface/mac")}
    own = (each for each in interfaces.values() if (each.get("hwaddr") or "").lower() in cards)
    return pingable_addresses(address["addr"] for each in own for address in each.get("addrs") or ())
