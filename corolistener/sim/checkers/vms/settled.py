"""The state that the VMs of a virtual cluster must reach after all faults have ended."""

from collections.abc import Sequence
from itertools import takewhile

from corolistener.core.ledger import replication
from corolistener.core.model import arming
from corolistener.core.model.migration import outside
from corolistener.core.model.reports import Pause
from corolistener.core.model.rows import Ledger, Placed
from corolistener.core.protocol.actions import Answer
from corolistener.core.protocol.log_codes import Note, NoteCode
from corolistener.core.state import State
from corolistener.ids import NodeId, VmName
from corolistener.sim.allowances import Allowance
from corolistener.sim.checkers.vms import capacity, identity, mirrors
from corolistener.sim.machine.instances import Instance, original_name_of
from corolistener.sim.world import accounts
from corolistener.sim.world.vms import VmWorld
from corolistener.sim.world.world import World

REMINDED_MS = 61_000


def why_unsettled(world: World, vm_world: VmWorld, states: dict[NodeId, State]) -> str | None:
    """Return why the VMs have not settled yet, or None if they have. `states` holds the members of one quorate view."""
    first = next(iter(states.values()))
    ledger = first.replica.ledger
    for node, s in states.items():
        if why := _why_node_unsettled(world, vm_world, node, s, first):
            return why
    if ledger.panic is not None:
        return None
    for name, row in ledger.placements.items():
        why = _why_vm_unsettled(world, states, ledger, name, row)
        if why is not None:
            return why
    return _find_vm_missing_from_ledger(world, vm_world, states, ledger) or mirrors.why_unsettled(vm_world, states)


def _why_node_unsettled(world: World, vm_world: VmWorld, node: NodeId, s: State, reference: State) -> str | None:
    """Return why a node's ledger, instances or watchdog have not settled. All ledgers must equal that of `reference`."""
    first = reference.replica
    if not s.replica.open or s.replica.version != first.version or s.replica.ledger.all_rows() != first.ledger.all_rows():
        return f"node {node}: ledger {s.replica.version}, open {s.replica.open}, not as {first.version}"
    if replication.committed_index(s) != first.version.index and not world.machines[node].memory.full:
        return f"node {node}: committed up to {replication.committed_index(s)} of {first.version}"
    mine = s.instances
    if mine.unadmitted or not mine.known or any(instance.doubt or instance.ticket for instance in mine.vms.values()):
        return f"node {node}: instances unadmitted {mine.unadmitted}, known {mine.known}, or in doubt"
    return _why_timeouts_unreliable(world, vm_world, node, s)


def _why_timeouts_unreliable(world: World, vm_world: VmWorld, node: NodeId, s: State) -> str | None:
    """Return why the other nodes cannot rely on this node's lease or watchdog, or None."""
    known = s.replica.ledger.known.get(node)
    lease_ms = world.daemons[node].config.timing.lease_ms
    if known is not None and known.lease_ms != lease_ms:
        return f"node {node}: the ledger has a lease of {known.lease_ms} ms, and the settings say {lease_ms} ms"
    if arming.disarm_order_of(s.replica.ledger.panic) is not None:
        return None if arming.has_stood_down(known, s.replica.ledger.panic) else f"node {node} has not stood down"
    if arming.notice_of(known) is not None:
        return f"node {node} is not armed again"
    busy = s.role.acting or bool(s.replica.ledger.at.get(node))
    busy = busy if s.config.xapi is None else s.guard.engaged and s.guard.armed
    if vm_world.options.watchdog_ms and not (s.watchdog.timeout_ms and (vm_world.nodes[node].watchdog.armed or not busy)):
        return f"node {node}: its watchdog is not armed"
    return None


