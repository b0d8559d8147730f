"""The master's changes of the mirrors' rows, other than those that operators ask for."""

from collections.abc import Set
from dataclasses import replace

from corolistener.core.ledger import sync
from corolistener.core.membership import presence
from corolistener.core.mirrors import mirror_state
from corolistener.core.mirrors.scope import MirrorsScope
from corolistener.core.model import mirrors
from corolistener.core.model.later import Extra
from corolistener.core.model.mirrors import WHOLE, Disk, Mirror, MirrorStage, Side
from corolistener.core.model.rows import NO_NODE, Rows
from corolistener.core.protocol import commands
from corolistener.core.protocol.log_codes import NoteCode
from corolistener.core.protocol.mirrors import CopyReport, MirrorStep, Stand
from corolistener.ids import NodeId


def next_mirror_changes(s: MirrorsScope) -> Rows:
    """Return the next change of each mirror. They share one commit, because guests may be waiting for all of them."""
    changes = []
    for row in s.mirrors.rows.values():
        if row.stage is MirrorStage.REMOVING and _have_all_hosts_done(s, row, MirrorStep.DELETE):
            changes.append(Extra(mirrors.KIND, row.name))
        elif changed := _next_row(s, row):
            changes.append(mirrors.to_ledger_row(changed))
    return Rows(extras=tuple(changes))


def _next_row(s: MirrorsScope, row: Mirror) -> Mirror | None:
    restored = _with_reported_serials(s, row) or _apply_recovery(s, row) or _with_lost_growth(s, row)
    return restored or _grant_take_or_return(s, row) or _row_in_next_stage(s, row) or _with_host_changes(s, row)


def name_sole_copy(s: MirrorsScope, row: Mirror, sole: NodeId, accepted: bool = False) -> Mirror:
    """Return and log the row in which only this host's copy counts. With NO_NODE, both copies count."""
    if accepted:
        s.out.log(NoteCode.MIRROR_OVERRULED, mirror=row.name, node=sole)
    elif sole:
        s.out.log(NoteCode.MIRROR_ALONE, mirror=row.name, node=sole)
    else:
        s.out.log(NoteCode.MIRROR_WHOLE, mirror=row.name)
    return replace(row, sole=sole, number=f"{s.replica.version} {s.replica.version.opener}", accepted=accepted)


def _apply_recovery(s: MirrorsScope, row: Mirror) -> Mirror | None:
    """Return the row after `recover --without` or `recover --ledger`. The ledger may have lost an exclusion."""
    if row.recovery != s.replica.version.recovery:
        return _go_on_without_hosts(
            s, replace(row, recovery=s.replica.version.recovery), sync.nodes_named_in_recovery(s.replica.ledger)
        )
    if s.replica.trusted and not _is_overruled_in_term(s, row):
        changed = _go_on_without_hosts(s, row, {node for node in row.hosts if not presence.is_present(s, node)})
        return None if changed == row else changed
    return None


def _is_overruled_in_term(s: MirrorsScope, row: Mirror) -> bool:
    version = s.replica.version
    return row.accepted and row.number.startswith(f"{version.seq}.{version.term}.")


def _go_on_without_hosts(s: MirrorsScope, row: Mirror, gone: Set[NodeId]) -> Mirror | None:
    """Return the row after a recovery without the hosts `gone`. The survivor's copy counts, unless it is known to be stale or
    unusable. Return None until that host has attached it."""
    survivors = set(row.hosts) - gone
    if len(survivors) != 1 or row.stage is MirrorStage.CREATING:
        return row
    (survivor,) = survivors
    report = mirror_state.copy_report(s, row, survivor)
    if report is None:
        return None if presence.is_present(s, survivor) else row
    state = mirror_state.copy_state(s, row, survivor)
    if state.serial and state.disk in (Disk.DOWN, Disk.UNKNOWN) and report.failed is None:
        return None
    if row.excludes_copy_on(survivor) or state.disk not in WHOLE:
        return row
    if row.sole == survivor and state.good and state.permit:
        return row  # it has not returned the row, so no lost change can have named the other host
    return replace(name_sole_copy(s, row, survivor, accepted=True), kept=row.peer_of(survivor))


