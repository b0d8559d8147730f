"""The master asks lost nodes through the heartbeat disk to give their VMs up. The answer is the proof `disk`.

Safety rule 27, poison requests: The proof `disk` is a lost node's answer to the one request of this absence. The node obeys
only without a lease, and answers when its instances are gone and its service has stopped.

A request has a token that no other absence has. So an answer that was written for an earlier absence proves nothing, however
late it lands.

The token names the master's process and the view. The master discards token and answer when the node returns, or when its own
lease ends. It accepts an answer after two readings in a row, from the same process. A majority asks only after it has committed
its term, because a member may hang. No request is sent in a panic.
"""

from corolistener.core.disk import beats
from corolistener.core.fencing import proofs, schedule, start_grace, surviving_half
from corolistener.core.fencing.scope import FencingScope
from corolistener.core.ledger import replication
from corolistener.core.membership import presence
from corolistener.core.model.config import ProofKind
from corolistener.core.model.disk import Mail
from corolistener.core.model.rows import Proven, Version
from corolistener.core.protocol.log_codes import NoteCode
from corolistener.ids import Instant, NodeId


def send_and_check_requests(s: FencingScope, now: Instant) -> None:
    """On the master: ask the lost nodes, and record their answers as evidence."""
    if not s.has_disk:
        return
    decides = (s.role.acting and s.replica.open) or surviving_half.is_leading_half(
        s, now
    )  # otherwise the answer would be of no use
    if not (decides and s.quorate and s.group.settled):
        s.disk.set_poison_requests(None)
        return
    fencing = s.fencing
    at = s.replica.version
    for node in _nodes_to_ask(s, now):
        fencing.tokens[node] = new_token(s)
        s.out.log(NoteCode.POISON_SENT, node=node)
        beats.speed_up_beats(s, now)
    sender = s.me, s.config.incarnation, beats.cluster_id(s), Version(at.seq, at.term)
    requests = {node: Mail(node, token, *sender) for node, token in fencing.tokens.items() if not presence.is_present(s, node)}
    s.disk.set_poison_requests(requests)
    for node, mail in requests.items():
        if is_answered(s, mail) and (s.config.xapi is None or check_watchdog_expired(s, mail, now)):
            fencing.record_evidence(Proven(node, proofs.announcement_of(s, node).boot, ProofKind.DISK, f"node {node}"))


def _nodes_to_ask(s: FencingScope, now: Instant) -> list[NodeId]:
    """Return the lost nodes that need a new request. A node that may only be restarting corosync gets the time for that."""
    fencing = s.fencing
    if s.replica.ledger.panic is not None or _is_commit_unconfirmed(s):
        return []
    lost = {*proofs.nodes_needing_proof(s), *fencing.requested} & fencing.gone.keys()
    new = [node for node in sorted(lost - fencing.tokens.keys()) if not presence.is_present(s, node)]
    able = [node for node in new if ProofKind.DISK in proofs.accepted_kinds(s, node)]
    for node in able:
        if now >= schedule.spared_until(s, node):
            start_grace.log_wait(s, node, now)
    return [
        node for node in able if now >= schedule.poison_allowed_at(s, node, now) and not schedule.is_fencing_needless(s, node)
    ]


def _is_commit_unconfirmed(s: FencingScope) -> bool:
    """Return whether the members have yet to show that they can commit. One may hang, and a request cannot be taken back."""
    return replication.committed_index(s) < 0 and not replication.is_quorate_but_cannot_commit(s) and s.config.xapi is None


def new_token(s: FencingScope) -> str:
    """Return a token for the current absence of a node. The epoch changes whenever a node returns."""
    return f"{s.config.incarnation}/{s.group.epoch}"


def is_answered(s: FencingScope, mail: Mail) -> bool:
    """Return True if one process of the node has answered this request in the last two readings."""
    first = s.disk.before.get(mail.node)
    second = s.disk.cells.get(mail.node)
    if first is None or second is None:
        return False
    return first.incarnation == second.incarnation and first.answered == second.answered == mail.token


def check_watchdog_expired(s: FencingScope, mail: Mail, now: Instant) -> bool:
    """Return True if the watchdog of a host has expired. In xapi mode, its answer says only that it feeds no more."""
    if s.fencing.resets.get(mail.node, ("", now))[0] != mail.token:
        at = Instant(now + s.disk.cells[mail.node].watchdog_ms + s.config.timing.margin_ms)
        s.fencing.resets[mail.node] = mail.token, at
    return now >= s.fencing.resets[mail.node][1]