def _find_vm_missing_from_ledger(world: World, vm_world: VmWorld, states: dict[NodeId, State], ledger: Ledger) -> str | None:
    """Return a description of a VM that is wrongly missing from the ledger, or None."""
    managed = {original_name_of(row.vm) for row in ledger.placements.values()}
    for image in sorted(vm_world.executions.now.keys() - managed):
        runs = vm_world.executions.now[image].keys() & vm_world.nodes.keys()  # a VM outside the cluster needs no row
        if runs and not any(identity.is_rightly_unmanaged(vm_world, node, image) for node in runs):
            return f"{image} runs on {sorted(runs)} and is not in the ledger"
    for name, vm in vm_world.users.vms.items():
        if (
            not vm_world.users.wanted.get(name)
            or original_name_of(vm) in managed
            or vm_world.executions.now.get(original_name_of(vm))
        ):
            continue
        waits = [node for node in states if _was_manual_start_suspended(world, vm_world, node, name)]
        if waits and not Allowance.FORGOTTEN.covers(_was_forgotten_on_request(world, vm_world, name)):
            return f"{name} is suspended on {waits} and is not in the ledger"
    return None


def _was_forgotten_on_request(world: World, vm_world: VmWorld, name: VmName) -> bool:
    """Return whether `vm forget` has succeeded for this VM. An instance that a lost node brings back then stays suspended."""
    return any(each == name and _was_request_granted(world, request) for request, each in vm_world.users.to_forget.items())


def _is_uncontested(world: World, states: dict[NodeId, State], row: Placed) -> bool:
    """Return whether all nodes are in the view, at most one instance of this VM exists, and no other VM has its name."""
    vm_world = world.vm_world
    assert vm_world is not None
    instances = [instance for at in vm_world.nodes.values() for instance in at.hypervisor.instances.values()]
    own = [instance for instance in instances if original_name_of(instance.vm) == original_name_of(row.vm)]
    others = [instance for instance in instances if instance.vm.name == row.vm.name and instance not in own]
    return len(own) <= 1 and not others and states.keys() == world.machines.keys()


def _was_manual_start_suspended(world: World, vm_world: VmWorld, node: NodeId, name: VmName) -> bool:
    """Return whether the only instance of a VM was started by its user on this node and then suspended by the daemon.

    Returns False if the daemon exited before it could label the instance with the reason for the suspend. In that case the next
    daemon reports that the reason is unknown.
    """
    instance = vm_world.nodes[node].hypervisor.instances.get(name)
    began = vm_world.users.began.get(name)
    if instance is None or name in vm_world.users.paused or _is_paused_by_user(world, name, node):
        return False
    if instance.running or instance.pause is not Pause.CALL:
        return False
    if any(other != node and identity.instance_of(vm_world, other, original_name_of(instance.vm)) for other in vm_world.nodes):
        return False
    known = instance.noted or vm_world.halted.get((node, name)) is world.daemons.get(node)
    return known and began is not None and began[0] == node


def _has_paused_namesake(world: World, node: NodeId, row: Placed) -> bool:
    """Return whether the node has a paused VM with the same name but another UUID, and no daemon has paused that VM. The
    cluster must not touch such a VM (safety rule 9)."""
    assert world.vm_world is not None
    instance = world.vm_world.nodes[node].hypervisor.instances[row.vm.name]
    ours = instance.vm.matches_uuid(row.vm.uuid) or (node, row.vm.name) in world.vm_world.halted
    return Allowance.PAUSED_NAMESAKE.covers(not instance.running and not ours)


def _why_vm_unsettled(world: World, states: dict[NodeId, State], ledger: Ledger, name: VmName, row: Placed) -> str | None:
    vm_world = world.vm_world
    assert vm_world is not None
    if row.frozen:
        return _why_frozen_vm_unsettled(world, vm_world, states, ledger, row)
    if row.to:
        return f"{name} is on its way from node {row.node} to node {row.to}"
    if outside.mark_of(row.vm) and name in vm_world.users.sent_out:
        return _why_marked_vm_unsettled(vm_world, states, row)
    if not row.on:
        return _why_stopped_vm_unsettled(world, vm_world, states, row)
    if row.node not in states:
        return _why_lost_vm_unsettled(vm_world, states, ledger, row)
    return _why_placed_vm_unsettled(world, vm_world, states, row)


