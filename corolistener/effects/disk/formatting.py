"""Makes a heartbeat disk, but only of a device that shows no sign of another use."""

import asyncio
import tempfile
import time
from typing import Self

from corolistener.core.model.config import Cluster
from corolistener.effects.disk import slots
from corolistener.effects.disk.layout import MAGIC, TABLES, TITLE, Layout, Table, decode, layout_of
from corolistener.errors import EffectError, RequestRefused
from corolistener.host.programs import Programs, how
from corolistener.host.rawdevice import CELLS_MOST, EMPTY, RawDevice
from corolistener.host.rawworker import CELL

LIMIT_S = 60.0
LOOK_S = 3.0
"""The shortest time for which a device is watched for heartbeats: three beats of the default length."""


class Formatting:
    """One attempt to format a device. It holds the device exclusively, so this machine cannot mount it meanwhile.

    After `examine`, `found` describes what the device holds; it is '' if the device is blank.
    """

    def __init__(self, path: str, layout: Layout) -> None:
        self.path, self.layout, self.found = path, layout, ""
        self._device = RawDevice(path, "exclusive", LIMIT_S)
        self._seen: list[bytes] = []
        self._signatures: list[str] = []

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self._device.close()

    def examine(self, force: bool, look_s: float = LOOK_S) -> None:
        """Raise RequestRefused or EffectError unless the device may be formatted. `force` accepts signatures."""
        size = asyncio.run(self._device.exchange()).size
        if size < self.layout.size:
            needed = f"{self.layout.slots} slots need {self.layout.size * CELL // 1024} KiB"
            raise RequestRefused("too-small", f"{self.path} has {size * CELL // 1024} KiB, but {needed}")
        self._seen = self._read(min(size, CELLS_MOST))
        blank = all(cell == EMPTY for cell in self._seen)
        self._signatures = self._wipefs("--noheadings", "--output=TYPE")
        if not blank:
            time.sleep(look_s)
            self._require_still()
        known = ", ".join([*self._heartbeat_disk(), *(f"a signature of {kind}" for kind in self._signatures)])
        if known and not force:
            raise RequestRefused("in-use", f"{self.path} holds {known}: choose another device, or overwrite it with --force")
        self.found = known or ("" if blank else "data of an unknown kind")

    def write(self, cluster: Cluster) -> None:
        """Erase the signatures, and write the layout. The header is last, so an interrupted attempt leaves no heartbeat disk.

        Raises RequestRefused or EffectError.
        """
        self._require_still()
        if self._signatures:
            self._wipefs("--all", "--force")
        used = [(index, EMPTY) for index in range(self.layout.size) if self._seen[index] != EMPTY]
        image = asyncio.run(self._device.exchange(used, [range(self.layout.size)]))
        empty = Table(0, cluster.name)
        table = slots.arranged(empty, self.layout, cluster, "")
        writes = slots.writes(image, self.layout, empty, table, cluster, time.time())
        asyncio.run(self._device.exchange([*writes, (MAGIC, self.layout.header)]))

    def _read(self, cells: int) -> list[bytes]:
        image = asyncio.run(self._device.exchange(reads=[range(cells)]))
        return [image[index] for index in range(cells)]

    def _require_still(self) -> None:
        if self._read(len(self._seen)) != self._seen:
            mend = "if it is this cluster's, remove [disk] from the settings of all nodes and restart their daemons first"
            raise RequestRefused("in-use", f"{self.path} is in use: a heartbeat or other data on it is changing; {mend}")

    def _heartbeat_disk(self) -> list[str]:
        if not self._seen[MAGIC].startswith(TITLE):
            return []
        layout = layout_of(self._seen[MAGIC])
        copies = self._seen[layout.table.start : layout.table.stop] if layout is not None else []
        table = next(filter(None, (decode(TABLES, each) for each in copies)), None)
        return [f"the heartbeat disk of cluster {table.name!r}" if table is not None else "a heartbeat disk"]

    def _wipefs(self, *options: str) -> list[str]:
        """Run wipefs, which knows all signatures of libblkid. Return the words that it prints. Raises EffectError."""
        argv = ["wipefs", *options, "--", self.path]
        with tempfile.TemporaryFile() as output:
            try:
                done = asyncio.run(asyncio.wait_for(Programs().run(argv, {}, b"", stdout=output.fileno()), LIMIT_S))
            except OSError as error:
                raise EffectError(self.path, f"wipefs of util-linux: {error.strerror or 'no answer'}") from None
            if done.code:
                raise EffectError(self.path, done.last_line() or f"wipefs: {how(done.code)}")
            output.seek(0)
            return sorted(set(output.read().decode(errors="replace").split()))
