"""Faults related to VMs: failures of hypervisors, fence agents and the ledger's disk, and actions of users and operators.

In a simulation without VMs, these faults do nothing. The VMs of random runs are named v1, v2 and so on, up to `VMS_MOST`. As a
fault's argument, the keyword `its` selects a VM of the affected node, preferably a VM that is migrating from or to that node.
"""

from collections.abc import Sequence
from functools import partial
from random import Random

from corolistener.core.protocol.requests import (
    BalanceRequest,
    CancelRequest,
    MaintenanceRequest,
    MoveRequest,
    PolicyRequest,
    RestartRequest,
    StartRequest,
    StopRequest,
    VmRequest,
)
from corolistener.ids import NodeId, VmName
from corolistener.sim.faults.fault import Fault, Undo
from corolistener.sim.machine.agents import Manner
from corolistener.sim.machine.vm_jobs import MIB, Guest
from corolistener.sim.world import serving, user_migrations
from corolistener.sim.world.options import STORAGE, read_policy, read_vm
from corolistener.sim.world.storage import NOTICE_MS
from corolistener.sim.world.world import World

VMS_MOST = 60
ITS = "its"


def _named(world: World, node: NodeId, word: str) -> VmName:
    """Return the VM name for the argument `word`. The keyword `its` gives a VM of this node, or else an unused name."""
    if word != ITS or world.vm_world is None:
        return VmName(word)
    rows = sorted(world.vm_world.newest().placements_on(node), key=lambda row: not row.to)
    return rows[0].vm.name if rows else VmName(ITS)


def _created(world: World, node: NodeId, words: Sequence[str]) -> None:
    if world.vm_world is not None and VmName(words[0]) not in world.vm_world.users.vms:
        world.vm_world.create(read_vm(VmName(words[0]), words[1:]), node)


def _user_starts(world: World, node: NodeId, words: Sequence[str]) -> None:
    """Simulate a user who starts a VM on this node, even if the VM is placed on another node."""
    name = _named(world, node, words[0])
    if world.vm_world is not None and name in world.vm_world.users.vms:
        world.vm_world.start(name, node)


def _user_starts_again(world: World, node: NodeId, words: Sequence[str]) -> None:
    """Simulate a user who starts a shut-down VM again on its assigned node."""
    name, vm_world = _named(world, node, words[0]), world.vm_world
    row = vm_world.newest().placements.get(name) if vm_world is not None else None
    if vm_world is not None and row is not None and not vm_world.users.wanted.get(name, True):
        vm_world.start(name, row.node)


def _user_stops(world: World, node: NodeId, words: Sequence[str]) -> None:
    name = _named(world, node, words[0])
    if world.vm_world is not None and name in world.vm_world.users.vms:
        world.vm_world.shut_down(name)


def _user_suspends(world: World, node: NodeId, words: Sequence[str]) -> None:
    name = _named(world, node, words[0])
    if world.vm_world is not None:
        world.vm_world.suspend(name)


def _crashes(world: World, node: NodeId, words: Sequence[str]) -> None:
    name = _named(world, node, words[0])
    if world.vm_world is not None:
        world.vm_world.users.crashes(name, world.heap.now)
        for at in world.vm_world.nodes.values():
            at.hypervisor.end_by_hand(name, by_user=False)


def _hangs(world: World, node: NodeId, words: Sequence[str]) -> Undo:
    """Make the VM actions named in `words` hang (for example `vm-start`) or fail (for example `vm-start-fails`)."""
    hung = world.machines[node].hung
    hung.update(words)

    def end() -> None:
        hung.difference_update(words)
        if world.vm_world is not None:
            world.vm_world.go_on(node)

    return end


def _hypervisor(world: World, node: NodeId, words: Sequence[str]) -> Undo | None:
    if world.vm_world is None:
        return None
    world.vm_world.stop_hypervisor(node)
    return partial(world.vm_world.start_hypervisor, node)


def _memory(world: World, node: NodeId, words: Sequence[str]) -> Undo:
    def switch(full: bool) -> None:
        world.machines[node].memory.full = full
        serving.probe_later(world, node)

    switch(True)
    return partial(switch, False)


def _storage(world: World, node: NodeId, words: Sequence[str]) -> Undo | None:
    if world.vm_world is None:
        return None
    storages = world.vm_world.nodes[node].hypervisor.storages
    storages.discard(STORAGE)
    return partial(storages.add, STORAGE)


def _breaks(state: str, world: World, node: NodeId, words: Sequence[str]) -> Undo | None:
    """Break a node's path to the shared storage, so that the daemon's test notices it.

    The words are `[writing] [forgotten] [notice=MS]`.

    - `writing`: the running VMs have writes in flight, so their processes cannot end while the path hangs.
    - `forgotten`: the hypervisor stops listing such a process when it is killed.
    - `notice`: how long the daemon needs to notice the beginning, and the end.
    """
    if world.vm_world is None:
        return None
    late_ms = next((int(word.removeprefix("notice=")) for word in words if word.startswith("notice=")), NOTICE_MS)
    path, hypervisor = world.vm_world.nodes[node].path, world.vm_world.nodes[node].hypervisor
    path.set(state, late_ms)
    if state == "hangs" and "writing" in words:
        hypervisor.writing |= {name for name, each in hypervisor.instances.items() if each.running and hypervisor.cut(each.vm)}
        hypervisor.forgets = "forgotten" in words
    return partial(path.set, "", late_ms)


