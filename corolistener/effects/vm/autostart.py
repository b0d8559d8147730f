"""Starts the pools and networks whose autostart has failed. libvirt tries only once in a boot, perhaps before the NAS is up.

The first daemon of a boot lists them in a file. Each leaves that list when it is active, so a user can stop it for good.
A pool is started only if the cluster may need it: another one may be a file system on a LUN that a second host has mounted.
"""

import asyncio
import contextlib
import errno
import socket
from collections.abc import Callable, Mapping
from functools import partial
from pathlib import Path
from typing import Any, NamedTuple, TypeVar
from xml.etree import ElementTree

import libvirt

from corolistener.core.model.rows import Placed
from corolistener.core.model.vm import Capacity, Vm
from corolistener.effects.vm.connections import (
    Connection,
    Fault,
    Lines,
    libvirt_error_code,
    libvirt_error_message,
    wrap_errors_as_fault,
)
from corolistener.effects.vm.pool_use import PoolUse
from corolistener.effects.vm.settings import VmSettings
from corolistener.effects.vm.storage_watch import MONITOR_PORTS
from corolistener.effects.vm.storages import Disk, find_shared_storage
from corolistener.effects.vm.upkeep import Tell
from corolistener.host import files
from corolistener.host.threads import run_in_thread
from corolistener.ids import VmName

T = TypeVar("T")
URGENT_S = 5
CALM_S = 60
"""The time between two attempts while this node lacks something that VMs need, and otherwise. libvirt logs each failure."""
ATTEMPTS_MOST = 4
"""A mount can hang for minutes, and takes one of libvirtd's 20 workers meanwhile."""
PORTS = {"iscsi": ("3260",), "iscsi-direct": ("3260",), "rbd": MONITOR_PORTS, "gluster": ("24007",)}
"""The types of pools that libvirt keeps locked while it waits for their server, with the default ports."""
CONNECT_S = 3
UNDEFINED = (libvirt.VIR_ERR_NO_STORAGE_POOL, libvirt.VIR_ERR_NO_NETWORK)
UNLISTED = "unlisted-"
"""It precedes the boot id in the file until libvirt has answered, so that the next daemon can make the list."""


class Kind(NamedTuple):
    """How to list libvirt's objects of one kind, and how to find one by its UUID."""

    name: str
    every: Callable[[Connection], list[Any]]
    find: Callable[[Connection, str], Any]


KINDS = (
    Kind("pool", libvirt.virConnect.listAllStoragePools, libvirt.virConnect.storagePoolLookupByUUIDString),
    Kind("network", libvirt.virConnect.listAllNetworks, libvirt.virConnect.networkLookupByUUIDString),
)


class Attempt(NamedTuple):
    """`name` is empty if nothing is worth logging. `why` is empty unless another attempt must follow."""

    name: str = ""
    why: str = ""


