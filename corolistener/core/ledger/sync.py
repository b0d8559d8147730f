"""Which nodes are in sync with the ledger, so that half of a cluster can go on alone.

Safety rule 25, a half goes on alone: Half of the votes goes on alone only with a proof about each missing node that is not
held, and only if it is *current*: it knows that the other half has not gone on without it.

While all nodes are in sync, a commit needs a majority. Half of the votes then has every committed change, and may go on alone
if the other half cannot have done the same. Its first term takes the others *out of sync*, and holds the proofs about them
(core/fencing/surviving_half). From then on, a commit needs a majority without those nodes, or all nodes that are in sync. The
same holds for a quorum (`refresh_out_of_sync_nodes`).

A node that is back is first *returning*: a commit then needs a quorum both with and without it. After that commit, no disk
says any more that the others are alone, and the master records the node as in sync.

A node cannot see that the others have gone on without it. But they need a proof about it, so it knows that they have not while
no proof can have existed (`is_ledger_current`):

| proof | the node notices it, because |
|---|---|
| agent, operator | its boot id differs from the one in its row |
| a timeout | its lease has lapsed for too long, or this process cannot know for how long (`update_unproven_flag`) |
| farewell | the same; with two_node, where timeouts prove nothing, it has resigned before (core/ledger/resignation) |
| disk | it has given the promise itself, and its cell keeps that (`beats.may_have_promised`) |

With the arbiter on the heartbeat disk, a node also knows it while it has the vote (core/disk/arbiter).

The last step of a return needs the joint commit before it. Otherwise the node could go on alone while the survivor's disk still
says that the survivor is alone. A second machine with only a vote cannot replace the set of nodes in sync, because it stores
nothing. A node that is not current does not open the ledger for a node that has lost its disk, which may have had newer
changes.
"""

import json
from collections.abc import Iterable

from corolistener.core.disk import beats
from corolistener.core.ledger.scope import LedgerScope
from corolistener.core.membership import admission
from corolistener.core.model.later import Extra
from corolistener.core.model.rows import Ledger, Rows, Version, is_same_term
from corolistener.core.protocol.log_codes import NoteCode
from corolistener.ids import Instant, NodeId

KIND = "sync"
OUT = '"out"'
RETURNING = '"returning"'
"""The texts of a node's row. A node that is in sync has the row `_in_sync_text`, or no row."""
NAMED = "recovered"
"""The kind of a second row, which a node has while it is not in sync by an operator's word (core/ledger/forced_recovery)."""
DEFERS = "defers"
"""The kind of a third row: the node takes nothing while it is not `is_ledger_current`, even with the quorum device's vote.

A node lacks this row until its row of KIND is committed, or if it was last a member with a release before 0.3.0."""


def state_row(node: NodeId, text: str = "") -> Extra:
    """Return the change of a node's row. Without a text, the row is removed."""
    return Extra(KIND, str(node), text)


def _in_sync_text(boot: str) -> str:
    return json.dumps({"boot": boot})


def _state_text(ledger: Ledger, node: NodeId) -> str:
    found = ledger.extras.get((KIND, str(node)))
    return found.text if found is not None else ""


def nodes_in_state(ledger: Ledger, *texts: str) -> frozenset[NodeId]:
    """Return the nodes whose row is one of OUT and RETURNING, as given."""
    return frozenset(NodeId(int(each.key)) for each in ledger.extras.values() if each.kind == KIND and each.text in texts)


def nodes_named_in_recovery(ledger: Ledger) -> frozenset[NodeId]:
    """Return the nodes that are not in sync because an operator has named them in `recover --without`."""
    return frozenset(NodeId(int(key)) for kind, key in ledger.extras if kind == NAMED)


def refresh_out_of_sync_nodes(s: LedgerScope) -> None:
    """Keep `Replica.without` and `Replica.overruled`. Call this whenever the ledger's extra rows have changed.

    A node without a row DEFERS may take the service with the quorum device's vote. So the others still need that vote while
    it is out.
    """
    ledger = s.replica.ledger
    behind = nodes_in_state(ledger, OUT, RETURNING)
    out = nodes_in_state(ledger, OUT)
    s.replica.overruled = bool(nodes_named_in_recovery(ledger))
    rival = (
        _can_qdevice_break_tie(s) and not s.replica.overruled and any((DEFERS, str(node)) not in ledger.extras for node in out)
    )
    s.replica.without = (behind, out) if behind and not rival else ()


def _can_qdevice_break_tie(s: LedgerScope) -> bool:
    """Return whether corosync-qdevice can give a quorum to half of the votes."""
    cluster = s.local_file.cluster
    return bool(cluster.device) and not cluster.arbiter and sum(entry.votes for entry in cluster.nodes) % 2 == 0


def voting_nodes(s: LedgerScope) -> frozenset[NodeId]:
    """Return all nodes that have a vote."""
    return frozenset(node for whole in s.quorum.wholes for node, votes in whole.votes if votes)


def joint_voter_sets(s: LedgerScope) -> list[frozenset[NodeId]]:
    """Return the nodes that are in sync, and also these with the returning nodes; [] if all nodes are in sync."""
    behind = nodes_in_state(s.replica.ledger, OUT, RETURNING)
    if not behind:
        return []
    every = voting_nodes(s)
    return [every - behind, every - nodes_in_state(s.replica.ledger, OUT)]


def absent_in_sync_nodes(s: LedgerScope) -> list[NodeId]:
    """Return the absent nodes that are not out of sync. The members need a proof about each to go on alone."""
    every = {node for whole in s.quorum.wholes for node in whole.nodes}
    return sorted(every - nodes_in_state(s.replica.ledger, OUT) - set(s.group.present))


