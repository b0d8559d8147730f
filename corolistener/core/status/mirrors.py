"""The mirrored disks, for `status` and `vms`."""

from dataclasses import replace
from typing import NamedTuple

from corolistener.answers.mirrors import MirrorCopy, MirroredDisk, MirrorGroup, MirrorScrub, SectorRun
from corolistener.answers.vms import Mirrored
from corolistener.core.membership import presence
from corolistener.core.mirrors import dependencies, local_copies, mirror_state, row_changes, verification
from corolistener.core.model.mirrors import FIRST_PORT, CopyState, Disk, Mirror, MirrorHost, MirrorStage, device_path_of
from corolistener.core.model.rows import Placed
from corolistener.core.model.upkeep import DAY_S, ScrubStage
from corolistener.core.protocol.mirrors import CopyReport, MirrorStep
from corolistener.core.status.scope import StatusScope
from corolistener.ids import NodeId


def describe_mirrors(s: StatusScope) -> list[MirroredDisk]:
    """Return all mirrors, sorted by name."""
    return [_describe_mirror(s, row) for row in s.mirrors.rows.values()]


def describe_groups(s: StatusScope) -> list[MirrorGroup]:
    """Return the volume groups that the members have reported."""
    return [
        {"node": node, "name": host.group, "free": host.free, "sector": host.sector, "why": host.why}
        for node, host in mirror_state.mirror_capable_hosts(s).items()
    ]


def _describe_mirror(s: StatusScope, row: Mirror) -> MirroredDisk:
    return {
        "name": row.name,
        "id": row.id,
        "path": device_path_of(row.name),
        "slot": row.slot,
        "port": FIRST_PORT + row.slot,
        "size": row.size,
        "stage": row.stage.value,
        "source": row.source,
        "snapshots": mirror_state.upkeep_of(s, row).snapshots,
        "committed": mirror_state.is_row_committed(s, row),
        "owner": mirror_state.hosts_allowed_primary(s, row)[0],
        "sole": row.sole or None,
        "vms": [each.vm.name for each in s.mirrors.users.get(row.name, ())],
        "copies": [_describe_copy(s, row, node) for node in row.hosts],
        "why": row.why,
        "sector": row.sector,
        "retries": mirror_state.upkeep_of(s, row).retries,
        "scrub": _describe_scrub(s, row),
    }


def _describe_scrub(s: StatusScope, row: Mirror) -> MirrorScrub:
    upkeep = mirror_state.upkeep_of(s, row)
    report = mirror_state.copy_report(s, row, verification.scrubbing_host(row))
    running = report.scrub if report is not None and upkeep.scrub is ScrubStage.RUNNING else None
    return {
        "state": upkeep.scrub.value,
        "number": upkeep.scrubs,
        "percent": None if running is None else running.percent,
        "left_s": None if running is None else running.left_s,
        "broken": upkeep.broken,
        "verified": upkeep.verified or None,
        "verified_s": upkeep.verified_day * DAY_S or None,
        "differing": upkeep.differing,
        "differs": bool(upkeep.differing and report is not None and report.state.differing),
    }


def _describe_copy(s: StatusScope, row: Mirror, node: NodeId) -> MirrorCopy:
    report = mirror_state.copy_report(s, row, node)
    if report is None and node == s.me and s.mirrors.host is not None:
        report = CopyReport(local_copies.local_copy_state(s, row))
    said = report or CopyReport(CopyState(row.id, disk=Disk.UNKNOWN))
    state = said.state
    source = state.resyncing and state.good
    host = mirror_state.mirror_capable_hosts(s).get(node) or MirrorHost("", "")
    other = mirror_state.copy_report(s, row, row.peer_of(node))
    pause_s = 0 if other is None else other.pause_s
    word = _copy_state_label(s, row, node, report)
    if word == "missing" and host.why and said.failed is None:  # the source is not read for it, so it does not try
        said = replace(said, failed=MirrorStep.MAKE, why=host.why)
    return {
        "node": node,
        "address": row.side_of(node).address,
        "state": word,
        "disk": state.disk.value,
        "reported": report is not None,
        "awaited": dependencies.is_report_awaited(s, row, node),
        "primary": state.primary,
        "published": state.published,
        "connected": state.connected,
        "frozen": state.frozen and state.primary,
        "resyncing": state.resyncing and not source,
        "size": state.device_size,
        "percent": None if source else state.percent,
        "left_s": None if source else state.left_s,
        "renewals": row.side_of(node).serial - 1 + row.side_of(node).repairs,
        "step": "" if said.failed is None else said.failed.value,
        "why": said.why,
        "apart": _why_kept_apart(s, row, node, pause_s),
        "pause_s": pause_s,
        "group": host.group,
        "device": host.device,
        "mtu": host.mtu,
        "write_ms": state.write_ms,
        "failing": state.failing,
        "read_percent": state.read_percent,
        "read_left_s": state.read_left_s,
        "unreadable": _unreadable_sectors(s, row, said),
        "fragile": host.fragile,
    }


