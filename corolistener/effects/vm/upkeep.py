"""Logs the problems of VMs, and removes what would let libvirt start a managed VM wrongly: autostart, and old saved memory."""

import contextlib
from collections.abc import Callable, Coroutine, Mapping
from functools import partial
from typing import Any

from corolistener.core.model import origin
from corolistener.core.model.reports import VmState
from corolistener.core.model.rows import Placed
from corolistener.effects.vm import operations, starting
from corolistener.effects.vm.connections import Fault, Lines, within
from corolistener.effects.vm.inspection import Inspection, Rules, look
from corolistener.ids import NodeId, VmName

CALL_S = 15.0

Tell = Callable[[str, Mapping[str, object]], None]


class Upkeep:
    """`told` receives log entries. `spawn` runs a coroutine in the background."""

    def __init__(self, me: NodeId, told: Tell, spawn: Callable[[Coroutine[Any, Any, None]], None]) -> None:
        self._me, self._told, self._spawn = me, told, spawn
        self._discarding: set[VmName] = set()

    def notice(self, lines: Lines | None, inspected: Inspection, was: Inspection | None) -> None:
        """Log each new problem of a VM once, and turn off the autostart of a managed VM."""
        name = inspected.name
        if inspected.why and (was is None or was.why != inspected.why):
            self._told("vm-not-ours", {"vm": name, "why": inspected.why})
        if (own := inspected.own) and (was is None or was.own != own):
            self._told("vm-bound", {"vm": name, "why": own})
        if inspected.mistakes and (was is None or was.mistakes != inspected.mistakes):
            self._told("vm-metadata-wrong", {"vm": name, "why": "; ".join(inspected.mistakes)})
        if inspected.autostart and not inspected.why and lines is not None:
            self._told("vm-autostart-off", {"vm": name})
            self._spawn(_stop_autostart(lines, name))

    def compare(self, lines: Lines | None, inspected: Inspection, row: Placed | None) -> None:
        """Remove saved memory as soon as the VM has had an instance elsewhere, because `virsh start` would restore it."""
        if row is None or lines is None or inspected.name in self._discarding:
            return
        if 0 < inspected.saved < row.generation and origin.is_elsewhere(row.vm, self._me):
            self._discarding.add(inspected.name)
            self._spawn(self._discard(lines, inspected.name, row.generation))

    async def define_again(
        self, lines: Lines, rules: Rules, before: Mapping[VmName, Inspection], sights: dict[VmName, Inspection]
    ) -> None:
        """Restore any definition of a running VM that libvirt lost while we were disconnected, and update `sights`."""
        for name, inspected in list(sights.items()):
            was = before.get(name)
            runs = inspected.observed is not None and inspected.observed.state is VmState.RUNNING
            if not runs or inspected.defined or inspected.why or was is None or was.uuid != inspected.uuid or not was.defined:
                continue
            await within(CALL_S, partial(operations.define, lines, was.text))
            if (anew := await within(CALL_S, partial(look, lines, rules, name))) is not None:
                sights[name] = anew
            self._told("vm-definition-restored", {"vm": name})

    async def _discard(self, lines: Lines, name: VmName, generation: int) -> None:
        try:
            with contextlib.suppress(Fault, TimeoutError):  # on failure, this is retried at the next change of the ledger
                if why := await within(CALL_S, lambda: starting.discard_memory(lines, name, generation)):
                    self._told("vm-memory-discarded", {"vm": name, "why": why})
        finally:
            self._discarding.discard(name)


async def _stop_autostart(lines: Lines, name: VmName) -> None:
    with contextlib.suppress(Fault, TimeoutError):  # on failure, this is retried at the next read of the VM
        await within(CALL_S, lambda: operations.stop_autostart(lines, name))
