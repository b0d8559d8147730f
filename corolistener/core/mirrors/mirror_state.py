"""What every member knows about the mirrors: their rows, and the hosts' reports."""

from corolistener.core.ledger import replication
from corolistener.core.membership.facts import MessagesLost, ViewFormed
from corolistener.core.mirrors.scope import MirrorsScope
from corolistener.core.model import mirrors, need_texts, needs, upkeep
from corolistener.core.model.mirrors import WHOLE, CopyState, Mirror, MirrorHost, MirrorStage
from corolistener.core.model.rows import Placed, is_same_term
from corolistener.core.model.upkeep import Upkeep
from corolistener.core.model.vm import Vm
from corolistener.core.protocol.mirrors import CopyReport, MirrorReport
from corolistener.ids import Instant, NodeId, VmName


def refresh_from_ledger(s: MirrorsScope) -> None:
    """Read the rows from the ledger."""
    known = s.mirrors
    rows = mirrors.rows_of(s.replica.ledger)
    unchanged = {name: at for name, at in known.changed.items() if known.rows[name] == rows.get(name)}
    known.changed = {name: unchanged.get(name, s.replica.version) for name in rows}
    known.rows = rows
    known.upkeep = upkeep.rows_of(s.replica.ledger)
    known.users = {}
    for _, placed in sorted(s.replica.ledger.placements.items()) if rows else ():
        for name in needs.mirrors_of(placed.vm):
            known.users.setdefault(name, []).append(placed)


def is_row_committed(s: MirrorsScope, row: Mirror) -> bool:
    """Return whether the row is committed, and takes the last recovery into account."""
    changed = s.mirrors.changed[row.name]
    index = changed.index if is_same_term(changed, s.replica.version) else 0
    return replication.committed_index(s) >= index and row.recovery == s.replica.version.recovery


def upkeep_of(s: MirrorsScope, row: Mirror) -> Upkeep:
    return s.mirrors.upkeep.get(row.id) or Upkeep(row.id)


def mirrors_of_vm(s: MirrorsScope, vm: Vm) -> list[Mirror]:
    """Return the mirrors that a VM names, and that exist."""
    return [s.mirrors.rows[name] for name in sorted(needs.mirrors_of(vm)) if name in s.mirrors.rows]


def vm_using_mirror(s: MirrorsScope, row: Mirror) -> Placed | None:
    """Return the VM that the mirror follows. Of several, that is one that should run, where the mirror already is."""
    users = (each for each in s.mirrors.users.get(row.name, ()) if not set(each.holders).isdisjoint(row.hosts))
    return max(users, key=lambda each: (each.on, row.home in each.holders), default=None)


def vms_sharing_mirror(s: MirrorsScope, vm: Vm) -> list[VmName]:
    """Return the other VMs that should run, and name one of this VM's mirrors."""
    users = (each for name in needs.mirrors_of(vm) for each in s.mirrors.users.get(name, ()))
    return sorted({each.vm.name for each in users if each.on} - {vm.name})


def hosts_allowed_primary(s: MirrorsScope, row: Mirror) -> tuple[NodeId, ...]:
    """Return the hosts that may be primary."""
    user = vm_using_mirror(s, row)
    return (row.home,) if user is None or row.stage is not MirrorStage.READY else user.holders


def copy_report(s: MirrorsScope, row: Mirror, node: NodeId) -> CopyReport | None:
    """Return what a member has said about its copy in this view, or None."""
    return s.mirrors.reports.get(node, {}).get(row.id) if node in s.group.peers else None


def copy_state(s: MirrorsScope, row: Mirror, node: NodeId) -> CopyState:
    """Return the state of a member's copy. It is blank without a report, and if the copy is to be replaced."""
    report = copy_report(s, row, node)
    return report.state if report is not None and report.state.serial == row.side_of(node).serial else CopyState(row.id)


def has_no_volume(s: MirrorsScope, row: Mirror, node: NodeId) -> bool:
    """Return whether a member's volume group works, and lacks the mirror's volume, as after the change of its disk."""
    host = mirror_capable_hosts(s).get(node)
    report = copy_report(s, row, node)
    return host is not None and report is not None and not (host.why or report.state.serial)


