"""Which members have lost their path to the heartbeat disk, while it works for others.

A node that cannot read the disk does not see whether the other cells move. So each member reports its own path on the ring.
"""

from corolistener.core.disk.scope import DiskScope
from corolistener.core.membership.facts import ViewFormed
from corolistener.core.model.levels import DISK_SINCE
from corolistener.core.protocol.actions import Multicast
from corolistener.core.protocol.log_codes import NoteCode
from corolistener.core.protocol.messages import DiskReport
from corolistener.ids import Instant, NodeId


def lost_alone(s: DiskScope, node: NodeId, now: Instant) -> bool:
    """Return True if this member has had no path to the disk for `stale_ms`, while another member had one all that time."""
    since = s.disk.apart.get(node)
    return s.config.disk is not None and since is not None and now >= since + s.config.disk.stale_ms


def proceed(s: DiskScope, now: Instant) -> None:
    """Report this node's path when it has changed, and log the members that have lost theirs."""
    disk = s.disk
    if s.config.disk is None:
        return
    _report(s)
    disk.works = {node: works for node, works in disk.works.items() if node in s.group.peers}
    without = [node for node, works in sorted(disk.works.items()) if not works]
    disk.apart = {node: disk.apart.get(node, now) for node in without} if len(without) < len(disk.works) else {}
    _log(s, [node for node in without if lost_alone(s, node, now)], len(without) == len(s.group.peers) > 1)


def _report(s: DiskScope) -> None:
    disk = s.disk
    known = bool(disk.why) or disk.read_at is not None
    heard = s.group.settled and s.me in s.group.peers and s.group.level >= DISK_SINCE and s.role.farewell_at is None
    if known and heard and len(s.group.peers) > 1 and disk.reported.changed(not disk.why, s.group.epoch):
        s.out.do(Multicast(DiskReport(not disk.why)))


def _log(s: DiskScope, alone: list[NodeId], gone: bool) -> None:
    if gone:
        s.tell("disk", NoteCode.DISK_GONE)
    elif alone:
        s.tell("disk", NoteCode.DISK_PATH_LOST, nodes=",".join(map(str, alone)))
    else:
        s.out.told.pop("disk", None)


def delivered(s: DiskScope, sender: NodeId, message: DiskReport) -> None:
    if s.config.disk is not None:
        s.disk.works[sender] = message.works


def view_formed(s: DiskScope, fact: ViewFormed, now: Instant) -> None:
    """Report again, for the new members."""
    s.disk.reported.clear()


def deadline(s: DiskScope) -> list[Instant]:
    """Return the times at which `lost_alone` becomes True."""
    config = s.config.disk
    return [] if config is None else [Instant(since + config.stale_ms) for since in s.disk.apart.values()]
