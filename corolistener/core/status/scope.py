"""The data that the package `status` owns, and the data that it may read."""

from dataclasses import dataclass

from corolistener.core.operators.scope import OperatorsScope
from corolistener.ids import Instant


@dataclass(slots=True, kw_only=True)
class StatusScope(OperatorsScope):
    """The data that `status` can access: `OperatorsScope`, plus the time of the next reminder."""

    remind_at: Instant | None = None
    """When the master next logs the VMs that are waiting to run."""
