"""Pure functions that plan voluntary live moves: mend broken rules, bring VMs to their nodes, and even out memory.

The three goals have this order, and no move for a later goal harms an earlier one. Each move improves its goal, so repeated
plans come to an end, and no VM swings (safety rule 37).
"""

from collections.abc import Iterable, Iterator
from typing import NamedTuple

from corolistener.core.model import preferences
from corolistener.core.model.vm import Capacity
from corolistener.core.placement import rule_repair, scoring
from corolistener.core.placement.board import FAILBACK, HOME, MEMORY, ROOM, Board, GroupMove, Resident
from corolistener.ids import NodeId

Chain = tuple[GroupMove, ...]
"""A move that serves a goal, after the moves that make room for it."""
WORK = 20_000
"""The usual limit of each search, besides a share for each VM. A unit is one check, about 5 microseconds."""
EMPTIEST = 16
"""To how many of the emptiest nodes a full node tries to give a VM."""


class Goals(NamedTuple):
    """`rules`: mend broken rules. `threshold_percent`: even out larger differences of used memory; None for no such moves."""

    rules: bool
    threshold_percent: int | None
    work: int = WORK


class Rebalancing(NamedTuple):
    """`moves`: in the order in which they must be made. `more`: True if the limit has left moves out."""

    moves: tuple[GroupMove, ...]
    more: bool


def plan_moves(nodes: Iterable[Capacity], residents: Iterable[Resident], goals: Goals, most: int) -> Rebalancing:
    """Return the first moves, with at most `most` migrations. `nodes`: the members that may get VMs."""
    moves: list[GroupMove] = []
    for chain in plan_move_chains(nodes, residents, goals):
        most -= sum(len(each.vms) for each in chain)
        if most < 0:
            return Rebalancing(tuple(moves), more=True)
        moves += chain
    return Rebalancing(tuple(moves), more=False)


def plan_move_chains(nodes: Iterable[Capacity], residents: Iterable[Resident], goals: Goals) -> Iterator[Chain]:
    """Yield all moves. The later ones are planned only when the caller asks for them."""
    board = Board(nodes, residents)
    told = 0
    for _ in _make_moves_for_goals(board, goals):
        for at in range(told, len(board.moves)):
            if board.moves[at].cause != ROOM:
                yield tuple(board.moves[told : at + 1])
                told = at + 1


def _make_moves_for_goals(board: Board, goals: Goals) -> Iterator[None]:
    """Make moves on the board, and yield whenever there are new ones."""
    if goals.rules:
        rule_repair.mend_broken_rules(board, goals.work)
        yield
    yield from _move_to_wanted_nodes(board, board.work + goals.work + 5 * len(board.where))
    if goals.threshold_percent is not None:
        yield from _even_out_memory(board, goals.threshold_percent / 100, board.work + goals.work + 5 * len(board.where))


# -- failback and homes


def _move_to_wanted_nodes(board: Board, work: int) -> Iterator[None]:
    """Move parts to the nodes that they want, the highest priority first.

    Two parts may each be in the other's way. So a part that is not where it wants to be makes room, but only for a part that
    reaches its best node. That part then has no reason to move again.
    """
    wishes = {at: wanted for at in board.parts_with(_has_home_or_failback) if (wanted := _wanted_nodes(board.parts[at]))}
    left = sorted(wishes, key=lambda at: -max(each.vm.priority for each in board.parts[at]))

    def wants_better_node(part: int) -> bool:
        return part in wishes and bool(_better_nodes(board, part, wishes[part]))

    evicts = False
    while (left := list(filter(wants_better_node, left))) and board.work < work:
        before = len(board.moves)
        for part in left:
            for to, cause in _better_nodes(board, part, wishes[part])[: 1 if evicts else None] if board.work < work else ():
                if board.is_node_allowed(part, to) and board.try_move_making_room(
                    part, to, cause, wants_better_node if evicts else None
                ):
                    yield
                    break
        if evicts and len(board.moves) == before:
            return
        evicts = len(board.moves) == before


