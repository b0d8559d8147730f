"""What a daemon tells its keeper, what the keepers tell each other, and what a keeper reports. Times are the local node's."""

from collections.abc import Collection
from dataclasses import dataclass

from corolistener.core.model.hold.drift import NO_DRIFT, Drift
from corolistener.core.model.quorum import Quorum, Whole
from corolistener.ids import Instant, NodeId

NEVER = Instant(0)
Drifts = tuple[tuple[NodeId, Drift], ...]


@dataclass(frozen=True, slots=True)
class Voters:
    """Which nodes are a quorum without any device. The fields are those of `Quorum`. Without `wholes`, no nodes are."""

    wholes: tuple[Whole, ...] = ()
    without: tuple[frozenset[NodeId], ...] = ()

    def satisfied_by(self, nodes: Collection[NodeId]) -> bool:
        return bool(self.wholes) and Quorum(wholes=self.wholes, without=self.without).is_in_sync_majority(nodes, 0)


@dataclass(frozen=True, slots=True, kw_only=True)
class Permit:
    """The daemon's terms for its keeper. They stay in force after the daemon's end.

    - `beat_ms`: the time between two beats; 0 if no node of the cluster asks for a hold.
    - `granted`: False ends this node's hold. The keeper still confirms the holds of other nodes.
    - `leased_until`: the end of the last lease under which this daemon was admitted; NEVER keeps that of an earlier daemon.
    - `most_ms`: for how long after that lease the hold is renewed; None for no limit.
    - `serves_until`: when the service must be gone; NEVER keeps the time of an earlier daemon; None if there is no service.
    - `watchdog_ms`: the timeout of the armed watchdog, or 0. It only serves to announce a reset.
    """

    voters: Voters
    lease_ms: int
    beat_ms: int
    granted: bool
    leased_until: Instant = NEVER
    most_ms: int | None = None
    serves_until: Instant | None = None
    watchdog_ms: int = 0


@dataclass(frozen=True, slots=True)
class Beat:
    """A keeper's message. `ring`: the ring's sequence number. `holds`: the sender asks to prolong its hold."""

    ring: int
    sent_at: Instant
    holds: bool
    voters: Voters
    drift: Drift = NO_DRIFT


@dataclass(frozen=True, slots=True)
class Sighting:
    """The last beat in this ring by which another node has asked to hold. It was made between `after` and `before`."""

    node: NodeId
    after: Instant
    before: Instant


@dataclass(frozen=True, slots=True, kw_only=True)
class HoldReport:
    """What a keeper knows. Every field stays true if the keeper dies. The next keeper of this boot continues from it.

    - `until`: the end of this node's hold, computed with `lease_ms`; NEVER if it has not begun, or was ended early.
    - `leased_until`, `serves_until`: the newest times of all permits.
    - `heard_from`, `heard_upto`: the keeper has heard every beat that `ring` has carried between these times.
    - `drifts`: the last known drift of each node that has one, this node included. They outlast rings and boots.
    """

    until: Instant = NEVER
    lease_ms: int = 0
    leased_until: Instant = NEVER
    serves_until: Instant = NEVER
    ring: int = 0
    heard_from: Instant = NEVER
    heard_upto: Instant = NEVER
    sightings: tuple[Sighting, ...] = ()
    drifts: Drifts = ()

    def drift_of(self, node: NodeId) -> Drift:
        return dict(self.drifts).get(node, NO_DRIFT)

    def sighting_of(self, node: NodeId) -> Sighting | None:
        return next((each for each in self.sightings if each.node == node), None)


NO_REPORT = HoldReport()


def end_after_duration_change(end: Instant, old_ms: int, new_ms: int) -> Instant:
    """Return the end of a lease or hold after a change of its duration. Only a shorter duration applies at once."""
    if new_ms >= old_ms:
        return end
    return Instant(max(NEVER, end - old_ms + new_ms))