def _with_reported_serials(s: MirrorsScope, row: Mirror) -> Mirror | None:
    """Return the row with a serial that a host has reported, or None if nothing changes. A copy with a higher serial was made
    by an order that a recovery has lost.

    An order that has come too late is withdrawn. It then counts as a repair, because its command waits for a higher sum.
    """
    for side in row.sides:
        report = mirror_state.copy_report(s, row, side.node)
        if report is None:
            continue
        serial = report.state.serial
        if serial > side.serial:
            return replace(row, sides=row.sides_with(side.node, replace(side, serial=serial)))
        if 0 < serial < side.serial and _has_caught_up_in_use(s, row, side.node, report):
            return without_blanking_order(row, side.node, serial)
    return None


def _with_lost_growth(s: MirrorsScope, row: Mirror) -> Mirror | None:
    """Return the row with the size of a copy that has outgrown it, or None. A whole copy that is larger than the row has grown
    by an order that a recovery has lost.

    A kept copy counts only once an operator has chosen it, because the other host may lack the room.
    """
    for node in row.hosts:
        state = mirror_state.copy_state(s, row, node)
        if node != row.kept and state.disk in WHOLE and state.device_size > row.size:
            return replace(row, size=state.device_size)
    return None


def without_blanking_order(row: Mirror, node: NodeId, serial: int) -> Mirror:
    """Return the row in which this host keeps its copy with this serial, and makes no blank one."""
    side = row.side_of(node)
    withdrawn = replace(side, serial=serial, repairs=side.repairs + side.serial - serial)
    return replace(row, sides=row.sides_with(node, withdrawn))


def _has_caught_up_in_use(s: MirrorsScope, row: Mirror, node: NodeId, report: CopyReport) -> bool:
    """Return whether both hosts call a copy current that cannot be made blank, because a guest uses it."""
    source = mirror_state.copy_state(s, row, row.peer_of(node))
    return report.used and report.state.primary and all(each.good and each.peer_good for each in (report.state, source))


def _grant_take_or_return(s: MirrorsScope, row: Mirror) -> Mirror | None:
    """Return the row that grants a host's request to count alone, or to let both copies count again; else None."""
    for node in row.hosts:
        report = mirror_state.copy_report(s, row, node)
        if report is None or report.number != row.number or row.excludes_copy_on(node):
            continue
        other = row.peer_of(node)
        if report.stand is Stand.TAKES and (row.sole == node or not _may_write(s, row, other)):
            return name_sole_copy(s, row, node)
        if report.stand is Stand.RETURNS and mirror_state.copy_state(s, row, other).serial and not row.kept:
            return name_sole_copy(s, row, NO_NODE)
    return None


def _may_write(s: MirrorsScope, row: Mirror, node: NodeId) -> bool:
    """Return whether a member is primary with a good copy, or is about to say whether it is."""
    if node in s.group.peers and node not in s.mirrors.reports:
        return True
    report = mirror_state.copy_report(s, row, node)
    if report is None:
        return False
    return report.primary and report.state.good and not _is_left_behind(s, row, node, report)


def _is_left_behind(s: MirrorsScope, row: Mirror, node: NodeId, report: CopyReport) -> bool:
    """Return whether the guest runs on the other host, and only another program can keep this member primary."""
    successor = mirror_state.copy_report(s, row, row.peer_of(node))
    if successor is None or node in mirror_state.hosts_allowed_primary(s, row):
        return False
    return successor.used and successor.state.primary and not report.used


