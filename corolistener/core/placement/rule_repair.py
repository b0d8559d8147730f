"""Finds few live moves after which `nodes`, `together` and `apart` hold, or hold as far as they can.

The problem contains bin packing. So a quick method goes first, and a search for the shortest way then tries to beat it. In a
small cluster that search is complete. In a larger one it ends at the limit of work, or does not begin.
"""

from collections.abc import Iterator
from heapq import heappop, heappush
from itertools import count, islice

from corolistener.core.placement import breaches
from corolistener.core.placement.board import ROOM, RULE, Board
from corolistener.ids import NodeId

Way = tuple[tuple[int, NodeId], ...]
"""Moves in their order, each as a part and its target."""
TARGETS_MOST = 16
"""On how many nodes the quick method tries to make room for one part."""
DEPTH = 20
"""The search begins only if its work is enough for all moves from this number of arrangements."""


def mend_broken_rules(board: Board, work: int) -> None:
    """Make the moves on a board that has none yet. A move that mends nothing itself has the cause ROOM."""
    if not board.broken:
        return
    way = _mend_greedily(board, work + 5 * len(board.where))
    best = board.broken, sum(len(each.vms) for each in board.moves)
    board.undo_moves_after(0)
    if len(board.parts) * len(board.usable) * DEPTH <= work:
        way = _search_shorter_way(board, best, board.work + work) or way
    for part, to in way:
        before = board.broken
        board.move_part(part, to, RULE)
        if board.broken == before:
            board.undo_moves_after(len(board.moves) - 1)
            board.move_part(part, to, ROOM)


def _mend_greedily(board: Board, work: int) -> Way:
    """Move each part that breaks a rule to its best node. Make room only when no such move is left."""

    def breaks_rule(part: int) -> bool:
        return board.is_misplaced(part) or board.breaks_apart_rule(part)

    ruled = filter(breaks_rule, board.parts_with(lambda each: breaches.has_placement_rule(each.vm)))
    left = sorted(ruled, key=lambda at: (not board.is_misplaced(at), len(board.parts[at]), board.memory_kib(at)))
    evicts = False
    while left and board.work < work:
        before = len(board.moves)
        for part in left:
            if board.work < work and breaks_rule(part):
                _move_to_best_node(board, part, evicts)
        if evicts and len(board.moves) == before:
            break
        evicts = len(board.moves) == before
        left = list(filter(breaks_rule, left))
    return tuple((board.part_of(each), each.to) for each in board.moves)


def _move_to_best_node(board: Board, part: int, evicts: bool) -> None:
    if evicts:
        any(
            board.try_move_making_room(part, to, RULE, lambda _: True)
            for to in list(islice(board.allowed_targets(part), TARGETS_MOST))
        )
    elif (to := board.best_target(part)) is not None:
        board.move_part(part, to, RULE)


def _search_shorter_way(board: Board, best: tuple[int, int], work: int) -> Way:
    """Return a way that beats `best` (broken rules, migrations), or (). This is Dijkstra's algorithm over arrangements."""
    found: Way = ()
    at: Way = ()
    turn = count()
    start = tuple(min(nodes) if len(nodes := board.vm_counts_by_node(part)) == 1 else 0 for part in range(len(board.parts)))
    costs = {start: 0}
    queue = [(0, next(turn), start, at)]
    while queue and board.work < work and (0, queue[0][0]) < best:
        cost, _, state, way = heappop(queue)
        if cost > costs[state]:
            continue
        at = _switch_board_to_way(board, at, way)
        if (board.broken, cost) < best:
            best = (board.broken, cost)
            found = way
        for part, to in _possible_moves(board):
            after = (*state[:part], to, *state[part + 1 :])
            total = cost + len(board.vms_to_move(part, to))
            if total < costs.get(after, total + 1):
                costs[after] = total
                heappush(queue, (total, next(turn), after, (*way, (part, to))))
    board.undo_moves_after(0)
    return found


def _possible_moves(board: Board) -> Iterator[tuple[int, NodeId]]:
    return ((part, to) for part in range(len(board.parts)) for to in board.usable if board.obstacle_to_move(part, to) is None)


def _switch_board_to_way(board: Board, at: Way, way: Way) -> Way:
    """Bring the board from the end of one way to the end of another, and return the latter."""
    board.undo_moves_after(
        next((step for step, (one, other) in enumerate(zip(at, way, strict=False)) if one != other), len(way))
    )
    for part, to in way[len(board.moves) :]:
        board.move_part(part, to, RULE)
    return way