class Autostart:
    """`lines` returns None while libvirt does not answer. `told` receives log entries."""

    def __init__(self, settings: VmSettings, boot: str, lines: Callable[[], Lines | None], told: Tell, use: PoolUse) -> None:
        self._settings = settings
        self._boot = boot
        self._lines = lines
        self._told = told
        self._use = use
        self._vms: list[Vm] = []
        self._unreached: list[str] = []
        self._urgent = False
        self._ready = asyncio.Event()
        self._storing = asyncio.Lock()
        self._attempts = asyncio.Semaphore(ATTEMPTS_MOST)

    def on_capacity_measured(self, capacity: Capacity | None) -> None:
        """Take this node's capacity; None if it cannot run VMs now."""
        if capacity is None:
            self._ready.clear()
            return
        self._unreached = [each for each in self._settings.shared_storage if each not in capacity.storages]
        self._urgent = bool(capacity.lacks or self._unreached)
        self._ready.set()

    def set_managed_vms(self, rows: Mapping[VmName, Placed]) -> None:
        self._vms = [row.vm for row in rows.values()]

    async def start_pools_and_networks(self, has_booted: bool) -> None:
        """Return when nothing is left to start. `has_booted`: the ledger knows this node from an earlier boot.

        Without that, a missing list means a setup or an upgrade on a running host, whose user may have stopped a pool.
        """
        await asyncio.gather(*(self._start_all_of_kind(kind, has_booted) for kind in KINDS))

    async def _start_all_of_kind(self, kind: Kind, has_booted: bool) -> None:
        file = Path(self._settings.locks, f"autostart-{kind.name}s")
        pending = await self._load_or_list_pending(kind, file, has_booted)
        await run_in_thread(partial(_write_pending_list, file, self._boot, pending))

        async def start_and_unlist(uuid: str) -> None:
            await self._retry_until_started(kind, uuid)
            async with self._storing:
                pending.remove(uuid)
                await run_in_thread(partial(_write_pending_list, file, self._boot, pending))

        await asyncio.gather(*map(start_and_unlist, sorted(pending)))

    async def _load_or_list_pending(self, kind: Kind, file: Path, has_booted: bool) -> set[str]:
        if (stored := await run_in_thread(partial(_read_pending_list, file, self._boot))) is not None:
            return stored
        if has_booted:
            await run_in_thread(partial(_write_pending_list, file, UNLISTED + self._boot, set()))
        elif await run_in_thread(partial(_read_pending_list, file, UNLISTED + self._boot)) is None:
            return set()
        while True:
            with contextlib.suppress(Fault):
                return await self._call_libvirt_when_ready(lambda lines: _find_failed_autostarts(lines, kind))
            await self._sleep_before_retry()

    async def _retry_until_started(self, kind: Kind, uuid: str) -> None:
        logged = False
        while (attempt := await self._attempt_start(kind, uuid)).why:
            if attempt.name and not logged:
                self._told("autostart-waits", {"kind": kind.name, "name": attempt.name, "why": attempt.why})
                logged = True
            await self._sleep_before_retry()
        if attempt.name:
            self._told("autostarted", {"kind": kind.name, "name": attempt.name})

    async def _attempt_start(self, kind: Kind, uuid: str) -> Attempt:
        try:
            async with self._attempts:
                return await self._call_libvirt_when_ready(
                    lambda lines: _start_pool_or_network(lines, kind, uuid, self._unreached, self._is_pool_used)
                )
        except Fault as error:
            return Attempt() if error.code in UNDEFINED else Attempt(why=str(error))

    def _is_pool_used(self, pool: str) -> bool:
        return self._use.is_pool_used(pool, self._vms)

    async def _call_libvirt_when_ready(self, work: Callable[[Lines], T]) -> T:
        await self._ready.wait()
        if (lines := self._lines()) is None:
            raise Fault("libvirt does not answer")
        return await run_in_thread(wrap_errors_as_fault(partial(work, lines)))

    async def _sleep_before_retry(self) -> None:
        """Sleep for CALM_S, or for URGENT_S while this node lacks something that VMs need. One more quick attempt follows the
        return of a share."""
        for _ in range(CALM_S // URGENT_S):
            was_urgent = self._urgent
            await asyncio.sleep(URGENT_S)
            if was_urgent:
                return


def _read_pending_list(file: Path, boot: str) -> set[str] | None:
    """Return the list that an earlier daemon of this boot has left."""
    with contextlib.suppress(OSError, ValueError):
        written_in, *uuids = file.read_text().split()
        if written_in == boot:
            return set(uuids)
    return None


def _write_pending_list(file: Path, boot: str, uuids: set[str]) -> None:
    """A failure is ignored, because this daemon has the list in its memory."""
    text = "\n".join([boot, *sorted(uuids)])
    with contextlib.suppress(OSError):
        files.write_atomically(file, text.encode(), files.Owner(0o600), file.with_suffix(".new"))


def _awaits_autostart(thing: Any) -> bool:
    return bool(thing.autostart()) and not thing.isActive()


def _has_no_driver(error: libvirt.libvirtError) -> bool:
    """Return whether libvirt lacks the driver, or its daemon (virtstoraged). A late daemon does its own autostart."""
    if libvirt_error_code(error) == libvirt.VIR_ERR_SYSTEM_ERROR:
        return error.get_int1() in (errno.ENOENT, errno.ECONNREFUSED)
    return libvirt_error_code(error) in (libvirt.VIR_ERR_NO_SUPPORT, libvirt.VIR_ERR_NO_CONNECT)


def _find_failed_autostarts(lines: Lines, kind: Kind) -> set[str]:
    """Return the UUIDs of those that have autostart, and are not active. Blocks. Raises libvirtError."""
    with lines.open_fresh_connection() as connection:
        try:
            return {each.UUIDString() for each in kind.every(connection) if _awaits_autostart(each)}
        except libvirt.libvirtError as error:
            if not _has_no_driver(error):
                raise
            return set()


def _start_pool_or_network(
    lines: Lines, kind: Kind, uuid: str, unreached: list[str], is_used: Callable[[str], bool]
) -> Attempt:
    """Start one, if that is still due. Blocks. Raises libvirtError if it cannot be found."""
    with lines.open_fresh_connection() as connection:
        try:
            thing = kind.find(connection, uuid)
        except libvirt.libvirtError as error:
            if not _has_no_driver(error):
                raise
            return Attempt()
        if not _awaits_autostart(thing):
            return Attempt()
        if kind.name == "pool" and not is_used(thing.XMLDesc()):
            return Attempt(thing.name(), "the cluster does not use it; `virsh pool-start` starts it")
        if storage := _awaited_storage(thing.XMLDesc(), unreached):
            return Attempt(thing.name(), f"this node does not reach {storage}")
        try:
            thing.create()
        except libvirt.libvirtError as error:
            return Attempt(thing.name(), libvirt_error_message(error))
        return Attempt(thing.name())


def _awaited_storage(xml: str, unreached: list[str]) -> str | None:
    """Return the share or server on which a start would hang. Blocks.

    libvirt locks the pool meanwhile. All questions about the pool would hang too, and the node would count libvirt as lost.
    """
    top = ElementTree.fromstring(xml)
    if ports := PORTS.get(top.get("type", "")):
        hosts = top.findall("source/host")
        if any(_accepts_connection(each, ports) for each in hosts):
            return None
        return ", ".join(each.attrib["name"] for each in hosts)
    if top.get("type") != "dir":
        return None
    shares = [each for each in unreached if each.startswith("/")]
    return find_shared_storage(Disk("", "dir", top.findtext("target/path", "")), shares, {})


def _accepts_connection(host: ElementTree.Element, ports: tuple[str, ...]) -> bool:
    """Return whether a pool's <host> accepts a connection at one of its addresses. Blocks."""
    if "port" in host.attrib:
        ports = (host.attrib["port"],)
    for port in ports:
        with contextlib.suppress(OSError, ValueError), socket.create_connection((host.attrib["name"], int(port)), CONNECT_S):
            return True
    return False
