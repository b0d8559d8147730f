"""Logs the problems of VMs, and corrects what libvirt leaves wrong: autostart, old saved memory, lost rules, the clock."""

import asyncio
import contextlib
import time
from collections.abc import Callable, Coroutine, Mapping
from functools import partial
from typing import Any, TypeVar

import libvirt

from corolistener.core.model import origin
from corolistener.core.model.reports import VmState
from corolistener.core.model.rows import Placed
from corolistener.effects.vm import operations, starting
from corolistener.effects.vm.belongings.rules import RuleMemory
from corolistener.effects.vm.connections import (
    AGENTS_MOST,
    Domain,
    Fault,
    Lines,
    Told,
    call_libvirt_with_timeout,
    wrap_errors_as_fault,
)
from corolistener.effects.vm.domain_xml import definition_checksum, extract_rules_element
from corolistener.effects.vm.drivers import latch_0_8
from corolistener.effects.vm.inspection import Inspection, Rules, find_domain, inspect_vm
from corolistener.errors import EffectError
from corolistener.host.threads import await_shielded
from corolistener.ids import NodeId, VmName

T = TypeVar("T")
CALL_S = 15.0
BEHIND_S = 2.0
"""After a pause of this length, the guest's clock is set."""
REVERTS = {
    (libvirt.VIR_DOMAIN_EVENT_STOPPED, libvirt.VIR_DOMAIN_EVENT_STOPPED_FROM_SNAPSHOT),
    (libvirt.VIR_DOMAIN_EVENT_DEFINED, libvirt.VIR_DOMAIN_EVENT_DEFINED_FROM_SNAPSHOT),
    (libvirt.VIR_DOMAIN_EVENT_STARTED, libvirt.VIR_DOMAIN_EVENT_STARTED_FROM_SNAPSHOT),
}
"""libvirt replaces the definition right after it has stopped the instance. The other events wait for the start of QEMU."""

Tell = Callable[[str, Mapping[str, object]], None]


