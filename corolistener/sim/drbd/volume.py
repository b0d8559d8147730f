"""What a copy keeps without power: its data, and the metadata from which DRBD finds the newer of two copies."""

from dataclasses import dataclass
from enum import Enum

from corolistener.core.mirrors.trust import Metadata
from corolistener.core.model.mirrors import Disk

BLANK = -1
"""The generation of new metadata."""


@dataclass(slots=True)
class Volume:
    """A backing volume with its metadata.

    - `data`: one bit for each write that it has.
    - `state`: the state in which it attaches, unless `peer_outdated` makes a Consistent copy UpToDate.
    - `connected`: True if it had a connection when the metadata was last written.
    - `crashed`: True if its next attach is that of a crashed primary.
    - `current`, `bitmap`, `history`: the generation UUIDs; 0 stands for none.
    - `blank`: True until it has got its first data. `bad`: True if a sector that no guest uses cannot be read.
    """

    serial: int
    size: int
    device_size: int
    data: int = 0
    state: Disk = Disk.INCONSISTENT
    peer_outdated: bool = False
    connected: bool = False
    crashed: bool = False
    current: int = BLANK
    bitmap: int = 0
    history: tuple[int, ...] = ()
    blank: bool = True
    bad: bool = False

    @property
    def metadata(self) -> Metadata:
        return Metadata(
            disk=self.state,
            connected=self.connected,
            peer_outdated=self.peer_outdated,
            leads=bool(self.bitmap),
            crashed=self.crashed,
        )

    def begin_generation(self, uuid: int) -> None:
        self.bitmap = self.current
        self.current = uuid

    def replace_bitmap(self, uuid: int) -> None:
        if self.bitmap:
            self.history = (self.bitmap, *self.history[:1])
        self.bitmap = uuid


class Age(Enum):
    """How a copy relates to its peer."""

    SAME = "same"
    NEWER = "newer"
    OLDER = "older"
    SPLIT = "split"


def compare_generations(mine: Volume, theirs: Volume) -> Age:
    """Compare the generations, as drbd_uuid_compare does before it looks for a crashed primary."""
    if _check_descends_from(mine, theirs):
        return Age.NEWER
    if _check_descends_from(theirs, mine):
        return Age.OLDER
    return Age.SAME if mine.current == theirs.current else Age.SPLIT


def _check_descends_from(newer: Volume, older: Volume) -> bool:
    """Return whether `newer` descends from `older`. Clear the bitmap of a source that has missed the end of a resync."""
    if newer.current != older.current:
        return older.current in (BLANK, newer.bitmap, *newer.history)
    if not newer.bitmap or older.bitmap:
        return False
    if older.history[:1] == (newer.bitmap,):  # the source has missed the end of a resync
        newer.replace_bitmap(0)
    return True
