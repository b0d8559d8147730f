"""Time limits for the states that a checker accepts while a daemon is still working on them.

A checker often learns from the core that the work is in progress. Without a limit, a core that never finishes would pass. The
time counts only while no fault prevents the work.

Besides `Allowance`, these states have a limit in their checkers:

- The core's record of the cloud IP or the service differs from the machine: 7 s after a daemon comes back.
- A VM runs without a row, and so needs no lease: until the deadline for its adoption.
- A first master that was elected again swaps priorities: 60 s.
- The lease and watchdog of a resumed machine expire late: one lease and one timeout. Double runs are still checked.
- The service of a machine that was frozen runs beside the new one: 0.5 s; one lease and `grace_ms` more if its clock stood.
- A write may land through a block that has begun to leak: 1.5 s and the watchdog's timeout in the ledger, while a daemon runs.
- The cluster acts on an old shutdown or second instance: until the only instance has run undisturbed for 4 s.
- A changed definition could not be written, and the VM is `unkept`: until the retry after 30 s.

These states are accepted as intended:

- A user starts a stopped VM on the wrong node, without a lease and without libvirt's hook. The instance looks outdated, and is
  destroyed. The VM also stays off if its node fails within seconds after a manual start.
- The only instance is on a node where the VM must not run, or an operator has stopped the VM. It stays suspended and frozen.
- A paused namesake, or a VM that was forgotten while its node was lost, stays suspended. `vms-wait` names it.
- A user shuts a guest down just when the daemon has asked it to. The VM may be started again.
- A daemon that has just resumed feeds its watchdog without a lease, because it may not know yet that a VM runs.
- A node that has neither the row nor the label of an adopted VM, and whose settings exclude the VM, lets it run without a
  lease. Every copy of the row must then rule out a timeout as a proof.
- A VM that ends on the source of a user's migration may boot from its committed copy, without its last write to the TPM.
- With `two_node`, a single node keeps its lease. The checks for two masters and for double runs still apply.
- `recover --without` loses the committed changes that were on no disk of the other nodes.
- A recovery that a loss of power undoes before it is stored makes no winner of the heartbeat disk's vote.
- The VMs of a node that was wrongly reported as off run twice, until its daemon works again.
- A new cluster waits for its first nodes if they are most of those that ever had the ledger. The run switches them on again.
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
