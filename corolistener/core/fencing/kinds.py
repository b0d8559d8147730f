"""The kinds of proof that a lost node runs nothing. Each kind is a class in KINDS. Rules: safety.md, "The argument", 5.

A new kind needs a value in `ProofKind` and a class here. If it depends on an observation, the core must also pass the
observation to `Fencing.observed`. An older member stores a proof of an unknown kind and accepts it (decisions/0018)."""

from corolistener.core.model.config import ProofKind, Timing, VmConfig
from corolistener.core.model.rows import Known


class Proof:
    """Base class for the kinds of proof. By default, a proof requires evidence and is valid as soon as the evidence exists."""

    kind: ProofKind
    needs_clock = False
    """True if the proof relies on a timer on the lost node. It is invalid if that node's clock can stop (safety.md, rule
    19)."""
    needs_daemon = False
    """True if the proof relies on the lost node's daemon to suspend the VMs. Such a proof requires that the daemon was running
    when the node was lost, and that no VM is moving to the node."""

    def deadline_ms(self, known: Known, timing: Timing) -> int | None:
        """Return the timeout (ms) after a node's loss at which this proof becomes valid without any evidence; None if never.

        The lost node uses the same timeout to decide when to destroy its suspended instances (decisions/0010).
        """
        return None

    def delay_ms(self, known: Known) -> int:
        """Return the minimum time (ms) after the loss of a node before evidence of this kind counts as a proof."""
        return 0


class ByFarewell(Proof):
    """The node has left gracefully, with all its VMs suspended or gone (`proofs.farewell`)."""

    kind = ProofKind.FAREWELL


class ByAgent(Proof):
    """A fence agent has switched the node off, and the node has left the ring (core/fencing/agents)."""

    kind = ProofKind.AGENT


class ByWatchdog(Proof):
    """The node has suspended its VMs, or its watchdog has reset it."""

    kind = ProofKind.WATCHDOG
    needs_clock = True

    def deadline_ms(self, known: Known, timing: Timing) -> int | None:
        return known.lease_ms + known.grace_ms + known.watchdog_ms + timing.margin_ms if known.watchdog_ms else None


class BySuspension(Proof):
    """The node's daemon is trusted to have suspended its VMs."""

    kind = ProofKind.SUSPEND
    needs_clock = needs_daemon = True

    def deadline_ms(self, known: Known, timing: Timing) -> int | None:
        return known.lease_ms + known.grace_ms + timing.margin_ms


class ByOperator(Proof):
    """An operator confirms that the node is off. Operators may confirm the wrong machine, or confirm too early. So the proof
    becomes valid only after a delay. The delay is long enough for a running daemon to release everything by itself."""

    kind = ProofKind.OPERATOR

    def delay_ms(self, known: Known) -> int:
        return known.lease_ms + known.grace_ms


KINDS = {each.kind: each for each in (ByFarewell(), ByAgent(), ByWatchdog(), BySuspension(), ByOperator())}
"""All kinds of proof. If the deadlines of several kinds have passed, the ledger records the kind that is listed first."""


def accepted(vms: VmConfig, weak: str, incoming: bool = False) -> tuple[ProofKind, ...]:
    """Return the configured kinds of proof that are valid for a node.

    - `weak`: why the node's clock can stop, or ''.
    - `incoming`: True if a VM is moving to the node.
    """
    stops = bool(weak) and not vms.weak_watchdogs
    listed = (KINDS[kind] for kind in vms.proofs)
    return tuple(each.kind for each in listed if not (stops and each.needs_clock) and not (incoming and each.needs_daemon))
