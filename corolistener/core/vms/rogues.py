"""Detects foreign instances, which this daemon must not touch, and rogue instances, which a user started on the wrong node.

Safety rule 9, the UUID identifies: Every action on an instance contains the VM's UUID, and no domain with another UUID is
touched. The same UUID under another name is the same VM.

A VM is foreign if it is not in the ledger and must not be adopted, or if it merely shares its name with a VM in the ledger
(safety rules 1 and 9).

A name is free if the old VM was shut down and undefined on its node, and no member has an instance. The master removes the old
row, and adopts the new VM only after its node has stored that. Until then, that node would let the VM run without a lease.

A VM that a user starts on a node without a lease is suspended, because it may also run elsewhere. If it has no label and the
ledger does not require it to run, no other node starts it. So it is not destroyed, and the next primary view adopts it, unless
another member has an instance too. It is resumed if its placement has the expected generation, and restarted otherwise.
"""

from collections.abc import Iterable

from corolistener.core.ledger import replication
from corolistener.core.ledger.member_reports import is_inventory_complete
from corolistener.core.model import origin
from corolistener.core.model.migration import moves
from corolistener.core.model.reports import Pause, Report, VmState
from corolistener.core.model.rows import Placed
from corolistener.core.model.vm import Vm
from corolistener.core.protocol.events import DefinitionSeen, Listed, ObservedInstance
from corolistener.core.protocol.log_codes import NoteCode
from corolistener.core.vms import immigration, pauses
from corolistener.core.vms.instance import Instance, Operation
from corolistener.core.vms.scope import VmsScope
from corolistener.ids import Instant, NodeId, VmName


def classify_instances(s: VmsScope, sure: bool, only: Iterable[VmName] | None = None) -> None:
    """Determine which instances are foreign, and which instances have up-to-date memory.

    `sure` is True if this node has a lease and an open ledger. `only` limits the work to these VMs.

    This function also runs after each report of the hypervisor, even without a lease. It must not wait for a lease, because
    another member could adopt a reported VM in the meantime. The ledger would then no longer show that the VM was unknown to
    other nodes.
    """
    upto = replication.committed_index(s)
    for name in s.instances.vms if only is None else s.instances.vms.keys() & only:
        instance = s.instances.vms[name]
        _update_foreign_flag(s, name, instance, sure)
        if name in s.instances.replaced:
            _untrack_replaced_vm(s, name, instance)
        row = s.replica.ledger.row_of(instance.vm)
        instance.fresh = fresh_memory_generation(s, instance, row)
        immigration.detect_migration_from_outside(s, instance, row)
        if sure and is_unclaimed_by_cluster(s, instance, row) and replication.is_committed(s, name, upto):
            pauses.attribute_unclaimed_pause(instance)


def _untrack_replaced_vm(s: VmsScope, name: VmName, instance: Instance) -> None:
    """Stop tracking a VM that a user replaced, if the VM need no longer run here, or if `instance` is that VM again."""
    row = s.replica.ledger.placements.get(name)
    uuid = s.instances.replaced[name]
    if row is not None and row.on and s.me in row.holders and row.vm.matches_uuid(uuid):
        if not instance.vm.matches_uuid(uuid):
            return
        instance.ended = instance.state is None
    del s.instances.replaced[name]


def _update_foreign_flag(s: VmsScope, name: VmName, instance: Instance, sure: bool) -> None:
    """Determine whether the instance is foreign.

    A generation label shows that the cluster has managed the instance. Such an instance becomes foreign only after its VM was
    removed from the ledger and that removal is committed. Until then, another node may still start the VM.
    """
    ledger = s.replica.ledger
    upto = replication.committed_index(s)
    row = ledger.placements.get(name)
    if row is not None and instance.state is None and not row.vm.matches_uuid(instance.vm.uuid):
        instance.reuse_for_vm(row.vm)
    if instance.state is None or ledger.row_of(instance.vm) is not None:
        instance.foreign = False
        return
    # The next daemon process decides from the ledger on disk. It must not find a VM foreign that the master has adopted.
    unstored = instance.foreign and not replication.is_stored(s, s.replica.changed.get(name, 0))
    stranger = bool(instance.unmanaged) or row is not None or unstored
    free = instance.foreign or not instance.generation or (sure and upto >= 0 and replication.is_committed(s, name, upto))
    instance.foreign = stranger and free


def on_definitions_listed(s: VmsScope, event: Listed) -> None:
    """Record the hypervisor's complete lists of defined VMs and of VMs with saved memory."""
    s.instances.defined = dict(event.defined)
    s.instances.saved = dict(event.saved)
    s.instances.written = {each.vm.name: each for each in event.written}
    s.instances.undefined -= s.instances.defined.keys()


