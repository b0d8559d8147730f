"""What mirrored disks mean for the instances on this node (safety rule 52)."""

from collections.abc import Iterator

from corolistener.core.membership import presence
from corolistener.core.mirrors import local_copies, mirror_state, rules
from corolistener.core.mirrors.rules import MirrorClaim
from corolistener.core.model import mirrors
from corolistener.core.model.health import StorageFailure
from corolistener.core.model.lifecycle import Mode
from corolistener.core.model.mirrors import Disk, Mirror
from corolistener.core.model.needs import mirrors_of
from corolistener.core.model.reports import Pause, VmState
from corolistener.core.model.rows import Placed
from corolistener.core.protocol.mirrors import MirrorStep
from corolistener.core.vms.activation import MOVE_MS
from corolistener.core.vms.instance import Instance, Operation
from corolistener.core.vms.scope import VmsScope
from corolistener.ids import Instant, VmName

LEAVE_MS = 10_000
"""How long a farewell waits for the mirrors to be released."""


def tend_local_mirrors(s: VmsScope, now: Instant) -> list[Instant | None]:
    """Tend this host's copies, and return when that is due again."""
    if s.mode in (Mode.LEFT, Mode.BROKEN) or (s.mirrors.host is None and not s.mirrors.rows):
        return []
    s.volumes.promotions = {name: at for name, at in s.volumes.promotions.items() if name in s.replica.ledger.moving}
    if s.mode is Mode.LEAVING and s.departure.mirrors_until is None:
        s.departure.mirrors_until = Instant(now + LEAVE_MS)
    local_copies.start_due_steps(s, _mirrors_in_use(s), now)
    return [*local_copies.next_deadlines(s), *s.volumes.promotions.values(), s.departure.mirrors_until]


def _mirrors_in_use(s: VmsScope) -> local_copies.Uses:
    """Return the mirrors that instances on this node have open. While the hypervisor is silent, each VM that should run here
    may do so."""
    there = [each for each in s.instances.vms.values() if each.may_exist]
    unseen = [] if s.instances.known else [row.vm for row in s.replica.ledger.placements_on(s.me) if row.on]
    opened = {name for vm in (*unseen, *(each.vm for each in there)) for name in mirrors_of(vm)}
    arrived = {name for each in there if not _is_arriving(each) for name in mirrors_of(each.vm)}
    return local_copies.Uses(opened, arrived, s.departure.host_stops)


def _is_arriving(instance: Instance) -> bool:
    return instance.state is VmState.SUSPENDED and instance.pause.cause in (Pause.BUSY, Pause.STARTING)


def why_mirrors_not_ready(s: VmsScope, placed: Placed) -> str:
    """Return why a VM cannot start or arrive on this node yet because of its mirrors; '' if it can."""
    for row in mirror_state.mirrors_of_vm(s, placed.vm):
        if s.me in row.hosts and not _is_mirror_usable(s, row, arrives=bool(placed.to)):
            return why_mirror_unusable(s, row, placed) or f"the mirror {row.name} is being promoted"
    return ""


def is_awaiting_promotion(s: VmsScope, name: VmName) -> bool:
    """Return whether a VM that belongs on this node waits for a mirror, and no lasting reason is known."""
    placed = s.replica.ledger.placements.get(name)
    if placed is None or s.me != (placed.to or placed.node):
        return False
    return bool(why_mirrors_not_ready(s, placed)) and not why_stalled(s, placed)


def _is_mirror_usable(s: VmsScope, row: Mirror, arrives: bool) -> bool:
    f = local_copies.gather_facts(s, row, MirrorClaim.OWNS)
    if not (f.copy.writable and f.copy.published) or s.me not in mirror_state.hosts_allowed_primary(s, row):
        return False
    if row.excludes_copy_on(s.me) and not f.copy.peer_good:
        return False
    if f.copy.peer_disk is Disk.CONSISTENT:  # until the resync begins, DRBD writes alone and may not record that in its UUIDs
        return False
    if row.id in s.mirrors.tending and s.mirrors.tending[row.id].is_doing(MirrorStep.DEMOTE):
        return False
    return f.copy.connected if arrives else rules.is_exclusive_writer(f)


