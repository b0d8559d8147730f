"""The order in which the planner tries the nodes. A constraint excludes nodes; a score only ranks them.

To add a score, add a function to SCORES, and a `Choice` with its text (text/render). An earlier score outweighs all later ones.
Of nodes with equal scores, the node with the most free memory comes first.
"""

from collections import Counter
from collections.abc import Callable, Mapping, Sequence
from enum import Enum

from corolistener.core.model import preferences
from corolistener.core.model.vm import Vm
from corolistener.core.placement.constraints import Mates, Room
from corolistener.ids import NodeId

Ranks = Mapping[NodeId, tuple[int, ...]]
"""For each node that has a score, a key that sorts the best node first."""


class Choice(Enum):
    """Why the planner chose a node."""

    FREEST = "most-memory-left"
    TOGETHER = "together"
    PREFERRED = "preferred"


def _together_scores(vms: Sequence[Vm], mates: Mates) -> Mapping[NodeId, int]:
    """If the `together` group is split, a node scores the number of its members. Otherwise there is nothing to choose."""
    return {node: count for _, node, count in mates} if len(mates) > 1 else {}


def preference_scores(vms: Sequence[Vm], mates: Mates = ()) -> Mapping[NodeId, int]:
    """A node scores the sum of the VMs' preferences for it."""
    found = Counter[NodeId]()
    for vm in vms:
        found.update(preferences.preferences_of(vm).scores)
    return found


SCORES: tuple[tuple[Choice, Callable[[Sequence[Vm], Mates], Mapping[NodeId, int]]], ...] = (
    (Choice.TOGETHER, _together_scores),
    (Choice.PREFERRED, preference_scores),
)


def rank_nodes(vms: Sequence[Vm], mates: Mates) -> Ranks:
    """Rank the nodes for VMs that are placed together. The nodes without any score are left out, and come last."""
    found = [scores(vms, mates) for _, scores in SCORES]
    return {node: tuple(-each.get(node, 0) for each in found) for scored in found for node in scored}


def freest_first_key(room: Room) -> tuple[int, NodeId]:
    """The order of nodes with equal scores."""
    return -room.memory_kib, room.node


def reason_for_choice(ranked: Ranks, mates: Mates, node: NodeId) -> Choice:
    """Return the weightiest reason for choosing this node."""
    scored = (why for (why, _), points in zip(SCORES, ranked.get(node, ()), strict=False) if points)
    return Choice.TOGETHER if mates else next(scored, Choice.FREEST)
