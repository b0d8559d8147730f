"""Maintains the list of managed VMs for the libvirt hook, and detects whether libvirt calls the hook.

The list contains names, UUIDs and writable disks (effects/vm/managed_list). The hook checks the list before asking the daemon
whether a VM may start. So whenever this daemon starts a VM, a request from the hook is expected. If no request arrives, the
hook is not installed, or libvirtd has not detected the hook yet.
"""

import asyncio
from collections.abc import Callable, Mapping
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from xml.etree.ElementTree import ParseError

from corolistener.core.model.rows import Placed, Version
from corolistener.core.protocol.actions import StartVm, TicketedAction
from corolistener.core.protocol.events import Outcome, Result
from corolistener.daemon.node.async_effect import Perform
from corolistener.daemon.process.log import Log
from corolistener.effects.vm import managed_list
from corolistener.effects.vm.domain_xml import exclusively_written_disks
from corolistener.errors import EffectError
from corolistener.ids import VmName

Key = tuple[str, str]
"""The UUID and the definition of a VM. The VM's entries in the list of managed VMs change only when this pair changes."""
AGAIN_S = 1.0
"""Seconds until the next attempt to read a definition that was missing."""


class Guarded:
    """Maintains the list of managed VMs, and tracks whether libvirt calls the hook.

    `text` is a blocking callback that reads a VM definition and can raise EffectError. `hooked` learns of each request
    from the hook. `storages` are the shared storages.
    """

    def __init__(
        self,
        state: Path,
        text: Callable[[VmName, str], bytes],
        log: Log,
        hooked: Callable[[VmName], None] = lambda _: None,
        storages: tuple[str, ...] = (),
    ) -> None:
        self.silent: bool | None = None
        """True if the libvirt hook did not contact the daemon when the daemon last started a VM. None before the first
        start."""
        self._state = state
        self._text = text
        self._log = log
        self._hooked = hooked
        self._storages = storages
        self._storages_written = False
        self._wanted: dict[VmName, Key] | None = None
        self._told: Version | None = None
        self._written: frozenset[VmName] = frozenset()
        self._disks: dict[tuple[VmName, str], tuple[str, ...]] = {}
        self._unread = False
        self._again = 0.0
        self._users: dict[str, tuple[VmName, ...]] = {}
        self._unasked: set[VmName] = set()
        self._complained = ""
        self._thread = ThreadPoolExecutor(1, "managed")  # one thread, so that an older list cannot replace a newer one

    def close(self) -> None:
        """Accept no more writes. Pending writes are still completed."""
        self._thread.shutdown(wait=False)

    # -- the list of managed VMs

    def update_managed_list(self, version: Version, rows: Mapping[VmName, Placed]) -> None:
        """Write the list of managed VMs if it has changed. `version` is the ledger version that `rows` come from."""
        loop = asyncio.get_running_loop()
        unread = self._unread and loop.time() >= self._again
        if version == self._told and self._wanted is not None and not unread:
            return
        self._told = version
        wanted = {name: (row.vm.uuid, row.vm.definition) for name, row in rows.items()}
        if wanted != self._wanted or unread:
            self._again = loop.time() + AGAIN_S
            self._wanted = wanted
            loop.run_in_executor(self._thread, self._write_managed_list, wanted)

    def vms_writing_to(self, disks: tuple[str, ...]) -> tuple[VmName, ...]:
        """Return the managed VMs that write to any of the given disks."""
        return tuple(sorted({name for disk in disks for name in self._users.get(disk, ())}))

    def _write_managed_list(self, wanted: dict[VmName, Key]) -> None:
        if self._wanted is not None and self._wanted is not wanted:
            return  # a newer list waits for this thread
        disks = dict[tuple[VmName, str], tuple[str, ...]]()
        users = dict[str, tuple[VmName, ...]]()
        unread = False
        for name, (_, definition) in wanted.items():
            key = name, definition
            read = self._disks.get(key) or self._read_writable_disks(*key)
            unread = unread or (read is None and bool(definition))
            disks[key] = places = read or ()
            for place in places:
                users[place] = (*users.get(place, ()), name)
        self._disks = disks
        self._users = users
        self._unread = unread
        try:
            managed_list.write_managed_list(str(self._state), [*wanted, *(uuid for uuid, _ in wanted.values() if uuid), *users])
            if not self._storages_written:
                managed_list.write_shared_storages(str(self._state), self._storages)
                self._storages_written = True
            self._written = frozenset(wanted)
            self._complained = ""
        except EffectError as error:
            self._wanted = None  # makes the next call of update_managed_list() retry the write
            if error.why != self._complained:
                self._log.say("managed-not-written", why=error.why)
            self._complained = error.why

    def _read_writable_disks(self, name: VmName, definition: str) -> tuple[str, ...] | None:
        """Return the VM's writable disks, or None if the VM's definition cannot be read.

        A definition can be missing temporarily, because the VM's ledger entry may reach this node before the definition does.
        """
        try:
            return exclusively_written_disks(self._text(name, definition)) if definition else ()
        except (EffectError, ParseError):
            return None

    # -- the libvirt hook

    def on_hook_request(self, name: VmName) -> None:
        """Record a request from the libvirt hook, which proves that libvirt calls the hook.

        If the file with the list of managed VMs was deleted, make the next `update_managed_list` write the file again.
        """
        self._unasked.discard(name)
        self.silent = False
        self._hooked(name)
        if self._wanted is not None and not Path(self._state, managed_list.NAME).is_file():
            self._wanted = None

    def with_hook_check(self, perform: Perform) -> Perform:
        """Wrap `perform`, so that a log line is written once if a VM starts and libvirt's hook does not contact the daemon."""

        async def perform_and_check_hook(action: TicketedAction) -> Outcome:
            if not isinstance(action, StartVm) or action.vm.name not in self._written:
                return await perform(action)
            name = action.vm.name
            self._unasked.add(name)
            try:
                outcome = await perform(action)
            finally:
                unasked = name in self._unasked
                self._unasked.discard(name)
            if unasked and outcome.result is Result.DONE and ("kept", "yes") not in outcome.facts:
                if not self.silent:
                    self._log.say("hook-silent", vm=name)
                self.silent = True
            return outcome

        return perform_and_check_hook
