"""What `mirror create` writes to a mirror, as one text for the `source` of its row (design.md#images-on-mirrors).

No decision reads the text. The master only compares it, so every release with mirrors keeps it, and refuses to finish a
qcow2 image as a raw disk.
"""

import re
from typing import NamedTuple

QCOW2 = re.compile(r"/\./snapshots=([0-9]{1,20})(/.*)?")
"""No path of a raw disk's image matches, because the command normalises it."""


class Filling(NamedTuple):
    """`image`: the path of `--from`, or ''. `snapshots`: the bytes of `--snapshots`, or 0 for a raw disk."""

    image: str = ""
    snapshots: int = 0

    @property
    def source(self) -> str:
        if not self.snapshots:
            return self.image
        return f"/./snapshots={self.snapshots}{self.image}"


def filling_of(source: str) -> Filling:
    found = QCOW2.fullmatch(source)
    if found is None:
        return Filling(source)
    return Filling(found[2] or "", int(found[1]))
