"""The corosync.conf in force, and changes of it that are offered, on probation or withdrawn. Delivered messages change them, so
they are equal on all members of a view."""

from dataclasses import dataclass, field

from corolistener.core.model.config import ConfigId, NodeEntry
from corolistener.core.protocol.messages import Offer
from corolistener.core.protocol.open_requests import OpenRequests
from corolistener.ids import Instant, NodeId


@dataclass(frozen=True, slots=True)
class Probation:
    """An administrator's configuration change. It is rolled back if a node or the quorum is lost before `until`. `added`: the
    nodes that it added. Their loss causes no rollback, because they start and restart corosync then.

    `only_adds`: the change only added nodes. A rollback then does not restore quorum, because the added nodes count until they
    are proven off. But their start can restore quorum, so the change stays when the quorum is lost."""

    config: ConfigId
    base: ConfigId
    until: Instant
    added: frozenset[NodeId] = frozenset()
    only_adds: bool = False


@dataclass(frozen=True, slots=True)
class Rollback:
    """This node's last decision to roll a change back. `lost`: the nodes that were lost; empty if the quorum was lost."""

    config: ConfigId
    base: ConfigId
    lost: tuple[NodeId, ...]
    at: Instant


@dataclass(frozen=True, slots=True)
class WithdrawnFile:
    """A withdrawn configuration file. Until `until`, nodes that have it are assumed to be removing it. `tries`: the number of
    attempts to remove it on this node."""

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
    """Changes of corosync.conf. `offer`: the change that members are storing. `requests`: open requests made at this node."""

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
    """The last rollback. It is only shown to operators, and is lost when the daemon ends."""

    def is_withdrawn(self, config: ConfigId) -> bool:
        """Return whether this file was withdrawn. It must not come back from a node that could not remove it from its disk."""
        return self.withdrawn is not None and self.withdrawn.config == config
