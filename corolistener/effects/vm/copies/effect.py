"""The effect of lanes `belongings:UUID` and `fetch:UUID`. It also reports each change of a managed VM's belongings."""

import asyncio
import contextlib
import itertools
import os
import threading
from collections import defaultdict
from collections.abc import Awaitable, Callable, Iterator, Mapping
from functools import partial
from pathlib import Path
from typing import TypeVar
from xml.etree import ElementTree

from corolistener.core.model import origin
from corolistener.core.model.migration.belongings import copy_of
from corolistener.core.model.vm import Vm
from corolistener.core.protocol.actions import (
    BelongingsAction,
    ClearLeftovers,
    FetchCopy,
    MigrateVm,
    RestoreFiles,
    RestoreRecords,
    SaveCopy,
    StoreReceipt,
)
from corolistener.core.protocol.events import BelongingsChanged, Event, Outcome, Result
from corolistener.effects.vm import domain_xml
from corolistener.effects.vm.baseline_updates import Copied, copied_paths
from corolistener.effects.vm.belongings import local_files
from corolistener.effects.vm.belongings.kinds import Kind, Place
from corolistener.effects.vm.connections import Domain, Fault, Lines, wrap_errors_as_fault
from corolistener.effects.vm.copies.operations import VmFiles
from corolistener.effects.vm.copies.store import CopyStore
from corolistener.effects.vm.hypervisor import Hypervisor
from corolistener.effects.vm.inflight import VmAction
from corolistener.effects.vm.inspection import Inspection, copied_places, find_domain, read_xml_texts
from corolistener.effects.vm.operations import DONE, undefine_keeping_state
from corolistener.effects.vm.starting import Text, read_canonical_definition
from corolistener.effects.vm.upkeep import Tell
from corolistener.errors import EffectError
from corolistener.host import files
from corolistener.host.hypervisor.baseline import checksum_of_files
from corolistener.host.threads import ThreadQueue, run_in_thread
from corolistener.ids import VmName

T = TypeVar("T")
LOOK_S = 0.5
TURN_S = 10.0
THREADS_MOST = 16
"""Maximum number of threads for actions. A copy can be due for all VMs at once."""
TIDY_EVERY = 7200
"""After this number of looks, the copies of forgotten VMs are examined."""


