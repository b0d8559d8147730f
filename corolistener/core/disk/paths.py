"""Which members have lost their path to the heartbeat disk, while it works for others.

A node that cannot read the disk does not see whether the other cells move. So each member reports its own path on the ring.

A member has lost the disk alone only beside a path that works promptly. An overdue beat may be the same outage, noticed later.
A file never counts: permissions or mount options can deny it to a node whose storage works, and the share has a test of its
own.

The path is a message of its own, because a field would lengthen the heartbeats of every cluster.
"""

from typing import NamedTuple

from corolistener.core.disk import beats
from corolistener.core.disk.scope import DiskScope
from corolistener.core.membership.facts import ViewFormed
from corolistener.core.model.view import Epoch
from corolistener.core.protocol.actions import Multicast
from corolistener.core.protocol.log_codes import NoteCode
from corolistener.core.protocol.messages import DiskReport
from corolistener.ids import Instant, NodeId


def has_lost_disk_alone(s: DiskScope, node: NodeId, now: Instant) -> bool:
    """Return True if this member has had no path to the disk for `stale_ms`, while another member had one all that time."""
    since = s.disk.apart.get(node)
    return since is not None and now >= since + _lost_alone_after_ms(s)


def _lost_alone_after_ms(s: DiskScope) -> int:
    """Return `stale_ms`, but at least the time in which the other members notice and report a hang."""
    config = s.config.disk
    return 0 if config is None else max(config.stale_ms, beats.overdue_after_ms(s) + 2 * config.beat_ms)


def report_and_track_paths(s: DiskScope, now: Instant) -> None:
    """Report this node's path when it has changed, and log the members that have lost theirs."""
    disk = s.disk
    if s.guard.diskless:  # forget the disk of a former state file
        disk.slow = False
        disk.reports = {}
        disk.apart = {}
    if not s.has_disk:
        return
    _report_own_path(s)
    disk.reports = {node: report for node, report in disk.reports.items() if node in s.group.peers}
    without = [node for node, works in sorted(disk.works.items()) if not works]
    witnessed = any(each.works for each in disk.reports.values())
    disk.apart = {node: disk.apart.get(node, now) for node in without} if witnessed else {}
    _log_lost_paths(s, [node for node in without if has_lost_disk_alone(s, node, now)], len(without) == len(s.group.peers) > 1)


class DiskReportKey(NamedTuple):
    """This node reports its path again when the key changes."""

    report: DiskReport
    epoch: Epoch


def _report_own_path(s: DiskScope) -> None:
    disk = s.disk
    known = bool(disk.why) or disk.slow or disk.read_at is not None
    heard = s.group.settled and s.me in s.group.peers and s.role.farewell_at is None
    report = DiskReport() if disk.why else DiskReport(not (disk.slow or disk.file), disk.slow, disk.file)
    key = DiskReportKey(report=report, epoch=s.group.epoch)
    if known and heard and len(s.group.peers) > 1 and disk.reported.update_if_changed(key):
        s.out.emit(Multicast(report))


def _log_lost_paths(s: DiskScope, alone: list[NodeId], gone: bool) -> None:
    if gone:
        s.log_if_changed("disk", NoteCode.DISK_GONE)
    elif alone:
        s.log_if_changed("disk", NoteCode.DISK_PATH_LOST, nodes=",".join(map(str, alone)))
    else:
        s.out.told.pop("disk", None)


def on_disk_report(s: DiskScope, sender: NodeId, message: DiskReport) -> None:
    if s.has_disk:
        s.disk.reports[sender] = message


def on_view_formed(s: DiskScope, fact: ViewFormed, now: Instant) -> None:
    """Report again, for the new members."""
    s.disk.reported.clear()


def next_deadlines(s: DiskScope) -> list[Instant]:
    """Return the times at which `has_lost_disk_alone` becomes True."""
    return [Instant(since + _lost_alone_after_ms(s)) for since in s.disk.apart.values()]
