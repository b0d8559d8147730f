"""The ways out that several refusals name."""

from corolistener.core.ledger import member_reports
from corolistener.core.membership import presence
from corolistener.core.model.rows import Placed
from corolistener.core.operators.scope import OperatorsScope
from corolistener.core.protocol import commands
from corolistener.ids import NodeId

ANOTHER_NODE = "choose another node, or remove that obstacle"


def advice_without_target(s: OperatorsScope, source: NodeId) -> str:
    """Return the advice for a VM that no node but `source` takes."""
    if advice := advice_to_end_maintenance(s, source):
        return advice
    others = [entry.id for entry in s.in_force.nodes if entry.id != source]
    if absent := [node for node in others if node not in s.group.present]:
        return f"see `corolistener why node {presence.command_argument(s, absent[0])}`, which is no member"
    return "remove that obstacle on one node"


def _is_in_operators_maintenance(s: OperatorsScope, node: NodeId) -> bool:
    found = s.replica.ledger.maintenance.get(node)
    return found is not None and not found.incarnation


def advice_to_end_maintenance(s: OperatorsScope, source: NodeId) -> str:
    """Return how to end the maintenance of a host other than `source`, or '' if no such member is in maintenance."""
    for node in s.group.present:
        if node != source and s.group.peers[node].hypervisor and _is_in_operators_maintenance(s, node):
            command = f"corolistener maintenance {presence.command_argument(s, node)} off"
            return f"run `{command}` when the work on {presence.node_name(s, node)} is done"
    return ""


def describe_frozen_vm(s: OperatorsScope, row: Placed) -> str:
    """Return that the VM is frozen, and what thaws it. An instance is named only if the VM's own node has another."""
    name = row.vm.name
    reports = {node: member_reports.instance_report(s, name, node) for node in s.group.present}
    seconds = [node for node, report in reports.items() if report is not None and report.rogue and node != row.node]
    way = f"see `{commands.vm_command('show', name)}`, and keep only one instance of that name"
    if seconds and reports.get(row.node) is not None and not row.to:
        way = f"on {presence.node_name(s, seconds[0])}, `{commands.virsh_command('destroy', name)}` ends the second instance"
    return f"{name} is in conflict: it {row.frozen}; {way}"
