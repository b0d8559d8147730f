"""The data that the package `fencing` owns, and the data that it may read (design.md#rooms)."""

from dataclasses import dataclass, field

from corolistener.core.fencing.evidence import Fencing
from corolistener.core.ledger.scope import LedgerScope


@dataclass(slots=True, kw_only=True)
class FencingScope(LedgerScope):
    """The data that `fencing` can access: `LedgerScope`, plus this node's knowledge about lost nodes."""

    fencing: Fencing = field(default_factory=Fencing)
