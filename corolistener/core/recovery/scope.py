"""The data that the package `recovery` owns, and the data that it may read."""

from dataclasses import dataclass, field

from corolistener.core.mastership.scope import MastershipScope
from corolistener.core.recovery.planning import Planning


@dataclass(slots=True, kw_only=True)
class RecoveryScope(MastershipScope):
    """The data that `recovery` can access: `MastershipScope`, plus the master's planning state."""

    planning: Planning = field(default_factory=Planning)
