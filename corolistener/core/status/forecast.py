"""Builds the answer to `plan`: what the master would decide if nodes were lost or drained now."""

from corolistener.answers.vms import Placement, Plan
from corolistener.core.model import needs
from corolistener.core.placement import networks, planner
from corolistener.core.placement.inputs import what_if
from corolistener.core.placement.obstacles import listed
from corolistener.core.status import failover, outages
from corolistener.core.status.scope import StatusScope
from corolistener.errors import RequestRefused
from corolistener.ids import NodeId


def forecast_of(s: StatusScope, nodes: frozenset[NodeId], drained: bool) -> Plan:
    """Return the forecast. Raises RequestRefused for an unknown node, and without quorum or an open ledger."""
    known = {*(entry.id for entry in s.in_force.nodes), *s.replica.ledger.holders()}
    if strange := sorted(nodes - known):
        raise RequestRefused("unknown-node", f"no node of the nodelist has the id {strange[0]}")
    failover.refuse_without_ledger(s)
    rows, plan = s.replica.ledger.placements, what_if(s, nodes, drained)
    frozen = (rows[name] for name in sorted(s.replica.ledger.frozen))
    targets = {each.node for each in plan.placements}
    vms = [each.vm for each in plan.placements]
    starts = failover.start_gaps(s, vms, targets, failover.unanswered(s)) + failover.finding_gaps(s, nodes, vms)
    return {
        "placements": [_placement(each, rows[each.vm.name].node) for each in plan.placements],
        "owed": [
            {"vm": each.vm.name, "from": rows[each.vm.name].node, "refusals": listed(each.refusals)} for each in plan.owed
        ],
        "frozen": [{"vm": row.vm.name, "from": row.node, "why": row.frozen} for row in frozen if row.node in nodes],
        "quorate": drained or failover.keeps_quorum(s, nodes),
        "gaps": [] if drained else failover.hold_gaps(s, nodes) + failover.gaps(s, nodes) + starts,
        "endurance": None if drained else outages.after_loss(s, nodes),
        "local_networks": networks.crossed(s, plan.placements),
    }


def _placement(placement: planner.Placement, source: NodeId) -> Placement:
    reason = placement.reason
    return {
        "vm": placement.vm.name,
        "from": source,
        "to": placement.node,
        "reason": reason.choice.value if reason is not None else "",
        "joined": reason.joined if reason is not None else "",
        "left_mib": reason.left_kib // 1024 if reason is not None else 0,
        "loses": needs.loses(placement.vm),
    }
