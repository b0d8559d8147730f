"""Records an operator's word that nodes are off, so that the others go on without a majority.

Safety rule 30, recovery by an operator: After `recover --without`, the survivors' history is the only one. Its version is
higher than every earlier one, and a named node that has met it has no quorum until it has received it.

The recovery is a term that takes the named nodes out of sync (core/ledger/sync). Two things set it apart:

- Its version is higher than every version of the named nodes, whatever they have committed (`Version.recovery`).
- Each named node has a row here. It returns only when it is readmitted and has the corosync.conf in force.

The command is refused on any sign of life, and waits until the ring has lasted lease and grace (core/operators/lost_majority).
The recovery's number also leads the term of every promotion of the database. The master raises config_version far above that of
a named node, because corosync exits if it meets a higher version after its start.

Any node that alone is in sync may have been named while it was off. So after a boot, members without a majority *listen*: they
have no quorum until their ring has lasted `start_grace_s`, and at least lease and grace. That time does not run while the
public link is dead. A higher mark on the heartbeat disk keeps them waiting for good, and so does a cell of the other half
without a claim. No ring shows that the others have removed a node. So after a boot, less than half of the votes goes on alone
only if an operator has recovered it.

For corosync's other clients, the daemon lowers the expected votes. One node with a dead quorum device stays inquorate for them,
because votequorum always expects the device's vote.
"""

import json

from corolistener.core.ledger import adoption_marks, sync, witnesses
from corolistener.core.ledger.scope import LedgerScope
from corolistener.core.model.config import ProofKind
from corolistener.core.model.later import Extra
from corolistener.core.model.rows import EMPTY, RINGS, Ledger, Proven, Rows, Version
from corolistener.core.protocol.log_codes import NoteCode
from corolistener.core.protocol.messages import Recover, Term
from corolistener.ids import NodeId


def required_config_version(ledger: Ledger) -> int:
    """Return the config_version that corosync.conf must reach, so that it is newer than the files of the named nodes."""
    return max(
        (json.loads(ledger.extras[sync.NAMED, str(node)].text)["file"] for node in sync.nodes_named_in_recovery(ledger)),
        default=0,
    )


def on_recover_order(s: LedgerScope, message: Recover) -> tuple[Proven, ...]:
    """Take in an operator's order. Return the proofs with which this node must open a term, if it has the newest ledger.

    The order is void if the view has changed since the operator gave it.
    """
    replica = s.replica
    ledger = s.replica.ledger
    if (message.ring, message.members) != (s.group.ring, s.group.present) or not s.group.settled:
        return ()
    replica.recovery = message
    replica.trusted = True
    versions = witnesses.member_versions(s)
    if s.me != max(sorted(versions), key=versions.__getitem__):
        return ()
    boots = ((node, ledger.known[node].boot if node in ledger.known else "") for node in message.nodes)
    return tuple(ledger.proof_about(node) or Proven(node, boot, ProofKind.OPERATOR, message.by) for node, boot in boots)


def pop_order_for_term(s: LedgerScope, message: Term) -> Recover | None:
    """Return the order that this term carries out, or None."""
    order, s.replica.recovery = s.replica.recovery, None
    return order if message.proven else None


def next_term_seq(s: LedgerScope, base: Version, order: Recover | None) -> int:
    """Return `Version.seq` of the next term. A recovery is numbered by its time: if two nodes were each recovered without the
    other, the operator's later word counts."""
    recovery = base.recovery if order is None else max(base.recovery + 1, order.wall_s)
    return max(base.seq, s.group.ring.seq + recovery * RINGS)


def log_and_build_sync_rows(s: LedgerScope, message: Term, order: Recover | None) -> tuple[Extra, ...]:
    """Return and log what the term changes about the nodes that are in sync."""
    without = [each.node for each in message.proven]
    if order is not None:
        s.out.log(NoteCode.WITHOUT, nodes=",".join(map(str, order.nodes)), by=order.by)
        return _recovery_sync_rows(s, order)
    if without:
        s.out.log(NoteCode.ALONE, without=",".join(map(str, without)))
    return sync.rows_for_new_term(s, without)


def _recovery_sync_rows(s: LedgerScope, order: Recover) -> tuple[Extra, ...]:
    """Return the changes with which the term of a recovery begins. All members are in sync from then on."""
    text = json.dumps({"by": order.by, "file": order.file})
    out = (row for node in order.nodes for row in (sync.state_row(node, sync.OUT), Extra(sync.NAMED, str(node), text)))
    return *out, *(row for node in s.group.present for row in sync.row_removals(s, node))


def has_survivor_missed_recovery(s: LedgerScope) -> bool:
    """Return whether a member lacks the last recovery, although it was not named: it has failed before storing the term.

    Such a member confirms no lease until it has received the ledger, so the next term cannot wait for a lease.
    """
    survivors = set(s.group.present) - sync.nodes_named_in_recovery(s.replica.ledger)
    versions = (s.group.peers[node].ledger for node in survivors)
    return s.replica.overruled and any(Version() < each and each.recovery < s.replica.version.recovery for each in versions)


def rows_for_returning_nodes(s: LedgerScope) -> Rows:
    """Return the master's change that makes named nodes *returning*: those that are readmitted and have stored the ledger.

    From then on the others may need such a node for their quorum. A quarantined node may yet be evicted.
    """
    replica = s.replica
    if not replica.overruled:
        return EMPTY
    members = (
        sync.nodes_named_in_recovery(replica.ledger) & sync.nodes_in_state(replica.ledger, sync.OUT) & set(s.group.present)
    )
    return Rows(extras=tuple(sync.state_row(node, sync.RETURNING) for node in sorted(members) if _is_ready_to_return(s, node)))


def _is_ready_to_return(s: LedgerScope, node: NodeId) -> bool:
    peer = s.group.peers[node]
    return not peer.disallowed and adoption_marks.has_stored_term(s, node) and peer.file == s.local_file.file
