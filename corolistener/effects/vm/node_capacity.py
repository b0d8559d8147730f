"""Measures this node's capacity for VMs: memory, CPUs and reachable shared storage. Also lists missing resources."""

import asyncio
import ipaddress
import os
import socket
from collections import defaultdict
from collections.abc import Callable, Iterable
from functools import partial
from xml.etree import ElementTree

import libvirt

from corolistener.core.model.needs import limit_lacks
from corolistener.core.model.vm import BridgeBlock, Capacity, Processor
from corolistener.effects.vm.connections import Connection, Lines, call_libvirt_with_timeout
from corolistener.effects.vm.devices.networks import Networks, find_blocked_bridges, needs_with_missing_device
from corolistener.effects.vm.drivers.qemu import Qemu
from corolistener.effects.vm.needs import KVM, ON_DISK, exists_on_this_node
from corolistener.effects.vm.needs_of_libvirt import needs_missing_in_libvirt
from corolistener.effects.vm.settings import VmSettings
from corolistener.host.threads import run_in_thread
from corolistener.ids import NodeId

ASK_S = 15.0
PROBE_S = 3.0


class Room:
    """Measures this node's capacity for VMs."""

    def __init__(self, settings: VmSettings, me: NodeId, driver: Qemu) -> None:
        self._settings = settings
        self._me = me
        self._driver = driver
        self._told: Capacity | None = None
        self._networks = Networks()
        self._probes: dict[str, asyncio.Task[frozenset[str]]] = {}
        self.needs: frozenset[str] = frozenset()
        """The resources that the VMs in the ledger need from a node, such as bridges (core/model/needs)."""
        self.examined: frozenset[str] = frozenset()
        """The `needs` of the last measurement."""
        self.lacks: frozenset[str] = frozenset()
        self.firewall: tuple[BridgeBlock, ...] = ()
        self.measured_at = 0.0

    def forget_reported_capacity(self) -> None:
        """Clear the cached capacity, so that the next measurement is reported even if nothing has changed."""
        self._told = None

    async def measure_if_changed(self, lines: Lines, storages: frozenset[str]) -> Capacity | None:
        """Return the capacity if it or `examined` is new, else None. `storages` are reached. Raises Fault, TimeoutError."""
        needs = self.needs

        def query_libvirt() -> tuple[int, int, frozenset[str], Processor | None]:
            with lines.borrow_connection() as connection:
                info = connection.getInfo()
                memory_kib = int(info[1]) * 1024 - self._driver.host_own_memory_kib(connection)
                missing = needs_missing_in_libvirt(connection, needs)
                processor = read_processor(connection)
            if missing:
                with lines.open_fresh_connection() as connection:
                    missing = needs_missing_in_libvirt(connection, missing)
            return memory_kib, int(info[2]), missing, processor

        memory_kib, cpus, missing, processor = await call_libvirt_with_timeout(ASK_S, query_libvirt)
        networks = await self._networks.refresh_and_get(lines, needs, ASK_S)
        missing = missing.union(needs_with_missing_device(networks))
        local = [each for each in needs if each.startswith(ON_DISK)]
        there = await self._filter_in_threads(local, _disk_group_key, exists_on_this_node)
        self.lacks = limit_lacks([*missing, *(each for each in local if each not in there)])
        self.firewall = await run_in_thread(partial(find_blocked_bridges, needs, networks))
        self.measured_at = asyncio.get_running_loop().time()
        capacity = Capacity(
            node=self._me,
            memory_kib=memory_kib,
            cpus=cpus,
            storages=storages,
            reserved_memory_percent=self._settings.reserved_memory_percent,
            memory_overcommit_percent=self._settings.memory_overcommit_percent,
            vm_limit=self._settings.max_per_node,
            lacks=self.lacks,
            migration_address=own_address_in_network(self._settings.migrate_network),
            networks=networks,
            processor=processor,
            firewall=self.firewall,
        )
        if (capacity, needs) == (self._told, self.examined):
            return None
        self._told = capacity
        self.examined = needs
        return capacity

    async def _filter_in_threads(
        self, wanted: Iterable[str], place: Callable[[str], str], there: Callable[[str], bool]
    ) -> frozenset[str]:
        """Return the items of `wanted` for which the function `there` returns True.

        The checks run in threads, because a disk may hang. Items with the same `place` share a thread, because starting
        thousands of threads would stall the event loop.
        """
        places = defaultdict[str, list[str]](list)
        for each in wanted:
            places[place(each)].append(each)
        found = await asyncio.gather(
            *(self._probe_with_timeout(name, partial(_filter_present, some, there)) for name, some in places.items())
        )
        return frozenset[str]().union(*found)

    async def _probe_with_timeout(self, place: str, look: Callable[[], frozenset[str]]) -> frozenset[str]:
        """Return the result of `look`, or an empty set after PROBE_S. A probe of this place that is in flight is reused."""
        probe = self._probes.get(place)
        if probe is None:
            probe = asyncio.get_running_loop().create_task(run_in_thread(look))
            self._probes[place] = probe
            probe.add_done_callback(lambda _: self._probes.pop(place, None))
        done, _ = await asyncio.wait({probe}, timeout=PROBE_S)
        return probe.result() if done else frozenset()


