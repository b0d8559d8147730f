"""Keeps an instance that has ended in the reports to the core, until the storage has answered its last writes.

Safety rule 31, no late write: A VM leaves a failed storage only for a node that reaches it, and no write of the old instance
lands later. Its node reports the end only after an answered flush, or else has itself fenced.

A killed process may exit while the kernel still retries its writes. They would land over the data of the next instance. So the
end is reported only after a worker has flushed the disks. Until then, the instance is reported as paused and busy.

So the node answers no poison request meanwhile, and its farewell is no proof. While the storage has failed, QEMU gets only
SIGTERM, after which it waits for its writes. The instance is reported until all its threads have exited, whatever libvirt says.
"""

import asyncio
import contextlib
import sys
from collections import defaultdict
from collections.abc import Callable, Collection, Coroutine, Iterable
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Any

import msgspec

from corolistener.core.model.reports import Pause, VmState
from corolistener.core.model.vm import Vm
from corolistener.core.protocol.actions import MigrateVm, StopVm, SuspendVm
from corolistener.core.protocol.events import (
    INCOMING_DESTROYED,
    Event,
    InstanceChanged,
    Listed,
    ObservedInstance,
    Outcome,
    Result,
)
from corolistener.effects.vm.inflight import VmAction, vm_name_of_action
from corolistener.effects.vm.operations import ABSENT
from corolistener.errors import EffectError
from corolistener.host import share_files
from corolistener.host.programs import Programs
from corolistener.ids import VmName
from corolistener.wire.codec import Codec
from corolistener.wire.names import NAMES

PATIENCE_S = 2.0
"""For this time, the core is not told that a flush is pending."""
ACTION_S = 10.0
AGAIN_S = 1.0
WORKERS_MOST = 16
TURN_S = 0.5
"""For the same storages, at most WORKERS_MOST workers are younger than TURN_S. An older one may hang on the disk of one VM, and
must not keep the other VMs waiting."""
WAITS = "its process has ended, but its last writes wait for the storage"
RECORD = Codec(tuple[Vm, int, tuple[str, ...]], msgspec.json, NAMES)


@dataclass(slots=True)
class Writer:
    """An instance that may have writes in the kernel.

    - `paths`: its storages and disks.
    - `flushed`: None while the instance exists. Afterwards, it is set when the storage has answered.
    - `ends`: the reports of its end that the core has not got yet.
    """

    vm: Vm
    generation: int
    paths: tuple[str, ...]
    flushed: asyncio.Event | None = None
    ends: list[InstanceChanged] = field(default_factory=list)

    @property
    def lingering(self) -> ObservedInstance:
        return ObservedInstance(self.vm, VmState.SUSPENDED, self.generation, pause=Pause.BUSY, immovable=WAITS)


