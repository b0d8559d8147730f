"""What this node knows about the belongings of its VMs, and about the copies on its disk."""

from dataclasses import dataclass, field

from corolistener.core.model.memo import LastSeen, Memo
from corolistener.core.model.migration.belongings import Copies, Copy
from corolistener.core.model.vm import Vm
from corolistener.core.protocol.actions import FetchCopy, RestoreFiles, RestoreRecords, SaveCopy
from corolistener.ids import Instant, NodeId, VmName

Key = tuple[str, str]
"""The UUID of a VM, and the checksum of a copy."""

PAUSE_MS = 500
"""The shortest time between two copies of a running VM."""
BURST = 120
REFILL_MS = 5000
"""A VM may have BURST copies in quick succession, and one more every REFILL_MS."""
RESTLESS_MS = 30_000
"""The time between the copies of a VM that has exceeded that rate. The same time without a change lifts the limit."""


@dataclass(slots=True)
class Pace:
    """Limits how often a running VM is copied. `refilled_at`: when it may have a whole burst again."""

    next_at: Instant = Instant(0)
    refilled_at: Instant = Instant(0)
    restless: bool = False

    def count(self, now: Instant) -> None:
        """Count a copy."""
        self.refilled_at = Instant(max(self.refilled_at, now) + REFILL_MS)
        if self.refilled_at > now + BURST * REFILL_MS:
            self.restless = True
        self.next_at = Instant(now + (RESTLESS_MS if self.restless else PAUSE_MS))


@dataclass(slots=True)
class Custody:
    """The belongings of one VM that is placed on this node. A new generation, and each begin or end of a move, starts anew.

    - `placement`: the UUID, the generation and the target in the VM's row.
    - `files`, `records`: True if these are in place, and at least as new as the ledger's copy.
    - `active`: True while the VM's current instance is here. `used` stays True after its end.
    - `changed`: True if the belongings may differ from `newest`, which is the copy that the ledger should name.
    - `error`: why the last action has failed.
    - `behind_since`: since when an error lasts, or too few members have `newest`. `failure`: the reason, once that is overdue.
    - `saved`: True if the ledger names a copy that was made in this custody, and enough members have it.
    """

    placement: tuple[str, int, NodeId]
    files: bool = False
    records: bool = False
    active: bool = False
    used: bool = False
    changed: bool = True
    newest: Copy | None = None
    asked: SaveCopy | RestoreFiles | RestoreRecords | None = None
    error: str = ""
    retry_at: Instant = Instant(0)
    behind_since: Instant | None = None
    failure: str = ""
    saved: bool = False
    pace: Pace = field(default_factory=Pace)


@dataclass(slots=True)
class Shelf:
    """The copies that this node must store, each with the node that has made it. `failed` has the times of the retries."""

    wanted: dict[Key, NodeId] = field(default_factory=dict)
    listed: Memo = field(default_factory=Memo)
    stored: set[Key] = field(default_factory=set)
    fetching: dict[Key, FetchCopy] = field(default_factory=dict)
    failed: dict[Key, Instant] = field(default_factory=dict)


@dataclass(slots=True)
class Belongings:
    """The state of this package.

    - `found`: the UUIDs of the VMs for which the hypervisor has found belongings here.
    - `snapshots`: for each instance with snapshots, why it cannot migrate without a copy.
    - `verdicts`: what the reports and the operations of instances last depended on.
    - `placed`: the VMs that the ledger last had on this node, by UUID. `departed`: those that have left, until cleared.
    """

    custodies: dict[VmName, Custody] = field(default_factory=dict)
    shelf: Shelf = field(default_factory=Shelf)
    found: set[str] = field(default_factory=set)
    snapshots: dict[VmName, str] = field(default_factory=dict)
    report: Copies = field(default_factory=Copies)
    verdicts: LastSeen = field(default_factory=lambda: LastSeen(()))
    placed: dict[str, Vm] = field(default_factory=dict)
    listed: Memo = field(default_factory=Memo)
    departed: dict[str, Vm] = field(default_factory=dict)
