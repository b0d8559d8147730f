"""The sentences about a verdict, for the log, for refusals and for `status`. Only a lasting state gets an advice."""

from corolistener.core.fencing import holds, side
from corolistener.core.fencing.scope import FencingScope
from corolistener.core.ledger import replication
from corolistener.core.membership import cluster_identity, presence, votes
from corolistener.core.membership.verdict import Acts, Need, NeedsOperator, Verdict, Wait, Waits
from corolistener.ids import Instant


def why_cannot_go_on_alone(s: FencingScope, now: Instant) -> str:
    """Return what keeps a half, or the nodes that are left in sync, from going on alone; '' for any other side."""
    found = side.current_verdict(s, now)
    if isinstance(found, Acts) or not found.nodes or found.why is Need.TOO_FEW:
        return ""
    return describe_verdict(s, found) if not s.quorate or replication.is_quorate_but_cannot_commit(s) else ""


def describe_verdict(s: FencingScope, found: Verdict) -> str:
    """Return the reason of a verdict; '' if the side acts."""
    match found:
        case Waits():
            return _describe_wait(s, found)
        case NeedsOperator():
            return _describe_operator_need(s, found)
        case _:
            return ""


def _describe_wait(s: FencingScope, found: Waits) -> str:
    names = presence.format_node_names(s, found.nodes)
    match found.why:
        case Wait.RING:
            return "the members are forming a view"
        case Wait.BALLOT:
            return f"the heartbeat disk decides whether this node goes on without {names}"
        case Wait.LISTENING:
            return f"this node has booted, and listens for {names} for {votes.listening_ms(s) // 1000} s"
        case Wait.PROOF:
            return f"no proof yet that {names} runs nothing"


def _describe_operator_need(s: FencingScope, found: NeedsOperator) -> str:
    if not found.nodes and found.why not in (Need.COROSYNC, Need.REMOVED, Need.STATE_DISK):
        return "no node is missing, but too few votes count; if that lasts, run `corolistener check`"
    names = presence.format_node_names(s, found.nodes)
    word = presence.command_argument(s, *found.nodes[:1])
    absent = [entry.id for entry in s.in_force.nodes if entry.id not in s.group.present]
    overrule = f"`corolistener recover --without {presence.command_argument(s, *sorted({*absent, *found.nodes}))}`"
    unknown = (
        f"{names} may have gone on alone; bring the network back, or start {names}; "
        f"only if it is off and stays off, run {overrule}"
    )
    if held := [node for node in absent if holds.may_still_renew(s, node) or holds.is_held(s, node, s.pace.last_step)]:
        unknown = f"the VMs of {presence.format_node_names(s, held)} may run without a daemon; repair the daemon, do not reboot"
    unvoted = s.quorum.exclusive and not s.quorum.device
    voter = "the heartbeat disk" if s.local_file.cluster.arbiter else "the quorum device"
    return {
        Need.COROSYNC: "corosync does not run with this cluster's corosync.conf; run `corolistener check`"
        if cluster_identity.describe_mismatch(s)
        else "the daemon is not connected to corosync; if that lasts, run `corolistener check`",
        Need.REMOVED: "the other nodes have removed this node; run `corolistener leave --forget`, and join again",
        Need.TOO_FEW: f"too few nodes are present; start {names}, or repair the network",
        Need.NO_VOTE: f"{voter} does not vote for this node, and {unknown}" if unvoted else unknown,
        Need.OUTDATED: unknown,
        Need.INCOMPLETE: unknown,
        Need.NO_NETWORK: f"this node has booted, and listens for {names} until its public link works; if it is off, "
        f"{overrule} ends that",
        Need.NO_DAEMON: f"too few daemons are present; start corolistener on {names}",
        Need.NOT_JOINED: f"{names} has not joined yet; run `corolistener join ADDRESS` there, or "
        f"`corolistener node remove {word}` here",
        Need.STATE_DISK: "the members cannot store the ledger; free up space in the state directory, or repair its file system",
        Need.LINK_DEAD: f"this node's public link is dead, so it spares {names}; repair the link, or run "
        f"`corolistener fence {word}`",
        Need.NO_PROOF: f"no proof yet that {names} runs nothing; if it is certainly off, run "
        f"`corolistener fence --confirm {word}`",
        Need.HELD: f"the VMs of {names} run on without a daemon; repair the daemon, do not reboot",
    }[found.why]
