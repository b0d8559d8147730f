"""Decides when each definition is tried, and keeps the results.

Only one trial is in flight, and nothing else waits for it. So a trial that hangs holds one of libvirt's workers, and delays
only other trials.
"""

import asyncio
import contextlib
from collections.abc import Callable, Collection, Iterable
from dataclasses import dataclass
from functools import partial
from pathlib import PurePath
from time import monotonic
from xml.etree import ElementTree
from xml.etree.ElementTree import ParseError

import libvirt

from corolistener.core.model import needs
from corolistener.core.model.backoff import Backoff
from corolistener.core.model.vm import Refused, Vm
from corolistener.effects.vm.connections import (
    Connection,
    Fault,
    Lines,
    libvirt_error_code,
    libvirt_error_message,
    wrap_errors_as_fault,
)
from corolistener.effects.vm.hypervisor import Hypervisor
from corolistener.effects.vm.starting import Text
from corolistener.effects.vm.trial import packages
from corolistener.effects.vm.trial.sanitizer import strip_for_trial
from corolistener.errors import EffectError
from corolistener.host.threads import run_in_thread
from corolistener.ids import VmName

LOOK_S = 2.0
"""Interval between looks at the installed packages."""
AWAY_S = 0.5
"""Interval between looks at the connection while libvirt is away."""
REPEAT_S = 60.0
"""Without a known change, a definition is tried at most this often. libvirtd logs a line for each refusal."""
SHARE = 0.003
"""These repetitions take at most this share of the time, libvirtd's work included."""
MEMO_S = 600.0
"""How long QEMU's answers are kept. Also the longest rest after a trial that has hung."""
RETRY = Backoff(first_ms=100, most_ms=10_000)
FAILURES_MOST = 5
"""After this number of failures to ask, `plan` no longer waits for the trial. It reports a missing definition separately."""


@dataclass(slots=True)
class Trial:
    """The trial of one VM. `why`: the last refusal, or ''. `due`: when to try it first or again; None if `why` is current."""

    definition: str
    why: str = ""
    due: float | None = 0.0
    failures: int = 0
    ended: float = 0.0


class Trials:
    """Tries the definitions of the managed VMs. Calls `changed` when `refused` or `tried` is new (core/model/needs)."""

    def __init__(self, hypervisor: Hypervisor, storages: Collection[str], text: Text, changed: Callable[[], None]) -> None:
        self._hypervisor = hypervisor
        self._storages = storages
        self._text = text
        self._changed = changed
        self._trials: dict[VmName, Trial] = {}
        self._wanted = needs.checksum_of_definitions(())
        self._news = asyncio.Event()
        self._host: tuple[Lines, frozenset[str], packages.Stamp] | None = None
        self._memo: dict[packages.Command, str] = {}
        self._memo_until = 0.0
        self._rest_until = 0.0
        self.refused: Refused = ()
        self.tried = self._wanted

    def set_managed_vms(self, vms: Collection[Vm]) -> None:
        """Set the managed VMs. A refusal stands until the VM's new definition has been tried."""
        wanted = needs.checksum_of_definitions(vms)
        if wanted == self._wanted:
            return
        self._wanted = wanted
        before = self._trials
        self._trials = {}
        for vm in vms:
            if vm.definition:
                old = before.get(vm.name, Trial(""))
                self._trials[vm.name] = old if old.definition == vm.definition else Trial(vm.definition, old.why)
        self._news.set()

    async def try_definitions_forever(self) -> None:
        """Try definitions until the task is cancelled."""
        while True:
            self._news.clear()
            lines = self._hypervisor.lines
            if lines is not None and self._trials:
                await self._invalidate_if_host_changed(lines)
                await self._run_due_trials(lines)
                await self._repeat_oldest_trial(lines)
            self._publish_results()
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(self._seconds_until_next_round()):
                    await self._news.wait()

    def _seconds_until_next_round(self) -> float:
        if self._hypervisor.lines is None:
            return AWAY_S
        now = monotonic()
        waits = [trial.due - now for trial in self._trials.values() if trial.due is not None]
        return max(RETRY.first_ms / 1000, min([LOOK_S, *waits]))

    async def _invalidate_if_host_changed(self, lines: Lines) -> None:
        """Make all trials due after a restart of libvirtd, or a change of the node's resources or packages."""
        host = (lines, self._hypervisor.room.lacks, await run_in_thread(packages.read_change_stamp))
        if host != self._host:
            self._host = host
            self._memo_until = 0.0
            for trial in self._trials.values():
                trial.due = 0.0
        if monotonic() >= self._memo_until:
            self._memo = {}
            self._memo_until = monotonic() + MEMO_S

    async def _run_due_trials(self, lines: Lines) -> None:
        for name, trial in self._trials.items():  # `set_managed_vms` replaces the dictionary, and does not change it
            if trial.due is not None and trial.due <= monotonic() and lines is self._hypervisor.lines:
                await self._run_and_record_trial(lines, name, trial)

    async def _repeat_oldest_trial(self, lines: Lines) -> None:
        began = monotonic()
        if began < self._rest_until:
            return
        ends = [(trial.ended, name) for name, trial in self._trials.items() if trial.ended + REPEAT_S <= began]
        if ends:
            _, name = min(ends)
            await self._run_and_record_trial(lines, name, self._trials[name])
            self._rest_until = monotonic() + min(MEMO_S, (monotonic() - began) / SHARE)

    async def _run_and_record_trial(self, lines: Lines, name: VmName, trial: Trial) -> None:
        try:
            trial.why = await run_in_thread(
                wrap_errors_as_fault(partial(self._why_start_would_fail, lines, name, trial.definition))
            )
        except (Fault, EffectError, ParseError):
            trial.failures += 1
            trial.due = monotonic() + RETRY.delay_ms(trial.failures) / 1000
        else:
            trial.failures = 0
            trial.due = None
        trial.ended = monotonic()

    def _why_start_would_fail(self, lines: Lines, name: VmName, definition: str) -> str:
        text = self._text(name, definition)
        shares = [self._hypervisor.pools.get(each, each) for each in self._storages]
        with lines.borrow_connection() as connection:
            return why_start_would_fail(connection, text, shares, self._memo)

    def _publish_results(self) -> None:
        before = (self.refused, self.tried)
        self.refused = needs.group_refusals_by_reason({name: trial.why for name, trial in self._trials.items() if trial.why})
        if all(trial.due is None or trial.failures >= FAILURES_MOST for trial in self._trials.values()):
            self.tried = self._wanted
        if (self.refused, self.tried) != before:
            self._changed()


# -- One trial start.


NO_TRIAL = (libvirt.VIR_ERR_NO_SUPPORT, libvirt.VIR_ERR_ACCESS_DENIED, libvirt.VIR_ERR_OPERATION_DENIED)
"""With these errors, libvirt refuses the question and not the definition."""


def why_start_would_fail(connection: Connection, text: bytes, shares: Iterable[str], memo: dict[packages.Command, str]) -> str:
    """Return why this node would not start the definition, or ''. Blocks. Raises libvirtError if the connection ends."""
    top = ElementTree.fromstring(text)
    emulator = PurePath(top.findtext("devices/emulator", ""))
    if any(emulator.is_relative_to(share) for share in shares if share):
        return ""  # libvirt examines an emulator under a lock that every start needs, and the share may hang
    try:
        native = connection.domainXMLToNative("qemu-argv", strip_for_trial(text))
    except libvirt.libvirtError as error:
        if not connection.isAlive():
            raise
        return "" if libvirt_error_code(error) in NO_TRIAL else libvirt_error_message(error)
    return packages.find_missing_part(top, native, memo)
