"""Decides which members count as witnesses when a term is opened. A witness is a member whose stored ledger can be trusted.

Safety rule 7, witnesses: A ledger that has returned to an older state, or is missing, is no witness. A new term needs witnesses
that share a node with every majority.

A committed change is on the disks of a majority. So every majority includes a disk with that change, unless a disk loses data
or is rolled back to an older state. A node with such a disk is *doubted*. There are two ways to detect this:

- The node reports it: the identifying marks in its ledger file do not match (effects/ledger/sqlite), so the file was restored
  or copied.
- Another member has recorded that the node once announced a newer version than the node has now. Each node stores the versions
  that the others announced (`Replica.heard`), and sends them in its Hello. This also detects a whole disk that was restored.

From its first term on, a ledger contains the id of its cluster, the *owner* (`Ledger.cluster`). A machine from another cluster
with the same name, ids and addresses has an intact file, maybe with a higher version. So the members compare their owners. A
member whose ledger does not have the most common owner is a *stranger*, and is doubted. In a tie, all members with an owner are
strangers. Even an operator request cannot make a stranger a witness.

A node is new if it has no ledger and the newest ledger does not list it. A new node never stored anything and cannot have lost
data, so it counts as a witness. Otherwise no cluster could grow from one node to two. (Not covered: a node was reinstalled with
an empty disk after its first view, while every other member of that view is away.)

Witnesses with half of an even number of votes are enough: the other half is not a majority, so every committed change is on a
witness's disk. So a cluster of two nodes can open the ledger even if one node has lost its disk, or failed before storing the
first term. The present members must still be a majority, but only the witnesses among them need a ledger. If the other half can
go on alone, the witnesses must also know that it has not (core/ledger/sync).

A doubted node counts as a node without a ledger, until it has received the whole ledger. If the other members are not a
majority, the ledger stays closed, and the reason is logged. If no newer ledger exists, an operator can open it with the present
data (`corolistener recover --ledger`).
"""

from collections import defaultdict
from collections.abc import Callable, Collection

from corolistener.core.ledger import sync
from corolistener.core.ledger.scope import LedgerScope
from corolistener.core.membership import presence, stale_replicas
from corolistener.core.membership.facts import ViewFormed
from corolistener.core.model.rows import Version
from corolistener.core.protocol.log_codes import NoteCode
from corolistener.core.protocol.messages import OpenLedger
from corolistener.ids import Instant, NodeId

NOTHING = Version()
Enough = Callable[[LedgerScope, Collection[NodeId]], bool]
"""A predicate on a set of nodes: one of the majority checks `enough` and `told` in core/ledger/replication."""


def heard_versions(s: LedgerScope) -> tuple[tuple[Version, tuple[NodeId, ...]], ...]:
    """Return the ledger versions that other nodes have stored, for the Hello. Nodes with the same version are grouped."""
    nodes = defaultdict[Version, list[NodeId]](list)
    for node, version in s.replica.heard.items():
        nodes[version].append(node)
    return tuple((version, tuple(sorted(nodes[version]))) for version in sorted(nodes))


def on_view_formed(s: LedgerScope, fact: ViewFormed, now: Instant) -> None:
    """Log the members of a new view that are doubted: their ledger may have lost data, so they do not count as witnesses.

    If this node is doubted, it keeps the reason in `Replica.doubt` until it has received the whole ledger. One reason is not
    kept: that this node's ledger belongs to a different cluster than most ledgers. That reason depends on which members are
    present.
    """
    aliens = _members_of_other_clusters(s)
    for node in s.group.present:
        why = s.group.peers[node].doubt
        if why and node == s.me and not s.replica.doubt and node not in aliens:
            s.replica.doubt = why
        if why:
            s.log_if_changed(f"doubted-{node}", NoteCode.LEDGER_WENT_BACK, node=node, why=why)


