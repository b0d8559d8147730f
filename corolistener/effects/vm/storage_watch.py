"""Watches the shared storages that have a path on this node, and Ceph, and reports those that have failed.

Each storage has a worker process (host/storage_probe), because a thread that hangs in the kernel would keep the daemon from
exiting. The watch needs no connection to libvirt, which may hang on the same storage.
"""

import asyncio
import contextlib
import json
import socket
import subprocess
import zlib
from collections.abc import Callable, Collection, Iterator, Mapping
from functools import lru_cache, partial
from pathlib import Path
from xml.etree import ElementTree

from corolistener.core.model import mirrors, needs
from corolistener.core.model.health import WHY_MOST, StorageFailure
from corolistener.core.model.rows import Placed
from corolistener.core.protocol.events import Event, StoragesChanged
from corolistener.effects.mirror import names
from corolistener.effects.vm.devices.mounts import Mount
from corolistener.effects.vm.domain_xml import parse_content, parse_disk_source
from corolistener.effects.vm.settings import VmSettings
from corolistener.effects.vm.storages import find_shared_storage
from corolistener.errors import EffectError
from corolistener.host import storage_probe, workers
from corolistener.host.mounts.tables import escape_unprintable
from corolistener.host.threads import run_in_thread
from corolistener.ids import NodeId, VmName

EVERY_S = 3.0
HANG_S = 8.0
"""The interval of the tests, and how long one request may take. Their sum must be below NOTICE_MS (core/vms/outages)."""
SLOW_S = 0.5
SLOW_REQUESTS = 3
FULL = 0.05
ROOMY = 0.06
"""A storage is nearly full below the first share of free space, and until it exceeds the second."""
FIRST_S = 3.0
"""How long the node's first report of its capacity waits for the first tests."""
DISKS_MOST = 32
"""At most this number of disks of VMs is examined on each storage."""
HANGS = f"it hangs: no answer within {HANG_S:g} s"
WAITING = (HANGS, storage_probe.NO_SERVER)
"""The failures in which requests wait."""
CEPH = "rbd"
MONITOR_PORTS = ("6789", "3300")
NO_MIRRORS = (mirrors.DIRECTORY, storage_probe.NO_DEVICE)
"""The finding of a node without `mirror_group`. It does not reach that storage, but nothing has failed."""

Disks = list[tuple[str, bool]]
"""Paths of disks, each with whether its VM writes to it."""


def _read_mount_table() -> bytes:
    return Path(storage_probe.MOUNTS).read_bytes()


def _ceph_monitors(xml: str, storage: str) -> Iterator[str]:
    """Yield "HOST PORT" for each monitor of a definition's disks on this storage."""
    for source in ElementTree.fromstring(xml).iterfind("devices/disk/source[@protocol='rbd']"):
        if find_shared_storage(parse_disk_source("", "network", source), [storage], {}):
            for host in source.iterfind("host[@name]"):
                ports = [host.attrib["port"]] if "port" in host.attrib else MONITOR_PORTS
                yield from (f"{host.attrib['name']} {port}" for port in ports)