def _block_leaks(world: World, node: NodeId, words: Sequence[str]) -> Undo | None:
    """Add a routing rule that outranks the block of an isolation. Pending writes land as soon as the wire works."""
    if world.vm_world is None:
        return None
    path = world.vm_world.nodes[node].path
    path.leak(True)
    return partial(path.leak, False)


def _agent(world: World, node: NodeId, words: Sequence[str]) -> Undo | None:
    if world.vm_world is None:
        return None
    agent = world.vm_world.nodes[node].agent
    agent.manner = Manner(words[0])
    return partial(setattr, agent, "manner", Manner.WORKS)


def _confirms(world: World, node: NodeId, words: Sequence[str]) -> None:
    """An operator checks which nodes are powered off, and sends a confirmation for each of them to this node's daemon."""
    if world.vm_world is not None:
        for other in world.vm_world.nodes:
            if world.vm_world.harmless(other):
                world.vm_world.confirm(node, other)


def _panic(world: World, node: NodeId, words: Sequence[str]) -> Undo | None:
    if world.vm_world is None:
        return None
    world.vm_world.alarm(node, calm=False, reason="drill")
    vm_world = world.vm_world

    def end() -> None:
        vm_world.alarm(node, calm=True)

    return end


def _arms(calm: bool, world: World, node: NodeId, words: Sequence[str]) -> None:
    if world.vm_world is not None:
        world.vm_world.alarm(node, calm, "drill", by="operator")


def _host_stops(world: World, node: NodeId, words: Sequence[str]) -> Undo:
    """Begin a reboot. It ends with a loss of power if the daemon has not left by then."""
    world.ask_to_leave(node, host_stops=True)

    def boot() -> None:
        world.power_off(node)
        world.power_on(node)

    return boot


def _all_power(world: World, node: NodeId, words: Sequence[str]) -> Undo:
    """Cut the power of all nodes, and power them on again in the given order, 1.5 s apart."""
    for other in world.machines:
        world.power_off(other)

    def back() -> None:
        for number, word in enumerate(words):
            other = NodeId(int(word.removeprefix("n")))
            world.heap.after(number * 1500, partial(world.power_on, other))

    return back


def _moves(world: World, node: NodeId, words: Sequence[str]) -> None:
    _request(world, node, MoveRequest(_named(world, node, words[0]), _to(words[1]), words[2] == "live"))


def _user_migrates(world: World, node: NodeId, words: Sequence[str]) -> None:
    """Run `virsh migrate` with this node as the target."""
    if world.vm_world is not None:
        user_migrations.begin(world.vm_world, _named(world, node, words[0]), node)


def _cancels(world: World, node: NodeId, words: Sequence[str]) -> None:
    _request(world, node, CancelRequest(_named(world, node, words[0])))


def _works(world: World, node: NodeId, words: Sequence[str]) -> None:
    """Describe a guest for its migrations: `VM USED HOT DIRTIES`, in MiB and MiB/s (sim/machine/vm_jobs)."""
    if world.vm_world is not None:
        world.vm_world.users.guests[VmName(words[0])] = Guest(*(int(word) * MIB for word in words[1:]))


def _starts(world: World, node: NodeId, words: Sequence[str]) -> None:
    _request(world, node, StartRequest(_named(world, node, words[0]), _to(words[1])))


def _stops(world: World, node: NodeId, words: Sequence[str]) -> None:
    _request(world, node, StopRequest(_named(world, node, words[0])))


def _restarts(world: World, node: NodeId, words: Sequence[str]) -> None:
    _request(world, node, RestartRequest(_named(world, node, words[0])))


def _sets(world: World, node: NodeId, words: Sequence[str]) -> None:
    _request(world, node, PolicyRequest(_named(world, node, words[0]), read_policy(words[1:])))


def _balances(world: World, node: NodeId, words: Sequence[str]) -> None:
    if world.vm_world is not None:
        world.vm_world.request(node, BalanceRequest(int(words[0])))


def _request(world: World, node: NodeId, request: VmRequest) -> None:
    if world.vm_world is not None and request.name in world.vm_world.users.vms:
        world.vm_world.request(node, request)


def _fills(world: World, node: NodeId, words: Sequence[str]) -> None:
    """An operator moves `words[0]` VMs to this node, for example because the node has rejoined without VMs."""
    vm_world = world.vm_world
    if vm_world is None:
        return
    rows = [row for _, row in sorted(vm_world.newest().placements.items()) if node not in row.holders and row.on]
    for row in rows[: int(words[0])]:
        for at in sorted(world.daemons):
            vm_world.request(at, MoveRequest(row.vm.name, node, live=True))


