"""Whether the planner would find a node for every VM after the loss of any N nodes.

Nodes may be lost at once or one after another, and the proofs about nodes that are lost at once may come in any order. The
planner decides differently in each case. All cases are tried if that is affordable; otherwise core/placement/reserve decides.

`work` limits each function. It is counted, not timed, so that every node gets the same answer. A unit is about a microsecond.

It is not enough that some placement exists: the master must find it, and its planner is greedy. So this runs that planner.
After several losses, VMs may therefore get other nodes than `plan --lose` has named.

With 20 VMs on each node, `plan --any 1` tries every case for up to about 80 nodes, and `plan --any 2` for up to 9. Beyond that,
a VM that may run on few nodes, or a `together` group that is spread over several, can cause "not proven". The command judges at
most 5,000 VMs.
"""

from collections import Counter
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from functools import cache
from itertools import combinations
from math import comb

from corolistener.core.placement.layout import Layout, Pinned
from corolistener.core.placement.planner import Unplaced
from corolistener.core.placement.reserve import Reserve
from corolistener.ids import NodeId

Nodes = tuple[NodeId, ...]
Stage = tuple[Nodes, Nodes]
"""The nodes that are lost next, and the lost nodes whose VMs the master places then."""
WORK_PER_VM = 3
WORK_PER_MOVE = 25
WORK_PER_NODE = 10
"""The work of one plan for each VM of the cluster, for each VM to place, and for each node."""
SETUP_PER_VM = 40
"""The work that `Layout.pinned_vms` and `Reserve` need for each VM."""


@dataclass(frozen=True, slots=True)
class LossCase:
    """One course of losses. `owed`: the VMs that stay down, except pinned ones. `free_kib`: the memory that is left."""

    stages: tuple[Stage, ...]
    owed: tuple[Unplaced, ...]
    free_kib: int


@dataclass(frozen=True, slots=True)
class LossSearch:
    """`fits`: True if it is certain that no VM stays down. `worst`: the worst of the cases that were tried."""

    fits: bool
    exhaustive: bool
    worst: LossCase | None


def search_worst_case(layout: Layout, pinned: Pinned, losses: int, work: int) -> LossSearch:
    """Judge the loss of up to `losses` nodes, and find the worst case."""
    nodes = _nodes_heaviest_first(layout)
    exhaustive = _can_try_all_cases(layout, losses, work)
    cases = _all_cases(layout, pinned, (), nodes, (), losses) if exhaustive else _likely_cases(layout, pinned, nodes[:losses])
    worst = max(cases, key=_severity_key, default=None)
    fits = (worst is None or not worst.owed) and (
        exhaustive or Reserve(layout, pinned).count_covered_losses(losses, work) == losses
    )
    return LossSearch(fits and not layout.vms_already_down(pinned), exhaustive, worst)


def count_survivable_losses(layout: Layout, pinned: Pinned, most: int, work: int) -> int:
    """Return the largest number of losses, up to `most`, for which `search_worst_case` finds that the VMs fit."""
    if not most or layout.vms_already_down(pinned):
        return 0
    nodes = _nodes_heaviest_first(layout)
    losses = Reserve(layout, pinned).count_covered_losses(most, work)
    while losses < most and _can_try_all_cases(layout, losses + 1, work):
        if any(case.owed for case in _all_cases(layout, pinned, (), nodes, (), losses + 1)):
            break
        losses += 1
    return losses


def is_count_exact(layout: Layout, pinned: Pinned, count: int, work: int) -> bool:
    """Return whether `count_survivable_losses` has stopped at `count` because of a bad case, and not for lack of work."""
    return bool(layout.vms_already_down(pinned)) or _can_try_all_cases(layout, count + 1, work)


def shortfalls_by_node(layout: Layout, pinned: Pinned) -> dict[NodeId, int]:
    """Return the nodes whose loss alone would leave VMs down, each with the number of these VMs. Takes one plan a node."""
    cases = ((node, _play_last_stage(layout, pinned, (((node,), (node,)),))[1]) for node in _nodes_heaviest_first(layout))
    return {node: len(case.owed) for node, case in cases if case.owed}


