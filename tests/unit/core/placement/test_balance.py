"""Plans of voluntary moves, judged by rules that are written out again here, and by brute force."""

from collections import Counter
from heapq import heappop, heappush
from itertools import combinations
from random import Random

import pytest

from corolistener.core.model import preferences
from corolistener.core.model.vm import Capacity, Vm
from corolistener.core.model.vm_later import NOTHING
from corolistener.core.placement import balance
from corolistener.core.placement.balance import Goals
from corolistener.core.placement.board import Resident
from corolistener.core.placement.breaches import Breach, find_breaches

ALL, RULES = Goals(True, 10), Goals(True, None)


def cluster(seed: int, most_nodes: int, most_vms: int, wishes: bool = True) -> tuple[list[Capacity], list[Resident]]:
    """Return a tight cluster whose VMs were started without regard to rules. One node may be in maintenance."""
    dice = Random(seed)
    ids = range(1, dice.randint(2, most_nodes) + 1)
    residents = []
    for number in range(dice.randint(2, most_vms)):
        scores = [(node, dice.choice((1, 2))) for node in dice.sample(ids, 2)] if wishes and dice.random() < 0.3 else []
        vm = Vm(
            f"v{number}",
            dice.randint(1, 4),
            together=frozenset(group for group in "tu" if dice.random() < 0.2),
            apart=frozenset(group for group in "ab" if dice.random() < 0.25),
            nodes=frozenset(dice.sample(ids, dice.randint(1, 2))) if dice.random() < 0.3 else None,
            later=preferences.with_preferences(NOTHING, scores, dice.random() < 0.7),
        )
        home = dice.choice(ids) if wishes and not scores and dice.random() < 0.3 else 0
        residents.append(Resident(vm, dice.choice(ids), fixed=dice.random() < 0.08, home=home))
    used = Counter()
    for each in residents:
        used[each.node] += each.vm.memory_kib
    return [Capacity(node, used[node] + dice.choice((0, 1, 3, 8)), 8) for node in ids if dice.random() < 0.95], residents


def groups(residents: list[Resident]) -> list[list[Resident]]:
    found: list[list[Resident]] = []
    for each in residents:
        joined = [group for group in found if any(each.vm.together & other.vm.together for other in group)]
        found = [group for group in found if group not in joined] + [[each, *(other for group in joined for other in group)]]
    return found


def broken(residents: list[Resident], where: dict[str, int]) -> int:
    forbidden = sum(each.vm.nodes is not None and where[each.vm.name] not in each.vm.nodes for each in residents)
    rivals = Counter((group, where[each.vm.name]) for each in residents for group in each.vm.apart)
    split = sum(len({where[each.vm.name] for each in group}) - 1 for group in groups(residents))
    return forbidden + sum(rivals.values()) - len(rivals) + split


def legal(nodes: list[Capacity], residents: list[Resident], where: dict[str, int], movers: list[Resident], to: int) -> bool:
    memory = {each.node: each.memory_kib for each in nodes}
    there = [each.vm for each in residents if where[each.vm.name] == to]
    vms = [each.vm for each in movers]
    return (
        bool(movers)
        and not any(each.fixed or where[each.vm.name] not in memory for each in movers)
        and all(vm.nodes is None or to in vm.nodes for vm in vms)
        and not any(one.apart & other.apart for one, other in [*combinations(vms, 2), *((a, b) for a in vms for b in there)])
        and sum(vm.memory_kib for vm in there + vms) <= memory.get(to, -1)
    )


def played(nodes: list[Capacity], residents: list[Resident], moves) -> dict[str, int]:
    """Make the moves, and check that each takes a whole group to a node where it breaks no rule."""
    where = {each.vm.name: each.node for each in residents}
    for move in moves:
        group = next(group for group in groups(residents) if any(each.vm.name == move.vms[0][0] for each in group))
        movers = [each for each in group if where[each.vm.name] != move.to]
        assert sorted((each.vm.name, where[each.vm.name]) for each in movers) == list(move.vms)
        assert legal(nodes, residents, where, movers, move.to)
        where |= {name: move.to for name, _ in move.vms}
    return where


def shortest(nodes: list[Capacity], residents: list[Resident]) -> tuple[int, int]:
    """Visit every arrangement that can be reached. Return the fewest broken rules, and the fewest migrations to get there."""
    names, parts = [each.vm.name for each in residents], groups(residents)
    queue, seen = [(0, tuple(each.node for each in residents))], {}
    while queue:
        cost, state = heappop(queue)
        if state in seen:
            continue
        where = dict(zip(names, state, strict=True))
        seen[state] = broken(residents, where), cost
        for group, to in ((group, each.node) for group in parts for each in nodes):
            movers = [each for each in group if where[each.vm.name] != to]
            if legal(nodes, residents, where, movers, to):
                heappush(queue, (cost + len(movers), tuple((where | {each.vm.name: to for each in movers}).values())))
    return min(seen.values())


