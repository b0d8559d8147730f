"""Keeps daemons that are too old to be members apart from the members.

Safety rule 57, a daemon that is too old: A daemon below the previous protocol level is no member, and gets no lease and no
ledger from the members. Its node counts as one without a daemon.

Such a daemon has no rule against newer ones. It takes part in each round of Hellos, and takes the members for its own view.
That is useful, because it does not fence a member of its view. But it must get no lease and no ledger from them.

So the members *hide* their messages (wire/ring). Only Hellos and `Absent` stay readable, because they form and end a round. The
old daemon's node may be held, and its VMs move only after a proof. The proof stays in the ledger, so the node is fenced at most
once.

An old daemon can end a round before the members. Each side's Hello then begins a round on the other side. After ten such
rounds, the members count the last Hello of a round for the next one, as the old daemon does, until both sides are in step.

The rule has two gaps, each only while an old daemon stalls:

- A daemon of the previous release is a member, or a restarted member has heard it first. The old daemon then gets readable
  heartbeats, and so one lease. If it is elected in its own view, it may take the address and fence a lost node.
- A member has restarted during the stall. The old daemon gets that member's other messages, but no lease.
"""

from corolistener.core.membership.scope import MembershipScope
from corolistener.core.model.levels import OLDEST_MEMBER, REFUSES_SINCE
from corolistener.core.protocol.log_codes import NoteCode
from corolistener.core.protocol.messages import Hello
from corolistener.ids import Instant, NodeId


def ignored_nodes(s: MembershipScope) -> dict[NodeId, int]:
    """Return the nodes of whose daemons only the Hellos are read, each with its protocol level.

    These are the daemons that are too old, and those of the previous release that have formed a view with them.
    """
    if not s.processes.old_levels:
        return {}
    too_old = s.processes.too_old
    return s.group.refused | too_old if too_old else {}


def must_hide_messages(s: MembershipScope) -> bool:
    """Return whether this node must send its messages in the form that older daemons cannot use (`wire.ring.hide`).

    A member of the previous release cannot use that form either. It stays in the view while the old daemon hangs.
    """
    if s.group.refused:
        return True
    return bool(ignored_nodes(s)) and all(peer.protocol >= REFUSES_SINCE for peer in s.group.peers.values())


def must_hide_heartbeats(s: MembershipScope) -> bool:
    """Return whether a daemon in the group may be too old, because this process has had no Hello from it.

    One readable heartbeat would give it a lease. But a daemon of the previous release needs readable heartbeats.
    """
    if s.config.protocol < REFUSES_SINCE:  # the simulator also plays earlier levels
        return False
    unknown = any(node != s.me and node not in s.processes.said for node in s.group.here)
    return unknown and not _knows_previous_release(s)


def _knows_previous_release(s: MembershipScope) -> bool:
    levels = [peer.protocol for peer in s.group.peers.values()]
    levels += [hello.protocol for hello in s.group.said.values()]
    return any(OLDEST_MEMBER <= level < REFUSES_SINCE for level in levels)


def repeat_hidden_heartbeat(s: MembershipScope, hello: Hello, now: Instant) -> None:
    """Send a heartbeat at once if this Hello is the first of the previous release, which could not use the earlier ones."""
    if s.group.formed_once or not OLDEST_MEMBER <= hello.protocol < REFUSES_SINCE <= s.config.protocol:
        return
    if not _knows_previous_release(s):
        s.lease.make_heartbeat_due(now)


def may_have_lease(s: MembershipScope, node: NodeId) -> bool:
    """Return whether an ignored daemon may have a lease without the members. No timeout is then a proof about its node.

    That is so if the ignored daemons have a quorum: as a majority, with two_node, or with the vote of corosync-qdevice.
    """
    ignored = ignored_nodes(s)
    return node in ignored and s.quorum.is_reached_by(ignored)


def needs_new_view(s: MembershipScope) -> bool:
    """Return whether daemons of the previous release are still left out, although the old daemon that they followed is gone."""
    return bool(s.group.refused) and min(s.group.refused.values()) >= OLDEST_MEMBER


def log_ignored_nodes(s: MembershipScope) -> None:
    """Log each daemon that is too old, once until its node is a member again."""
    for node, level in sorted(s.processes.too_old.items()):
        s.log_if_changed(f"too-old-{node}", NoteCode.TOO_OLD, node=node, protocol=level, oldest=OLDEST_MEMBER)


def forget_logged_members(s: MembershipScope) -> None:
    """Let the members of a new view be logged again, if their daemons are ever too old."""
    for node in s.group.peers:
        s.out.told.pop(f"too-old-{node}", None)
