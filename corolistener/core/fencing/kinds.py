"""The kinds of proof that a lost node runs nothing. Each kind is a class in KINDS. Rules: safety.md, "The argument", 5.

Safety rule 19, weak watchdogs: A timeout proves nothing about a node whose time can stop, unless `weak_watchdogs` accepts it.
An operator's confirmation counts only when lease and grace have passed since the loss.

A new kind needs a value in `ProofKind` and a class here. If the kind depends on an observation, the core must also pass the
observation to `Fencing.record_evidence`. A member with an older version stores and accepts proofs of unknown kinds
(core/model/later).
"""

from corolistener.core.model import overlap
from corolistener.core.model.config import ProofKind, Timing, VmConfig
from corolistener.core.model.rows import Known


def deadline_ms(known: Known, timing: Timing) -> int:
    """Return how long after its loss a node has suspended its VMs, or was reset if it has a watchdog."""
    return known.lease_ms + overlap.stopped_after_lease_ms(known) + timing.margin_ms


class Proof:
    """Base class for the kinds of proof. By default, a proof needs an observation (evidence) and is then valid at once."""

    kind: ProofKind
    needs_clock = False
    """True if the proof relies on a timer on the lost node. Such a proof is invalid if that node's clock can stop (safety
    rule 19).
    """
    needs_rows = False
    """True if the proof relies on the lost node to know which of its VMs are managed (safety rule 1)."""
    needs_daemon = False
    """True if the proof relies on the lost node's daemon to suspend the VMs. Such a proof requires that the daemon was running
    when the node was lost, and that no VM is moving to the node."""

    def timeout_ms(self, known: Known, timing: Timing) -> int | None:
        """Return how long (ms) after a node's loss this proof becomes valid by timeout alone; None if it has no timeout.

        The lost node uses the same timeout to decide when to destroy its suspended instances (core/vms/abandonment).
        """
        return None

    def evidence_delay_ms(self, known: Known) -> int:
        """Return the minimum time (ms) after the loss of a node before evidence of this kind counts as a proof."""
        return 0


class ByFarewell(Proof):
    """The node has left gracefully, with all its VMs suspended or gone (`proofs.on_farewell`)."""

    kind = ProofKind.FAREWELL


class ByAgent(Proof):
    """A fence agent has switched the node off, and the node has left the ring (core/fencing/agents)."""

    kind = ProofKind.AGENT


class ByWatchdog(Proof):
    """Proof by timeout: the lost node has either suspended its VMs or was reset by its watchdog."""

    kind = ProofKind.WATCHDOG
    needs_clock = needs_rows = True

    def timeout_ms(self, known: Known, timing: Timing) -> int | None:
        return deadline_ms(known, timing) if known.watchdog_ms else None


class BySuspension(Proof):
    """Proof by timeout: the cluster assumes that the lost node's daemon has suspended the node's VMs."""

    kind = ProofKind.SUSPEND
    needs_clock = needs_rows = needs_daemon = True

    def timeout_ms(self, known: Known, timing: Timing) -> int | None:
        return known.lease_ms + known.grace_ms + timing.margin_ms


class ByOperator(Proof):
    """An operator confirms that the node is off. Operators may confirm the wrong machine, or confirm too early. So the proof
    becomes valid only after a delay. The delay is long enough for a running daemon to release everything by itself."""

    kind = ProofKind.OPERATOR

    def evidence_delay_ms(self, known: Known) -> int:
        return known.lease_ms + known.grace_ms


class ByDisk(Proof):
    """The lost node has answered a poison request on the heartbeat disk (core/fencing/poison_requests)."""

    kind = ProofKind.DISK
    needs_rows = True


KINDS = {each.kind: each for each in (ByFarewell(), ByAgent(), ByWatchdog(), BySuspension(), ByOperator(), ByDisk())}
"""All kinds of proof. If the deadlines of several kinds have passed, the ledger records the kind that is listed first."""


def valid_proof_kinds(vms: VmConfig, weak: str, incoming: bool = False, unstored: bool = False) -> tuple[ProofKind, ...]:
    """Return the configured kinds of proof that are valid for a node.

    - `weak`: why the node's clock can stop, or ''.
    - `incoming`: True if a VM is moving to the node.
    - `unstored`: True if the node's daemon may not know that one of its VMs is managed (core/ledger/adoption_marks).
    """
    stops = bool(weak) and not vms.weak_watchdogs
    listed = (KINDS[kind] for kind in vms.proofs if not (unstored and KINDS[kind].needs_rows))
    return tuple(each.kind for each in listed if not (stops and each.needs_clock) and not (incoming and each.needs_daemon))


def proof_kinds_if_disarmed(vms: VmConfig) -> tuple[ProofKind, ...]:
    """Return the valid kinds of proof for a node that may have stood down: those that do not rely on the node."""
    return tuple(kind for kind in vms.proofs if kind in (ProofKind.AGENT, ProofKind.OPERATOR))


def proof_kinds_for_xapi(vms: VmConfig, known: Known) -> tuple[ProofKind, ...]:
    """Return the valid kinds of proof for a host whose VMs only a reset ends. The disk's answer is that of a watchdog."""
    reset = bool(known.watchdog_ms) and (not known.weak or vms.weak_watchdogs)
    return tuple(
        kind
        for kind in valid_proof_kinds(vms, known.weak)
        if kind is not ProofKind.SUSPEND and (reset or kind is not ProofKind.DISK)
    )
