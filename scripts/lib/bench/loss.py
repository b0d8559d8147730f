"""Measures the daemons' processor time after the loss of one of ten simulated nodes, until its VMs run elsewhere.

The cluster is built once for each size. Each round runs in a forked copy of it.
"""

import gc
import multiprocessing
import time
from collections import Counter
from collections.abc import Callable, Iterator
from concurrent.futures import ProcessPoolExecutor
from contextlib import ExitStack
from dataclasses import replace
from typing import Any
from unittest import mock

from bench import swarm
from bench.figures import Figure
from corolistener.ids import NodeId
from corolistener.sim.heap import collect_garbage_less_often
from corolistener.sim.machine.machines import Port
from corolistener.sim.world.nodes import Daemon, Watched
from corolistener.sim.world.options import VmOptions
from corolistener.sim.world.world import World
from corolistener.wire import ring as wire

NODES, VMS, QUICK_VMS = 10, (300, 3000), (20, 200)
LIMIT_MS, LOOK_MS, SETTLE_MS = 120_000, 20, 2000
MOST_S = 1.0
NOTE = (
    f"Loss of a node: {NODES} simulated nodes with fence agents, and four parallel starts on each. The time of the busiest node"
    " in its core, engine, journal and message coding, from the power cut until every VM that has room runs again. The"
    " simulator, its checkers, libvirt and the log are not counted. In every other round the lost node is the master."
)
_made: World
"""The cluster that the forked rounds inherit."""


class Meter:
    """Charges what `clock` counts to the node whose code runs. The simulator's own share goes to None."""

    def __init__(self, clock: Callable[[], float]) -> None:
        self.spent: Counter[NodeId | None] = Counter()
        self._clock, self._since, self._node = clock, clock(), None

    def switch(self, node: NodeId | None) -> NodeId | None:
        now, before = self._clock(), self._node
        self.spent[before] += now - self._since
        self._since, self._node = now, node
        return before

    def charging(self, function: Callable[..., Any], whom: Callable[..., NodeId | None]) -> Callable[..., Any]:
        """Return `function`, charged to the node that `whom` finds in its arguments."""

        def charged(*given: Any) -> Any:
            before = self.switch(whom(*given))
            try:
                return function(*given)
            finally:
                self.switch(before)

        return charged


def filled(vms: int, room: float = 1.0, nodes: int = NODES) -> World:
    """Return a cluster without checkers that runs `vms` VMs. The other nodes have room for the share `room` of one node's."""
    each = vms // nodes
    places = each + int(room * each / (nodes - 1)) + (room == 1)
    options = VmOptions(agents=True, boots_after_ms=None, memory_kib=places * swarm.VM_KIB, cpus=128, progress=True)
    made = swarm.booted(nodes, vms=options)
    made.checker.rules.clear()
    swarm.adopt(made, vms)
    made.pass_time(SETTLE_MS)
    return made


def lose(made: World, victim: NodeId, meter: Meter) -> None:
    """Cut a node's power, and run until the other nodes are full or run all of its VMs."""
    options, running = made.vm_world.options, made.vm_world.executions.at
    expected = min(len(made.vm_world.users.vms), (len(made.machines) - 1) * (options.memory_kib // swarm.VM_KIB))
    deliver, decode = made.totem._receive_item, meter.charging(lambda _, item: item.decode_once(), lambda node, _: node)

    def taken(node: NodeId, item: Any) -> Any:  # the simulator shares decoded messages between its nodes
        if item.data is not None:
            item = replace(item, decoded=None)
            decode(node, item)
        return deliver(node, item)

    for daemon in made.daemons.values():
        daemon.pump.speech.decode, daemon.pump.journal.most = wire.decode, 500
        daemon.pump.journal.newer.entries.clear()
    with ExitStack() as stack:
        stack.enter_context(mock.patch.object(made.totem, "_receive_item", taken))
        for name in ("process_events", "next_deadline"):
            charged = meter.charging(getattr(Watched, name), lambda pump, *_: pump.core.me)
            stack.enter_context(mock.patch.object(Watched, name, charged))
        for kind, name in ((Port, "start"), (Daemon, "send")):
            stack.enter_context(mock.patch.object(kind, name, meter.charging(getattr(kind, name), lambda *_: None)))
        made.power_off(victim)
        limit = made.heap.now + LIMIT_MS
        while sum(map(len, running.values())) < expected:
            assert made.heap.now < limit, f"the VMs of node {victim} do not run within {LIMIT_MS} ms"
            made.pass_time(LOOK_MS)
    assert len(set().union(*running.values())) == expected, "a VM runs twice"


def busiest(meter: Meter) -> float:
    return max(spent for node, spent in meter.spent.items() if node is not None)


def _round(number: int) -> float:
    master = next(node for node, daemon in _made.daemons.items() if daemon.pump.core.state.role.acting)
    others = [node for node in _made.daemons if node != master]
    meter = Meter(time.process_time)
    lose(_made, others[number % len(others)] if number % 2 else master, meter)
    return busiest(meter)


def _rounds(vms: int, room: float, rounds: int) -> tuple[float, ...]:
    global _made
    collect_garbage_less_often()
    _made = filled(vms, room)
    gc.freeze()  # a daemon does not have the other nodes on its heap
    with multiprocessing.get_context("fork").Pool(1, maxtasksperchild=1) as pool:
        return tuple(pool.map(_round, range(rounds), chunksize=1))


def figures(rounds: int, quick: bool = False) -> Iterator[Figure]:
    """Yield the time for each size, its growth for ten times the VMs, and the time if half of the lost VMs find no room."""
    few, many = QUICK_VMS if quick else VMS
    with ProcessPoolExecutor(1, multiprocessing.get_context("spawn"), max_tasks_per_child=1) as pool:
        small, large, full = (pool.submit(_rounds, *case, rounds).result() for case in ((few, 1), (many, 1), (many, 0.5)))
    for vms, values in ((few, small), (many, large)):
        yield Figure(f"a node with {vms // NODES} of {vms} VMs is lost: processor time", "s", values, median=MOST_S, note=NOTE)
    growth = tuple(a / b for a, b in zip(large, small, strict=True))
    yield Figure(f"a node is lost: {many} VMs : {few} VMs", "×", growth, median=swarm.GROWTH_MOST, note=NOTE)
    name = f"a node with {many // NODES} of {many} VMs is lost, and half find no room: processor time"
    yield Figure(name, "s", full, median=MOST_S, note=NOTE)
