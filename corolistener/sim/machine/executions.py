"""The ground truth of a simulation: which VM ran on which node, and when. The simulated nodes cannot read this record."""

from dataclasses import dataclass, field, replace
from enum import Enum

from corolistener.ids import NodeId, VmName

NEWS_MS = (1, 1, 60)
"""The delay of a hypervisor's events in ms: (typical, minimum, maximum)."""


@dataclass(frozen=True, slots=True)
class Interval:
    """A period during which `vm` ran on `node`.

    - `since`: the start of the period, in simulated ms.
    - `to`: the end of the period (exclusive), or None if the VM is still running.
    - `by_hand`: True if a user started the instance.
    - `rogue`: True if the VM belonged on another node, or if this node was wrongly declared off.
    """

    vm: VmName
    node: NodeId
    since: int
    rogue: bool = False
    to: int | None = None
    by_hand: bool = False


class Ending(Enum):
    """How a guest has ended."""

    CLEAN = "shut down cleanly"
    CUT = "had its power cut"
    """The cluster has destroyed the instance."""
    BY_HAND = "was ended by its user"
    CRASH = "crashed"
    WITH_HOST = "died with its host"


@dataclass(frozen=True, slots=True)
class End:
    """The end of a guest that has run. A migration is no end."""

    vm: VmName
    node: NodeId
    at: int
    how: Ending


@dataclass(slots=True)
class Executions:
    """Records which VM runs on which node.

    - `now`: the current intervals, by VM and node.
    - `at`: the names of the running VMs, by node.
    - `past`: the finished intervals, ordered by end time.
    - `twice`: the VMs that are running on more than one node.
    - `ends`: the ends of guests, ordered by time.
    """

    now: dict[VmName, dict[NodeId, Interval]] = field(default_factory=dict)
    at: dict[NodeId, set[VmName]] = field(default_factory=dict)
    past: list[Interval] = field(default_factory=list)
    twice: set[VmName] = field(default_factory=set)
    ends: list[End] = field(default_factory=list)

    def begin_interval(self, vm: VmName, node: NodeId, when: int, rogue: bool, by_hand: bool = False) -> None:
        where = self.now.setdefault(vm, {})
        where.setdefault(node, Interval(vm, node, when, rogue, by_hand=by_hand))
        self.at.setdefault(node, set()).add(vm)
        if len(where) > 1:
            self.twice.add(vm)

    def end_interval(self, vm: VmName, node: NodeId, when: int) -> None:
        begun = self.now.get(vm, {}).pop(node, None)
        if begun is not None:
            self.at[node].discard(vm)
            self.past.append(replace(begun, to=when))
        if len(self.now.get(vm, {})) < 2:
            self.twice.discard(vm)

    def mark_rogue_if_just_started(self, each: Interval, now: int, lag_ms: int = 0) -> bool:
        """Return whether a user started this instance just as the cluster moved the VM to another node.

        This is the case if the start is so recent that the daemon may not have received the hypervisor's event yet. The
        instance is then marked as rogue (running on the wrong node). `lag_ms` is the additional delay of the hypervisor's
        events.
        """
        if each.by_hand and now <= each.since + NEWS_MS[2] + lag_ms:
            self.now[each.vm][each.node] = replace(each, rogue=True)
            return True
        return False

    def mark_node_vms_rogue(self, node: NodeId) -> None:
        """Mark the node's running VMs as rogue (they may also be started elsewhere), because the node was wrongly declared
        off."""
        for each in self.running_on(node):
            self.now[each.vm][node] = replace(each, rogue=True)

    def running_on(self, node: NodeId) -> list[Interval]:
        """Return the current intervals of the VMs that are running on this node, sorted by VM name."""
        return [self.now[name][node] for name in sorted(self.at.get(node, ()))]