def why_mirror_unusable(s: VmsScope, row: Mirror, placed: Placed) -> str:
    """Return a lasting reason why the VM's node, or the target of its move, cannot use the mirror; else ''."""
    node = placed.to or placed.node
    if not mirror_state.can_serve_vm(s, row, node):
        return f"{presence.node_name(s, node)} has no current copy of the mirror {row.name}"
    user = mirror_state.vm_using_mirror(s, row)
    if user is not None and node not in user.holders:
        return f"the mirror {row.name} is also a disk of {user.vm.name} on {presence.node_name(s, user.node)}"
    for host in row.hosts:
        report = mirror_state.copy_report(s, row, host)
        if report is not None and report.failed in (MirrorStep.PROMOTE, MirrorStep.FORCE, MirrorStep.DEMOTE):
            return f"{presence.node_name(s, host)} cannot {report.failed.value} the mirror {row.name}: {report.why}"
    return ""


def why_stalled(s: VmsScope, placed: Placed) -> str:
    """Return why a VM waits for a mirror for an unknown time, or ''. Other VMs must not wait for their turn behind it."""
    return next(filter(None, (why_mirror_unusable(s, row, placed) for row in mirror_state.mirrors_of_vm(s, placed.vm))), "")


def check_operation_may_begin(
    s: VmsScope, instance: Instance, operation: Operation, placed: Placed | None, now: Instant
) -> bool:
    """Return whether an operation may begin. A migration fails if the target does not become primary in time."""
    if placed is None or operation not in (Operation.START, Operation.MIGRATE):
        return True
    if operation is Operation.START:
        return not why_mirrors_not_ready(s, placed)
    missing = [row for row in mirror_state.mirrors_of_vm(s, placed.vm) if not _is_promoted_on_target(s, row, placed)]
    if not missing:
        s.volumes.promotions.pop(placed.vm.name, None)
    elif now >= s.volumes.promotions.setdefault(placed.vm.name, Instant(now + MOVE_MS)):
        late = f"{presence.node_name(s, placed.to)} has not promoted the mirror {missing[0].name}"
        instance.move.record_refusal(placed, why_stalled(s, placed) or late)
    return not missing


def _is_promoted_on_target(s: VmsScope, row: Mirror, placed: Placed) -> bool:
    counts = mirror_state.is_copy_current(s, row, placed.to)
    return (
        counts and mirror_state.copy_state(s, row, placed.to).published and local_copies.local_copy_state(s, row).peer_primary
    )


def must_destroy_arrival(s: VmsScope, instance: Instance, placed: Placed | None) -> bool:
    """Return whether an arriving instance must go, because the link between two primaries has broken."""
    if placed is None or placed.to != s.me or placed.frozen or not _is_arriving(instance):
        return False
    return bool(why_target_lost_mirror(s, placed))


def why_target_lost_mirror(s: VmsScope, placed: Placed) -> str:
    """Return why the target of a live migration could not use one of the VM's mirrors, or ''."""
    for row in mirror_state.mirrors_of_vm(s, placed.vm) if s.mirrors.host is not None else ():
        if row.excludes_copy_on(placed.to) or not local_copies.local_copy_state(s, row).connected:
            return f"{presence.node_name(s, placed.to)} has lost its current copy of the mirror {row.name}"
    return ""


def storage_failures(s: VmsScope) -> Iterator[StorageFailure]:
    """Yield a failed disk for each VM here that cannot work, while only the other host's copy counts (safety rule 31)."""
    for row in local_copies.local_mirrors(s) if s.mirrors.host is not None else ():
        copy = local_copies.local_copy_state(s, row)
        user = mirror_state.vm_using_mirror(s, row)
        if row.excludes_copy_on(s.me) and not copy.writable and user is not None and user.on and user.node == s.me:
            why = f"only the copy on {presence.node_name(s, row.sole)} is current"
            yield StorageFailure(mirrors.device_path_of(row.name), why, copy.frozen, user.vm.name, mirrors.DIRECTORY)


def delays_farewell(s: VmsScope, now: Instant) -> bool:
    """Return whether this leaving node is still releasing mirrors."""
    until = s.departure.mirrors_until
    if not s.mirrors.copies or (until is not None and now >= until):
        return False
    uses = _mirrors_in_use(s)
    return any(any(local_copies.leaving_steps(s, row, uses)) for row in local_copies.local_mirrors(s))