def _instances_by_node(vm_world: VmWorld, name: VmName) -> dict[NodeId, Instance]:
    """Return the instances with this name, by node."""
    return {node: at.hypervisor.instances[name] for node, at in vm_world.nodes.items() if name in at.hypervisor.instances}


def _nodes_running_vm(vm_world: VmWorld, row: Placed) -> list[NodeId]:
    """Return the nodes on which the VM runs."""
    return sorted(vm_world.executions.now.get(original_name_of(row.vm), {}))


def _why_frozen_vm_unsettled(
    world: World, vm_world: VmWorld, states: dict[NodeId, State], ledger: Ledger, row: Placed
) -> str | None:
    """Check a frozen VM (excluded from cluster decisions): it must run at most once, and the reason must still apply."""
    name = row.vm.name
    instances = _instances_by_node(vm_world, row.vm.name)
    running = _nodes_running_vm(vm_world, row)
    if len(running) > 1:
        return f"{name} is frozen and runs on {running}"
    if not row.on and states.keys() == world.machines.keys() and _is_deleted_everywhere(vm_world, row):
        return f"{name} is frozen, although its user has deleted it"
    allowed = all(row.on and capacity.fits_on(vm_world, ledger, row, node) for node in instances if node not in row.holders)
    if Allowance.STAYS_FROZEN.covers(not allowed):
        return None
    return f"{name} is frozen, but has no second instance" if _is_uncontested(world, states, row) else None


def _why_marked_vm_unsettled(vm_world: VmWorld, states: dict[NodeId, State], row: Placed) -> str | None:
    """Check that a VM that may have left the cluster runs on no member (safety rule 55). It waits for an operator."""
    running = [node for node in _nodes_running_vm(vm_world, row) if node in states]
    return f"{row.vm.name} runs on {running}, and keeps the mark of a migration out of the cluster" if running else None


def _is_deleted_everywhere(vm_world: VmWorld, row: Placed) -> bool:
    """Return whether no node has an instance or a definition of this VM."""
    defined = any(row.vm.uuid in at.hypervisor.defined.values() for at in vm_world.nodes.values())
    return not defined and not any(identity.instance_of(vm_world, node, original_name_of(row.vm)) for node in vm_world.nodes)


def _why_stopped_vm_unsettled(world: World, vm_world: VmWorld, states: dict[NodeId, State], row: Placed) -> str | None:
    """Check that a VM that the ledger lists as shut down is not running, and has not been started by its user since."""
    name = row.vm.name
    instances = _instances_by_node(vm_world, row.vm.name)
    running = _nodes_running_vm(vm_world, row)
    if vm_world.users.wanted.get(name) and row.node in states and _was_manual_start_suspended(world, vm_world, row.node, name):
        return f"{name} is shut down, and its user started it on node {row.node}"
    image = original_name_of(row.vm)
    users = vm_world.users
    if users.wanted.get(image) and image in users.began and image not in users.ordered_down:  # skip VMs with stop requests
        node = users.began[image][0]
        must_know = node == row.node and image not in users.shut_down  # else the node may have failed right after the start
        if not Allowance.START_UNDONE.covers(not must_know and node not in instances):
            return f"{name} is shut down, and its user has started it on node {node}"
    return f"{name} is shut down and runs on {running}" if running else None


def _why_lost_vm_unsettled(vm_world: VmWorld, states: dict[NodeId, State], ledger: Ledger, row: Placed) -> str | None:
    """Check that a VM stays placed on a lost node only if no member is able to run the VM."""
    # `find_missing_recovery_step` finds missing proofs
    proven = all(accounts.current_proof(ledger, node) for node in row.holders if node not in states)
    if (
        vm_world.users.wanted.get(row.vm.name)
        and proven
        and (taker := capacity.find_member_with_room(vm_world, states, ledger, row))
    ):
        return f"{row.vm.name} is placed on node {row.node}, which is not here, and fits on node {taker}"
    return None


