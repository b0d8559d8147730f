"""Finds the VMs that run outside the ledger, so that no verdict leaves them out silently.

Such a VM is in no plan. An absent node, or one whose hypervisor is silent, is reported as `unknown`. No daemon remembers the
last list, because the answer would then change with a restart. A node whose settings name no hypervisor counts as having no
VMs.
"""

from collections.abc import Iterable

from corolistener.answers.vms import Unprotected, UnprotectedVm
from corolistener.core.model.reports import UNPROTECTED_NAMED_MOST
from corolistener.core.status import hypervisors
from corolistener.core.status.scope import StatusScope
from corolistener.ids import NodeId

ABSENT = "absent"
UNLISTED = "unlisted"
NOT_ADOPTED = "the cluster has not adopted it yet"


def describe_nodes(s: StatusScope, nodes: Iterable[NodeId]) -> list[Unprotected]:
    """Return an entry for each of these nodes that runs such VMs, or whose VMs are unknown."""
    found = (describe_node(s, node) for node in sorted(nodes))
    return [each for each in found if each["count"] or each["unknown"]]


def describe_node(s: StatusScope, node: NodeId) -> Unprotected:
    """Return the node's VMs that are not in the ledger."""
    if node not in s.group.present:
        only_votes = hypervisors.has_hypervisor(s, node) is False
        return {"node": node, "count": 0, "vms": [], "unknown": "" if only_votes else ABSENT}
    peer = s.group.peers[node]
    inventory = peer.inventory
    ledger = s.replica.ledger
    reasons = dict(inventory.unprotected_named)
    count = inventory.unprotected
    for report in inventory.instances:
        if report.state is None or ledger.row_of(report.vm) is not None:
            continue
        name = report.vm.name
        if report.unmanaged:
            reasons.setdefault(name, report.unmanaged)
        elif name not in reasons and name not in ledger.placements:  # the member has counted a namesake
            reasons[name] = NOT_ADOPTED
            count += 1
    named = sorted(reasons.items())[:UNPROTECTED_NAMED_MOST]
    return {
        "node": node,
        "count": max(count, len(reasons)),
        "vms": [UnprotectedVm(name=name, why=why) for name, why in named],
        "unknown": UNLISTED if peer.hypervisor and not inventory.complete else "",
    }
