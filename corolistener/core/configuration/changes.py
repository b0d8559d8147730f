"""The corosync.conf in force, and changes of it that are offered, on trial or withdrawn. Delivered messages change them, so
they are equal on all members of a view."""

from dataclasses import dataclass, field

from corolistener.core.model.config import ConfigId, NodeEntry
from corolistener.core.protocol.messages import Offer
from corolistener.core.protocol.open_requests import OpenRequests
from corolistener.ids import Instant, NodeId


@dataclass(frozen=True, slots=True)
class Probation:
    """An administrator's configuration change. It is rolled back if a node or the quorum is lost before `until`. `added`: the
    nodes that it added. Their loss is no reason, because they start and restart corosync then.

    `only_adds`: it changed nothing else. A rollback then brings no quorum back, because the added nodes count until they are
    proven off. But their start can bring it back, so the change stays when the quorum is lost."""

    config: ConfigId
    base: ConfigId
    until: Instant
    added: frozenset[NodeId] = frozenset()
    only_adds: bool = False


@dataclass(frozen=True, slots=True)
class Rollback:
    """This node's last decision to roll a change back. `lost`: the nodes that were lost; empty if it was the quorum."""

    config: ConfigId
    base: ConfigId
    lost: tuple[NodeId, ...]
    at: Instant


@dataclass(frozen=True, slots=True)
class WithdrawnFile:
    """A withdrawn configuration file. Until `until`, nodes that have it count as removing it. `tries`: attempts here."""

    config: ConfigId
    base: ConfigId
    until: Instant
    tries: int = 1


@dataclass(slots=True)
class InForce:
    """The corosync.conf that is in force: the id of its text, and its nodelist."""

    file: ConfigId
    nodes: tuple[NodeEntry, ...]


@dataclass(slots=True)
class Changes:
    """Changes of corosync.conf. `offer`: the one that members are storing. `requests`: those of this node's operators."""

    offer: Offer | None = None
    requests: OpenRequests = field(default_factory=lambda: OpenRequests("config log"))
    highest_version: int = 0
    """The highest configuration version that was ever offered. No other text may get this version."""
    reload_at: Instant = Instant(0)
    """Earliest time of the next corosync reload for members that run with an older file."""
    withdrawn: WithdrawnFile | None = None
    probation: Probation | None = None
    rollback: Probation | None = None
    """The change that the next master must roll back."""
    last_rollback: Rollback | None = None
    """Only for operators. It is lost when the daemon ends."""

    def is_withdrawn(self, config: ConfigId) -> bool:
        """Return whether this file was withdrawn. It must not come back from a node that could not remove it from its disk."""
        return self.withdrawn is not None and self.withdrawn.config == config