def _has_home_or_failback(resident: Resident) -> bool:
    return bool(resident.home) or preferences.preferences_of(resident.vm).failback


def _wanted_nodes(part: list[Resident]) -> dict[NodeId, tuple[int, bool]]:
    """Return the nodes to which a part wants to move, each with its score and whether it is the part's home."""
    home = min((each.home for each in part if each.home), default=None)
    failback = any(preferences.preferences_of(each.vm).failback for each in part) and not any(each.held for each in part)
    if home is None and not failback:
        return {}
    scores = scoring.preference_scores([each.vm for each in part])
    found = {node: (points, False) for node, points in scores.items()} if failback else {}
    return found if home is None else found | {home: (scores.get(home, 0), True)}


def _better_nodes(board: Board, part: int, wishes: dict[NodeId, tuple[int, bool]]) -> list[tuple[NodeId, str]]:
    """Return the wanted nodes that are better than the part's place, the best first. Each comes with the cause of the move."""
    here = min(wishes.get(node, (0, False)) for node in board.vm_counts_by_node(part))
    found = [node for node, rank in wishes.items() if rank > here and node in board.usable]
    found.sort(key=lambda node: (wishes[node], board.account.free_kib(node), -node), reverse=True)
    return [(node, HOME if wishes[node][1] else FAILBACK) for node in found]


# -- memory


def _even_out_memory(board: Board, threshold: float, work: int) -> Iterator[None]:
    """Move parts from the fullest nodes to the emptiest. No part moves twice in a plan.

    Each move lowers the sum of used² / usable over all nodes, which is least if all nodes use the same share of their memory.
    """

    def used_memory_share(node: NodeId) -> float:
        return 1 - board.account.free_kib(node) / board.usable[node]

    loads = {node: used_memory_share(node) for node, usable in board.usable.items() if usable > 0}
    moved = set(map(board.part_of, board.moves))
    stuck = set[NodeId]()
    order = sorted(loads, key=loads.__getitem__)
    while board.work < work and (source := next((node for node in reversed(order) if node not in stuck), None)) is not None:
        gaps = {node: gap for node in order[:EMPTIEST] if (gap := loads[source] - loads[node]) > threshold}
        found = _find_relieving_move(board, source, gaps, moved)
        if found is None:
            stuck.add(source)
            continue
        board.move_part(*found, MEMORY)
        moved.add(found[0])
        loads |= {node: used_memory_share(node) for node in (source, found[1])}
        order.sort(key=loads.__getitem__)
        yield


def _find_relieving_move(board: Board, source: NodeId, gaps: dict[NodeId, float], moved: set[int]) -> tuple[int, NodeId] | None:
    """Return a part of this node and its target, or None. `gaps`: by how much each possible target is emptier."""
    parts = [part for part in board.parts_on(source) if part not in moved] if gaps else []
    return next(
        ((part, to) for to, gap in gaps.items() for part in _parts_that_narrow_gap(board, parts, source, to, gap)), None
    )


def _parts_that_narrow_gap(board: Board, parts: list[int], source: NodeId, to: NodeId, gap: float) -> Iterator[int]:
    """Yield the parts that can narrow the gap between two nodes, the most helpful first. None may overshoot by over a half."""
    ideal = gap / (1 / board.usable[source] + 1 / board.usable[to])
    sizes = ((board.memory_kib(part), part) for part in parts)
    board.work += len(parts)
    for _, part in sorted((abs(size - ideal), part) for size, part in sizes if 0 < size <= 1.5 * ideal):
        members = board.parts[part]
        loses = sum(preferences.node_score(each.vm, source) - preferences.node_score(each.vm, to) for each in members) > 0
        if not loses and not any(each.rests or each.home for each in members) and board.obstacle_to_move(part, to) is None:
            yield part
