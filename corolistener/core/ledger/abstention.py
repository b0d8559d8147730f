"""Takes a member that cannot store the ledger out of sync, if half of a cluster could not commit without it.

Safety rule 44, abstention: A member that cannot store the ledger does not block a half. It gives up its right to go on alone,
and a term takes it out of sync without a proof.

The member *abstains*: it stays a member and keeps its VMs, but gives up its right to go on alone. Its disk cannot record that,
and may say for ever that it is in sync. So it leaves a note for each later daemon that could believe the disk:

| daemon | note |
|---|---|
| of this boot | a file in the run directory (`NoteAbstention`) |
| of a later boot | none, because its row names another boot; with the arbiter, a mark against itself (core/disk/arbiter) |

Only then does its Hello say so, and the term of that view takes it out of sync. It returns like any other node.

It abstains after three failed writes, and only if the other half is in sync and has stored what it could not. So no node gives
up its rights if all disks fail. Fencing the member would let nothing more run. One of three nodes never abstains, because its
old ledger would be a majority together with the third node.
"""

from collections.abc import Collection

from corolistener.core.disk import arbiter
from corolistener.core.ledger import adoption_marks, state_disk, sync
from corolistener.core.ledger.scope import LedgerScope
from corolistener.core.ledger.witnesses import Enough
from corolistener.core.model.rows import Rows
from corolistener.core.protocol.actions import NoteAbstention
from corolistener.core.protocol.events import Outcome, Result
from corolistener.core.protocol.log_codes import NoteCode
from corolistener.core.protocol.outbox import Owner
from corolistener.ids import Instant, NodeId, Ticket

PROBED_FAILURES = 6
"""This many failed writes take longer than the other members need to probe their disks, and to report a problem."""


def update_abstention(s: LedgerScope, enough: Enough, told: Enough, now: Instant) -> None:
    """Begin or end this node's abstention. `enough` and `told` are `can_commit` and `intersects_every_quorum` of
    replication."""
    mine = s.replica.abstention
    peer = s.group.peers.get(s.me)
    if peer is None or not s.group.settled:
        return
    if state_disk.is_failing(s):
        if not mine.binds and _is_half_needing_abstention(s, _others_with_working_disks(s), enough, told):
            mine.binds = True
    elif mine.binds and _has_stored_withdrawal(s):
        mine.binds = False
    if mine.noted != mine.binds and mine.ticket is None and now >= mine.retry_at:
        mine.ticket = s.out.new_ticket(Owner.ABSTENTION)
        mine.noted = None
        mine.noting = mine.binds
        s.out.emit(NoteAbstention(mine.ticket, mine.binds))
    if peer.abstains != may_announce(s) and s.group.sent is None:
        s.out.hello = True


def next_deadlines(s: LedgerScope) -> list[Instant]:
    """Return when to look again while an abstention begins or ends. It waits for beats and heartbeats, which cause no pass."""
    mine = s.replica.abstention
    peer = s.group.peers.get(s.me)
    changing = mine.binds and peer is not None and not (peer.abstains and state_disk.is_failing(s))
    return [mine.retry_at, Instant(s.pace.last_step + s.config.timing.heartbeat_ms)] if changing else [mine.retry_at]


def on_note_finished(s: LedgerScope, ticket: Ticket, outcome: Outcome, now: Instant) -> bool:
    """Handle the outcome of `NoteAbstention`. Return False after a failure, so that the caller logs it."""
    mine = s.replica.abstention
    mine.ticket = None
    if outcome.result is Result.DONE:
        mine.noted = mine.noting
    else:
        mine.retry_at = Instant(now + s.config.timing.retry_most_ms)
    return outcome.result is Result.DONE


def may_announce(s: LedgerScope) -> bool:
    """Return whether this node's Hello may say that it abstains."""
    mine = s.replica.abstention
    return bool(mine.binds and mine.noted) and state_disk.is_failing(s) and arbiter.is_barred_from_winning(s)


def _has_stored_withdrawal(s: LedgerScope) -> bool:
    """Return whether this node has stored every term that its abstention can have caused."""
    silent = not s.group.peers[s.me].abstains and s.group.sent is None and not s.out.hello
    return silent and s.replica.committed >= 0 and adoption_marks.has_stored_term(s, s.me)


def _others_with_working_disks(s: LedgerScope) -> set[NodeId]:
    """Return the other members whose disks work. If all disks have failed, no node should give up its rights."""
    replica = s.replica
    stored = {node for node in s.group.present if node != s.me and replica.open and replica.acks.get(node) == replica.version}
    if replica.stored != replica.version:
        return stored
    return stored - state_disk.unwritable_members(s).keys() if replica.failures >= PROBED_FAILURES else set()


def _is_half_needing_abstention(s: LedgerScope, nodes: Collection[NodeId], enough: Enough, told: Enough) -> bool:
    """Return whether these members are a half that is in sync, and that could commit only if the other members abstained."""
    if not sync.can_half_be_quorate(s) or sync.absent_in_sync_nodes(s):
        return False
    rest = set(nodes) - sync.nodes_in_state(s.replica.ledger, sync.OUT, sync.RETURNING)
    return told(s, rest) and not enough(s, rest)


def members_to_take_out(s: LedgerScope, enough: Enough, told: Enough) -> tuple[NodeId, ...]:
    """Return the members that the term which this node opens takes out of sync."""
    nodes = tuple(node for node in s.group.present if s.group.peers[node].abstains)
    return nodes if nodes and _is_half_needing_abstention(s, set(s.group.present).difference(nodes), enough, told) else ()


def take_out_of_sync(s: LedgerScope, nodes: Collection[NodeId]) -> Rows:
    """Return and log the change with which a term takes these members, or held nodes, out of sync."""
    for node in nodes:
        if s.group.is_member_or_pending(node):
            s.out.log(NoteCode.ABSTAINS, node=node)
        else:
            s.out.log(NoteCode.ALONE, without=node)
    return Rows(extras=tuple(sync.state_row(node, sync.OUT) for node in nodes))