def _drains(world: World, node: NodeId, words: Sequence[str]) -> Undo | None:
    """Simulate an operator who puts this node into maintenance, with or without a drain, and later ends the maintenance."""
    vm_world = world.vm_world
    if vm_world is None:
        return None
    at = min((each for each in world.daemons if each != node), default=node)
    vm_world.request(at, MaintenanceRequest(node, drain=words[0] == "drain"))

    def end() -> None:
        for each in sorted(world.daemons):
            vm_world.request(each, MaintenanceRequest(node, on=False))

    return end


def _move_words(dice: Random, nodes: Sequence[NodeId]) -> tuple[str, ...]:
    return (
        *_vm_words(dice, nodes),
        dice.choice(("n0", *(f"n{node}" for node in nodes))),
        dice.choice(("live", "live", "cold")),
    )


def _to(word: str) -> NodeId:
    return NodeId(int(word.removeprefix("n")))


def _vm_words(dice: Random, nodes: Sequence[NodeId]) -> tuple[str, ...]:
    if dice.random() < 0.25:
        return (ITS,)
    return (f"v{dice.randint(1, dice.choice((2, 4, 4, 8, 8, 12, VMS_MOST)))}",)


def _hang_words(dice: Random, nodes: Sequence[NodeId]) -> tuple[str, ...]:
    if dice.random() < 0.05:
        return ("vm-mark-lost",)
    operation = dice.choice(("start", "resume", "suspend", "stop", "mark", "migrate", "shutdown"))
    return (f"vm-{operation}{dice.choice(('', '-fails'))}",) if dice.random() < 0.9 else ("vm-migrate-both",)


named, vm_words = _named, _vm_words
LONG = (500, 2000, 6000, 12_000, 25_000)
VM_FAULTS: dict[str, Fault] = {
    "vm-created": Fault(_created, 0),
    "user-starts": Fault(_user_starts, 2, (), _vm_words),
    "user-starts-again": Fault(_user_starts_again, 3, (), _vm_words),
    "user-stops": Fault(_user_stops, 2, (), _vm_words),
    "user-suspends": Fault(_user_suspends, 2, (), _vm_words),
    "vm-crashes": Fault(_crashes, 3, (), _vm_words),
    "vm-hangs": Fault(_hangs, 3, LONG, _hang_words),
    "hypervisor-stopped": Fault(_hypervisor, 2, LONG),
    "memory-full": Fault(_memory, 2, LONG),
    "storage-lost": Fault(_storage, 1, LONG),
    "agent": Fault(_agent, 2, LONG, lambda dice, nodes: (dice.choice(("fails", "hangs", "times-out")),)),
    "operator-confirms": Fault(_confirms, 3),
    "operator-moves": Fault(_moves, 10, (), _move_words),
    "operator-fills": Fault(_fills, 2, (), lambda dice, nodes: (str(dice.randint(1, 4)),)),
    "operator-starts": Fault(_starts, 2, (), _move_words),
    "operator-stops": Fault(_stops, 1, (), _vm_words),
    "operator-drains": Fault(_drains, 3, LONG, lambda dice, nodes: (dice.choice(("drain", "drain", "keep")),)),
    "panic": Fault(_panic, 1, LONG),
    "all-power-off": Fault(
        _all_power, 1, (100, 3000, 10_000), lambda dice, nodes: tuple(f"n{node}" for node in dice.sample(nodes, len(nodes)))
    ),
}
"""Maps the fault names in stories and random runs to their definitions."""

TRUSTING = frozenset({"daemon-killed", "daemon-crashes", "daemon-paused", "machine-paused", "vm-hangs", "hypervisor-stopped"})
"""Faults that must not occur if the cluster trusts lost nodes to suspend their own VMs (the proof kind `suspend`)."""
STORAGE_FAULTS = {f"storage-{state}": Fault(partial(_breaks, state)) for state in ("hangs", "fails", "unmounted")}
STORAGE_FAULTS["block-leaks"] = Fault(_block_leaks)
"""Only stories and aimed runs use these faults."""
ARMING_FAULTS = {"operator-disarms": Fault(partial(_arms, False)), "operator-arms": Fault(partial(_arms, True))}
ARMING_FAULTS["host-stops"] = Fault(_host_stops, 1, LONG)
"""Only stories and `--aim disarm` use these faults."""
TRANSFER_FAULTS = {"guest-works": Fault(_works), "user-migrates": Fault(_user_migrates), "operator-cancels": Fault(_cancels)}
"""Only stories and `--aim convergence` use these faults. They need the option `progress`."""
PLACEMENT_FAULTS = {"operator-sets": Fault(_sets), "operator-balances": Fault(_balances)}
"""Only stories and `--aim placement` use these faults."""
WISH_FAULTS = {"operator-restarts": Fault(_restarts)}
"""Only stories and `--aim wishes` use this fault."""
