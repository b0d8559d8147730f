"""The findings of the members' self-checks, and which of them would spoil a failover."""

from collections.abc import Collection

from corolistener.answers import status as answers
from corolistener.core.model import findings, needs
from corolistener.core.model.findings import Findings, NodeFinding
from corolistener.core.model.vm import Vm
from corolistener.core.status.scope import StatusScope
from corolistener.ids import NodeId


def findings_by_member(s: StatusScope) -> dict[NodeId, Findings]:
    """Return the results that exist. This node's own counts before the ring has delivered it."""
    told = {node: s.group.peers[node].health.findings for node in s.group.present}
    told[s.me] = s.ability.findings
    return {node: found for node, found in told.items() if found is not None}


def findings_as_answers(s: StatusScope) -> list[answers.NodeFinding]:
    return [
        {"node": node, "code": each.code, "subject": each.subject, "text": each.text}
        for node, found in findings_by_member(s).items()
        for each in found
    ]


def nodes_with_blocking_finding(s: StatusScope, lost: Collection[NodeId], vms: Collection[Vm]) -> list[NodeId]:
    """Return the survivors with a finding that bears on the failover of these VMs from these nodes."""
    survivors = ((node, found) for node, found in findings_by_member(s).items() if node not in lost)
    return [node for node, found in survivors if any(_bears_on_failover(s, node, each, lost, vms) for each in found)]


def _bears_on_failover(
    s: StatusScope, node: NodeId, finding: NodeFinding, lost: Collection[NodeId], vms: Collection[Vm]
) -> bool:
    if not finding.blocks:
        return False
    if finding.code == findings.AGENT:
        return not finding.fenced or finding.fenced in lost
    concerned = [vm for vm in vms if finding.vm in ("", vm.name)]
    if finding.code == findings.VOLUMES and finding.vm:  # an active volume holds up a start on every other node
        return bool(concerned)
    return any(_may_node_get_vm(s, node, vm) for vm in concerned)


def _may_node_get_vm(s: StatusScope, node: NodeId, vm: Vm) -> bool:
    capacity = s.group.peers[node].capacity if node in s.group.peers else None
    if capacity is None or node in s.replica.ledger.maintenance:
        return False
    if vm.nodes is not None and node not in vm.nodes:
        return False
    return vm.storages <= capacity.storages and not needs.unmet_needs(needs.needs_of(vm), capacity.lacks)