def member_versions(s: LedgerScope, trusted: bool = False) -> dict[NodeId, Version]:
    """Return the ledger version of each member; `NOTHING` for a member whose ledger is not trusted.

    If `trusted`, or if an operator has forced the ledger open, every ledger is trusted unless it belongs to another cluster.
    """
    peers = s.group.peers
    trusted = trusted or s.replica.trusted
    aliens = _members_of_other_clusters(s)
    believed = {node for node in s.group.present if node not in aliens and (trusted or not peers[node].doubt)}
    return {node: peers[node].ledger if node in believed else NOTHING for node in s.group.present}


def has_newest_ledger(s: LedgerScope) -> bool:
    """Return whether no member has a newer ledger than this node."""
    found = member_versions(s)
    return found[s.me] == max(found.values())


def why_ledger_must_stay_closed(s: LedgerScope, enough: Enough, told: Enough) -> str:
    """Return why these members must not open the ledger; '' if they may.

    `enough` tests whether nodes have a majority of all votes. `told` tests whether nodes overlap with every majority.
    """
    found = member_versions(s)
    aliens = _members_of_other_clusters(s)
    if aliens and max(found.values()) == NOTHING:
        why = f"the ledgers of {presence.format_node_names(s, aliens)} are of several clusters"
        return f"{why}: move the files of the wrong ones away, and restart"
    if s.replica.trusted:
        return ""
    doubtful = [node for node in s.group.present if s.group.peers[node].doubt]
    if not doubtful and _is_ledger_unused(s):
        return ""
    return _why_too_few_witnesses(s, found, doubtful, enough, told)


def _why_too_few_witnesses(
    s: LedgerScope, found: dict[NodeId, Version], doubtful: list[NodeId], enough: Enough, told: Enough
) -> str:
    """Return an error text if too few members have a trusted ledger, else ''. `found`: the result of `member_versions`."""
    fresh = not doubtful and max(found.values()) == NOTHING  # a new cluster: no member has a ledger or is doubted
    witnesses = [node for node, version in found.items() if version != NOTHING or fresh or _is_new_node(s, node)]
    half = not fresh and told(s, witnesses) and not sync.may_be_stale(s)
    if enough(s, witnesses) or (half and enough(s, s.group.present)):
        return ""
    others = f"; {presence.format_node_names(s, doubtful)} do not count" if doubtful else ""
    return f"the nodes that remember the ledger ({presence.format_node_names(s, witnesses) or 'none'}) are no majority{others}"


def _is_ledger_unused(s: LedgerScope) -> bool:
    """Return True if all nodes are present and the ledger has never had a change, apart from opening a first term. In that case
    no newer data can exist elsewhere, so a node without a ledger also counts as a witness.
    """
    present = set(s.group.present)
    peers = s.group.peers
    listed = {entry.id for entry in s.in_force.nodes}
    all_here = listed <= present and all(whole.nodes <= present for whole in s.quorum.wholes)
    return all_here and not s.replica.ledger.placements and not any(peers[node].owned for node in present)


def _members_of_other_clusters(s: LedgerScope) -> dict[NodeId, str]:
    there = {node: s.group.peers[node] for node in s.group.present}
    return stale_replicas.find_foreign_ledgers(
        {node: peer.owner for node, peer in there.items()}, any(peer.owned for peer in there.values())
    )


def _is_new_node(s: LedgerScope, node: NodeId) -> bool:
    """Return True if the member is new: it is missing from `Ledger.known`, which lists all nodes that have
    shared this ledger."""
    return not s.group.peers[node].doubt and node not in s.replica.ledger.known


def on_open_ledger_order(s: LedgerScope, message: OpenLedger) -> None:
    """Apply an operator's request to open the ledger. The request is valid only in its own ring, until the view changes."""
    if message.ring == s.group.ring and s.group.settled and not s.replica.open:
        s.replica.trusted = True
        s.out.log(NoteCode.LEDGER_FORCED, by=message.by)
