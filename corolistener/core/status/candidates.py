"""Reports for each node whether it can take a VM, and if not, why. Uses the same capacity accounting as the planner."""

from corolistener.answers.vms import Candidate
from corolistener.core.placement import inputs, planner
from corolistener.core.placement.account import Account
from corolistener.core.status.scope import StatusScope
from corolistener.ids import VmName


def candidate_nodes_for(s: StatusScope, name: VmName) -> list[Candidate]:
    """Evaluate each other node as a destination for this VM. Return the results sorted by node id."""
    row = s.replica.ledger.placements[name]
    leaving = {each.vm.name: each.vm for each in s.replica.ledger.placements_on(row.node) if each.on or each is row}
    account = Account(inputs.nodes_taking_vms(s, {row.node}))
    account.record_existing_vms([(each.vm, each.node) for each in inputs.existing_placements(s, leaving)])
    unit = account.build_unit(next(part for part in planner.split_by_affinity(leaving) if row.vm in part))
    found: list[Candidate] = []
    for room, why in account.obstacles_by_node(unit):
        obstacle, subject = (why[0].value, why[1]) if why is not None else ("", "")
        missing_mib = max(0, unit.memory_kib - room.memory_kib + 1023) // 1024
        found.append(
            Candidate(
                node=room.node, obstacle=obstacle, subject=subject, free_mib=room.memory_kib // 1024, missing_mib=missing_mib
            )
        )
    return found
