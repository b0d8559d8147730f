"""The data that the room `fencing` owns, and the data that it may read (decisions/0020)."""

from dataclasses import dataclass, field

from corolistener.core.fencing.evidence import Fencing
from corolistener.core.ledger.scope import LedgerScope


@dataclass(slots=True, kw_only=True)
class FencingScope(LedgerScope):
    """Adds what this node knows about lost nodes."""

    fencing: Fencing = field(default_factory=Fencing)