def test_brute_force_finds_no_shorter_way_to_mend_the_rules() -> None:
    causes = Counter()
    for seed in range(400):
        nodes, residents = cluster(seed, 4, 5, wishes=False)
        moves = balance.plan_moves(nodes, residents, RULES, 100).moves
        found = broken(residents, played(nodes, residents, moves)), sum(len(each.vms) for each in moves)
        assert found == shortest(nodes, residents), seed
        causes.update(each.cause for each in moves)
    assert causes["make-room"] > 10, "the clusters are tight enough to be hard"


def test_the_order_of_the_input_changes_nothing() -> None:
    for seed in range(100):
        (nodes, residents), dice = cluster(seed, 6, 14), Random(seed)
        shuffled = dice.sample(nodes, len(nodes)), dice.sample(residents, len(residents))
        goals = ALL._replace(work=2000)
        assert balance.plan_moves(*shuffled, goals, 100) == balance.plan_moves(nodes, residents, goals, 100), seed


@pytest.mark.parametrize("goals", [ALL._replace(work=500), Goals(False, None)], ids=["everything", "only returns"])
def test_one_move_after_another_ends_and_never_swings(goals: Goals) -> None:
    """The master makes the first chain of a plan, forgets the homes that are reached, and plans again."""
    for seed in range(200):
        (nodes, residents), seen = cluster(seed, 5, 10), set()
        while True:
            residents = [each._replace(home=0) if each.home == each.node else each for each in residents]
            before = {each.vm.name: each.node for each in residents}
            state = tuple((each.node, each.home) for each in residents)
            assert state not in seen, seed
            seen.add(state)
            if not (chain := next(balance.plan_move_chains(nodes, residents, goals), ())):
                break
            where = played(nodes, residents, chain)
            assert broken(residents, where) <= broken(residents, before), seed
            residents = [each._replace(node=where[each.vm.name]) for each in residents]


def test_a_limit_cuts_the_plan_after_a_move_that_achieves_something() -> None:
    for seed in range(60):
        nodes, residents = cluster(seed, 4, 8)
        whole, cut = (balance.plan_moves(nodes, residents, ALL._replace(work=2000), most) for most in (100, 2))
        played(nodes, residents, whole.moves)
        assert cut.moves == whole.moves[: len(cut.moves)]
        assert sum(len(each.vms) for each in cut.moves) <= 2
        assert cut.more == (cut.moves != whole.moves)
        assert all(each.cause != "make-room" for each in cut.moves[-1:])


def test_memory_is_evened_out_by_shares_with_the_fewest_moves() -> None:
    nodes = [Capacity(1, 32, 8), Capacity(2, 64, 8)]
    residents = [Resident(Vm(name, size), 1) for name, size in zip("abcdef", (16, 2, 2, 2, 1, 1), strict=True)]
    assert [each.vms for each in balance.plan_moves(nodes, residents, ALL, 100).moves] == [(("a", 1),)]


def test_evening_out_leaves_resting_vms_and_preferences_alone() -> None:
    likes = Vm("a", 4, later=preferences.with_preferences(NOTHING, [(1, 5)], False))
    residents = [Resident(likes, 1), Resident(Vm("b", 4), 1, rests=True), Resident(Vm("c", 4), 1, avoids=(2,))]
    assert not balance.plan_moves([Capacity(1, 16, 8), Capacity(2, 16, 8)], residents, ALL, 100).moves


def test_a_large_cluster_makes_room_without_the_search() -> None:
    nodes = [Capacity(node, 40, 64) for node in range(1, 41)]
    residents = [Resident(Vm(f"v{node}-{each}", 4), node) for node in range(1, 41) for each in range(10 - (node == 40))]
    residents[0] = Resident(Vm("moves", 4, nodes=frozenset({2})), 1)
    assert [(each.to, each.cause) for each in balance.plan_moves(nodes, residents, RULES, 9).moves] == [
        (40, "make-room"),
        (2, "rule"),
    ]


def test_breaches_are_reported_exactly_when_a_rule_is_broken() -> None:
    for seed in range(200):
        _, residents = cluster(seed, 4, 5)
        where = {each.vm.name: each.node for each in residents}
        assert bool(find_breaches((each.vm, each.node) for each in residents)) == bool(broken(residents, where))
    a, b, c = (Vm(name, 1, together=frozenset("g")) for name in "abc")
    assert find_breaches([(a, 1), (b, 2), (c, 2)]) == {"a": [Breach("together", "b")]}