class Upkeep:
    """`told` receives log entries. `spawn` runs a coroutine in the background. `definition` returns a stored text."""

    def __init__(
        self, me: NodeId, told: Tell, spawn: Callable[[Coroutine[Any, Any, None]], None], definition: starting.Text
    ) -> None:
        self._me = me
        self._told = told
        self._spawn = spawn
        self._discarding: set[VmName] = set()
        self._definition = definition
        self._paused_at: dict[VmName, float] = {}
        self._agents = asyncio.Semaphore(AGENTS_MOST)
        self._correcting: set[VmName] = set()
        self.rules = RuleMemory()

    def on_libvirt_event(self, news: Told) -> None:
        """Take note of an event of libvirt."""
        if news.kind == "lifecycle" and (news.event, news.detail) in REVERTS:
            self.rules.on_snapshot_revert(VmName(news.name), time.monotonic())

    def log_and_correct_problems(self, lines: Lines | None, inspected: Inspection, was: Inspection | None) -> None:
        """Log each new problem of a VM once, and turn off the autostart of a managed VM."""
        name = inspected.name
        if inspected.why and (was is None or was.why != inspected.why):
            self._told("vm-not-ours", {"vm": name, "why": inspected.why})
        if (own := inspected.own) and (was is None or was.own != own):
            self._told("vm-bound", {"vm": name, "why": own})
        if inspected.mistakes and (was is None or was.mistakes != inspected.mistakes):
            self._told("vm-metadata-wrong", {"vm": name, "why": "; ".join(inspected.mistakes)})
        self._fix_autostart_label_and_clock(lines, inspected)
        if lines is not None and _runs_without_job(inspected) and not _runs_without_job(was) and latch_0_8.may_be_in(name):
            self._spawn(_call_ignoring_failure(lines, inspected, latch_0_8.remove))

    def _fix_autostart_label_and_clock(self, lines: Lines | None, inspected: Inspection) -> None:
        name = inspected.name
        if inspected.autostart and not inspected.why and lines is not None:
            self._told("vm-autostart-off", {"vm": name})
            self._spawn(_call_ignoring_failure(lines, inspected, lambda domain: domain.setAutostart(0)))
        if _should_unlabel_definition(inspected) and lines is not None:
            self._spawn(_call_ignoring_failure(lines, inspected, operations.unlabel_definition))
        if self._track_pause_and_detect_wake(inspected) and lines is not None:
            self._spawn(self._correct_guest_clock(lines, inspected))

    async def _correct_guest_clock(self, lines: Lines, inspected: Inspection) -> None:
        """Set the guest's clock, unless its agent has not answered the last request."""
        if inspected.name in self._correcting:
            return
        self._correcting.add(inspected.name)
        try:
            async with self._agents:
                await _call_ignoring_failure(lines, inspected, _set_clock, None)
        finally:
            self._correcting.remove(inspected.name)

    def _track_pause_and_detect_wake(self, inspected: Inspection) -> bool:
        """Return whether a managed guest with an agent runs again after a pause, in which its clock has stood still."""
        now = time.monotonic()
        state = None if inspected.observed is None else inspected.observed.state
        if state is VmState.SUSPENDED:
            self._paused_at.setdefault(inspected.name, now)
            return False
        behind = now >= self._paused_at.pop(inspected.name, now) + BEHIND_S
        return behind and not inspected.why and inspected.parsed is not None and inspected.parsed.live.agent

    def reconcile_rules_and_memory(self, lines: Lines | None, inspected: Inspection, row: Placed | None) -> None:
        """Restore lost rules. Remove saved memory once the VM has run elsewhere, because `virsh start` would restore it."""
        if lines is not None and inspected.text:
            self._restore_rules_if_lost(lines, inspected, row)
        if row is None or lines is None or inspected.name in self._discarding:
            return
        if 0 < inspected.saved < row.generation and origin.is_elsewhere(row.vm, self._me):
            self._discarding.add(inspected.name)
            self._spawn(self._discard_outdated_memory(lines, inspected.name, row.generation))

    def confirm_rules_after_read(self, inspected: Inspection | None, overtaken: bool) -> None:
        """Take note of a read. `overtaken`: an event about the VM has come since the read began."""
        if inspected is not None and inspected.text and not overtaken:
            self.rules.end_revert_if_restored(inspected.name, extract_rules_element(inspected.text))

    def _restore_rules_if_lost(self, lines: Lines, inspected: Inspection, row: Placed | None) -> None:
        name = inspected.name
        if row is not None and self._may_be_outdated_definition(inspected, row):
            self.rules.forget_vm(name)  # this definition will be replaced
            return
        element = extract_rules_element(inspected.text)
        if (
            row is not None
            and not element
            and not self.rules.has_entry_for(name)
            and definition_checksum(inspected.text) != row.vm.definition
        ):
            self._spawn(self._restore_rules_from_ledger(lines, inspected, row))
        if lost := self.rules.record_and_find_lost_rules(name, inspected.uuid, element, time.monotonic()):
            self._spawn(self._log_and_write_rules(lines, inspected, lost))

    def _may_be_outdated_definition(self, inspected: Inspection, row: Placed) -> bool:
        """Return whether the definition may be older than the ledger's. A VM runs here before its row has this origin."""
        if self._me not in row.holders:
            return True
        runs = inspected.observed is not None and inspected.observed.state is VmState.RUNNING
        if runs or self.rules.has_entry_for(inspected.name):
            return False
        return row.node != self._me or origin.is_elsewhere(row.vm, self._me)

    async def _restore_rules_from_ledger(self, lines: Lines, inspected: Inspection, row: Placed) -> None:
        """Restore the rules of a definition that was replaced while no daemon ran."""
        with contextlib.suppress(EffectError, LookupError, OSError):
            if lost := extract_rules_element(
                await _run_on_shared_thread(lines, partial(self._definition, row.vm.name, row.vm.definition))
            ):
                await self._log_and_write_rules(lines, inspected, lost)

    async def _log_and_write_rules(self, lines: Lines, inspected: Inspection, element: str) -> None:
        self._told("vm-rules-restored", {"vm": inspected.name})
        await _call_ignoring_failure(lines, inspected, lambda domain: operations.write_rules(domain, element))

    async def restore_lost_definitions(
        self, lines: Lines, rules: Rules, before: Mapping[VmName, Inspection], sights: dict[VmName, Inspection]
    ) -> None:
        """Restore any definition of a running VM that libvirt lost while we were disconnected, and update `sights`."""
        for name, inspected in list(sights.items()):
            was = before.get(name)
            runs = inspected.observed is not None and inspected.observed.state is VmState.RUNNING
            if not runs or inspected.defined or inspected.why or was is None or was.uuid != inspected.uuid or not was.defined:
                continue
            await call_libvirt_with_timeout(CALL_S, partial(operations.define_from_xml, lines, was.text))
            if (anew := await call_libvirt_with_timeout(CALL_S, partial(inspect_vm, lines, rules, name))) is not None:
                sights[name] = anew
            self._told("vm-definition-restored", {"vm": name})

    async def _discard_outdated_memory(self, lines: Lines, name: VmName, generation: int) -> None:
        try:
            with contextlib.suppress(Fault, TimeoutError):  # on failure, this is retried at the next change of the ledger
                if why := await _run_on_shared_thread(
                    lines, lambda: starting.discard_outdated_memory_by_name(lines, name, generation)
                ):
                    self._told("vm-memory-discarded", {"vm": name, "why": why})
        finally:
            self._discarding.discard(name)


def _runs_without_job(inspected: Inspection | None) -> bool:
    if inspected is None or inspected.observed is None:
        return False
    return inspected.observed.state is VmState.RUNNING and not inspected.job


def _should_unlabel_definition(inspected: Inspection) -> bool:
    """Return whether the definition has an instance's label, and it can be removed now. A definition gets a label from a
    backup's XML, or from `virsh migrate --persistent`. Each start would carry it."""
    idle = inspected.observed is None or _runs_without_job(inspected)
    return idle and inspected.defined and inspected.parsed is not None and bool(inspected.parsed.written.generation)


async def _call_ignoring_failure(
    lines: Lines, inspected: Inspection, work: Callable[[Domain], None], limit_s: float | None = CALL_S
) -> None:
    """Call libvirt about a VM, and ignore a failure. Autostart and missing rules are noticed again at the next read."""

    def find_domain_and_work() -> None:
        with lines.borrow_connection() as connection:
            domain = find_domain(connection, inspected.name)
            if domain is not None and not operations.has_other_uuid(domain, inspected.uuid):
                work(domain)

    with contextlib.suppress(Fault, TimeoutError):
        await _run_on_shared_thread(lines, find_domain_and_work, limit_s)


async def _run_on_shared_thread(lines: Lines, work: Callable[[], T], limit_s: float | None = CALL_S) -> T:
    """Return the result of a call that can be due for all VMs at once. Raises Fault, or TimeoutError (the call still runs)."""
    async with asyncio.timeout(limit_s):
        return await await_shielded(asyncio.wrap_future(lines.routine.submit(wrap_errors_as_fault(work))))


def _set_clock(domain: Domain) -> None:
    seconds, nanoseconds = divmod(time.time_ns(), 10**9)
    domain.setTime({"seconds": seconds, "nseconds": nanoseconds})
