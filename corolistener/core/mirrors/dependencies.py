"""Which VMs depend on which copies, and what will change by itself. For forecasts and drains; no promotion asks this."""

from collections.abc import Collection, Iterator

from corolistener.core.membership import presence
from corolistener.core.mirrors import mirror_state
from corolistener.core.mirrors.scope import MirrorsScope
from corolistener.core.model import need_texts
from corolistener.core.model.mirrors import Disk, Mirror, MirrorStage
from corolistener.core.model.rows import Placed
from corolistener.core.model.vm import Vm
from corolistener.ids import Instant, NodeId, VmName

SETTLE_MS = 15_000
"""How long the hosts of a new view get to list, attach and connect their copies."""


def reports_settle_at(s: MirrorsScope) -> Instant | None:
    """Return when the hosts should have reported and connected; None if that time is over."""
    at = Instant(s.mirrors.formed_at + SETTLE_MS)
    return at if s.mirrors.rows and s.pace.last_step < at else None


def is_report_awaited(s: MirrorsScope, row: Mirror, node: NodeId) -> bool:
    """Return whether a host has not had the time to report its copy."""
    if mirror_state.copy_report(s, row, node) is not None or not presence.is_present(s, node):
        return False
    return node not in s.group.peers or not s.group.settled or reports_settle_at(s) is not None


def will_be_whole(s: MirrorsScope, row: Mirror) -> bool:
    """Return whether a copy does not count now, but both are expected to without an operator."""
    if mirror_state.is_catching_up(s, row):
        return True
    if row.kept or row.stage is not MirrorStage.READY or all(mirror_state.is_copy_current(s, row, node) for node in row.hosts):
        return False
    able = (
        presence.is_present(s, node) and mirror_state.copy_state(s, row, node).disk is not Disk.DISKLESS for node in row.hosts
    )
    return all(able) and (reports_settle_at(s) is not None or any(is_report_awaited(s, row, node) for node in row.hosts))


def needs_met_after_resync(s: MirrorsScope, node: NodeId) -> set[str]:
    """Return the needs that this host will meet when the copies have caught up."""
    return {need_texts.mirror_need(name) for name, row in s.mirrors.rows.items() if node in row.hosts and will_be_whole(s, row)}


def resyncs_awaited_by_drain(s: MirrorsScope, node: NodeId) -> list[str]:
    """Return the mirrors whose other copy must catch up before this host may go."""
    rows = (row for row in s.mirrors.rows.values() if node in row.hosts and will_be_whole(s, row))
    return [row.name for row in rows if not mirror_state.is_copy_current(s, row, row.peer_of(node))]


def mirrors_in_use(s: MirrorsScope) -> Iterator[tuple[Mirror, Placed]]:
    """Yield each mirror of a VM that should run, with that VM."""
    for row in s.mirrors.rows.values():
        user = mirror_state.vm_using_mirror(s, row)
        if user is not None and user.on and row.stage is MirrorStage.READY:
            yield row, user


def vms_depending_on_host(s: MirrorsScope, node: NodeId) -> list[VmName]:
    """Return the VMs of other hosts that need a copy on this one, and that no resync will relieve."""
    found = set()
    for row, user in mirrors_in_use(s):
        if user.node == node or not mirror_state.is_copy_current(s, row, node) or will_be_whole(s, row):
            continue
        other = row.peer_of(node)
        if row.excludes_copy_on(other) or (other in s.group.peers and not mirror_state.is_copy_current(s, row, other)):
            found.add(user.vm.name)
    return sorted(found)


def why_host_must_stay_on(s: MirrorsScope, node: NodeId) -> str:
    """Return why a host must stay on although its own VMs have left, or ''."""
    vms = vms_depending_on_host(s, node)
    if not vms:
        return ""
    which = vms[0] if len(vms) == 1 else f"{vms[0]} and of {len(vms) - 1} more"
    why = f"it has the only current copy of a disk of {which}"
    return f"do not switch {presence.node_name(s, node)} off: {why}; see `corolistener status`"


def vms_stalled_by_loss(s: MirrorsScope, lost: Collection[NodeId]) -> list[VmName]:
    """Return the VMs of other members whose writes would wait for a row after the loss of these hosts."""
    found = set()
    for row, user in mirrors_in_use(s):
        survives = user.node not in lost and mirror_state.is_copy_current(s, row, user.node)
        if survives and not row.sole and row.peer_of(user.node) in lost:
            found.add(user.vm.name)
    return sorted(found)


def find_unserved_mirror(s: MirrorsScope, vm: Vm, without: Collection[NodeId] = ()) -> Mirror | None:
    """Return a mirror with which no member, apart from those in `without`, could start this VM."""
    for row in mirror_state.mirrors_of_vm(s, vm):
        hosts = (node for node in row.hosts if node not in without)
        if not any(mirror_state.can_serve_vm(s, row, node) or may_count_after_report(s, row, node) for node in hosts):
            return row
    return None


def may_count_after_report(s: MirrorsScope, row: Mirror, node: NodeId) -> bool:
    """Return whether only an awaited report keeps a copy from counting."""
    return not row.excludes_copy_on(node) and is_report_awaited(s, row, node)