def last_resort_copy(s: MirrorsScope, row: Mirror, node: NodeId) -> CopyState | None:
    """Return a member's whole copy that is still to be replaced, if the source of its replacement is away or has failed."""
    report = copy_report(s, row, node)
    if report is None or report.state.serial >= row.side_of(node).serial or report.state.disk not in WHOLE:
        return None
    source = copy_state(s, row, row.peer_of(node))
    return None if source.disk in WHOLE and not source.failing else report.state


def mirror_capable_hosts(s: MirrorsScope) -> dict[NodeId, MirrorHost]:
    """Return the members that have a volume group for mirrors."""
    return {node: host for node in s.group.present if (host := s.mirrors.hosts.get(node)) is not None}


def is_copy_current(s: MirrorsScope, row: Mirror, node: NodeId) -> bool:
    """Return whether this member could become primary."""
    if node not in row.hosts or row.excludes_copy_on(node):
        return False
    state = copy_state(s, row, node)
    if state.failing:
        return False
    return state.good or (row.accepted and state.disk in WHOLE)


def is_mirror_whole(s: MirrorsScope, row: Mirror) -> bool:
    """Return whether the mirror is finished and does not grow, and both copies count and are connected."""
    both = all(is_copy_current(s, row, node) and copy_state(s, row, node).peer_good for node in row.hosts)
    return both and row.stage is MirrorStage.READY and not is_growing(s, row)


def is_growing(s: MirrorsScope, row: Mirror) -> bool:
    return any(0 < copy_state(s, row, node).device_size < row.size for node in row.hosts)


def is_resync_held_up(s: MirrorsScope, row: Mirror) -> bool:
    """Return whether a copy is kept apart, or waits for unreadable sectors."""
    reports = filter(None, (copy_report(s, row, node) for node in row.hosts))
    return bool(upkeep_of(s, row).offline) or any(each.pause_s or (each.source and each.source.unreadable) for each in reports)


def fragile_hosts(s: MirrorsScope, row: Mirror) -> list[NodeId]:
    """Return the mirror's hosts whose kernel a read error would crash."""
    return [node for node, host in mirror_capable_hosts(s).items() if node in row.hosts and host.fragile]


def can_serve_vm(s: MirrorsScope, row: Mirror, node: NodeId) -> bool:
    """Return whether a VM could start on this member. Its owner may work through the peer's disk."""
    if row.stage is not MirrorStage.READY or node not in row.hosts:
        return False
    return is_copy_current(s, row, node) or (node in hosts_allowed_primary(s, row) and copy_state(s, row, node).writable)


def unmet_mirror_needs(s: MirrorsScope, node: NodeId) -> frozenset[str]:
    """Return the needs for mirrors that this member does not meet."""
    return frozenset(need_texts.mirror_need(name) for name, row in s.mirrors.rows.items() if not can_serve_vm(s, row, node))


def is_catching_up(s: MirrorsScope, row: Mirror) -> bool:
    """Return whether the copies are connected, and will both count without an operator."""
    states = [copy_state(s, row, node) for node in row.hosts]
    working = all(each.connected and each.disk in mirrors.ATTACHED for each in states) and any(each.good for each in states)
    return working and not all(is_copy_current(s, row, node) for node in row.hosts)


def is_resync_source(s: MirrorsScope, node: NodeId) -> bool:
    """Return whether another host is catching up from a copy on this member."""
    return any(is_copy_current(s, row, node) and is_catching_up(s, row) for row in s.mirrors.rows.values())


def on_report_delivered(s: MirrorsScope, sender: NodeId, report: MirrorReport) -> None:
    """Record a member's report."""
    s.mirrors.hosts[sender] = report.host
    s.mirrors.reports[sender] = {each.state.id: each for each in report.copies}


def on_view_formed(s: MirrorsScope, fact: ViewFormed, now: Instant) -> None:
    """Make all members report again. A report of an earlier view may be about an earlier boot."""
    s.mirrors.hosts.clear()
    s.mirrors.reports.clear()
    s.mirrors.formed_at = now
    s.mirrors.told = None


def on_messages_lost(s: MirrorsScope, fact: MessagesLost, now: Instant) -> None:
    """Send the report again."""
    s.mirrors.told = None
