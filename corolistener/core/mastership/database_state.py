"""What this node knows about the PostgreSQL servers of the members (core/mastership/database)."""

from dataclasses import dataclass, field

from corolistener.core.model.databases import Lineage, Server
from corolistener.core.model.view import Epoch
from corolistener.ids import Instant, NodeId


@dataclass(slots=True)
class Databases:
    """The reports about the servers, and the master's work on the ledger's record.

    - `reports`: the last report of each member, this node included. `told`: what this node last sent, and in which view.
    - `positions`: when the primary was first seen at each of its recent positions. `seen_at`: the time of its last report.
    - `previous`, `idle`: the primary's report before the last, and the nodes that could confirm no commit at that time.
    - `unrecorded`: the record that the master still has to write.
    - `wanted_since`: when this master began to want the database. `known`: the states of the servers at its last attempt.
    - `refused`: True if this node gave up mastership because of its data.
    """

    reports: dict[NodeId, Server] = field(default_factory=dict)
    told: tuple[Epoch, str] | None = None
    positions: list[tuple[Instant, int]] = field(default_factory=list)
    seen_at: Instant = Instant(0)
    previous: Server = Server()
    idle: frozenset[int] = frozenset()
    unrecorded: Lineage | None = None
    wanted_since: Instant | None = None
    known: tuple[tuple[int, str, str], ...] | None = None
    overruled_until: Instant = Instant(0)
    refused: bool = False
    troubled: dict[NodeId, Instant] = field(default_factory=dict)
    """For each standby that is not well: since when."""
