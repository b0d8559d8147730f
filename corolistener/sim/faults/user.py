"""Further faults of hypervisors and users. A third of the random runs with VMs contain a few of these faults."""

from collections.abc import Sequence
from dataclasses import replace
from functools import partial
from random import Random

from corolistener.core.protocol.requests import ForgetRequest
from corolistener.ids import NodeId
from corolistener.sim.faults.fault import Drawn, Fault, Undo
from corolistener.sim.faults.identity import IDENTITY_FAULTS
from corolistener.sim.faults.service import KILLS_FAIL
from corolistener.sim.faults.vms import ITS, VM_FAULTS, named, vm_words
from corolistener.sim.machine.executions import NEWS_MS
from corolistener.sim.machine.instances import REVISED
from corolistener.sim.world.vms import call_once_cluster_knows
from corolistener.sim.world.world import World

SHARE = 1 / 3
LATE_MS = 600


def _redefine_running_vm(world: World, node: NodeId, words: Sequence[str]) -> None:
    """Change a running VM's definition, as a snapshot or a new device does. Does nothing while the VM is migrating."""
    vm_world = world.vm_world
    name = named(world, node, words[0])
    now = world.heap.now
    if vm_world is None or name not in vm_world.users.vms:
        return
    users = vm_world.users
    found = [at.hypervisor for at in vm_world.nodes.values() if name in at.hypervisor.instances]
    if len(found) != 1 or not found[0].answers or found[0].frozen:
        return
    instance = found[0].instances[name]
    vm = users.vms[name]
    if not instance.running or instance.vm.uuid != vm.uuid:
        return
    new = f"{vm.definition.partition(REVISED)[0]}{REVISED}{now}"
    instance.vm = replace(instance.vm, definition=new)
    users.vms[name] = replace(vm, definition=new)
    found[0].report_instance_change(name)
    call_once_cluster_knows(
        vm_world, name, lambda each: each.vm.definition == new, lambda: users.redefined.update({(name, vm.uuid): now})
    )


def _delay_hypervisor_events(world: World, node: NodeId, words: Sequence[str]) -> None:
    """From now on, delay the events of all hypervisors by up to LATE_MS, as on busy hosts."""
    if world.vm_world is not None:
        for at in world.vm_world.nodes.values():
            at.hypervisor.lag_ms = LATE_MS - NEWS_MS[2]


def _use_own_migration_network(world: World, node: NodeId, words: Sequence[str]) -> None:
    """From now on, migrations use a network of their own, so they continue when the ring is cut."""
    if world.vm_world is not None:
        world.vm_world.own_network = True


def _migrate_with_lost_answer(world: World, node: NodeId, words: Sequence[str]) -> Undo | None:
    """Migrate a VM away from this node. The hypervisor misses the end, and tries to resume the source's instance."""
    VM_FAULTS["operator-moves"].strike(world, node, (ITS, "n0", "live"))
    return VM_FAULTS["vm-hangs"].strike(world, node, ("vm-migrate-both",))


def _request_vm_forget(world: World, node: NodeId, words: Sequence[str]) -> None:
    """Simulate `vm forget`. With a second argument, the user shuts the VM down that many ms before the request."""
    vm_world = world.vm_world
    name = named(world, node, words[0])
    if vm_world is None or name not in vm_world.users.vms:
        return
    if words[1:]:
        vm_world.shut_down_by_hand(name)
        world.heap.after(int(words[1]), partial(_request_vm_forget, world, node, (name,)))
    elif node in world.daemons:
        vm_world.users.to_forget[world.requests + 1] = name  # record before sending: the master may act at once
        vm_world.request(node, ForgetRequest(name))


def _recreate_vm_with_new_uuid(world: World, node: NodeId, words: Sequence[str]) -> None:
    """Shut a VM down and undefine it. After `words[1]` ms, create a VM with the same name and a new UUID on this node."""
    vm_world = world.vm_world
    name = named(world, node, words[0])
    if vm_world is None or name not in vm_world.users.vms:
        return

    def create_namesake() -> None:
        IDENTITY_FAULTS["vm-twin"].strike(world, node, (name,))
        world.changed()

    vm_world.shut_down_by_hand(name)
    IDENTITY_FAULTS["vm-undefined"].strike(world, node, (name,))
    world.heap.after(int(words[1]), create_namesake)


def _draw_vm_and_delay(dice: Random, nodes: Sequence[NodeId]) -> tuple[str, ...]:
    return (*vm_words(dice, nodes), str(dice.choice((50, 700, 4000))))


USER_FAULTS: dict[str, Fault] = {
    "vm-redefined": Fault(_redefine_running_vm, 3, (), vm_words),
    "events-late": Fault(_delay_hypervisor_events),
    "migration-network": Fault(_use_own_migration_network, 3),
    "kills-fail": KILLS_FAIL,
    "migration-doubles": Fault(_migrate_with_lost_answer, 1, (12_000, 25_000)),
    "operator-forgets": Fault(
        _request_vm_forget, 2, (), lambda dice, nodes: _draw_vm_and_delay(dice, nodes)[: dice.randint(1, 2)]
    ),
    "vm-recreated": Fault(_recreate_vm_with_new_uuid, 1, (), _draw_vm_and_delay),
}
"""Maps the fault names in stories and random runs to their definitions."""


def draw_extra_faults(kinds: dict[str, Fault], seed: int, nodes: Sequence[NodeId], now: int, ends: int) -> list[Drawn]:
    """Generate faults of these kinds, at most `Fault.weight` faults of each kind.

    Each kind has its own random generator, so that a new kind does not change the other values generated from the seed.
    """
    found: list[Drawn] = []
    if Random(f"extra {seed}").random() >= SHARE:
        return found
    for name, fault in kinds.items():
        dice = Random(f"{name} {seed}")
        for _ in range(dice.randint(0, fault.weight)):
            lasts = dice.choice(fault.lasts) if fault.lasts else None
            found.append((dice.randint(now, ends), name, f"n{dice.choice(nodes)}", fault.words(dice, nodes), lasts))
    return found
