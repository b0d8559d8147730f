"""The mirrored disks, for `status`."""

from corolistener.answers.mirrors import MirrorCopy, MirroredDisk
from corolistener.core.mirrors import deciding, knowledge, tending
from corolistener.core.model.mirrors import CopyState, Disk, Mirror, path_of
from corolistener.core.protocol.mirrors import CopyReport
from corolistener.core.status.scope import StatusScope
from corolistener.ids import NodeId


def mirrors_of(s: StatusScope) -> list[MirroredDisk]:
    """Return all mirrors, sorted by name."""
    return [_mirror(s, row) for row in s.mirrors.rows.values()]


def _mirror(s: StatusScope, row: Mirror) -> MirroredDisk:
    return {
        "name": row.name,
        "id": row.id,
        "path": path_of(row.name),
        "slot": row.slot,
        "size": row.size,
        "stage": row.stage.value,
        "source": row.source,
        "committed": knowledge.is_sure(s, row),
        "owner": knowledge.owners(s, row)[0],
        "sole": row.sole or None,
        "vms": [each.vm.name for each in s.mirrors.users.get(row.name, ())],
        "copies": [_copy(s, row, node) for node in row.hosts],
        "why": row.why,
    }


def _copy(s: StatusScope, row: Mirror, node: NodeId) -> MirrorCopy:
    report = knowledge.report_of(s, row, node)
    if report is None and node == s.me and s.mirrors.host is not None:
        report = CopyReport(tending.copy_of(s, row))
    said = report or CopyReport(CopyState(row.id, disk=Disk.UNKNOWN))
    state = said.state
    source = state.resyncing and state.good
    return {
        "node": node,
        "address": row.side(node).address,
        "state": _word(s, row, node, report),
        "disk": state.disk.value,
        "primary": state.primary,
        "published": state.published,
        "connected": state.connected,
        "frozen": state.frozen and state.primary,
        "resyncing": state.resyncing and not source,
        "size": state.device_size,
        "percent": None if source else state.percent,
        "left_s": None if source else state.left_s,
        "renewals": row.side(node).serial - 1 + row.side(node).repairs,
        "step": "" if said.failed is None else said.failed.value,
        "why": said.why,
    }


def _word(s: StatusScope, row: Mirror, node: NodeId, report: CopyReport | None) -> str:
    if deciding.is_removed(s, node):
        return "removed"
    if row.kept == node:
        return "kept"
    if report is None:
        return "behind" if row.excludes(node) else "unknown"
    if report.state.serial != row.side(node).serial:
        return "missing"
    if report.state.disk is Disk.DISKLESS:
        return "failed"
    if row.excludes(node) or report.state.disk is Disk.INCONSISTENT:
        return "behind"
    return "current" if report.state.good or knowledge.counts(s, row, node) else "unconfirmed"
