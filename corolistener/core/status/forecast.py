"""What the master would decide if nodes were lost or drained now, for `corolistener plan`."""

from dataclasses import dataclass

from corolistener.core.fencing.endurance import Endurance
from corolistener.core.model.rows import Placed
from corolistener.core.placement.inputs import what_if
from corolistener.core.placement.planner import Plan
from corolistener.core.status import failover, outages
from corolistener.core.status.scope import StatusScope
from corolistener.core.status.vms import undecided
from corolistener.errors import RequestRefused
from corolistener.ids import NodeId, VmName


@dataclass(frozen=True, slots=True)
class Forecast:
    """The predicted result of losing or draining some nodes.

    - `sources`: the current node of each affected VM.
    - `frozen`: the VMs that the plan leaves out because they are frozen.
    - `quorate`: True if the remaining nodes would keep quorum.
    - `gaps`: what would keep the remaining nodes from carrying out the plan.
    - `endurance`: how long the VMs would wait after the loss; None for a drain.
    """

    plan: Plan
    sources: dict[VmName, NodeId]
    frozen: tuple[Placed, ...]
    quorate: bool
    gaps: tuple[failover.Gap, ...]
    endurance: Endurance | None = None


def forecast_of(s: StatusScope, nodes: frozenset[NodeId], drained: bool) -> Forecast:
    """Return the forecast. Raises RequestRefused for an unknown node, and without quorum or an open ledger."""
    known = {*(entry.id for entry in s.in_force.nodes), *s.replica.ledger.holders()}
    if strange := sorted(nodes - known):
        raise RequestRefused("unknown-node", f"no node of the nodelist has the id {strange[0]}")
    if not s.quorate or not s.replica.open:
        raise RequestRefused("no-quorum", "this node has no quorum, or its ledger is not open; nothing can be planned")
    sources = {name: row.node for name, row in s.replica.ledger.placements.items() if row.node in nodes}
    quorate = drained or failover.keeps_quorum(s, nodes)
    gaps = () if drained else failover.gaps(s, nodes)
    endurance = None if drained else outages.after_loss(s, nodes)
    return Forecast(what_if(s, nodes, drained), sources, undecided(s, nodes), quorate, gaps, endurance)
