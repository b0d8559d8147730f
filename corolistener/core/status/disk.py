"""What the heartbeat disk shows about each node, as a code for operators (`cli.common.render.ON_DISK`)."""

from corolistener.core.disk import beats
from corolistener.core.status.scope import StatusScope
from corolistener.ids import Instant, NodeId


def on_disk(s: StatusScope, node: NodeId, now: Instant) -> str:
    """Return the node's state on the second channel; '' without a disk."""
    disk = s.disk
    if s.config.disk is None:
        return ""
    if disk.why if node == s.me else disk.works.get(node) is False:
        return "no-path"
    if disk.why or disk.read_at is None:
        return "unknown"
    if node in disk.unreadable:
        return "unreadable"
    cell = disk.cells.get(node)
    if cell is None or not beats.moves(s, node, now):
        return "unknown" if disk.sequence <= beats.LATE_BEATS else "still"
    if s.group.includes(node) and (node != s.me or cell.leased):
        return "moves"
    return "released" if cell.answered else "moves" if cell.running == 0 else "runs-vms"
