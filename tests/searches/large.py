"""Tests large ledgers. The nodes start with different versions of a large ledger, and must synchronize their replicas."""

from collections.abc import Sequence

from corolistener.core.model.rows import Placed, Rows, Version
from corolistener.core.model.vm import Vm
from corolistener.core.protocol.actions import Record
from corolistener.ids import NodeId, Ticket, VmName
from corolistener.sim.runs.cluster import build_world
from corolistener.sim.world.world import World

WITHIN_MS = 120_000


def many(vms: int, nodes: Sequence[NodeId]) -> tuple[Placed, ...]:
    """Return `vms` ledger rows with realistic names and storages. All definitions differ."""
    return tuple(
        Placed(
            Vm(
                VmName(f"customer-{number:06}.example.org"),
                memory_kib=1_048_576 + number,
                storages=frozenset(("/var/lib/libvirt/images", f"pool{number % 7}")),
                definition=f"{number * 0x9E3779B97F4A7C15F39CC0605CEDC834 % 2**256:064x}",
            ),
            nodes[number % len(nodes)],
        )
        for number in range(vms)
    )


def started(vms: int, behind: int = 1) -> World:
    """Start three nodes with a ledger of `vms` VMs. The last node's replica is missing `behind` rows."""
    made = build_world((50, 20, 10), seed=1)
    rows = many(vms, tuple(made.machines))
    for node, machine in made.machines.items():
        there = rows[: len(rows) - behind] if node == max(made.machines) else rows
        version = Version(4, 0, len(there), "aaaaaaaaaaaaaaaa")
        machine.memory.write(Record(Ticket(1), version, Rows(placed=there), True))
    for node in made.machines:
        made.power_on(node)
    return made


def opened(made: World) -> bool:
    """Return whether all daemons have opened and committed the same ledger."""
    replicas = [daemon.pump.core.state.replica for daemon in made.daemons.values()]
    return len({each.version for each in replicas}) == 1 and all(each.open and each.committed >= 0 for each in replicas)


def opens_within(made: World) -> int | None:
    """Return the simulated time in ms until all nodes have opened the ledger, or None on timeout."""
    while made.heap.now < WITHIN_MS:
        made.pass_time(100)
        if opened(made):
            return made.heap.now
    return None
