"""What the rooms of the core know of this node's hold, and how a node's row announces that it may hold."""

from dataclasses import dataclass, replace

from corolistener.core.model.hold.records import NEVER, NO_REPORT, HoldReport, Permit
from corolistener.core.model.rows import Known
from corolistener.ids import Instant

FIELD = ("hold", "true")
"""The entry in `Known.later`. The other nodes wait only for the hold of a node that has it."""


@dataclass(slots=True)
class OwnHold:
    """This node's hold.

    - `recalled`: True once the ledger is read. Until then, the permit of the former process is the better one.
    - `announced`: True if this node's Hello says that it may hold.
    - `permit`: the last permit of this process. `lease_ends`: the lease from which it was made.
    - `granted_at`: since when the permits grant the hold. Only `status` reads it.
    - `until`: until when the VMs that run here need no lease.
    """

    recalled: bool = False
    announced: bool = False
    report: HoldReport = NO_REPORT
    permit: Permit | None = None
    granted_at: Instant = NEVER
    lease_ends: Instant | None = None
    until: Instant = NEVER

    def is_valid_at(self, now: Instant) -> bool:
        return now < self.until

    def with_announcement(self, known: Known) -> Known:
        """Return this node's row, with the announcement if there is one."""
        if not self.announced:
            return known
        return replace(known, later=tuple(sorted((*known.later, FIELD))))


def announces_holds(known: Known) -> bool:
    """Return whether a node's row announces holds."""
    return FIELD in known.later
