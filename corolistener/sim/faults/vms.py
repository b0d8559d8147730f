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
from corolistener.sim.world.options import STORAGE, parse_policy, parse_vm
from corolistener.sim.world.storage import NOTICE_MS
from corolistener.sim.world.world import World

VMS_MOST = 60
ITS = "its"


def _resolve_vm_argument(world: World, node: NodeId, word: str) -> VmName:
    """Return the VM name for the argument `word`. The keyword `its` gives a VM of this node, or else an unused name."""
    if word != ITS or world.vm_world is None:
        return VmName(word)
    rows = sorted(world.vm_world.newest().placements_on(node), key=lambda row: not row.to)
    return rows[0].vm.name if rows else VmName(ITS)


def _create_vm(world: World, node: NodeId, words: Sequence[str]) -> None:
    if world.vm_world is not None and VmName(words[0]) not in world.vm_world.users.vms:
        world.vm_world.create_vm_by_hand(parse_vm(VmName(words[0]), words[1:]), node)


def _start_vm_by_hand(world: World, node: NodeId, words: Sequence[str]) -> None:
    """Simulate a user who starts a VM on this node, even if the VM is placed on another node."""
    name = _resolve_vm_argument(world, node, words[0])
    if world.vm_world is not None and name in world.vm_world.users.vms:
        world.vm_world.start_vm_by_hand(name, node)


def _start_stopped_vm_by_hand(world: World, node: NodeId, words: Sequence[str]) -> None:
    """Simulate a user who starts a shut-down VM again on its assigned node."""
    name = _resolve_vm_argument(world, node, words[0])
    vm_world = world.vm_world
    row = vm_world.newest().placements.get(name) if vm_world is not None else None
    if vm_world is not None and row is not None and not vm_world.users.wanted.get(name, True):
        vm_world.start_vm_by_hand(name, row.node)


def _shut_vm_down_by_hand(world: World, node: NodeId, words: Sequence[str]) -> None:
    name = _resolve_vm_argument(world, node, words[0])
    if world.vm_world is not None and name in world.vm_world.users.vms:
        world.vm_world.shut_down_by_hand(name)


def _suspend_vm_by_hand(world: World, node: NodeId, words: Sequence[str]) -> None:
    name = _resolve_vm_argument(world, node, words[0])
    if world.vm_world is not None:
        world.vm_world.suspend_by_hand(name)


def _crash_vm(world: World, node: NodeId, words: Sequence[str]) -> None:
    name = _resolve_vm_argument(world, node, words[0])
    if world.vm_world is not None:
        world.vm_world.users.record_crash(name, world.heap.now)
        for at in world.vm_world.nodes.values():
            at.hypervisor.end_by_hand(name, by_user=False)


def _hang_or_fail_vm_actions(world: World, node: NodeId, words: Sequence[str]) -> Undo:
    """Make the VM actions named in `words` hang (for example `vm-start`) or fail (for example `vm-start-fails`)."""
    hung = world.machines[node].hung
    hung.update(words)

    def let_actions_work() -> None:
        hung.difference_update(words)
        if world.vm_world is not None:
            world.vm_world.resume_hypervisor_jobs(node)

    return let_actions_work


def _stop_hypervisor(world: World, node: NodeId, words: Sequence[str]) -> Undo | None:
    if world.vm_world is None:
        return None
    world.vm_world.stop_hypervisor(node)
    return partial(world.vm_world.start_hypervisor, node)


def _fill_ledger_disk(world: World, node: NodeId, words: Sequence[str]) -> Undo:
    def set_disk_full(full: bool) -> None:
        world.machines[node].memory.full = full
        serving.schedule_probe(world, node)

    set_disk_full(True)
    return partial(set_disk_full, False)


def _remove_storage_access(world: World, node: NodeId, words: Sequence[str]) -> Undo | None:
    if world.vm_world is None:
        return None
    storages = world.vm_world.nodes[node].hypervisor.storages
    storages.discard(STORAGE)
    return partial(storages.add, STORAGE)


