"""Reports why the planner chose a node, so that `why vm` can explain the decision later."""

from corolistener.core.placement.inputs import format_refusals
from corolistener.core.placement.planner import Placement
from corolistener.core.protocol.log_codes import NoteCode
from corolistener.core.protocol.outbox import Out
from corolistener.ids import NodeId


def log_chosen_node(out: Out, placement: Placement, cause: str) -> NodeId:
    """Log why a VM is placed on a node, and return that node. `cause`: a key of CAUSES in cli/history/why_past."""
    if (grounds := placement.reason) is not None:
        out.log(
            NoteCode.VM_CHOSEN,
            vm=placement.vm.name,
            node=placement.node,
            cause=cause,
            rule=grounds.choice.value,
            joined=grounds.joined,
            memory_mib=placement.vm.memory_kib // 1024,
            left_mib=grounds.left_kib // 1024,
            excluded=format_refusals(grounds.passed) if grounds.passed else "",
        )
    else:
        out.log(NoteCode.VM_CHOSEN, vm=placement.vm.name, node=placement.node, cause=cause)
    return placement.node