class BelongingsEffect:
    """`definition` returns a stored definition, and blocks. `fetch` gets a copy from a member. Both raise EffectError."""

    def __init__(
        self,
        directory: Path,
        hypervisor: Hypervisor,
        observe: Callable[[Event], None],
        told: Tell,
        definition: Text,
        fetch: Callable[[FetchCopy], Awaitable[bytes]],
    ) -> None:
        self.store = CopyStore(directory, self._current_copy_checksum)
        self._directory = directory
        self._hypervisor = hypervisor
        self._observe = observe
        self._told = told
        self._definition = definition
        self._fetch = fetch
        self._stamps: dict[str, list[local_files.Stamp]] = {}
        self._threads = ThreadQueue(THREADS_MOST)
        self._locks = defaultdict[str, threading.Lock](threading.Lock)
        """One for each VM, because the thread of an action that has timed out goes on."""

    def _current_copy_checksum(self, uuid: str) -> str:
        row = self._hypervisor.managed.get(uuid)
        copy = None if row is None else copy_of(row.vm)
        return "" if copy is None else copy.sha256

    async def watch_for_changes(self) -> None:
        """Report changes until cancelled. This needs no connection to libvirt."""
        for looks in itertools.count(1):
            await asyncio.sleep(LOOK_S)
            await self._report_changed_files()
            if looks % TIDY_EVERY == 0:
                with contextlib.suppress(OSError):
                    await run_in_thread(partial(self.store.expire_all_except, self._hypervisor.managed))

    async def _report_changed_files(self) -> None:
        places = {
            each.uuid: each.belongings for each in self._hypervisor.current_host_state().managed.values() if each.belongings
        }
        found = await run_in_thread(partial(_change_stamps_by_vm, places)) if places else {}
        for uuid, stamps in found.items():
            if stamps != self._stamps.get(uuid, []):
                self._observe(BelongingsChanged(uuid))
        self._stamps = found

    async def perform_vm_action(self, action: VmAction) -> Outcome:
        """Have the hypervisor carry out an action. A live migration first hands the records over."""
        if isinstance(action, MigrateVm):
            await self._run_under_vm_lock(action.uuid, partial(self.store.drop_receipt, action.uuid))
        if isinstance(action, MigrateVm) and action.copy:
            local = self._make_vm_files(action.name, action.uuid, self._require_inspection(action.name, action.uuid).belongings)
            await self._run_with_domain(action.name, action.uuid, partial(local.hand_over_records, action.copy))
        elif isinstance(action, MigrateVm) and not self._stamps.get(action.uuid):
            await self._report_changed_files()
            if self._stamps.get(action.uuid):
                return Outcome(Result.SUPERSEDED)  # the core did not know of them
        return await self._hypervisor.perform(action)

    async def perform(self, action: BelongingsAction) -> Outcome:
        """Carry out one action. Raises EffectError."""
        if isinstance(action, FetchCopy):
            if not await run_in_thread(partial(self.store.verify_and_touch, action.uuid, action.sha256)):
                await self._run_under_vm_lock(
                    action.uuid, partial(self.store.store_copy, action.uuid, await self._fetch(action))
                )
            return DONE
        vm = action.vm
        match action:
            case SaveCopy():
                seen = self._require_inspection(vm.name, vm.uuid)
                local = self._make_vm_files(vm.name, vm.uuid, seen.belongings)
                before = await self._run_under_vm_lock(vm.uuid, partial(checksum_of_files, copied_paths(seen)))
                sha256 = await self._run_under_vm_lock(
                    vm.uuid, partial(local.save_copy, action, active=seen.observed is not None)
                )
                self._hypervisor.recorded.on_copy_saved(vm.uuid, Copied(sha256, before))
                return Outcome(Result.DONE, facts=(("sha256", sha256),))
            case RestoreFiles():
                await self._run_under_vm_lock(vm.uuid, partial((await self._files_for_start(vm)).restore_files, action))
            case StoreReceipt():
                local = self._make_vm_files(vm.name, vm.uuid, self._require_inspection(vm.name, vm.uuid).belongings)
                await self._run_under_vm_lock(vm.uuid, partial(local.store_receipt, action.generation, action.series))
            case RestoreRecords():
                local = self._make_vm_files(vm.name, vm.uuid, self._require_inspection(vm.name, vm.uuid).belongings)
                await self._run_with_domain(vm.name, vm.uuid, partial(local.restore_records, action))
            case ClearLeftovers(forgotten=True):
                with contextlib.suppress(EffectError):  # this node may never have had the VM's definition
                    await self._run_under_vm_lock(
                        vm.uuid, partial((await self._files_by_stored_definition(vm)).remove_copied_files, self._paths_in_use)
                    )
            case ClearLeftovers():
                if await self._run_under_vm_lock(
                    vm.uuid, partial(self._clear_and_undefine_leftover, action, await self._files_by_stored_definition(vm))
                ):
                    self._told("vm-leftover-cleared", {"vm": vm.name})
        return DONE

    def _require_inspection(self, name: VmName, uuid: str) -> Inspection:
        seen = self._hypervisor.current_host_state().managed.get(name)
        if seen is None or seen.uuid != uuid:
            raise EffectError("copy", "it is not defined here")
        return seen

    async def _files_for_start(self, vm: Vm) -> VmFiles:
        """Return the belongings by the definition from which the VM starts here (effects/vm/starting)."""
        host = self._hypervisor.current_host_state()
        seen = host.managed.get(vm.name)
        if seen is not None and seen.observed is not None:
            raise EffectError("copy", "it was started before its state was in place")
        if seen is not None and origin.is_at(vm, host.rules.me):
            return self._make_vm_files(vm.name, vm.uuid, seen.belongings)
        return await self._files_by_stored_definition(vm)

    async def _files_by_stored_definition(self, vm: Vm) -> VmFiles:
        rules = self._hypervisor.current_host_state().rules

        def read_places() -> Mapping[Kind, Place]:
            return copied_places(domain_xml.parse_content(self._definition(vm.name, vm.definition).decode()), rules)

        return self._make_vm_files(vm.name, vm.uuid, await asyncio.wrap_future(self._threads.submit(read_places)))

    def _make_vm_files(self, name: VmName, uuid: str, places: Mapping[Kind, Place]) -> VmFiles:
        loop = asyncio.get_running_loop()

        def log_kept_state(path: Path) -> None:
            loop.call_soon_threadsafe(lambda: self._told("vm-state-kept", {"vm": name, "path": path}))

        return VmFiles(self.store, uuid, dict(places), log_kept_state)

    def _clear_and_undefine_leftover(self, action: ClearLeftovers, local: VmFiles) -> bool:
        """Return whether a definition was removed."""
        with self._borrow_domain(action.vm.name) as domain:
            if domain is not None and not _is_leftover(domain, action):
                return False
            if copy_of(action.vm) is not None:
                local.remove_belongings(domain)
            return domain is not None and not undefine_keeping_state(domain)

    def _paths_in_use(self) -> set[str]:
        """Return where the VMs of this node have their belongings. A renamed VM keeps the path of its firmware variables."""
        with self._require_connections().borrow_connection() as connection:
            texts = [read_xml_texts(domain) for domain in connection.listAllDomains()]
        contents = (domain_xml.parse_content(text) for each in texts for text in each)
        return {os.path.realpath(place.path) for content in contents for _, place in content.belongings}

    def _require_connections(self) -> Lines:
        if (lines := self._hypervisor.lines) is None:
            raise EffectError("copy", "the hypervisor does not answer")
        return lines

    @contextlib.contextmanager
    def _borrow_domain(self, name: VmName) -> Iterator[Domain | None]:
        with self._require_connections().borrow_connection() as connection:
            yield find_domain(connection, name)

    async def _run_with_domain(self, name: VmName, uuid: str, work: Callable[[Domain], None]) -> None:
        def find_domain_and_work() -> None:
            with self._borrow_domain(name) as domain:
                if domain is None or domain.UUIDString() != uuid:
                    raise EffectError("copy", "it is not defined here")
                work(domain)

        await self._run_under_vm_lock(uuid, find_domain_and_work)

    async def _run_under_vm_lock(self, uuid: str, work: Callable[[], T]) -> T:
        lock = self._locks[uuid]

        def work_under_lock() -> T:
            if not lock.acquire(timeout=TURN_S):
                raise EffectError("copy", "an earlier operation on its files hangs")
            try:
                return work()
            finally:
                lock.release()

        try:
            return await asyncio.wrap_future(self._threads.submit(wrap_errors_as_fault(work_under_lock)))
        except OSError as error:
            raise EffectError("copy", files.describe_error(error, self._directory)) from None
        except (Fault, ElementTree.ParseError) as error:
            raise EffectError("copy", str(error)) from None


def _is_leftover(domain: Domain, action: ClearLeftovers) -> bool:
    if domain.UUIDString() != action.vm.uuid or domain.isActive() or domain.hasManagedSaveImage():
        return False
    return domain_xml.definition_checksum(read_canonical_definition(domain)) in action.definitions


def _change_stamps_by_vm(places: Mapping[str, Mapping[Kind, Place]]) -> dict[str, list[local_files.Stamp]]:
    return {
        uuid: [each for place in some.values() for each in local_files.change_stamps(place)] for uuid, some in places.items()
    }
