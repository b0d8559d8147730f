"""Which outages a node's VMs survive with their memory, and how long they wait after its death (fencing.md#timers).

Both follow from the same timeout: the longer a node may be silent without harm, the later its silence is a proof.

Isolation, a heartbeat disk or a storage without image locks lets a suspended VM wait for any length of time. Otherwise a
cut-off node must end its suspended VMs to free their locks. With fence agents, it does so only after WITH_AGENT_MS. If the
agent fails, the failover takes that long.
"""

from collections.abc import Iterable, Sequence
from dataclasses import dataclass, replace

from corolistener.answers.vms import Endurance
from corolistener.core.fencing import evidence, kinds, offers
from corolistener.core.model import overlap
from corolistener.core.model.config import UNTIL_BOOT, ProofKind, Timing
from corolistener.core.model.rows import Known
from corolistener.ids import Instant

WITH_AGENT_MS = 600_000
"""How long a node keeps its image locks if the others can switch it off. They need its help only if the fence agent fails."""
REJOIN_MS = 3000
"""How much longer a node may be without a lease than without a network: links, ring and view must form again."""


@dataclass(frozen=True, slots=True)
class Means:
    """What a cluster has to deal with the loss of one node.

    - `known`: the node's announcement.
    - `accepted`: the kinds of proof that are valid for the node (`kinds.valid_proof_kinds`).
    - `exclusive`: False with two_node, where no timeout is a proof.
    - `agent`: True if every other node can switch the node off.
    - `locks`: True if a suspended VM may hold an image lock that other nodes would wait for.
    - `heartbeat`: True if the cluster has a heartbeat disk.
    - `half`: True if the other nodes need the proof to go on alone.
    """

    timing: Timing
    known: Known
    accepted: tuple[ProofKind, ...]
    exclusive: bool = True
    agent: bool = False
    locks: bool = True
    heartbeat: bool = False
    half: bool = False


def proof_timeout_ms(means: Means) -> int | None:
    """Return after how long the node's absence is a proof, as the master would decide; None if no timeout is a proof."""
    loss = evidence.Loss(
        known=means.known,
        since=Instant(0),
        alive=True,
        seen=(),
        accepted=means.accepted,
        exclusive=means.exclusive,
        no_timeout_before=Instant(kinds.deadline_ms(means.known, means.timing) if means.half else 0),
    )
    return evidence.earliest_proof_at(loss, means.timing)


def proof_timeout_after_lease_ms(means: Means) -> int | None:
    """Return `proof_timeout_ms`, counted from the end of the node's lease. The others may be a majority."""
    return proof_timeout_ms(replace(means, known=replace(means.known, lease_ms=0), half=False))


def memory_kept_ms(means: Means) -> int | None:
    """Return how long the node keeps its suspended instances without a lease, at least; None if it keeps them.

    Grace and watchdog do not overlap here. That would shorten the outages that VMs survive, and the others may not count so.
    """
    return proof_timeout_after_lease_ms(replace(means, known=overlap.without_overlap(means.known)))


def lock_retention_ms(means: Means) -> int | None:
    """Return how long the node keeps its image locks without a lease and without any news; None if it keeps them."""
    least = memory_kept_ms(means)
    return max(least, WITH_AGENT_MS) if least is not None and means.agent else least


def survivable_ring_outage_ms(means: Means) -> int | None:
    """Return the longest outage of the whole ring that the VMs survive; None if they survive any."""
    patience = lock_retention_ms(means)
    if patience is None or not means.locks or means.heartbeat:
        return None
    return max(0, patience - REJOIN_MS)


def survivable_full_outage_ms(means: Means) -> int | None:
    """Return the same for an outage that includes the storage and the heartbeat disk.

    QEMU cannot confirm a suspension while a write is pending. So a watchdog on which the others rely resets the node,
    unless the node isolates its VMs.
    """
    if offers.isolates_its_vms(means.known):
        return None
    return _shortest_duration([survivable_ring_outage_ms(replace(means, heartbeat=False)), outage_without_reset_ms(means)])


def outage_without_reset_ms(means: Means) -> int | None:
    """Return the longest outage of the ring without a reset, if a VM cannot be suspended; None if the node is never reset."""
    watchdog_ms = means.known.watchdog_ms
    if offers.isolates_its_vms(means.known) or not watchdog_ms or proof_timeout_after_lease_ms(means) is None:
        return None
    return max(0, watchdog_ms - means.timing.feed_interval_ms(watchdog_ms) - REJOIN_MS)


def failover_ms(means: Means) -> int | None:
    """Return the time from the node's death to the proof by a timeout; None if only an agent or an operator gives a proof."""
    deadline = proof_timeout_ms(means)
    return None if deadline is None else means.timing.detection_ms + deadline


def cluster_endurance(nodes: Sequence[Means], lock_ms: int = 0, releases: bool = False, reports: bool = False) -> Endurance:
    """Return what a cluster of these nodes endures. `lock_ms`: how long the storage keeps the locks of a dead node."""
    failovers = [failover_ms(each) for each in nodes]
    return Endurance(
        network_ms=_shortest_duration(map(survivable_ring_outage_ms, nodes)),
        with_storage_ms=_shortest_duration(map(survivable_full_outage_ms, nodes)),
        unsuspended_ms=_shortest_duration(map(outage_without_reset_ms, nodes)),
        failover_ms=None if None in failovers else max(filter(None, failovers), default=None),
        agents=all(each.agent for each in nodes),
        lock_ms=None if lock_ms == UNTIL_BOOT else lock_ms,
        releases=releases,
        reports_restart=reports,
    )


def _shortest_duration(durations: Iterable[int | None]) -> int | None:
    return min((each for each in durations if each is not None), default=None)
