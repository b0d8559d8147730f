"""Ends the allowances for which a checker learns from the core that the work is in progress.

The time counts only while no fault prevents the work.
"""

from corolistener.ids import NodeId
from corolistener.sim.allowances import LIMIT_MS, Allowance
from corolistener.sim.heap import Heap

BREAK_MS = 2500
"""An allowance ends when no check has used it for this time. A single check may skip a daemon that has unread events."""
VIOLATIONS = {
    Allowance.DUTY_UNKNOWN: "node {node} still does not know the state of its {what}",
    Allowance.ADDRESS_KEPT: "node {node} keeps {what} outside a quorate view, or fails to remove it",
    Allowance.SECOND_INSTANCE: "{what} still runs on node {node} beside its other instance",
    Allowance.NO_LEASE: "{what} still runs on node {node} without a lease",
}


class Allowances:
    """Records the first and the last time of each allowance that is in use. `expired` is the first violation, or None."""

    def __init__(self, heap: Heap) -> None:
        self.heap = heap
        self.used: dict[tuple[Allowance, NodeId, str], tuple[int, int]] = {}
        self.expired: str | None = None

    def record_use(self, allowance: Allowance, node: NodeId, what: str) -> None:
        """Record that the current check passes only because of this allowance."""
        now = self.heap.now
        limit_ms = LIMIT_MS[allowance]
        first, last = self.used.get((allowance, node, what), (now, now))
        first = first if now <= last + BREAK_MS else now
        self.used[allowance, node, what] = first, now
        if now > first + limit_ms and self.expired is None:
            self.expired = f"{VIOLATIONS[allowance].format(node=node, what=what)} after {limit_ms} ms"
