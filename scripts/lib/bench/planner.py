"""Measures the planner after the loss of a rack: 1,000 nodes, up to 100,000 VMs, 1,000 of them lost.

There are four clusters. `mixed` is typical: a fifth of the VMs has its own storage, a few are in groups or bound to nodes. In
`full`, no lost VM fits anywhere, and every node is checked for every VM. In `tight`, half of the lost VMs fit, and no two have
the same size. In `limited`, the nodes with the most free memory have reached their VM limit.

`any_losses` measures `plan --any N` from the daemon's snapshot on, for 32 nodes with 1,000 `mixed` VMs in 75 % of their memory.
`balancing` measures the plan of `balance`.
"""

import random
import time
from collections import Counter
from collections.abc import Sequence
from dataclasses import replace

from bench.figures import Figure
from corolistener.core.model import preferences
from corolistener.core.model.vm import Capacity, Vm
from corolistener.core.model.vm_later import NOTHING
from corolistener.core.placement import balance
from corolistener.core.placement.board import Resident
from corolistener.core.placement.layout import Layout
from corolistener.core.placement.planner import Placement, Plan, plan_placements
from corolistener.ids import NodeId, VmName
from corolistener.text import tolerance
from corolistener.wire.control.layout import encode_layout

GIB = 1 << 20
NODES, LOST, ROUNDS = 1000, 1000, 9
FLAVOURS = (1, 1, 2, 2, 2, 4, 4, 8, 16)
Case = tuple[list[Capacity], list[Placement], list[Vm]]


def cluster(kind: str, count: int, seed: int = 1) -> Case:
    """Return the nodes, the running VMs, and LOST lost VMs. `count`: the number of all VMs."""
    dice = random.Random(f"{kind} {count} {seed}")
    vms = [_vm(kind, number, dice) for number in range(count)]
    used = dict.fromkeys(range(1, NODES + 1), 0)
    running = []
    for at, vm in enumerate(vms[LOST:]):
        node = NodeId(1 + at % NODES)
        used[node] += vm.memory_kib
        running.append(Placement(vm, node))
    return [_node(kind, NodeId(node), memory, count, dice) for node, memory in used.items()], running, vms[:LOST]


def _vm(kind: str, number: int, dice: random.Random) -> Vm:
    lost, size, special = number < LOST, dice.choice(FLAVOURS) * GIB, kind == "mixed" and dice.random()
    return Vm(
        name=VmName(f"vm{number}"),
        memory_kib=size + dice.randrange(GIB) if kind == "tight" else size,
        cpus=dice.choice((1, 2, 4)),
        priority=dice.choice((0, 0, 0, 5, 10)),
        storages=frozenset({"ceph"} if special < 0.8 else {"ceph", f"iscsi{number % 10}"}),
        apart=frozenset({f"apart{number // 5}"} if 0.0 < special < 0.04 else ()),
        together=frozenset({f"together{number // 4}"} if lost and 0.04 <= special < 0.08 else ()),
        nodes=frozenset(NodeId(dice.randint(1, NODES)) for _ in range(10)) if 0.08 <= special < 0.1 else None,
    )