def _row_in_next_stage(s: MirrorsScope, row: Mirror) -> Mirror | None:
    if row.stage is MirrorStage.CREATING and _has_first_data(s, row):
        awaits_image = row.source or mirror_state.upkeep_of(s, row).snapshots
        return replace(row, stage=MirrorStage.FILLING if awaits_image else MirrorStage.READY, accepted=False)
    if row.stage is not MirrorStage.CLOSING:
        return None
    if why := why_not_removable(s, row) or _why_close_failed(s, row):
        return replace(row, stage=MirrorStage.READY, why=why)
    return replace(row, stage=MirrorStage.REMOVING) if _have_all_hosts_done(s, row, MirrorStep.CLOSE) else None


def _has_first_data(s: MirrorsScope, row: Mirror) -> bool:
    if row.accepted:
        return mirror_state.copy_state(s, row, row.sole).good
    return all(mirror_state.is_copy_current(s, row, node) for node in row.hosts)


def why_not_removable(s: MirrorsScope, row: Mirror) -> str:
    """Return why the mirror may be in use, or ''."""
    if users := s.mirrors.users.get(row.name):
        name = users[0].vm.name
        return f"the VM {name} names it; detach the disk, or undefine the VM and run `{commands.vm_command('forget', name)}`"
    for node in _remaining_hosts(s, row):
        if node not in s.group.peers:
            return f"{presence.node_name(s, node)} is no member, and a VM there may name it; bring that host back, or remove it"
    return ""


def _why_close_failed(s: MirrorsScope, row: Mirror) -> str:
    for node in row.hosts:
        report = mirror_state.copy_report(s, row, node)
        if report is not None and report.failed is MirrorStep.CLOSE:
            return f"on {presence.node_name(s, node)}, {report.why}"
    return ""


def _remaining_hosts(s: MirrorsScope, row: Mirror) -> list[NodeId]:
    return [node for node in row.hosts if not is_host_removed(s, node)]


def is_host_removed(s: MirrorsScope, node: NodeId) -> bool:
    """Return whether a host has left the cluster for good."""
    return s.nodelist_entry(node) is None and node not in s.replica.ledger.known


def _have_all_hosts_done(s: MirrorsScope, row: Mirror, step: MirrorStep) -> bool:
    reports = (mirror_state.copy_report(s, row, node) for node in _remaining_hosts(s, row))
    return all(each is not None and each.done is step for each in reports)


def _with_host_changes(s: MirrorsScope, row: Mirror) -> Mirror | None:
    """Return the row after a host has got another address or a successor, or the mirror has followed its VM."""
    offers = mirror_state.mirror_capable_hosts(s)
    for side in row.sides:
        host = offers.get(side.node)
        if host is not None and host.address and host.address != side.address:
            return replace(row, sides=row.sides_with(side.node, replace(side, address=host.address)))
        if row.kept == side.node and mirror_state.has_no_volume(s, row, side.node):
            return replace(row, kept=NO_NODE)  # a new machine has the id of the old one
        if is_host_removed(s, side.node) and (changed := _with_successor_host(s, row, side)):
            return changed
    other = row.peer_of(row.home)
    if mirror_state.hosts_allowed_primary(s, row) == (other,) and mirror_state.copy_state(s, row, other).primary:
        return replace(row, home=other)
    return None


def _with_successor_host(s: MirrorsScope, row: Mirror, gone: Side) -> Mirror | None:
    """Return the row's next change after the removal of a host, or None. A member with room replaces a removed host, unless it
    has a copy that may be newer."""
    survivor = row.peer_of(gone.node)
    if row.excludes_copy_on(survivor) or is_host_removed(s, survivor):
        return None
    if row.home == gone.node:
        return replace(row, home=survivor)
    offers = mirror_state.mirror_capable_hosts(s)
    for node, host in offers.items():
        if survivor not in offers or offers[survivor].why or host.shares_group(offers[survivor]):
            continue
        if node != survivor and not host.why and host.free >= row.size and host.sector == row.sector:
            serial = max(side.serial for side in row.sides) + 1  # this member may have had either side before
            sides = row.sides_with(gone.node, Side(node, host.address, serial))
            return replace(row, sides=sides, kept=node if row.kept else NO_NODE)
    return None
