"""Reports for each node whether it can take a VM, and if not, why. Uses the same capacity accounting as the planner."""

from dataclasses import dataclass

from corolistener.core.placement import inputs, planner
from corolistener.core.placement.account import Account
from corolistener.core.status.scope import StatusScope
from corolistener.ids import NodeId, VmName


@dataclass(frozen=True, slots=True)
class Destination:
    """A member that accepts VMs, evaluated as the destination for one VM.

    - `obstacle`: why the VM does not fit, as a value of `Obstacle`; '' if the VM fits.
    - `subject`: the name of the thing that the obstacle refers to.
    - `missing_mib`: how much more free memory the node needs for the VM and for the VMs that must run on the same node.
    """

    node: NodeId
    obstacle: str
    subject: str
    free_mib: int
    missing_mib: int


def candidates_of(s: StatusScope, name: VmName) -> tuple[Destination, ...]:
    """Evaluate each other node as a destination for this VM. Return the results sorted by node id; () for an unknown VM."""
    row = s.replica.ledger.placements.get(name)
    if row is None:
        return ()
    leaving = {each.vm.name: each.vm for each in s.replica.ledger.on(row.node) if each.on or each is row}
    account = Account(inputs.takers(s, {row.node}))
    account.hold([(each.vm, each.node) for each in inputs.occupied(s, leaving)])
    unit = account.unit(next(part for part in planner.parts(leaving) if row.vm in part))
    found = []
    for room, why in account.obstacles(unit):
        obstacle, subject = (why[0].value, why[1]) if why is not None else ("", "")
        missing_mib = max(0, unit.memory_kib - room.memory_kib + 1023) // 1024
        found.append(Destination(room.node, obstacle, subject, room.memory_kib // 1024, missing_mib))
    return tuple(found)