class LateWrites:
    """Stands between the hypervisor's reports and `observe`.

    - `run`: a directory that lasts as long as the boot, or ''. A file for each writer informs the daemon's next process.
    - `paths_of`: returns the storages and disks of a VM's instance.
    - `hangs`: returns whether a file of the VM hangs to which no path leads any more, so that no flush would find it.
    """

    def __init__(
        self,
        run: str,
        observe: Callable[[Event], None],
        paths_of: Callable[[VmName], Iterable[str]],
        spawn: Callable[[Coroutine[Any, Any, None]], None],
        hangs: Callable[[VmName], bool] = lambda _: False,
    ) -> None:
        self._directory = Path(run, "writers") if run else None
        self._observe = observe
        self._paths_of = paths_of
        self._spawn = spawn
        self._hangs = hangs
        self._programs = Programs()
        self._turns = defaultdict[frozenset[str], asyncio.Semaphore](lambda: asyncio.Semaphore(WORKERS_MOST))
        self._writers: dict[VmName, Writer] = {}
        for file in self._directory.glob("*.json") if self._directory is not None else ():
            with contextlib.suppress(OSError, ValueError):
                writer = Writer(*RECORD.decode(file.read_bytes()))
                self._writers[writer.vm.name] = writer

    def forward_or_hold_back(self, event: Event) -> None:
        """Pass a report on, or hold it back."""
        match event:
            case InstanceChanged(name, None) as end if name in self._writers:
                self._ensure_flush_started(name).ends.append(end)
                return
            case InstanceChanged(_, ObservedInstance() as instance):
                self._register_writer(instance)
            case Listed(instances):
                for instance in instances:
                    self._register_writer(instance)
                gone = [
                    self._ensure_flush_started(name)
                    for name in sorted(self._writers.keys() - {each.vm.name for each in instances})
                ]
                for writer in gone:
                    writer.ends.append(InstanceChanged(writer.vm.name, None, None))
                event = replace(event, instances=(*instances, *(writer.lingering for writer in gone)))
            case _:
                pass
        self._observe(event)

    async def flush_vanished_writers(self, running: Collection[str]) -> None:
        """Flush the writers that have ended unseen, and wait briefly. `running`: the UUIDs of the VMs that have a process."""
        gone = [name for name, writer in self._writers.items() if writer.vm.uuid not in running]
        await asyncio.gather(*(self._start_and_await_flush(name, PATIENCE_S) for name in gone))

    async def await_flush_after_action(self, action: VmAction, outcome: Outcome) -> None:
        """Wait for the writes of an instance that the action has ended, or has found to be gone. Raises EffectError."""
        name = vm_name_of_action(action)
        destroyed = isinstance(action, StopVm) or INCOMING_DESTROYED in outcome.facts
        gone = destroyed or (isinstance(action, SuspendVm) and outcome == ABSENT)
        if isinstance(action, MigrateVm) and outcome.result is Result.DONE:
            self._drop_writer_and_report_end(name)  # QEMU has flushed the disks
        elif gone and not await self._start_and_await_flush(name, ACTION_S):
            raise EffectError(type(action).__name__, WAITS)

    def _drop_writer_and_report_end(self, name: VmName) -> None:
        """Report the end of an instance whose writes are complete."""
        if (writer := self._writers.pop(name, None)) is None:
            return
        self._write_or_delete_record(writer, None)
        for event in writer.ends:
            self._observe(event)
        if writer.flushed is not None:
            writer.flushed.set()

    def _register_writer(self, instance: ObservedInstance) -> None:
        vm = instance.vm
        old = self._writers.get(instance.vm.name)
        writer = Writer(vm, instance.generation, tuple(self._paths_of(vm.name)))
        if writer == old:
            return
        if old is not None and (old.flushed is not None or old.vm.uuid != vm.uuid or not writer.paths):
            # a user has started it again; the flush after the new instance covers both
            self._drop_writer_and_report_end(vm.name)
        if writer.paths:
            self._writers[vm.name] = writer
            self._write_or_delete_record(writer, RECORD.encode((vm, writer.generation, writer.paths)))

    def _write_or_delete_record(self, writer: Writer, record: bytes | None) -> None:
        if self._directory is None:
            return
        file = self._directory / f"{writer.vm.uuid}.json"
        with contextlib.suppress(OSError):  # this process still knows the writer
            if record is None:
                file.unlink()
            else:
                self._directory.mkdir(0o700, exist_ok=True)
                file.with_suffix(".new").write_bytes(record)
                file.with_suffix(".new").replace(file)

    def _ensure_flush_started(self, name: VmName) -> Writer:
        writer = self._writers[name]
        if writer.flushed is None:
            writer.flushed = asyncio.Event()
            self._spawn(self._flush_until_answered(writer))
        return writer

    async def _start_and_await_flush(self, name: VmName, limit_s: float) -> bool:
        """Return False if the storage has not answered the VM's last writes within `limit_s`."""
        flushed = self._ensure_flush_started(name).flushed if name in self._writers else None
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(limit_s):
                return flushed is None or await flushed.wait()
        return False

    async def _flush_until_answered(self, writer: Writer) -> None:
        name = writer.vm.name

        def report_lingering_instance() -> None:
            if self._writers.get(name) is writer and writer.ends:
                self._observe(InstanceChanged(name, writer.lingering))

        timer = asyncio.get_running_loop().call_later(PATIENCE_S, report_lingering_instance)
        try:
            while self._writers.get(name) is writer:
                if self._hangs(name) or not await self._flush_in_turn(writer):
                    await asyncio.sleep(AGAIN_S)
                elif self._writers.get(name) is writer:
                    self._drop_writer_and_report_end(name)
        finally:
            timer.cancel()

    async def _flush_in_turn(self, writer: Writer) -> bool:
        """Like `_run_flush_worker`, but wait for a turn first, because all VMs can end at once."""
        async with asyncio.TaskGroup() as tasks, self._turns[writer.vm.storages]:
            worker = tasks.create_task(self._run_flush_worker(writer.paths))
            await asyncio.wait({worker}, timeout=TURN_S)
        return worker.result()

    async def _run_flush_worker(self, paths: tuple[str, ...]) -> bool:
        """Run a worker for as long as the storage needs. Return False if the worker has failed."""
        try:
            ended = await self._programs.run([sys.executable, "-I", "-S", share_files.__file__, *paths], {}, b"")
        except OSError:
            return False
        return ended.code == 0
