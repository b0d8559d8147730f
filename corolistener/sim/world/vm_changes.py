"""Checks that the cluster records changes to running VMs, and applies them when it starts the VMs (safety.md, rule 15).

The cluster cannot record a change if the VM's node fails right afterwards. So the checks consider a change only after the
cluster has had KNOWN_MS to record it. The checks never ask the daemons whether they did record the change.
"""

from collections.abc import Callable
from itertools import takewhile
from typing import TYPE_CHECKING

from corolistener.core.protocol.actions import ResumeVm, StartVm
from corolistener.ids import NodeId, VmName
from corolistener.sim.machine.instances import Instance, image_of
from corolistener.sim.world import accounts

if TYPE_CHECKING:
    from corolistener.sim.world.vms import VmWorld

KNOWN_MS, LOOK_MS = 4000, 200
OVERLAP_MS = 1000
"""How long the source of a migration may run again before the target must notice that."""
REVISED = "-at-"
"""The separator in a simulated VM definition between the hash and the time of the last change."""


def once_known(vm_world: "VmWorld", name: VmName, shows: Callable[[Instance], bool], then: Callable[[], None]) -> None:
    """Call `then` once the predicate `shows` has held for the VM's only instance for KNOWN_MS, without cluster faults."""
    heap = vm_world.world.heap

    def look(since: int) -> None:
        found = [
            (node, at.hypervisor.instances[name]) for node, at in vm_world.nodes.items() if name in at.hypervisor.instances
        ]
        if (
            len(found) != 1
            or not shows(found[0][1])
            or not _visible(vm_world, *found[0])
            or not _records(vm_world, found[0][0])
        ):
            since = max(since, heap.now)
        if any(_cannot_store(vm_world, node) for node, _ in found):
            since = heap.now + vm_world.world.options.timing.retry_most_ms  # a failed write is retried only after this time
        if heap.now - since >= KNOWN_MS:
            then()
        else:
            heap.after(LOOK_MS, lambda: look(since))

    look(heap.now)


def started(vm_world: "VmWorld", name: VmName) -> None:
    """Handle a VM start: once the cluster has had time to notice it, forget the VM's earlier shutdowns and duplicates."""

    def runs(instance: Instance) -> bool:
        row = vm_world.newest().row_of(instance.vm)
        queued = any(daemon.queue for daemon in vm_world.world.daemons.values())  # a paused daemon may have a queued stop
        return row is not None and row.on and not row.frozen and not queued

    if name in vm_world.users.shut_down | vm_world.users.doubled:
        once_known(vm_world, name, runs, lambda: vm_world.users.runs_again(name))


def _visible(vm_world: "VmWorld", node: NodeId, instance: Instance) -> bool:
    """Return whether the instance is managed, runs on its assigned node, and is observed by a daemon."""
    hypervisor, ledger = vm_world.nodes[node].hypervisor, vm_world.newest()
    row = ledger.row_of(instance.vm)
    if row is None or row.node != node or ledger.panic is not None:
        return False
    return instance.running and hypervisor.listener is not None and not hypervisor.observed(instance).unmanaged


def _cannot_store(vm_world: "VmWorld", node: NodeId) -> bool:
    machine = vm_world.world.machines[node]
    return machine.memory.full or machine.read_only


def _records(vm_world: "VmWorld", node: NodeId) -> bool:
    """Return whether the node's view has a master, and all members of the view can commit ledger changes."""
    world, master = vm_world.world, False
    members = world.daemons[node].pump.core.state.group.present if node in world.daemons else ()
    for member in members:
        daemon = world.daemons.get(member)
        if daemon is None or not daemon.responsive or _cannot_store(vm_world, member) or not world.totem.hears(node, member):
            return False
        s = daemon.pump.core.state
        if not s.lease.valid(world.clock(member)) or not s.replica.open:
            return False
        master = master or s.role.acting
    return master and accounts.durable(world, members, node)


def stale(vm_world: "VmWorld", node: NodeId, action: StartVm | ResumeVm) -> str | None:
    """Return a violation if a VM is started from an outdated definition, although there was time to record the new one."""
    if not isinstance(action, StartVm):
        return None
    vm = action.vm
    changed = vm_world.users.redefined.get((vm.name, vm.uuid), 0)
    if int(vm.definition.partition(REVISED)[2] or 0) < changed:
        return f"StartVm({vm.name}) on node {node} from a definition that was replaced at {changed} ms"
    return None


def old_memory(vm_world: "VmWorld", node: NodeId, action: StartVm | ResumeVm) -> str | None:
    """Return a violation if an instance is resumed although the cluster has run the VM on another node since it was paused."""
    instance = vm_world.nodes[node].hypervisor.instances.get(action.name) if isinstance(action, ResumeVm) else None
    if instance is None or instance.running or not instance.generation:
        return None
    later = takewhile(lambda each: (each.to or 0) > instance.since + OVERLAP_MS, reversed(vm_world.executions.past))
    ran = next((each for each in later if each.vm == image_of(instance.vm) and each.node != node and not each.by_hand), None)
    if ran is None:
        return None
    return f"{ran.vm} is resumed on node {node} with its memory of {instance.since} ms, but ran on node {ran.node} since"
