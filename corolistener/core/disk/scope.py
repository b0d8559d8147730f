"""The data that the package `disk` owns, and the data that it may read."""

from dataclasses import dataclass, field

from corolistener.core.disk.state import Arbiter, DiskState
from corolistener.core.membership.scope import MembershipScope


@dataclass(slots=True, kw_only=True)
class DiskScope(MembershipScope):
    """The data that `disk` can access: `MembershipScope`, plus the heartbeat disk."""

    disk: DiskState = field(default_factory=DiskState)
    arbiter: Arbiter = field(default_factory=Arbiter)