def _node(kind: str, node: NodeId, used: int, count: int, dice: random.Random) -> Capacity:
    free = {"full": 0, "tight": 5}.get(kind, 64) * GIB
    closed = kind == "limited" and node % 2 == 0
    return Capacity(
        node=node,
        memory_kib=used + free + dice.randrange(GIB // 2) + closed * GIB,
        cpus=64,
        storages=frozenset({"ceph", *(f"iscsi{number}" for number in range(10) if dice.random() < 0.8)}),
        vm_limit=(count - LOST) // NODES if closed else None,
    )


def measured(case: Case, rounds: int = ROUNDS) -> tuple[Plan, tuple[float, ...]]:
    """Return the plan, and the time of each round in ms."""
    took = []
    for _ in range(rounds):
        begin = time.perf_counter()
        result = plan_placements(*case)
        took.append((time.perf_counter() - begin) * 1000)
    return result, tuple(took)


def figures(rounds: int = ROUNDS) -> list[Figure]:
    """Return every figure. Its note describes the plan."""
    found = []
    for kind, count in (("mixed", 10_000), ("mixed", 100_000), ("full", 100_000), ("tight", 100_000), ("limited", 100_000)):
        result, took = measured(cluster(kind, count), rounds)
        note = f"{kind}, {count} VMs: {len(result.placements)} placed, {len(result.owed)} owed."
        found.append(Figure(f"plan, {kind}, {NODES} nodes, {count} VMs, {LOST} lost", "ms", took, median=1000.0, note=note))
    return found


def growth(found: Sequence[Figure]) -> str:
    """Return the growth from 10,000 to 100,000 VMs, computed from the shortest times."""
    small, large = (min(figure.values) for figure in found[:2])
    return f"growth from 10,000 to 100,000 VMs: {large / small:.1f} times"


def unbalanced(count: int) -> tuple[list[Capacity], list[Resident]]:
    """Return a `mixed` cluster with 20 empty nodes. Some VMs break their rules, and each 1,000th wants to fail back."""
    nodes, running, _ = cluster("mixed", count + LOST)
    residents = []
    for at, each in enumerate(running):
        vm = each.vm
        nodes_allowed = vm.nodes and (vm.nodes if at % 10 == 0 else vm.nodes | {each.node})
        later = (
            preferences.with_preferences(NOTHING, [(NodeId(1 + at // 1000 % NODES), 100)], True)
            if at % 1000 == 500
            else NOTHING
        )
        groups = frozenset({f"together{at // 2}"} if at % 1000 < 2 else ())
        residents.append(Resident(replace(vm, nodes=nodes_allowed, together=groups, later=later), each.node))
    empty = [replace(nodes[0], node=NodeId(NODES + 1 + at)) for at in range(20)]
    return [*nodes, *empty], residents


def balancing(rounds: int = ROUNDS, count: int = 100_000) -> list[Figure]:
    """Return the time for the plan of `balance --most 1000`. Its note counts the moves by their cause."""
    nodes, residents = unbalanced(count)
    took = []
    for _ in range(rounds):
        begin = time.perf_counter()
        moves = balance.plan_moves(nodes, residents, balance.Goals(True, 10), 1000).moves
        took.append((time.perf_counter() - begin) * 1000)
    causes = ", ".join(f"{number} {cause}" for cause, number in Counter(each.cause for each in moves).items())
    return [Figure(f"balance, {len(nodes)} nodes, {count} VMs", "ms", tuple(took), median=5000.0, note=f"balance: {causes}.")]


def pool(lists: bool, hosts: int = 32, count: int = 1000) -> Layout:
    """Return a cluster whose VMs the planner has placed. With `lists`, 2 % of the VMs may run on only ten nodes."""
    dice, ids = random.Random("pool"), [NodeId(node) for node in range(1, hosts + 1)]
    drawn = (_vm("mixed", number, dice) for number in range(count))
    vms = [replace(vm, nodes=frozenset(dice.sample(ids, 10)) if vm.nodes and lists else None) for vm in drawn]
    memory = sum(vm.memory_kib for vm in vms) * 100 // 75 // hosts
    nodes = tuple(_node("full", node, memory, count, dice) for node in ids)
    return Layout(nodes, nodes, tuple((each.vm, each.node) for each in plan_placements(nodes, (), vms).placements))


def any_losses(lists: bool, rounds: int = ROUNDS) -> list[Figure]:
    """Return a figure for N = 1 to 4. Its note has the verdict, and whether the search was exhaustive."""
    layout, found = pool(lists), []
    answer = {
        "data": encode_layout(layout),
        "tolerate": 0,
        "bearable": 15,
        "lose": [],
        "gaps": [],
        "local_networks": [],
        "unprotected_by_node": [],
    }
    for count in range(1, 5):
        took = []
        for _ in range(rounds):
            begin = time.perf_counter()
            *_, verdict = tolerance.report_lines(tolerance.evaluate_losses(answer, count), {})
            took.append((time.perf_counter() - begin) * 1000)
        name = f"plan --any {count}, {len(layout.hosts)} nodes, {len(layout.vms)} VMs" + ", node lists" * lists
        found.append(Figure(name, "ms", tuple(took), median=1000.0, note=f"{name}: {verdict}."))
    return found
