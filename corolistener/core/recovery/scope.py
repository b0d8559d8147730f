"""The data that the room `recovery` owns, and the data that it may read (decisions/0020)."""

from dataclasses import dataclass, field

from corolistener.core.mastership.scope import MastershipScope
from corolistener.core.recovery.planning import Planning


@dataclass(slots=True, kw_only=True)
class RecoveryScope(MastershipScope):
    """Adds the master's planning."""

    planning: Planning = field(default_factory=Planning)
