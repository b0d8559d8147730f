"""Where a VM would like to run: the preferences in its definition (`Vm.later`), and the master's marks (`Placed.later`).

Preferences are in the definition, because the VM's owner sets them. Marks are in the row, because the master decides them.
Times are not stored, because the nodes share no clock: a new master waits a whole hold-off.
"""

from collections.abc import Iterable, Mapping
from typing import NamedTuple

from corolistener.core.model.later import with_fields
from corolistener.core.model.vm import Vm
from corolistener.core.model.vm_later import Prefer, VmLater
from corolistener.ids import NodeId


class Preferences(NamedTuple):
    """`scores`: the higher, the better; any other node has 0. `failback`: a running VM moves to a better node."""

    scores: Mapping[NodeId, int]
    failback: bool


NO_PREFERENCES = Preferences({}, False)


def with_preferences(later: VmLater, scores: Iterable[tuple[NodeId, int]], failback: bool) -> VmLater:
    """Return `later` with these preferences."""
    return with_fields(later, prefer=Prefer(tuple(sorted(scores)), failback))


def preferences_of(vm: Vm) -> Preferences:
    """Return the preferences of a VM; none if the format is unknown."""
    scores, failback = vm.later.prefer
    return Preferences(dict(scores), failback) if scores or failback else NO_PREFERENCES


def node_score(vm: Vm, node: NodeId) -> int:
    """Return how much the VM prefers this node."""
    return preferences_of(vm).scores.get(node, 0)


class Marks(NamedTuple):
    """What the master remembers about a VM for voluntary moves (core/recovery/voluntary).

    - `home`: the node from which a maintenance has moved the VM, and to which it returns; 0 if there is no such node.
    - `held`: True if an operator has chosen the VM's node. Neither failback nor automatic balancing moves the VM then.
    - `failures`: how many automatic moves have failed in a row.
    """

    home: NodeId = NodeId(0)
    held: bool = False
    failures: int = 0
