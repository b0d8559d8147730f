"""Keeps the keeper's baseline up to date (host/hypervisor/baseline; safety rule 51).

A stamp is taken before the VM is read or copied. It enters the baseline only when the ledger has the result. So a change that
this daemon has missed, or could not report, stays visible to the keeper.
"""

import asyncio
import contextlib
from collections.abc import Callable, Mapping
from functools import partial
from typing import NamedTuple

from corolistener.core.model import needs, origin
from corolistener.core.model.migration.belongings import copy_of
from corolistener.core.model.rows import Placed
from corolistener.effects.vm.inspection import Inspection
from corolistener.host.hypervisor import baseline
from corolistener.host.hypervisor.baseline import ABSENT, Baseline, Entry, Folders, Stamp
from corolistener.host.threads import run_in_thread
from corolistener.ids import NodeId, VmName

REST_S = 0.1
AGAIN_S = 5.0

Sights = Mapping[VmName, Inspection]
Rows = Mapping[str, Placed]


class Copied(NamedTuple):
    """A copy of a VM's belongings, and the checksum that their files had just before."""

    sha256: str
    files: int


class Recorded:
    """`known` returns libvirt's VMs, or None while they are unknown, and the ledger's rows by UUID."""

    def __init__(self, me: NodeId, folders: Folders | None, known: Callable[[], tuple[Sights | None, Rows]]) -> None:
        self._me = me
        self._folders = folders
        self._known = known
        self._copies: dict[str, Copied] = {}
        self._due = asyncio.Event()

    def request_baseline_update(self) -> None:
        """Take note that a VM was read, or that the ledger has changed."""
        self._due.set()

    def on_copy_saved(self, uuid: str, copy: Copied) -> None:
        self._copies[uuid] = copy
        self.request_baseline_update()

    async def write_baseline_forever(self, run: str) -> None:
        """Write the baseline after each change, until cancelled. It continues from that of the former daemon."""
        written = await run_in_thread(partial(baseline.read, run))
        while await self._due.wait():
            self._due.clear()
            sights, rows = self._known()
            if sights is None or (written is not None and not rows):
                continue  # the ledger may not be read yet
            wanted = Baseline(self._folders, self.build_baseline_entries(sights, rows, {} if written is None else written.vms))
            if wanted != written:
                with contextlib.suppress(OSError):  # with an older baseline, the keeper finds more changes
                    await run_in_thread(partial(baseline.write, run, wanted))
                    written = wanted
            if wanted != written:
                self.request_baseline_update()
                await asyncio.sleep(AGAIN_S)
            await asyncio.sleep(REST_S)

    def build_baseline_entries(self, sights: Sights, rows: Rows, before: Mapping[str, Entry]) -> dict[str, Entry]:
        """Return the entries of this node's VMs. Unmanaged VMs have one too, so that they take no room in the beats."""
        self._copies = {uuid: copy for uuid, copy in self._copies.items() if uuid in rows}
        found: dict[str, Entry] = {name: Entry(each.stamp, passing=True) for name, each in sights.items() if each.why}
        for row in rows.values():
            if self._me in row.holders:
                name = row.vm.name
                found[name] = self._baseline_entry(row, sights.get(name), before.get(name, Entry()))
        return found

    def _baseline_entry(self, row: Placed, seen: Inspection | None, before: Entry) -> Entry:
        migrates = bool(row.to) and row.live
        entry = before._replace(on=row.on and row.node == self._me, passing=migrates or origin.is_elsewhere(row.vm, self._me))
        entry = entry._replace(tied=bool(needs.ties_of(row.vm, needs.LAST_DISKS)))
        if seen is None:
            return entry._replace(stamp=Stamp(), places=(), belongings=ABSENT)
        if _is_recorded_in_ledger(seen, row):
            entry = entry._replace(stamp=seen.stamp)
        made = self._copies.get(row.vm.uuid)
        named = copy_of(row.vm)
        if made is not None and named is not None and made.sha256 == named.sha256:
            entry = entry._replace(belongings=made.files)
        return entry._replace(places=copied_paths(seen))


def copied_paths(seen: Inspection) -> tuple[str, ...]:
    """Return the paths of the belongings that the cluster copies."""
    return tuple(place.path for place in seen.belongings.values())


def _is_recorded_in_ledger(seen: Inspection, row: Placed) -> bool:
    """Return whether the row has the VM's definition, and knows of the data that only this node has."""
    report = seen.observed or seen.written
    if report is None or seen.reverting or report.vm.definition != row.vm.definition:
        return False
    if seen.observed is not None and seen.stamp.disks == ABSENT:
        return False  # the instance has just begun, or libvirt has its files elsewhere
    if seen.saved == row.generation and not needs.ties_of(row.vm, needs.SAVED):
        return False
    return needs.needs_of(row.vm).issuperset(needs.ties_of(report.vm, needs.LAST_DISKS))
