"""Tracks the corosync.conf in force and its changes. A change is offered to the members, and can be withdrawn. After its
commit, a change can be on probation: it is rolled back if a node or quorum is lost.

This state is updated by delivered messages, so it is identical on all members of a view.
"""

from dataclasses import dataclass, field

from corolistener.core.model.config import ConfigId, NodeEntry
from corolistener.core.protocol.messages import Offer
from corolistener.core.protocol.open_requests import OpenRequests
from corolistener.ids import Instant, NodeId


@dataclass(frozen=True, slots=True)
class Probation:
    """An administrator's configuration change, which is rolled back if a node or the quorum is lost before `until`.

    - `added`: the nodes that the change added. Losing such a node causes no rollback, because a new node is expected to start
      and restart corosync at this time.
    - `only_adds`: True if the change only added nodes. Such a change is kept when quorum is lost. A rollback would not restore
      quorum, because the votes of the added nodes count until there is a proof that these nodes are off. Starting the added
      nodes can restore quorum.
    """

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
    """A withdrawn configuration file.

    - `until`: the end of the time that nodes get to replace the withdrawn file with the previous file.
    - `tries`: the number of attempts to remove the file on this node.
    """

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
    """The state of changes to corosync.conf.

    - `offer`: the change that the members are currently storing.
    - `requests`: the unanswered change requests that were made at this node.
    """

    offer: Offer | None = None
    requests: OpenRequests = field(default_factory=lambda: OpenRequests("config log"))
    highest_version: int = 0
    """The highest configuration version ever offered. This version must not be reused for different content."""
    reload_at: Instant = Instant(0)
    """The earliest time for the next corosync reload. A reload is needed if a member's corosync still uses an older file."""
    withdrawn: WithdrawnFile | None = None
    probation: Probation | None = None
    rollback: Probation | None = None
    """The change that the next master must roll back."""
    last_rollback: Rollback | None = None
    """The last rollback. It is only shown to operators, and is lost when the daemon exits."""
    retired: set[NodeId] = field(default_factory=set)
    """The nodes that this daemon has seen removed for good. Any other unlisted node may return with a new address."""
    relisted_by: Instant = Instant(0)
    """Until this time, an unlisted node that is not retired keeps its VMs."""

    def is_withdrawn(self, config: ConfigId) -> bool:
        """Return whether this file was withdrawn. The cluster must not adopt such a file, even if a node still has it."""
        return self.withdrawn is not None and self.withdrawn.config == config