def _break_storage_path(state: str, world: World, node: NodeId, words: Sequence[str]) -> Undo | None:
    """Break a node's path to the shared storage, so that the daemon's test notices it.

    The words are `[writing] [forgotten] [notice=MS]`.

    - `writing`: the running VMs have writes in flight, so their processes cannot end while the path hangs.
    - `forgotten`: the hypervisor stops listing such a process when it is killed.
    - `notice`: how long the daemon needs to notice the beginning, and the end.
    """
    if world.vm_world is None:
        return None
    late_ms = next((int(word.removeprefix("notice=")) for word in words if word.startswith("notice=")), NOTICE_MS)
    path = world.vm_world.nodes[node].path
    hypervisor = world.vm_world.nodes[node].hypervisor
    path.set_state(state, late_ms)
    if state == "hangs" and "writing" in words:
        hypervisor.writing |= {
            name for name, each in hypervisor.instances.items() if each.running and hypervisor.storage_failure(each.vm)
        }
        hypervisor.forgets = "forgotten" in words
    return partial(path.set_state, "", late_ms)


def _make_isolation_block_leak(world: World, node: NodeId, words: Sequence[str]) -> Undo | None:
    """Add a routing rule that outranks the block of an isolation. Pending writes land as soon as the wire works."""
    if world.vm_world is None:
        return None
    path = world.vm_world.nodes[node].path
    path.set_leaking(True)
    return partial(path.set_leaking, False)


def _set_fence_agent_fault(world: World, node: NodeId, words: Sequence[str]) -> Undo | None:
    if world.vm_world is None:
        return None
    agent = world.vm_world.nodes[node].agent
    agent.manner = Manner(words[0])
    return partial(setattr, agent, "manner", Manner.WORKS)


def _confirm_powered_off_nodes(world: World, node: NodeId, words: Sequence[str]) -> None:
    """An operator checks which nodes are powered off, and sends a confirmation for each of them to this node's daemon."""
    if world.vm_world is not None:
        for other in world.vm_world.nodes:
            if world.vm_world.is_powered_off(other):
                world.vm_world.confirm(node, other)


def _request_panic(world: World, node: NodeId, words: Sequence[str]) -> Undo | None:
    if world.vm_world is None:
        return None
    world.vm_world.request_panic_change(node, calm=False, reason="drill")
    vm_world = world.vm_world

    def request_end_of_panic() -> None:
        vm_world.request_panic_change(node, calm=True)

    return request_end_of_panic


def _request_arm_or_disarm(calm: bool, world: World, node: NodeId, words: Sequence[str]) -> None:
    if world.vm_world is not None:
        world.vm_world.request_panic_change(node, calm, "drill", by="operator")


def _begin_host_reboot(world: World, node: NodeId, words: Sequence[str]) -> Undo:
    """Begin a reboot. It ends with a loss of power if the daemon has not left by then."""
    world.ask_to_leave(node, host_stops=True)

    def power_cycle() -> None:
        world.power_off(node)
        world.power_on(node)

    return power_cycle


def _power_off_all_nodes(world: World, node: NodeId, words: Sequence[str]) -> Undo:
    """Cut the power of all nodes, and power them on again in the given order, 1.5 s apart."""
    for other in world.machines:
        world.power_off(other)

    def power_on_in_order() -> None:
        for number, word in enumerate(words):
            other = NodeId(int(word.removeprefix("n")))
            world.heap.after(number * 1500, partial(world.power_on, other))

    return power_on_in_order


def _request_vm_move(world: World, node: NodeId, words: Sequence[str]) -> None:
    _request_if_vm_exists(
        world, node, MoveRequest(_resolve_vm_argument(world, node, words[0]), _parse_node(words[1]), words[2] == "live")
    )


def _migrate_vm_by_hand(world: World, node: NodeId, words: Sequence[str]) -> None:
    """Run `virsh migrate` with this node as the target."""
    if world.vm_world is not None:
        user_migrations.begin_migration(world.vm_world, _resolve_vm_argument(world, node, words[0]), node)


