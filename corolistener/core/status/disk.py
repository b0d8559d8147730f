"""What the heartbeat disk shows about each node (`text.render.ON_DISK`), and the state of its arbiter."""

from corolistener.answers.status import Arbiter, Node
from corolistener.core.configuration import tie_break
from corolistener.core.disk import arbiter, beats
from corolistener.core.model.disk import winners_and_left_out
from corolistener.core.status.scope import StatusScope
from corolistener.ids import Instant, NodeId


def add_to_node_status(s: StatusScope, node: Node, now: Instant) -> None:
    """Add the keys that only a cluster with a heartbeat disk has."""
    if not s.has_disk:
        return
    node["disk"] = _node_state_on_disk(s, NodeId(node["id"]), now)
    if node["id"] == s.me and s.disk.why:
        node["disk_error"] = s.disk.why
    elif node["id"] == s.me and s.disk.read_at is not None:
        node["disk_beat_ms"] = s.disk.took_ms


def _node_state_on_disk(s: StatusScope, node: NodeId, now: Instant) -> str:
    disk = s.disk
    if disk.why if node == s.me else disk.works.get(node) is False:
        return "no-path"
    if disk.why or disk.read_at is None:
        return "unknown"
    if node in disk.unreadable:
        return "unreadable"
    cell = disk.cells.get(node)
    if cell is None or not beats.is_node_beating(s, node, now):
        return "unknown" if disk.sequence <= beats.LATE_BEATS else "still"
    if s.group.is_member_or_pending(node) and (node != s.me or cell.leased):
        return "moves"
    if cell.answered:
        return "released"
    if cell.running == 0:
        return "moves"
    return "runs-vms"


def arbiter_status(s: StatusScope, now: Instant) -> Arbiter | None:
    """Return the arbiter's state; None if neither corosync.conf has an arbiter nor the settings ask for one."""
    if not s.local_file.cluster.arbiter:
        return (
            Arbiter(state="off", why=tie_break.why_switch_must_wait(s, now), holders=[], without=[])
            if tie_break.is_arbiter_wanted(s)
            else None
        )
    if s.arbiter.undecided:
        why = s.arbiter.refusal
        state = "refused" if why else "bidding"
    elif s.arbiter.won:
        state = "won"
        why = ""
    else:
        why = arbiter.why_not_ready_for_split(s)
        state = "not-ready" if why else "ready"
    winners, without = winners_and_left_out(s.disk.cells.values())
    return {"state": state, "why": why, "holders": list(winners), "without": list(without)}