def can_half_be_quorate(s: LedgerScope) -> bool:
    """Return whether half of the nodes' votes can be quorate: with two_node, or with a quorum device."""
    return not s.quorum.exclusive or any(whole.device and whole.total_votes % 2 == 0 for whole in s.quorum.wholes)


# -- whether the others can have gone on without this node


def is_boot_in_sync(s: LedgerScope, node: NodeId, boot: str) -> bool:
    """Return whether the ledger records this boot of a node as in sync."""
    return _state_text(s.replica.ledger, node) == _in_sync_text(boot)


def is_ledger_current(s: LedgerScope) -> bool:
    """Return whether this node knows that no other part of the cluster has gone on without it."""
    if s.replica.abstains:
        return False
    if s.arbiter.won and s.quorum.exclusive and s.quorum.is_reached_by(s.group.present) and not s.replica.doubt:
        return True
    intact = is_boot_in_sync(s, s.me, s.config.boot) and not s.replica.doubt and not beats.may_have_promised(s)
    return intact and s.replica.resigns_until is None and (s.replica.unproven or not s.quorum.exclusive)


def may_be_stale(s: LedgerScope) -> bool:
    """Return whether another node may have committed changes alone that this node's ledger lacks."""
    used = any(kind == KIND for kind, _ in s.replica.ledger.extras)
    return used and can_half_be_quorate(s) and not is_ledger_current(s)


def update_unproven_flag(s: LedgerScope, now: Instant) -> None:
    """Keep `Replica.unproven`. Another half waits at least a margin longer than this node (core/fencing/surviving_half)."""
    replica = s.replica
    if replica.lapsed_at is not None:
        announced = admission.own_announcement(s)
        known = replica.ledger.known.get(s.me)
        if now >= replica.lapsed_at + min(announced.watchdog_ms, known.watchdog_ms if known is not None else 0):
            replica.unproven = False
    replica.lapsed_at = s.lease.ended_at if s.lease.ends is None else None
    replica.unproven = replica.unproven or (replica.committed >= 0 and s.lease.is_valid(now))


def has_resigned(s: LedgerScope, node: NodeId) -> bool:
    """Return whether this member has stored a ledger by which it will not go on alone."""
    replica = s.replica
    leaves = node in s.group.peers and s.group.peers[node].leaving
    return leaves and replica.open and is_same_term(replica.acks.get(node, Version()), replica.version)


def does_farewell_count(s: LedgerScope, node: NodeId) -> bool:
    """Return whether the others may go on alone because of this member's farewell."""
    return s.quorum.exclusive or has_resigned(s, node)


# -- changes of the rows


def rows_for_new_term(s: LedgerScope, without: Iterable[NodeId]) -> tuple[Extra, ...]:
    """Return the changes with which a term begins. `without`: the nodes that the term takes out of sync."""
    changes = dict.fromkeys(without, OUT)
    for node in s.group.present:
        text = _state_text(s.replica.ledger, node)
        peer = s.group.peers[node]
        if text == OUT and (peer.leaving or peer.abstains):
            continue
        if text == OUT and node not in nodes_named_in_recovery(s.replica.ledger):
            changes[node] = RETURNING
        elif peer.leaving and text not in ("", RETURNING):
            changes[node] = ""
    return tuple(state_row(node, text) for node, text in sorted(changes.items()))


def next_in_sync_change(s: LedgerScope) -> Rows:
    """Return the master's change that records returning nodes as in sync, and the boot ids of the members.

    The change that has made a node returning must be committed first. So a node that has its row knows of that commit.
    """
    returning = nodes_in_state(s.replica.ledger, RETURNING)
    if returning and s.replica.committed < s.replica.version.index:
        return Rows()
    return bring_into_sync(s, returning)


def bring_into_sync(s: LedgerScope, returning: frozenset[NodeId]) -> Rows:
    """Return the change that records these returning nodes as in sync, and brings the rows of the members up to date."""
    ledger = s.replica.ledger
    wanted = dict.fromkeys(returning, "")
    for node in sorted(wanted):
        s.out.log(NoteCode.IN_SYNC, node=node)
    behind = nodes_in_state(ledger, OUT, RETURNING) - returning
    for node in set(s.group.present) - behind if can_half_be_quorate(s) or ledger.extras else ():
        peer = s.group.peers[node]
        wanted[node] = _in_sync_text(peer.boot) if can_half_be_quorate(s) and not peer.leaving else ""
    changed = (state_row(node, text) for node, text in sorted(wanted.items()) if text != _state_text(ledger, node))
    unnamed = (Extra(NAMED, str(node)) for node in sorted(nodes_named_in_recovery(ledger).intersection(wanted)))
    return Rows(extras=(*changed, *unnamed, *_defers_row_changes(s)))


def _defers_row_changes(s: LedgerScope) -> list[Extra]:
    """Return the changes of the rows DEFERS. A node learns from its committed row of KIND that it may become stale."""
    ledger = s.replica.ledger
    found = []
    if not _can_qdevice_break_tie(s) or s.replica.committed < s.replica.version.index:
        return []
    for node in s.group.present:
        if _state_text(ledger, node) and (DEFERS, str(node)) not in ledger.extras:
            found.append(Extra(DEFERS, str(node), "true"))
    return found


def row_removals(s: LedgerScope, node: NodeId) -> tuple[Extra, ...]:
    """Return the change that removes a node's rows, for example because it leaves the cluster for good."""
    return tuple(Extra(kind, str(node)) for kind in (KIND, NAMED, DEFERS) if (kind, str(node)) in s.replica.ledger.extras)


def is_committed_out_of_sync(s: LedgerScope, node: NodeId) -> bool:
    """Return whether this node is out of sync in a committed term. It has resigned, or there is a proof about it."""
    return s.replica.committed >= 0 and _state_text(s.replica.ledger, node) == OUT