def _request_move_cancel(world: World, node: NodeId, words: Sequence[str]) -> None:
    _request_if_vm_exists(world, node, CancelRequest(_resolve_vm_argument(world, node, words[0])))


def _set_guest_memory_load(world: World, node: NodeId, words: Sequence[str]) -> None:
    """Describe a guest for its migrations: `VM USED HOT DIRTIES`, in MiB and MiB/s (sim/machine/vm_jobs)."""
    if world.vm_world is not None:
        world.vm_world.users.guests[VmName(words[0])] = Guest(*(int(word) * MIB for word in words[1:]))


def _request_vm_start(world: World, node: NodeId, words: Sequence[str]) -> None:
    _request_if_vm_exists(world, node, StartRequest(_resolve_vm_argument(world, node, words[0]), _parse_node(words[1])))


def _request_vm_stop(world: World, node: NodeId, words: Sequence[str]) -> None:
    _request_if_vm_exists(world, node, StopRequest(_resolve_vm_argument(world, node, words[0])))


def _request_vm_restart(world: World, node: NodeId, words: Sequence[str]) -> None:
    _request_if_vm_exists(world, node, RestartRequest(_resolve_vm_argument(world, node, words[0])))


def _request_policy_change(world: World, node: NodeId, words: Sequence[str]) -> None:
    _request_if_vm_exists(world, node, PolicyRequest(_resolve_vm_argument(world, node, words[0]), parse_policy(words[1:])))


def _request_balancing(world: World, node: NodeId, words: Sequence[str]) -> None:
    if world.vm_world is not None:
        world.vm_world.request(node, BalanceRequest(int(words[0])))


def _request_if_vm_exists(world: World, node: NodeId, request: VmRequest) -> None:
    if world.vm_world is not None and request.name in world.vm_world.users.vms:
        world.vm_world.request(node, request)


def _request_moves_to_node(world: World, node: NodeId, words: Sequence[str]) -> None:
    """An operator moves `words[0]` VMs to this node, for example because the node has rejoined without VMs."""
    vm_world = world.vm_world
    if vm_world is None:
        return
    rows = [row for _, row in sorted(vm_world.newest().placements.items()) if node not in row.holders and row.on]
    for row in rows[: int(words[0])]:
        for at in sorted(world.daemons):
            vm_world.request(at, MoveRequest(row.vm.name, node, live=True))


def _request_maintenance(world: World, node: NodeId, words: Sequence[str]) -> Undo | None:
    """Simulate an operator who puts this node into maintenance, with or without a drain, and later ends the maintenance."""
    vm_world = world.vm_world
    if vm_world is None:
        return None
    at = min((each for each in world.daemons if each != node), default=node)
    vm_world.request(at, MaintenanceRequest(node, drain=words[0] == "drain"))

    def end_maintenance() -> None:
        for each in sorted(world.daemons):
            vm_world.request(each, MaintenanceRequest(node, on=False))

    return end_maintenance


def _draw_move_words(dice: Random, nodes: Sequence[NodeId]) -> tuple[str, ...]:
    return (
        *_draw_vm_words(dice, nodes),
        dice.choice(("n0", *(f"n{node}" for node in nodes))),
        dice.choice(("live", "live", "cold")),
    )


def _parse_node(word: str) -> NodeId:
    return NodeId(int(word.removeprefix("n")))


def _draw_vm_words(dice: Random, nodes: Sequence[NodeId]) -> tuple[str, ...]:
    if dice.random() < 0.25:
        return (ITS,)
    return (f"v{dice.randint(1, dice.choice((2, 4, 4, 8, 8, 12, VMS_MOST)))}",)


def _draw_hang_words(dice: Random, nodes: Sequence[NodeId]) -> tuple[str, ...]:
    if dice.random() < 0.05:
        return ("vm-mark-lost",)
    operation = dice.choice(("start", "resume", "suspend", "stop", "mark", "migrate", "shutdown"))
    return (f"vm-{operation}{dice.choice(('', '-fails'))}",) if dice.random() < 0.9 else ("vm-migrate-both",)