def _why_placed_vm_unsettled(world: World, vm_world: VmWorld, states: dict[NodeId, State], row: Placed) -> str | None:
    """Check that a VM runs on its assigned member with the correct generation label, and has no other instance."""
    name = row.vm.name
    instances = _instances_by_node(vm_world, row.vm.name)
    running = _nodes_running_vm(vm_world, row)
    stale = sorted(
        node for node in instances if node != row.node and node in states and not _has_paused_namesake(world, node, row)
    )
    if stale:
        return f"{name} has stale instances on {stale}"
    if not running and _is_paused_by_user(world, name, row.node):
        return None
    if running != [row.node]:
        return f"{name} runs on {running}, and is placed on node {row.node}"
    label = instances[row.node].generation
    return f"{name} has label {label}, and is generation {row.generation}" if label != row.generation else None


def _is_paused_by_user(world: World, name: VmName, node: NodeId) -> bool:
    """Return whether the user suspended this VM and no start request has succeeded since. Only such a VM may stay suspended."""
    vm_world = world.vm_world
    assert vm_world is not None
    rest = vm_world.users.paused.get(name)
    (refused, request) = vm_world.users.asked_up.get(name, (None, 0))
    if rest is None and refused is not None and not _was_request_granted(world, request):
        rest = refused
    instance = vm_world.nodes[node].hypervisor.instances.get(name)
    return rest is not None and instance is not None and rest.instance is instance and instance.pause is Pause.CALL


def _was_request_granted(world: World, request: int) -> bool:
    """Return whether an operator request was carried out."""
    answers = (what for _, _, what in world.told if isinstance(what, Answer))
    return any(each.request == request and each.done and each.code == "ok" for each in answers)


def find_unlogged_down_vm(world: World, vm_world: VmWorld) -> str | None:
    """Return a VM that should run, runs nowhere, and was not named in the log during the last minute (safety rule 12)."""
    rows = (row for row in vm_world.newest().placements.values() if row.on and not _nodes_running_vm(vm_world, row))
    down = [row.vm.name for row in rows if row.frozen or not _is_paused_by_user(world, row.vm.name, row.node)]
    if not down:
        return None
    recent = takewhile(lambda each: each[0] >= world.heap.now - REMINDED_MS, reversed(world.told))
    lines = [dict(what.fields) for _, _, what in recent if isinstance(what, Note) and what.code is NoteCode.VM_WAITS]
    named = {name for line in lines for name in line["names"].split(" and ")[0].split(", ")}
    cut_off = sum(int(line["vms"]) - len(line["names"].split(", ")) for line in lines)  # a long list ends with a count
    silent = sorted(set(down) - named)
    return f"{silent[0]} should run and does not, and the log does not say so" if len(silent) > cut_off else None


def find_missing_recovery_step(vm_world: VmWorld, states: dict[NodeId, State], absent: Sequence[NodeId]) -> str | None:
    """Return which recovery step is missing for the `absent` nodes, which are permanently off; None if recovery is complete.

    The cluster must prove that each such node runs nothing. It must also restart each of the node's VMs that fits on another
    node.
    """
    ledger = next(iter(states.values())).replica.ledger
    unproven = [
        node
        for node in absent
        if accounts.current_proof(ledger, node) is None and any(each.on for each in ledger.placements_on(node))
    ]
    if unproven:
        return f"there is no proof about node {unproven[0]}, which operators have confirmed to be off"
    lost = [row for row in ledger.placements.values() if row.node in absent and row.on and not row.frozen]
    members = states.keys() - set(absent)
    forgotten = [row.vm.name for row in lost if capacity.find_member_with_room(vm_world, members, ledger, row)]
    return f"{forgotten[0]} is not started elsewhere, and fits" if forgotten else None
