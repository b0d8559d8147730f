"""The upkeep of a mirror in the ledger: its scrubs, its room for snapshots, and a copy that is offline.

It is a row of its own, because a permit waits for the commit of the mirror's row.
"""

import json
from dataclasses import asdict, dataclass
from functools import lru_cache

from corolistener.core.model.later import Extra, OpenEnum
from corolistener.core.model.mirrors import MIRRORS_MOST, only_known_fields
from corolistener.core.model.rows import NO_NODE, Ledger
from corolistener.ids import NodeId

KIND = "mirror-upkeep"
DAY_S = 86_400
SLICE = 1 << 30
"""A scrub compares this many bytes at a time. DRBD cannot end a verify early without stalling the guest."""


class ScrubStage(OpenEnum):
    """Only one mirror of a cluster is RUNNING."""

    IDLE = "idle"
    WANTED = "wanted"
    RUNNING = "running"


@dataclass(frozen=True, slots=True)
class Upkeep:
    """The names of the fields are the keys in the ledger. A day is counted from 1970, in UTC; 0 stands for none.

    - `id`: that of the mirror.
    - `snapshots`: the bytes of `mirror create --snapshots`. With any, the mirror holds a qcow2 image.
    - `offline`: the host whose copy stays disconnected until `mirror repair`, or until its disk is replaced.
    - `offline_when_blank`: True if that host had no volume at the order. The order is then about the new disk.
    - `retries`: rises with each `mirror repair`. That ends a pause, and has unreadable sectors read again.
    - `scrubs`: the number of the last scrub that was ordered.
    - `day`: when the last scrub has ended, or the schedule has begun.
    - `broken`: why the last scrub has not reached the end, or ''.
    - `verified`, `verified_day`, `differing`: the last complete scrub's number and day, and the bytes that differed.
    """

    id: str
    snapshots: int = 0
    offline: NodeId = NO_NODE
    retries: int = 0
    scrub: ScrubStage = ScrubStage.IDLE
    scrubs: int = 0
    day: int = 0
    broken: str = ""
    verified: int = 0
    verified_day: int = 0
    differing: int = 0
    offline_when_blank: bool = False


def rows_of(ledger: Ledger) -> dict[str, Upkeep]:
    """Return the rows by the mirror's id, sorted."""
    keys = sorted(key for kind, key in ledger.extras if kind == KIND)
    return {key: _parse_row(ledger.extras[KIND, key].text) for key in keys}


def to_ledger_row(row: Upkeep) -> Extra:
    return Extra(KIND, row.id, json.dumps(asdict(row) | {"scrub": row.scrub.value}, sort_keys=True))


@lru_cache(maxsize=4 * MIRRORS_MOST)
def _parse_row(text: str) -> Upkeep:
    found = only_known_fields(Upkeep, json.loads(text))
    found["scrub"] = ScrubStage(found["scrub"])
    return Upkeep(**found)