named = _resolve_vm_argument
vm_words = _draw_vm_words
LONG = (500, 2000, 6000, 12_000, 25_000)
VM_FAULTS: dict[str, Fault] = {
    "vm-created": Fault(_create_vm, 0),
    "user-starts": Fault(_start_vm_by_hand, 2, (), _draw_vm_words),
    "user-starts-again": Fault(_start_stopped_vm_by_hand, 3, (), _draw_vm_words),
    "user-stops": Fault(_shut_vm_down_by_hand, 2, (), _draw_vm_words),
    "user-suspends": Fault(_suspend_vm_by_hand, 2, (), _draw_vm_words),
    "vm-crashes": Fault(_crash_vm, 3, (), _draw_vm_words),
    "vm-hangs": Fault(_hang_or_fail_vm_actions, 3, LONG, _draw_hang_words),
    "hypervisor-stopped": Fault(_stop_hypervisor, 2, LONG),
    "memory-full": Fault(_fill_ledger_disk, 2, LONG),
    "storage-lost": Fault(_remove_storage_access, 1, LONG),
    "agent": Fault(_set_fence_agent_fault, 2, LONG, lambda dice, nodes: (dice.choice(("fails", "hangs", "times-out")),)),
    "operator-confirms": Fault(_confirm_powered_off_nodes, 3),
    "operator-moves": Fault(_request_vm_move, 10, (), _draw_move_words),
    "operator-fills": Fault(_request_moves_to_node, 2, (), lambda dice, nodes: (str(dice.randint(1, 4)),)),
    "operator-starts": Fault(_request_vm_start, 2, (), _draw_move_words),
    "operator-stops": Fault(_request_vm_stop, 1, (), _draw_vm_words),
    "operator-drains": Fault(_request_maintenance, 3, LONG, lambda dice, nodes: (dice.choice(("drain", "drain", "keep")),)),
    "panic": Fault(_request_panic, 1, LONG),
    "all-power-off": Fault(
        _power_off_all_nodes,
        1,
        (100, 3000, 10_000),
        lambda dice, nodes: tuple(f"n{node}" for node in dice.sample(nodes, len(nodes))),
    ),
}
"""Maps the fault names in stories and random runs to their definitions."""

TRUSTING = frozenset({"daemon-killed", "daemon-crashes", "daemon-paused", "machine-paused", "vm-hangs", "hypervisor-stopped"})
"""Faults that must not occur if the cluster trusts lost nodes to suspend their own VMs (the proof kind `suspend`)."""
STORAGE_FAULTS = {f"storage-{state}": Fault(partial(_break_storage_path, state)) for state in ("hangs", "fails", "unmounted")}
STORAGE_FAULTS["block-leaks"] = Fault(_make_isolation_block_leak)
"""Only stories and aimed runs use these faults."""
ARMING_FAULTS = {
    "operator-disarms": Fault(partial(_request_arm_or_disarm, False)),
    "operator-arms": Fault(partial(_request_arm_or_disarm, True)),
}
ARMING_FAULTS["host-stops"] = Fault(_begin_host_reboot, 1, LONG)
"""Only stories and `--aim disarm` use these faults."""
TRANSFER_FAULTS = {
    "guest-works": Fault(_set_guest_memory_load),
    "user-migrates": Fault(_migrate_vm_by_hand),
    "operator-cancels": Fault(_request_move_cancel),
}
"""Only stories and `--aim convergence` use these faults. They need the option `progress`."""
PLACEMENT_FAULTS = {"operator-sets": Fault(_request_policy_change), "operator-balances": Fault(_request_balancing)}
"""Only stories and `--aim placement` use these faults."""
WISH_FAULTS = {"operator-restarts": Fault(_request_vm_restart)}
"""Only stories and `--aim wishes` use this fault."""
