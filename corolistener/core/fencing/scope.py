"""The data that the package `fencing` owns, and the data that it may read."""

from dataclasses import dataclass, field

from corolistener.core.fencing.evidence import Fencing
from corolistener.core.mirrors.scope import MirrorsScope
from corolistener.core.protocol.drill import Drill
from corolistener.core.protocol.messages import PingResult
from corolistener.ids import Instant, NodeId, Ticket


@dataclass(slots=True)
class Hearing:
    """The pings of one lost node's VMs (core/fencing/vm_witness).

    - `until`: the latest end of the hold.
    - `ticket`: this node's ping in flight.
    - `results`: the last result of each member.
    - `asked_at`, `awaited`, `over`: on the master, the start of the round, the members without a result in it, and whether the
      agents are released.
    """

    until: Instant
    ticket: Ticket | None = None
    results: dict[NodeId, PingResult] = field(default_factory=dict)
    asked_at: Instant | None = None
    awaited: set[NodeId] = field(default_factory=set)
    over: bool = False


@dataclass(slots=True, kw_only=True)
class FencingScope(MirrorsScope):
    """The data that `fencing` can access: `MirrorsScope`, plus this node's knowledge about lost nodes."""

    fencing: Fencing = field(default_factory=Fencing)
    hearings: dict[NodeId, Hearing] = field(default_factory=dict)
    drill: Drill = field(default_factory=Drill)
