"""Time limits for the states that a checker accepts while a daemon is still working on them.

A checker often learns from the core that the work is in progress. Without a limit, a core that never finishes would pass. The
time counts only while no fault prevents the work. docs/testing.md lists all allowances, including those with a fixed duration.
"""

from enum import Enum

from corolistener.ids import NodeId
from corolistener.sim.heap import Heap

BREAK_MS = 2500
"""An allowance ends when no check has used it for this time. A single check may skip a daemon that has unread events."""


class Allowance(Enum):
    """A state that is accepted for a limited time: the limit in ms, and the violation after that time."""

    DUTY_UNKNOWN = 100_000, "node {node} still does not know the state of its {what}"  # an action's timeout, and a back-off
    ADDRESS_KEPT = 15_000, "node {node} keeps {what} outside a quorate view, or fails to remove it"
    SECOND_INSTANCE = 15_000, "{what} still runs on node {node} beside its other instance"
    NO_LEASE = 45_000, "{what} still runs on node {node} without a lease"  # a back-off after failed attempts to suspend


class Allowances:
    """Records the first and the last time of each allowance that is in use. `expired` is the first violation, or None."""

    def __init__(self, heap: Heap) -> None:
        self.heap = heap
        self.used: dict[tuple[Allowance, NodeId, str], tuple[int, int]] = {}
        self.expired: str | None = None

    def use(self, allowance: Allowance, node: NodeId, what: str) -> None:
        """Record that the current check passes only because of this allowance."""
        now, (limit_ms, text) = self.heap.now, allowance.value
        first, last = self.used.get((allowance, node, what), (now, now))
        first = first if now <= last + BREAK_MS else now
        self.used[allowance, node, what] = first, now
        if now > first + limit_ms and self.expired is None:
            self.expired = f"{text.format(node=node, what=what)} after {limit_ms} ms"