def _why_kept_apart(s: StatusScope, row: Mirror, node: NodeId, pause_s: int) -> str:
    if mirror_state.upkeep_of(s, row).offline == node:
        return "offline"
    return "breaking" if pause_s else ""


def _unreadable_sectors(s: StatusScope, row: Mirror, report: CopyReport) -> list[SectorRun]:
    """A finding from before the last repair is being examined again."""
    if report.source is None or report.source.retries != mirror_state.upkeep_of(s, row).retries:
        return []
    return [{"first": first, "count": count} for first, count in report.source.unreadable]


def _copy_state_label(s: StatusScope, row: Mirror, node: NodeId, report: CopyReport | None) -> str:
    if row_changes.is_host_removed(s, node):
        return "removed"
    if row.kept == node:
        return "kept"
    if report is None:
        return "behind" if row.excludes_copy_on(node) else "unknown"
    if report.state.serial != row.side_of(node).serial:
        return "missing" if mirror_state.last_resort_copy(s, row, node) is None else "behind"
    if report.state.disk is Disk.DISKLESS or report.state.failing:
        return "failed"
    if row.excludes_copy_on(node) or report.state.disk is Disk.INCONSISTENT:
        return "behind"
    return "current" if report.state.good or mirror_state.is_copy_current(s, row, node) else "unconfirmed"


def describe_for_vm(s: StatusScope, placed: Placed, has_instance: bool) -> Mirrored:
    """Return what its mirrors mean for a VM. The history records each change, so this has no progress."""
    if not s.mirrors.rows:
        return {}
    frozen = [row.name for row in mirror_state.mirrors_of_vm(s, placed.vm) if _is_frozen(s, row, placed.node)]
    if frozen and has_instance:
        problem = f"its writes to the mirror {frozen[0]} are frozen; `corolistener status` says why"
        return {"mirror_problem": problem, "writes_frozen": True}
    problem = _mirror_problem_text(s, placed)
    return {"mirror_problem": problem} if problem else {}


def _is_frozen(s: StatusScope, row: Mirror, node: NodeId) -> bool:
    state = mirror_state.copy_state(s, row, node)
    return state.frozen and state.primary


def _mirror_problem_text(s: StatusScope, placed: Placed) -> str:
    for row in mirror_state.mirrors_of_vm(s, placed.vm):
        if row.stage in (MirrorStage.CREATING, MirrorStage.FILLING):
            return f"the mirror {row.name} is not finished"
        if row.sole:
            return f"it depends on {presence.node_name(s, row.sole)}, which has the only current copy of the mirror {row.name}"
    return ""


class CopyCondition(NamedTuple):
    """The facts about one copy of a mirror that can concern VMs and forecasts."""

    mirror: Mirror
    counts: bool
    frozen: bool
    awaited: bool


def change_detection_key(s: StatusScope) -> list[CopyCondition]:
    """Return a value that changes when the mirrors mean something else for VMs and forecasts."""
    return [
        CopyCondition(
            mirror=row,
            counts=mirror_state.is_copy_current(s, row, node),
            frozen=_is_frozen(s, row, node),
            awaited=dependencies.is_report_awaited(s, row, node),
        )
        for row in s.mirrors.rows.values()
        for node in row.hosts
    ]
