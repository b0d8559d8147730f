"""The final check before the hypervisor starts a VM on this node. It applies to starts by users and by this daemon."""

from collections.abc import Iterable

from corolistener.core.ledger import member_reports, replication
from corolistener.core.membership import admission, presence
from corolistener.core.model.migration import moves, outside
from corolistener.core.model.rows import Placed
from corolistener.core.placement import holds
from corolistener.core.protocol import commands
from corolistener.core.vms import activation, emigration, mirror_access, user_moves
from corolistener.core.vms.belongings import copy_status
from corolistener.core.vms.instance import Instance, Operation
from corolistener.core.vms.scope import VmsScope
from corolistener.core.vms.watchdog import device
from corolistener.ids import Instant, VmName


def reason_not_to_start(
    s: VmsScope, name: VmName, now: Instant, uuid: str = "", sharing: Iterable[VmName] = (), followed: bool = False
) -> str:
    """Return the reason why this VM must not be started here now, or '' if it may be started.

    - `uuid`: identifies the VM. If it is '', the VM is looked up by name.
    - `sharing`: the VMs that share a disk with this VM.
    - `followed`: True if the instance arrives by a user's move.

    A VM that is not in the ledger may start, unless it has the name of a managed VM or would write to the disks of a managed
    VM. A VM in the ledger may start only if this node has a lease. In addition, the VM must have a committed placement here, or
    be migrating live to this node, or this daemon must be starting it.

    A panic does not block a start: a panic stops only automatic decisions, not manual actions.
    """
    rows = s.replica.ledger.placements
    row = rows.get(s.replica.ledger.names.get(uuid, name))
    if row is not None and not row.vm.matches_uuid(uuid):
        if not member_reports.is_name_reusable(s, row):
            return f"another VM of this name is managed by the cluster, with UUID {row.vm.uuid}: {_advice_to_free_name(s, row)}"
        row = None
    if row is not None:
        if not admission.may_run_vms(s, now):
            return "this node has no lease, so it must not run VMs; a lease requires quorum"
        instance = s.instances.vms.get(row.vm.name)
        if instance is not None and instance.ticket is not None and instance.operation in (Operation.START, Operation.RESUME):
            # This daemon is starting the VM itself. The lane has just checked the lease, and the placement was committed when
            # the start was requested.
            return ""
        disks = activation.why_volumes_not_ready(s, row) or mirror_access.why_mirrors_not_ready(s, row)
        if (
            why := _why_may_run_outside(s, row, followed)
            or _why_not_startable_here(s, row, instance, followed)
            or disks
            or copy_status.why_files_not_ready(s, row)
        ):
            return why
    return _why_shared_disk_forbids(s, row, sharing)


def _why_may_run_outside(s: VmsScope, row: Placed, followed: bool) -> str:
    """Return why a VM that may run outside the cluster must not start, or ''. It may come back by a migration.

    So a start by hand passes once in the 10 s after the hook has admitted such a migration, if libvirt has created no instance.
    """
    mark = emigration.mark_for(s, row)
    if mark is None or (followed and outside.has_left(row)):
        return ""
    return holds.advice_for_departed_vm(row.vm, mark)


def _why_shared_disk_forbids(s: VmsScope, row: Placed | None, sharing: Iterable[VmName]) -> str:
    """Return why another VM with a shared disk forbids the start, or ''."""
    others = [other for other in map(s.replica.ledger.placements.get, sharing) if other is not None and other is not row]
    return next(filter(None, (_why_disks_are_taken(s, other) for other in others)), "")


def _advice_to_free_name(s: VmsScope, row: Placed) -> str:
    """Return how to free the name of a managed VM."""
    if row.on:
        return f"it belongs on {presence.node_name(s, row.node)}; undefine or rename the VM that you tried to start"
    forget = f"`{commands.vm_command('forget', row.vm.name)}` frees the name"
    nodes = member_reports.nodes_with_dormant_vm(s, row)
    return f"it is still defined on {presence.format_node_names(s, nodes)}; {forget}" if nodes else forget


def _why_not_startable_here(s: VmsScope, row: Placed, instance: Instance | None, followed: bool) -> str:
    """Return why a user must not start this managed VM on this node, or '' if the start is allowed."""
    name = row.vm.name
    if s.instances.unadmitted or s.isolation.active:
        return "this node lost its lease and has not been readmitted yet"
    if row.frozen:
        return f"{name} is in conflict: it {row.frozen}"
    if not replication.is_committed(s, name, replication.committed_index(s)):
        return f"the placement of {name} is not on the disks of a majority of nodes yet"
    if instance is not None and row.node == s.me and instance.failures.exhausted == row.generation:
        return f"this node has stopped retrying {name} after repeated failures, and another node may be starting it"
    if row.to:
        return _why_move_forbids_start(s, row, followed)
    if row.node == s.me and device.must_hold_work_back(s):
        return "the watchdog of this node is not armed yet"
    if row.node == s.me:
        return ""
    instead = commands.vm_command("migrate --to NODE" if row.on else "start --on NODE", name)
    return f"{name} belongs on {presence.node_name(s, row.node)}; `{instead}` moves it"


def _why_move_forbids_start(s: VmsScope, row: Placed, followed: bool) -> str:
    if followed:
        return user_moves.why_must_not_arrive(s, row)
    if row.to == s.me and row.live and not moves.user_job_of(row):
        return ""
    return f"{row.vm.name} is on its way from {presence.node_name(s, row.node)} to {presence.node_name(s, row.to)}"


def _why_disks_are_taken(s: VmsScope, row: Placed) -> str:
    """Return the reason why other VMs must not write to this VM's disks, or '' if this VM is shut down everywhere."""
    if outside.has_left(row):
        return f"a disk of it belongs to {row.vm.name}; {holds.advice_for_departed_vm(row.vm, outside.Mark.LEFT)}"
    peers = [s.group.peers[node].inventory for node in s.group.present]
    there = any(said.instance_of(row.vm) is not None for said in peers)
    return f"a disk of it belongs to {row.vm.name}, which the cluster manages" if row.on or there else ""
