"""The data that the package `configuration` owns, and the data that it may read."""

from dataclasses import dataclass, field

from corolistener.core.configuration.changes import Changes, InForce
from corolistener.core.configuration.local_file import LocalFile
from corolistener.core.configuration.shared_state import Shared
from corolistener.core.configuration.transaction import Transaction
from corolistener.core.fencing.scope import FencingScope


@dataclass(slots=True, kw_only=True)
class ConfigurationScope(FencingScope):
    """The data that `configuration` can access: `FencingScope`, plus corosync.conf and the shared settings."""

    in_force: InForce
    changes: Changes = field(default_factory=Changes)
    transaction: Transaction = field(default_factory=Transaction)
    local_file: LocalFile
    shared: Shared = field(default_factory=Shared)