def _severity_key(case: LossCase) -> tuple[int, ...]:
    """Return a key that sorts the worst case last. Of cases that are equally bad, the simplest counts as the worst, because it
    is the easiest to understand."""
    simple = -sum(len(lost) for lost, _ in case.stages), -len(case.stages)
    return (len(case.owed), *simple, -case.free_kib) if case.owed else (0, -case.free_kib, *simple)


def _nodes_heaviest_first(layout: Layout) -> Nodes:
    """Return the nodes whose loss matters to a plan. Those whose loss costs the most memory come first."""
    used = Counter[NodeId]()
    for vm, node in layout.vms:
        used[node] += vm.memory_kib
    usable = {each.node: each.usable_kib for each in layout.takers}
    nodes = {*usable, *used} - layout.absent
    return tuple(sorted(nodes, key=lambda node: (-max(usable.get(node, 0), used[node]), -used[node], node)))


def _can_try_all_cases(layout: Layout, losses: int, work: int) -> bool:
    counts = Counter(node for _, node in layout.vms)
    nodes = len({*counts, *(each.node for each in layout.takers)} - layout.absent)
    moves = sum(count for _, count in counts.most_common(losses))
    plan = WORK_PER_VM * len(layout.vms) + WORK_PER_MOVE * moves + WORK_PER_NODE * (nodes + 5)
    # The number of plans grows fast. Counting for fewer losses first keeps the count itself cheap.
    return all(_count_cases(nodes, 0, each) * plan <= work for each in range(1, min(losses, nodes) + 1))


@cache
def _count_cases(alive: int, unproven: int, losses: int) -> int:
    """Return the number of cases that `_all_cases` yields."""
    return sum(
        comb(alive, lost)
        * comb(unproven + lost, proven)
        * (1 + _count_cases(alive - lost, unproven + lost - proven, losses - lost))
        for lost in range(min(losses, alive) + 1)
        for proven in range(1, unproven + lost + 1)
    )


def _all_cases(
    layout: Layout, pinned: Pinned, before: tuple[Stage, ...], alive: Nodes, unproven: Nodes, losses: int
) -> Iterator[LossCase]:
    """Yield every case that continues the stages `before` with at most `losses` further losses."""
    for lost in _subsets_of_sizes(alive, range(losses, -1, -1)):
        rest = _without_nodes(alive, lost)
        gone = (*unproven, *lost)
        for proven in _subsets_of_sizes(gone, range(len(gone), 0, -1)):
            after, case = _play_last_stage(layout, pinned, (*before, (lost, proven)))
            yield case
            yield from _all_cases(after, pinned, case.stages, rest, _without_nodes(gone, proven), losses - len(lost))


def _likely_cases(layout: Layout, pinned: Pinned, nodes: Nodes) -> Iterator[LossCase]:
    """Yield the loss of these nodes at once, and one after another."""
    if nodes:
        yield _play_last_stage(layout, pinned, ((nodes, nodes),))[1]
    stages: tuple[Stage, ...] = ()
    for node in reversed(nodes):
        layout, case = _play_last_stage(layout, pinned, stages := (*stages, ((node,), (node,))))
        yield case


def _play_last_stage(layout: Layout, pinned: Pinned, stages: tuple[Stage, ...]) -> tuple[Layout, LossCase]:
    """Play the last stage, as core/recovery/relocation would: VMs that an earlier stage left down are planned again."""
    lost, proven = ({node for nodes in column for node in nodes} for column in zip(*stages, strict=True))
    after, plan = layout.after_relocating(
        (vm for vm, node in layout.vms if node in proven and vm.name not in layout.frozen), lost
    )
    usable = {each.node: each.usable_kib for each in layout.takers if each.node not in lost}
    free = sum(usable.values()) - sum(vm.memory_kib for vm, node in after.vms if node in usable)
    return after, LossCase(stages, tuple(each for each in plan.owed if each.vm.name not in pinned), free)


def _subsets_of_sizes(nodes: Sequence[NodeId], sizes: range) -> Iterator[Nodes]:
    return (subset for size in sizes for subset in combinations(nodes, size))


def _without_nodes(nodes: Nodes, others: Nodes) -> Nodes:
    return tuple(node for node in nodes if node not in others)
