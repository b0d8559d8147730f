"""The data that the package `ledger` owns, and the data that it may read (design.md#rooms)."""

from dataclasses import dataclass, field

from corolistener.core.ledger.definitions import DefinitionStore
from corolistener.core.ledger.replica import Replica
from corolistener.core.membership.scope import MembershipScope


@dataclass(slots=True, kw_only=True)
class LedgerScope(MembershipScope):
    """The data that `ledger` and `placement` can access: `MembershipScope`, plus the ledger and the definitions of VMs."""

    replica: Replica = field(default_factory=Replica)
    definitions: DefinitionStore = field(default_factory=DefinitionStore)
