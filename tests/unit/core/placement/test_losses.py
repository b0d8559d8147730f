"""If `plan --any N` says yes, no course of N losses leaves a VM down. The reference tries them all with the real planner."""

import random
from collections import Counter
from dataclasses import replace
from itertools import combinations

import pytest

from corolistener.core.model.need_texts import free_name_need
from corolistener.core.model.needs import build_vm_later
from corolistener.core.model.vm import Capacity, Vm
from corolistener.core.placement import losses
from corolistener.core.placement.layout import Layout
from corolistener.core.placement.obstacles import PERMANENT, Obstacle
from corolistener.core.placement.planner import Placement, plan_placements
from corolistener.core.placement.reserve import Reserve

ENOUGH = 10**9


def drawn(seed: int) -> Layout:
    """Return a small cluster near its limits. Each kind of constraint occurs in some clusters, and several in most."""
    dice = random.Random(seed)
    ids, used = range(1, dice.randint(3, 5) + 1), {kind for kind in Obstacle if dice.random() < 0.3}

    def some(kind: Obstacle, *words: str, share: float = 0.25) -> frozenset[str]:
        return frozenset(word for word in words if kind in used and dice.random() < share)

    sizes, vms = dice.choice(((2,), (1, 2, 4), (1, 3, 7))), []
    for number in range(dice.randint(1, 9)):
        vm = Vm(
            f"vm{number}",
            dice.choice(sizes),
            cpus=dice.randint(1, 3),
            priority=dice.choice((0, 0, 5)),
            storages=some(Obstacle.STORAGE, "san"),
            together=some(Obstacle.TOGETHER, "t", "u"),
            apart=some(Obstacle.APART, "a", "b", share=0.35),
            nodes=frozenset(dice.sample(ids, dice.randint(1, len(ids)))) if some(Obstacle.FORBIDDEN, "list") else None,
            later=build_vm_later(
                some(Obstacle.NEED, "bridge br1", "its local disk", share=0.15) | some(Obstacle.MIRROR, "mirror m")
            ),
        )
        mates = [node for other, node in vms if other.together & vm.together]
        vms.append((vm, mates[0] if mates and dice.random() < 0.8 else dice.choice(ids)))
    room = max(2, 4 * sum(vm.memory_kib for vm, _ in vms) // len(ids))
    hosts = tuple(
        Capacity(
            node,
            dice.randint(room // 2, room + 6),
            cpus=dice.randint(4, 14) if Obstacle.CPUS in used else 100,
            storages=frozenset({"san"}) - some(Obstacle.STORAGE, "san"),
            cpu_overcommit_percent=100,
            vm_limit=dice.randint(2, 6) if Obstacle.LIMIT in used else None,
            lacks=some(Obstacle.NEED, "bridge br1")
            | some(Obstacle.MIRROR, "mirror m")
            | some(Obstacle.NAME, free_name_need("vm0")),
            refused=(("no firmware", some(Obstacle.TRIAL, "vm0", "vm1")),),
        )
        for node in ids
    )
    closed = frozenset(node for node in ids if dice.random() < 0.08)
    frozen = frozenset(vm.name for vm, _ in vms if dice.random() < 0.04)
    takers = tuple(each for each in hosts if each.node not in closed)
    return Layout(hosts, takers, tuple(vms), frozen, leaving=closed if dice.random() < 0.5 else frozenset())


def counterexample(layout: Layout, count: int) -> list[Obstacle] | None:
    """Let single nodes fail, and let proofs come, in every order. Return the obstacles of a VM that stays down."""
    pinned, vms = layout.pinned_vms(), [vm for vm, _ in layout.vms]
    todo = [(tuple(node for _, node in layout.vms), frozenset(), frozenset())]
    seen = set(todo)
    while todo:
        where, dead, proven = todo.pop()
        found = [(where, dead | {each.node}, proven) for each in layout.hosts if len(dead) < count]
        for fresh in (each for size in range(1, count + 1) for each in combinations(dead - proven, size)):
            lost, running = [], []
            for vm, node in zip(vms, where, strict=True):
                if node in proven.union(fresh) and vm.name not in layout.frozen:
                    lost.append(vm)
                else:
                    running.append(Placement(replace(vm, together=frozenset()) if node in dead | layout.leaving else vm, node))
            planned = plan_placements([each for each in layout.takers if each.node not in dead], running, lost)
            assert not [each for each in planned.placements if each.vm.name in pinned]
            if down := [each for each in planned.owed if each.vm.name not in pinned]:
                return [why.obstacle for why in down[0].refusals]
            to = {each.vm.name: each.node for each in planned.placements}
            found.append((tuple(to.get(vm.name, node) for vm, node in zip(vms, where, strict=True)), dead, proven.union(fresh)))
        todo += set(found) - seen
        seen.update(found)
    return None


@pytest.mark.long
def test_the_count_never_says_yes_too_often() -> None:
    proofs = Counter()
    for seed in range(1500):
        layout = drawn(seed)
        covered = Reserve(layout, layout.pinned_vms()).count_covered_losses(3, ENOUGH)
        proofs[covered] += 1
        assert not covered or counterexample(layout, covered) is None, seed
    assert min(proofs[count] for count in range(4)) > 50


@pytest.mark.long
def test_the_search_agrees_with_the_reference() -> None:
    met, beyond_the_count = set(), 0
    for seed in range(300):
        layout, count = drawn(seed), 1 + seed % 2
        pinned, against = layout.pinned_vms(), counterexample(layout, count)
        found = losses.search_worst_case(layout, pinned, count, ENOUGH)
        assert (found.exhaustive, found.fits, not found.worst.owed) == (True, against is None, against is None), seed
        for work in (ENOUGH, 1000):
            fits = losses.search_worst_case(layout, pinned, count, work).fits
            assert fits == (losses.count_survivable_losses(layout, pinned, count, work) == count) <= found.fits, seed
        beyond_the_count += found.fits and not fits
        met.update(against or ())
    assert beyond_the_count > 5
    assert met >= set(Obstacle) - {Obstacle.IMMOVABLE, Obstacle.FAULT, Obstacle.CONTRADICTION}


def test_the_count_knows_every_obstacle() -> None:
    counted = {Obstacle.TOGETHER, Obstacle.APART, Obstacle.LIMIT, Obstacle.CPUS, Obstacle.MEMORY}
    assert set(Obstacle) - PERMANENT - {Obstacle.IMMOVABLE, Obstacle.FAULT} == counted


def cluster(memories: list[int], *vms: tuple[Vm, int]) -> Layout:
    hosts = tuple(Capacity(node, memory, 64) for node, memory in enumerate(memories, 1))
    return Layout(hosts, hosts, vms)


def test_losses_in_a_row_can_be_worse_than_at_once() -> None:
    """At once, the large VM is placed first. After the loss of n1 alone, the small VM takes its place."""
    layout = cluster([1, 4, 4, 2], (Vm("small", 1), 1), (Vm("large", 4), 2))
    assert not layout.after_relocating([vm for vm, _ in layout.vms], {1, 2})[1].owed
    cases = [case for case in losses._all_cases(layout, {}, (), (1, 2), (), 2) if case.owed]
    assert [case.stages for case in cases] == [(((1, 2), (1,)), ((), (2,))), (((1,), (1,)), ((2,), (2,)))]


@pytest.mark.parametrize(("each", "count"), [(31, 1), (30, 2), (28, 4), (16, 16)])
def test_the_count_is_exact_for_equal_vms(each: int, count: int) -> None:
    layout = cluster([32 * 8] * 32, *((Vm(f"vm{at}", 8), 1 + at % 32) for at in range(32 * each)))
    assert losses.count_survivable_losses(layout, {}, 31, 100_000) == count


@pytest.mark.parametrize(("nodes", "count"), [(3, 0), (4, 1), (5, 2), (9, 6)])
def test_three_vms_apart_need_three_nodes(nodes: int, count: int) -> None:
    layout = cluster([99] * nodes, *((Vm(f"vm{at}", 1, apart=frozenset("a")), at) for at in (1, 2, 3)))
    assert Reserve(layout, {}).count_covered_losses(nodes, ENOUGH) == count


def test_without_work_nothing_is_promised() -> None:
    layout = cluster([9, 9, 9], (Vm("a", 1), 1))
    assert (losses.count_survivable_losses(layout, {}, 2, ENOUGH), losses.count_survivable_losses(layout, {}, 2, 0)) == (2, 0)


def test_only_what_no_other_host_could_run_is_pinned() -> None:
    here, two = Vm("here", 1, nodes=frozenset({1}), together=frozenset("g")), Vm("two", 1, nodes=frozenset({1, 2}))
    layout = cluster([9, 9, 9], (here, 1), (Vm("mate", 1, together=frozenset("g")), 1), (two, 1), (Vm("huge", 10), 3))
    assert set(layout.pinned_vms()) == set(replace(layout, takers=()).pinned_vms()) == {"here", "mate"}
    assert not replace(layout, hosts=layout.hosts[:1]).pinned_vms()


def test_the_load_is_that_without_the_biggest_node() -> None:
    layout = cluster([10, 30, 10], (Vm("a", 5), 1), (Vm("b", 16), 2), (Vm("pinned", 9, nodes=frozenset({2})), 2))
    assert layout.load_without_biggest_percent(layout.pinned_vms()) == 105
    assert cluster([10]).load_without_biggest_percent({}) is None
