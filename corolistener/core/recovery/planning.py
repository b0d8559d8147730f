"""The data that the master needs to plan placements, besides the ledger."""

from dataclasses import dataclass, field

from corolistener.core.model.memo import Memo
from corolistener.core.protocol.messages import Alarm
from corolistener.ids import Instant, NodeId, VmName


@dataclass(slots=True)
class Planning:
    """The master's planning state. `alarm` holds a request to begin or end a panic until the ledger records the request."""

    alarm: Alarm | None = None
    unread: set[NodeId] = field(default_factory=set)
    """Members whose reports the ledger may not reflect yet."""
    considered: Memo = field(default_factory=Memo)
    """The inputs of the last planning pass. The master skips planning while they are unchanged."""
    retry_at: dict[VmName, Instant] = field(default_factory=dict)
    """When the master may retry a VM that could not be moved or kept running."""
    failed_to: dict[VmName, set[NodeId]] = field(default_factory=dict)
    """For each VM, the destinations of the moves that have failed since the VM last moved successfully."""
    in_transit_since: dict[VmName, Instant] = field(default_factory=dict)
    """For each moving VM, the time at which the master began to wait for late reports about where the VM is."""

    def reported(self, sender: NodeId) -> None:
        """Record that a member has reported its VMs."""
        self.unread.add(sender)

    def retry_now(self, name: VmName) -> None:
        """Cancel the VM's back-off, because an operator has requested a new attempt."""
        self.retry_at.pop(name, None)