class Worker:
    """Has one storage tested. The time limit is for each request of a test, so a slow storage does not count as hanging.

    A process that hangs is awaited, because its answer shows that the storage is back. It is replaced if the mounts change.
    `recovered` is called when a request has been answered that had exceeded the limit.
    """

    def __init__(self, lock: str, recovered: Callable[[], None] = lambda: None) -> None:
        self._lock = lock
        self.mounted_at = ""
        self.free = 1.0
        self._mounts = b""
        self._recovered = recovered
        self._process: tuple[socket.socket, subprocess.Popen[bytes]] | None = None
        self._left: list[subprocess.Popen[bytes]] = []
        self._hangs = False
        self._slow_requests = 0

    @property
    def slow(self) -> bool:
        """Whether several requests have been slow since the last test without a slow request."""
        return self._slow_requests >= SLOW_REQUESTS

    async def test_storage(self, path: str, disks: Disks) -> str | None:
        """Return why the storage has failed, or ''. Return None if the worker has failed, which proves nothing."""
        try:
            if self._hangs and _read_mount_table() != self._mounts:
                self.close()
            if self._process is None and not self._try_start_process():
                return HANGS
            assert self._process is not None
            if not self._hangs:
                self._mounts = _read_mount_table()
                self._process[0].send(json.dumps([path, disks, self.mounted_at]).encode())
            why, self.mounted_at, self.free = json.loads(await self._await_test_result(self._process[0]))
        except TimeoutError:
            self._hangs = True
            return HANGS
        except (OSError, ValueError):
            self.close()
            return None
        return str(why)

    async def _await_test_result(self, connection: socket.socket) -> bytes:
        """Follow the test's requests, and return its answer. Raises TimeoutError, OSError."""
        loop = asyncio.get_running_loop()
        before = self._slow_requests
        while True:
            asked_at = loop.time()
            async with asyncio.timeout(HANG_S):
                said = await loop.sock_recv(connection, 1 << 16)
            hung, self._hangs = self._hangs, False
            if hung or loop.time() >= asked_at + SLOW_S:
                self._slow_requests += 1
            if said != storage_probe.PROGRESS:
                break
            if hung:
                self._recovered()
        if self._slow_requests == before:
            self._slow_requests = 0
        return said

    def _try_start_process(self) -> bool:
        self._left = [each for each in self._left if each.poll() is None]
        with workers.acquire_worker_slot(self._lock) as lock:
            if lock is not None:
                self._process = workers.spawn([storage_probe.__file__], lock)
        return self._process is not None

    def close(self) -> None:
        """Kill the process, and do not wait for it."""
        if self._process is not None:
            (connection, process), self._process = self._process, None
            process.kill()
            connection.close()
            self._left.append(process)
        self._hangs = False


