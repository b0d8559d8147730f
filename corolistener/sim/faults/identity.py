"""Faults in which users and administrators hide, rename, undefine or duplicate VMs, or make them unmanaged.

As in sim/faults/vms, a fault's argument is either a VM name such as `v1`, or the keyword `its` for a VM of the affected node.
"""

from collections.abc import Sequence
from dataclasses import replace
from functools import partial

from corolistener.core.protocol.events import Departure
from corolistener.ids import NodeId, VmName
from corolistener.sim.faults.fault import Fault, Undo
from corolistener.sim.faults.vms import LONG, _draw_vm_words, _resolve_vm_argument
from corolistener.sim.machine.hypervisor import Hypervisor
from corolistener.sim.machine.instances import BULKY, uuid_of, with_definition_hash
from corolistener.sim.world.vms import VmWorld, call_once_cluster_knows
from corolistener.sim.world.world import World

RENAMED_MS = 700


def _restart_daemon(world: World, node: NodeId) -> None:
    world.daemon_ends(node, Departure.PROCDOWN)
    world.heap.after(300, partial(world.start_daemon, node))


def _hide_vm_by_settings(world: World, node: NodeId, words: Sequence[str]) -> Undo | None:
    """Change this node's settings so that the cluster does not adopt (start to manage) the VM, and restart the daemon."""
    if world.vm_world is None:
        return None
    name = _resolve_vm_argument(world, node, words[0])
    hidden = world.vm_world.nodes[node].hypervisor.hidden
    hidden.add(name)
    world.vm_world.users.hidden.add((node, name))
    _restart_daemon(world, node)

    def unhide_vm() -> None:
        hidden.discard(name)
        _restart_daemon(world, node)

    return unhide_vm


def _mark_vm_unmanaged(world: World, node: NodeId, words: Sequence[str]) -> Undo | None:
    """Simulate a user who marks the running VM as unmanaged in its metadata, and later removes the mark."""
    if world.vm_world is None:
        return None
    name = _resolve_vm_argument(world, node, words[0])
    found = [each.hypervisor for each in world.vm_world.nodes.values() if name in each.hypervisor.instances]

    def set_unmanaged_mark(let_go: bool) -> None:
        for hypervisor in found:
            if (instance := hypervisor.instances.get(name)) is not None:
                instance.let_go = let_go
                hypervisor.report_instance_change(name)

    vm_world = world.vm_world

    def manage_vm_again() -> None:
        set_unmanaged_mark(False)
        call_once_cluster_knows(
            vm_world, name, lambda instance: not instance.let_go, partial(vm_world.users.let_go.discard, name)
        )

    vm_world.users.let_go.add(name)
    set_unmanaged_mark(True)
    return manage_vm_again


def _start_namesake_vm(world: World, node: NodeId, words: Sequence[str]) -> Undo | None:
    """Simulate a user who creates and starts a different VM with the same name on this node."""
    vm_world = world.vm_world
    name = _resolve_vm_argument(world, node, words[0])
    if vm_world is None or name not in vm_world.users.vms or not _is_hypervisor_usable(vm_world, world, node):
        return None
    hypervisor = vm_world.nodes[node].hypervisor
    if name in hypervisor.instances or name in hypervisor.defined:
        return None
    twin = with_definition_hash(replace(vm_world.users.vms[name], uuid=uuid_of(f"{name}-twin-on-n{node}")))
    hypervisor.start_by_hand(twin, rogue=False)

    def remove_namesake() -> None:
        if vm_world is not None:
            vm_world.users.ended.add(twin.uuid)
        remove_namesake_vm(hypervisor, name, twin.uuid)

    return remove_namesake


def remove_namesake_vm(hypervisor: Hypervisor, name: VmName, uuid: str) -> None:
    """Shut down and undefine the second VM with the same name, as its user would."""
    if (instance := hypervisor.instances.get(name)) is not None and instance.vm.uuid == uuid:
        hypervisor.end_by_hand(name)
    if hypervisor.defined.get(name) == uuid:
        hypervisor.set_definition(name, "")


def _rename_vm(world: World, node: NodeId, words: Sequence[str]) -> None:
    """Simulate a user who shuts the VM down, renames it, and starts it again on the same node."""
    vm_world = world.vm_world
    name = _resolve_vm_argument(world, node, words[0])
    runs = sorted(vm_world.executions.now.get(name, {})) if vm_world is not None else []
    if (
        vm_world is None
        or name not in vm_world.users.vms
        or len(runs) != 1
        or not _is_hypervisor_usable(vm_world, world, runs[0])
    ):
        return
    hypervisor = vm_world.nodes[runs[0]].hypervisor
    new = VmName(f"{name}-renamed")
    if name not in hypervisor.instances:
        return
    vm = with_definition_hash(replace(vm_world.users.vms[name], name=new))
    vm_world.users.shut_down.add(name)
    vm_world.users.began.pop(name, None)
    vm_world.users.wanted[name] = False
    hypervisor.end_by_hand(name)
    hypervisor.set_definition(name, "")
    hypervisor.set_definition(new, vm.uuid)

    def start_under_new_name() -> None:
        if vm_world is not None and _is_hypervisor_usable(vm_world, world, runs[0]) and hypervisor.defined.get(new) == vm.uuid:
            vm_world.users.vms[new] = vm
            vm_world.start_vm_by_hand(new, runs[0])

    world.heap.after(RENAMED_MS, start_under_new_name)


def _undefine_vm_everywhere(world: World, node: NodeId, words: Sequence[str]) -> None:
    """Simulate a user who undefines the running VM on all nodes."""
    name = _resolve_vm_argument(world, node, words[0])
    if world.vm_world is not None:
        for at in world.vm_world.nodes.values():
            at.hypervisor.set_definition(name, "")


def _enlarge_definition(world: World, node: NodeId, words: Sequence[str]) -> Undo | None:
    """Enlarge the VM's definition beyond the size limit of the definition store, and later revert that change."""
    vm_world = world.vm_world
    name = _resolve_vm_argument(world, node, words[0])
    if vm_world is None or name not in vm_world.users.vms:
        return None

    def set_definition(definition: str) -> None:
        for each in vm_world.nodes.values() if vm_world is not None else ():
            if (instance := each.hypervisor.instances.get(name)) is not None and instance.vm.uuid == uuid_of(name):
                instance.vm = replace(instance.vm, definition=definition)
                each.hypervisor.report_instance_change(name)

    vms = vm_world.users.vms
    set_definition(BULKY + vms[name].definition)
    return lambda: set_definition(vms[name].definition)


def _is_hypervisor_usable(vm_world: VmWorld, world: World, node: NodeId) -> bool:
    hypervisor = vm_world.nodes[node].hypervisor
    return world.machines[node].powered and hypervisor.answers and not hypervisor.frozen


IDENTITY_FAULTS: dict[str, Fault] = {
    "vm-hidden": Fault(_hide_vm_by_settings, 3, LONG, _draw_vm_words),
    "vm-let-go": Fault(_mark_vm_unmanaged, 2, LONG, _draw_vm_words),
    "vm-twin": Fault(_start_namesake_vm, 3, LONG, _draw_vm_words),
    "vm-renamed": Fault(_rename_vm, 1, (), _draw_vm_words),
    "vm-grows": Fault(_enlarge_definition, 1, LONG, _draw_vm_words),
    "vm-undefined": Fault(_undefine_vm_everywhere, 1, (), _draw_vm_words),
}
