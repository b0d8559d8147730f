"""The data that the package `ledger` owns, and the data that it may read."""

from dataclasses import dataclass, field

from corolistener.core.disk.scope import DiskScope
from corolistener.core.ledger.definitions import DefinitionStore
from corolistener.core.ledger.replica import Replica


@dataclass(slots=True, kw_only=True)
class LedgerScope(DiskScope):
    """The data that `ledger` can access: `DiskScope`, plus the ledger and the definitions of VMs."""

    replica: Replica = field(default_factory=Replica)
    definitions: DefinitionStore = field(default_factory=DefinitionStore)