def on_definition_seen(s: VmsScope, event: DefinitionSeen) -> None:
    """Record a new, changed or removed definition, or a change of the VM's saved memory.

    If the definition of a VM that is placed on this node disappears, a user must have removed it, because this daemon never
    removes such a definition.
    """
    name = event.name
    uuid = event.uuid
    saved = event.saved
    instances = s.instances
    instances.written.update({name: event.written}) if event.written is not None else instances.written.pop(name, None)
    instances.saved.update({name: saved}) if saved else instances.saved.pop(name, None)
    was = instances.defined.pop(name, "")
    if uuid:
        instances.defined[name] = uuid
        instances.undefined.discard(name)
    elif was and was not in instances.defined.values():  # otherwise the VM was renamed
        ledger = s.replica.ledger
        row = ledger.placements.get(ledger.names.get(was, name))
        if row is not None and row.node == s.me and not row.to and row.vm.matches_uuid(was):
            instances.undefined.add(row.vm.name)


def next_undo_operation(s: VmsScope, instance: Instance, named: bool, now: Instant) -> Operation | None:
    """Return the next operation to undo this node's changes to a foreign instance: resume it, or remove its label.

    The local instance is not resumed if another member has an instance of the same VM, because only the user can decide which
    of the two instances should run.
    """
    if instance.ticket is not None or now < instance.failures.retry_at:
        return None
    if instance.state is VmState.SUSPENDED and (instance.operation is Operation.SUSPEND or instance.pause.cause is Pause.NODE):
        return Operation.RESUME if not instance.rogue and has_no_instance_elsewhere(s, instance.vm, s.me) else None
    return Operation.MARK if instance.generation and not named else None


def has_no_instance_elsewhere(s: VmsScope, vm: Vm, node: NodeId) -> bool:
    """Return True if all members except `node` have complete inventories without an instance of this VM."""
    others = [each for each in s.group.present if each != node]
    return all(is_inventory_complete(s, each) and s.group.peers[each].inventory.instance_of(vm) is None for each in others)


def is_unclaimed_by_cluster(s: VmsScope, instance: Instance, row: Placed | None) -> bool:
    """Return True if, according to this node's data, no other node runs the VM or would start it.

    That is the case if the instance has no label, and the ledger either lacks the VM or records it as shut down on this node.
    The instance's memory then cannot become outdated, even while this node is lost (safety rule 13).
    """
    free = row is None or (row.node == s.me and not (row.on or row.to or row.frozen))
    return free and not (instance.generation or instance.rogue or instance.foreign)


def fresh_memory_generation(s: VmsScope, instance: Instance, row: Placed | None) -> int:
    """Return the generation in which the memory of an unlabelled instance is up to date; 0 if the memory may be outdated.

    An adopted VM starts with generation 1, and each move to another node raises the generation. So if the VM is still placed
    here with the expected generation, no other node has run the VM meanwhile.
    """
    if is_unclaimed_by_cluster(s, instance, row):
        return row.generation if row is not None else 1
    if row is None or row.frozen or row.generation != instance.fresh:
        return 0
    here = row.node == s.me or (row.to == s.me and bool(moves.user_job_of(row)))
    return instance.fresh if here else 0


def record_snapshot_revert(s: VmsScope, observed: ObservedInstance) -> None:
    """Record that the memory from a snapshot is up to date in the generation in which this node first sees the revert.

    Later reports must not renew that, because another node may have run the VM meanwhile.
    """
    if not observed.reverted or (row := s.replica.ledger.row_of(observed.vm)) is None:
        return
    if not s.instances.met and origin.is_elsewhere(row.vm, s.me):
        return  # the revert may be older than the VM's run on that node
    instance = s.instances.vms.setdefault(observed.vm.name, Instance(observed.vm))
    if instance.generation or instance.state is not VmState.SUSPENDED:
        instance.fresh = row.generation
        instance.pause.cancel_wakeup()


def is_new_rogue(s: VmsScope, instance: Instance, row: Placed, other: Report | None) -> bool:
    """Return True if the instance must now be marked as rogue: it is running or starting, but this daemon did not start it.

    During a move, the VM may run on both nodes. If only one instance is labelled with the placement's generation, the other
    instance is rogue. Otherwise the instance on the source node is rogue.
    """
    if instance.rogue or not (instance.state is VmState.RUNNING or _is_being_started_by_user(instance)):
        return False
    if s.me not in row.holders:
        return True
    if not row.to or instance.ticket is not None or other is None:
        return False
    mine = instance.generation == row.generation
    theirs = other.generation == row.generation
    if other.state is not VmState.RUNNING:  # a migrated instance keeps its generation label
        return other.state is None and s.me == row.to and theirs and not mine
    return not mine if mine is not theirs else s.me == row.node


def _is_being_started_by_user(instance: Instance) -> bool:
    """Return True if the hypervisor is starting the instance although this daemon did not request that.

    Such an instance must not count as outdated. Otherwise this node would suspend and destroy it while its user is starting it.
    """
    ours = instance.generation or instance.may_run_by_operation or instance.doubt
    return instance.state is VmState.SUSPENDED and instance.pause.cause is Pause.STARTING and not ours


def mark_as_rogue(s: VmsScope, instance: Instance, row: Placed) -> None:
    """Mark the instance as rogue, and report that to the other members."""
    instance.rogue = True
    s.out.log(NoteCode.VM_ROGUE, vm=instance.vm.name, belongs=row.node)