class StorageWatch:
    """Watches this node's storages. `observe` receives the events for the core, and `changed` is called after each change.

    - `pools`: the path of each declared pool that libvirt has named.
    - `rows`: the ledger's rows. Their definitions name the disks that a test reads.
    """

    def __init__(
        self,
        settings: VmSettings,
        me: NodeId,
        observe: Callable[[Event], None],
        changed: Callable[[], None],
        definition: Callable[[VmName, str], bytes],
    ) -> None:
        self._settings = settings
        self._me = me
        self._observe = observe
        self._changed = changed
        self._definition = definition
        self._disks_of = lru_cache(maxsize=DISKS_MOST * len(settings.shared_storage))(self._read_disks_on_storage)
        self._found: dict[str, str] = {}
        self._slow: set[str] = set()
        self._full: set[str] = set()
        self._news = asyncio.Event()
        self._asked = asyncio.Event()
        self.pools: Mapping[str, str] = {}
        self.rows: Mapping[str, Placed] = {}

    def has_any_failed(self, storages: Collection[str]) -> bool:
        """Return whether one of these storages has failed."""
        return any(self._found.get(each) for each in storages)

    async def reachable_storages(self, active: Collection[str]) -> frozenset[str]:
        """Return the storages that this node reaches. `active` lists the active pools. A path counts after its first test."""
        declared = self._settings.shared_storage
        paths = {each for each in declared if each.startswith("/")}
        # A pool on a mount point is active even without its share.
        paths |= {each for each in declared if each in active and self.pools.get(each, "").startswith("/")}
        self._asked.set()
        self._asked.clear()
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(FIRST_S):
                while paths - self._found.keys():
                    self._news.clear()
                    await self._news.wait()
        absent = (paths - self._found.keys()) | {each for each in declared if each.startswith("pool:") and each not in active}
        return frozenset(each for each in declared if each not in absent and not self._found.get(each))

    async def watch_forever(self) -> None:
        """Watch until cancelled."""
        await asyncio.gather(*map(self._test_storage_forever, self._settings.shared_storage))

    async def _test_storage_forever(self, storage: str) -> None:
        lock = self._settings.locks and f"{self._settings.locks}/storage-{zlib.crc32(storage.encode()):08x}"
        worker = Worker(lock, partial(self._record_test_result, storage, ""))
        last = None
        inputs = object()
        disks = Disks()
        with contextlib.closing(worker), contextlib.closing(Mount()) as mount:
            while True:
                if path := self._path_to_test(storage):
                    if inputs is not self.rows:
                        disks, inputs = await run_in_thread(partial(self._select_disks_to_test, storage, self.rows))
                    why = (
                        await worker.test_storage(path, disks) if disks or path.startswith(("/", storage_probe.BACKING)) else ""
                    )
                    if why == storage_probe.NO_DEVICE and storage in self._settings.volume_groups:
                        why = ""  # no volume is active here; the storage hook reports whether the group is reached
                    # A single error may be an image that is being replaced.
                    if why is not None and (why in ("", *WAITING) or last != ""):
                        self._record_test_result(storage, why)
                    self._update_slow_flag(storage, worker.slow and not why)
                    self._update_full_flag(storage, worker.free)
                    if why is not None:
                        mount.on_storage_tested(why, worker.mounted_at)
                    last = why
                    await asyncio.sleep(EVERY_S)
                else:
                    with contextlib.suppress(TimeoutError):
                        async with asyncio.timeout(EVERY_S):
                            await self._asked.wait()  # `reachable_storages` awaits the first test of a pool whose path is new

    def _path_to_test(self, storage: str) -> str | None:
        """Return what the worker tests. It must not open a mirror (safety rule 52)."""
        path = storage if storage.startswith(("/", CEPH)) else self.pools.get(storage)
        return storage_probe.BACKING if path == mirrors.DIRECTORY and self._settings.mirror_group else path

    def _record_test_result(self, storage: str, why: str) -> None:
        why = escape_unprintable(why)[:WHY_MOST]
        before = self._found.get(storage)
        self._found[storage] = why
        self._news.set()
        if why != (before or ""):
            self._report_storage_health()
        if before is None or bool(why) != bool(before):
            self._changed()

    def _update_slow_flag(self, storage: str, slow: bool) -> None:
        if slow != (storage in self._slow):
            self._slow ^= {storage}
            self._report_storage_health()

    def _update_full_flag(self, storage: str, free: float) -> None:
        was_full = storage in self._full
        if was_full != (free < (ROOMY if was_full else FULL)):
            self._full ^= {storage}
            self._report_storage_health()

    def _report_storage_health(self) -> None:
        found = sorted(each for each in self._found.items() if not (self._settings.mirrored and each == NO_MIRRORS))
        failed = (StorageFailure(name, text, text in WAITING) for name, text in found if text)
        self._observe(StoragesChanged(tuple(failed), tuple(sorted(self._slow)), tuple(sorted(self._full))))

    def _select_disks_to_test(self, storage: str, rows: Mapping[str, Placed]) -> tuple[Disks, object]:
        """Return some disks on this storage, first those of this node's VMs. Also return `rows`, or None to be called again."""
        using = sorted((row for row in rows.values() if storage in row.vm.storages), key=lambda row: row.node != self._me)
        if self._path_to_test(storage) == storage_probe.BACKING:
            used = [name for row in using for name in sorted(needs.mirrors_of(row.vm))]
            return [(names.volume_path(self._settings.mirror_group, name), True) for name in used[:DISKS_MOST]], rows
        found = Disks()
        complete = True
        for row in [row for row in using if row.vm.definition][:DISKS_MOST]:
            try:
                found += self._disks_of(storage, row.vm.name, row.vm.definition)
            except (EffectError, LookupError, OSError, ElementTree.ParseError, ValueError):
                complete = False  # the definition may not be stored yet
        return list(dict.fromkeys(found))[:DISKS_MOST], rows if complete else None

    def _read_disks_on_storage(self, storage: str, name: VmName, definition: str) -> Disks:
        text = self._definition(name, definition).decode()
        if storage.startswith(CEPH):
            return [(monitor, True) for monitor in _ceph_monitors(text, storage)]
        written = parse_content(text)
        paths = (
            each
            for each in written.disks
            if each.kind in ("file", "block") and find_shared_storage(each, [storage], self.pools)
        )
        return [(each.place, each.place in written.data) for each in paths]
