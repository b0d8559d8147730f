"""Reports the instances that have ended with a migration, even if no daemon has seen that (safety rule 55).

libvirt's log has the reason of the end, but not the instance's generation. Without it, an old migration would block a later
start on this node. So a file in the state directory keeps the generations.
"""

import asyncio
import contextlib
import json
from collections.abc import Callable, Mapping
from functools import partial
from pathlib import Path

import libvirt

from corolistener.core.protocol.events import Event, MigratedAway
from corolistener.effects.vm.connections import Told
from corolistener.effects.vm.inspection import Inspection
from corolistener.host.files import Owner, write_atomically
from corolistener.host.hypervisor import domain_log
from corolistener.host.threads import run_in_thread
from corolistener.ids import VmName

FILE = "generations.json"
REST_S = 0.5
STOP = ("lifecycle", libvirt.VIR_DOMAIN_EVENT_STOPPED, libvirt.VIR_DOMAIN_EVENT_STOPPED_MIGRATED)


class Migrated:
    """`managed` returns whether the ledger has a UUID. Call `on_vm_inspected` and `on_all_vms_inspected` before the core learns
    of an end."""

    def __init__(self, observe: Callable[[Event], None], managed: Callable[[str], bool]) -> None:
        self._observe = observe
        self._managed = managed
        self._last: dict[VmName, tuple[str, int]] = {}
        """The UUID and the generation of the last instance of each name."""
        self._heard: set[VmName] = set()
        self._unsynced: set[VmName] = set()
        """The VMs whose last start may be missing from the log on the disk."""
        self._due = asyncio.Event()

    def on_libvirt_event(self, news: Told) -> None:
        """Take note of an event of libvirt."""
        if (news.kind, news.event, news.detail) == STOP:
            self._heard.add(VmName(news.name))
        elif news.kind == "lifecycle" and news.event == libvirt.VIR_DOMAIN_EVENT_STARTED:
            self._heard.discard(VmName(news.name))

    def on_vm_inspected(self, name: VmName, inspected: Inspection | None) -> None:
        """Take note of the state of a VM."""
        if inspected is not None and inspected.observed is not None:
            last = inspected.uuid, inspected.observed.generation
            if self._last.get(name) != last:
                self._unsynced.add(name)
                self._last[name] = last
                self._due.set()
        elif name in self._last:
            uuid, generation = self._last[name]
            if not self._managed(uuid):
                del self._last[name]
            elif name in self._heard:
                self._observe(MigratedAway(name, uuid, generation))
            self._heard.discard(name)

    async def find_migrated_away(self, sights: Mapping[VmName, Inspection]) -> list[VmName]:
        """Return the VMs whose last instance has ended with a migration, according to libvirt or to its log."""
        ended = [name for name in self._last if name not in sights or sights[name].observed is None]
        if not ended:
            return []
        known = {name for name in ended if name in sights and sights[name].meaning.migrated}
        return await run_in_thread(lambda: [name for name in ended if name in known or domain_log.has_migrated(name)])

    def on_all_vms_inspected(self, sights: Mapping[VmName, Inspection], logged: list[VmName]) -> None:
        """Take note of the state of all VMs, and of the result of `find_migrated_away`."""
        self._last = {name: self._last[name] for name in logged if name in self._last}
        self._heard.difference_update(logged)
        for name, (uuid, generation) in self._last.items():
            self._observe(MigratedAway(name, uuid, generation))
        for name, inspected in sights.items():
            if inspected.observed is not None:
                self.on_vm_inspected(name, inspected)

    async def load_generations(self, state: str) -> None:
        """Continue from the file of the former daemon."""
        with contextlib.suppress(OSError, ValueError, TypeError):
            stored = dict(json.loads(await run_in_thread(Path(state, FILE).read_bytes)))
            self._last = {VmName(name): (str(uuid), int(generation)) for name, (uuid, generation) in stored.items()}

    async def save_generations_forever(self, state: str) -> None:
        """Write the file after each change, until cancelled."""
        while await self._due.wait():
            self._due.clear()
            text = json.dumps(self._last).encode()
            started = sorted(self._unsynced)
            self._unsynced.clear()
            try:
                await run_in_thread(partial(_store_generations, state, text, started))
            except OSError:
                self._due.set()
            await asyncio.sleep(REST_S)


def _store_generations(state: str, text: bytes, started: list[VmName]) -> None:
    """Write the file, after the logs of the VMs that have started. Raises OSError. Blocks.

    Otherwise a power loss could keep a new generation, and lose its start. The log would then end with the migration of an
    earlier instance, and the VM would count as having left the cluster.
    """
    for name in started:
        domain_log.sync_to_disk(name)
    write_atomically(Path(state, FILE), text, Owner(0o600), Path(state, f".{FILE}.new"))
