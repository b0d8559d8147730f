"""The data that the room `ledger` owns, and the data that it may read (decisions/0020)."""

from dataclasses import dataclass, field

from corolistener.core.ledger.definitions import DefinitionStore
from corolistener.core.ledger.replica import Replica
from corolistener.core.membership.scope import MembershipScope


@dataclass(slots=True, kw_only=True)
class LedgerScope(MembershipScope):
    """Adds the ledger and the definitions of VMs. Placement reads this too: it has no data of its own."""

    replica: Replica = field(default_factory=Replica)
    definitions: DefinitionStore = field(default_factory=DefinitionStore)