def own_address_in_network(network: str) -> str:
    """Return the address with which this node sends into `network`, if it lies in that network; else ''. Sends nothing."""
    if not network:
        return ""
    net = ipaddress.ip_network(network)
    try:
        with socket.socket(socket.AF_INET if net.version == 4 else socket.AF_INET6, socket.SOCK_DGRAM) as probe:
            probe.connect((str(net[1]), 9))
            address: str = probe.getsockname()[0]
    except OSError:
        return ""
    return address if ipaddress.ip_address(address) in net else ""


def _filter_present(some: Iterable[str], there: Callable[[str], bool]) -> frozenset[str]:
    return frozenset(filter(there, some))


def _disk_group_key(need: str) -> str:
    """Return a key that groups a VM's needed resources by disk.

    The key is the resource's kind and the first two directories of its path. Paths with the same key are usually on one disk.
    """
    kind, _, name = need.partition(" ")
    return " ".join([kind, *name.split("/")[1:-1][:2]])


# -- Asks libvirt which processor a guest with `host-passthrough` gets on this node (core/placement/processors). Blocks.


KNOWN_FEATURES = "/usr/share/libvirt/cpu_map/x86_features.xml"
EXPANDED = libvirt.VIR_CONNECT_BASELINE_CPU_EXPAND_FEATURES | libvirt.VIR_CONNECT_BASELINE_CPU_MIGRATABLE


def read_processor(connection: Connection) -> Processor | None:
    """Return this node's processor as KVM offers it. Returns None without KVM, and on other architectures than x86."""
    if not os.path.exists(KVM) or connection.getType() != "QEMU":
        return None
    try:
        capabilities = ElementTree.fromstring(connection.getDomainCapabilities(virttype="kvm"))
        model = capabilities.find("cpu/mode[@name='host-model'][vendor]")
        if model is None:
            return None
        cpu = ElementTree.Element("cpu")
        cpu.extend(model)
        xml = ElementTree.tostring(cpu, "unicode")
        expanded = ElementTree.fromstring(connection.baselineHypervisorCPU(None, None, None, "kvm", [xml], EXPANDED))
    except libvirt.libvirtError:
        return None
    features = frozenset(each.attrib["name"] for each in expanded.iterfind("feature[@policy='require']"))
    return Processor(model.findtext("vendor", ""), features, _known_features() - features)


def _known_features() -> frozenset[str]:
    try:
        return frozenset(each.attrib["name"] for each in ElementTree.parse(KNOWN_FEATURES).iterfind("feature"))
    except (OSError, ElementTree.ParseError):
        return frozenset()
