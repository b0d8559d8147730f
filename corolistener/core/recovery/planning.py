"""The data that the master needs to plan placements, besides the ledger."""

from collections.abc import Iterable
from dataclasses import dataclass, field

from corolistener.core.model.last_seen import LastSeen
from corolistener.core.protocol.messages import Alarm
from corolistener.ids import Instant, NodeId, VmName

DRAIN_ATTEMPTS = 2
"""How often a new drain tries to move a VM before the back-off applies. The second attempt prefers another target, because the
first target may have been the cause of the failure."""
REPORT_LAG_MS = 3000
"""How long a report may still name an obstacle to a migration that the operator has just removed. libvirt sends no event for
the end of some jobs, so a node checks for that once a second."""


@dataclass(slots=True)
class Pacing:
    """When voluntary moves may begin (core/recovery/hold_off, voluntary). A new master begins with a full hold-off.

    - `members`, `calm_since`: the members with their health, and when these last changed.
    - `waived`: True if an operator has asked for moves since then. No hold-off applies to these.
    - `losses`: for each node, how often it was lost lately, and when that is forgotten.
    - `look_at`: the earliest time of the next search for moves.
    - `back_off`: until when each VM waits after a move that has failed or was refused.
    - `rests`: until when each VM that has just moved is not moved to even out memory.
    - `released`: the VMs whose `held` and `failures` an operator has reset, until the ledger has that.
    """

    members: LastSeen = field(default_factory=LastSeen)
    calm_since: Instant = Instant(0)
    waived: bool = False
    losses: dict[NodeId, tuple[int, Instant]] = field(default_factory=dict)
    look_at: Instant = Instant(0)
    back_off: dict[VmName, Instant] = field(default_factory=dict)
    rests: dict[VmName, Instant] = field(default_factory=dict)
    released: set[VmName] = field(default_factory=set)


@dataclass(slots=True)
class Planning:
    """The master's planning state. `alarm` holds a request to begin or end a panic until the ledger records the request."""

    alarm: Alarm | None = None
    retry_at: dict[VmName, Instant] = field(default_factory=dict)
    """When the master may retry a VM that could not be moved or kept running."""
    unfit: dict[VmName, int] = field(default_factory=dict)
    """For each VM that its node has given up, the generation in which that node lacked something for it."""
    spare_attempts: dict[VmName, int] = field(default_factory=dict)
    """For each VM of a new drain, how many failed moves are retried without a back-off."""
    failed_to: dict[VmName, set[NodeId]] = field(default_factory=dict)
    """For each VM, the destinations of the moves that have failed since the VM last moved successfully."""
    in_transit_since: dict[VmName, Instant] = field(default_factory=dict)
    """For each moving VM, the time at which the master began to wait for late reports about where the VM is."""
    hindered_since: dict[VmName, Instant] = field(default_factory=dict)
    """For each VM, the time at which an operator's drain first met a report that forbids its migration."""
    leaving: dict[NodeId, str] = field(default_factory=dict)
    """The daemons that leave during an operator's maintenance, as incarnations by node. The ledger does not record that."""
    pacing: Pacing = field(default_factory=Pacing)

    def mark_node_leaving(self, node: NodeId, incarnation: str) -> None:
        """Record that the drain of this node must not wait any longer."""
        self.leaving[node] = incarnation

    def cancel_back_off(self, name: VmName, attempts: int = 1) -> None:
        """Cancel the VM's back-off for this number of attempts, because an operator has made a new request."""
        self.retry_at.pop(name, None)
        self.spare_attempts.pop(name, None)
        if attempts > 1:
            self.spare_attempts[name] = attempts - 1

    def forget_vms(self, names: Iterable[VmName]) -> None:
        """Keep the delays and failures of removed or stopped VMs from the next instances with their names."""
        for name in names:
            self.cancel_back_off(name)
            self.unfit.pop(name, None)
            self.failed_to.pop(name, None)
            self.pacing.back_off.pop(name, None)
            self.pacing.rests.pop(name, None)

    def delay_next_move(self, name: VmName, until: Instant) -> None:
        """Delay the next move of a VM after a failed move, unless the VM has a spare attempt."""
        if spare := self.spare_attempts.get(name):
            self.cancel_back_off(name, spare)
        else:
            self.retry_at[name] = until
