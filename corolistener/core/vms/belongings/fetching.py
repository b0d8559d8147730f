"""Keeps on this node's disk every copy that the ledger names or that a member offers."""

from corolistener.core.model.migration.belongings import CopyOffer, copy_of
from corolistener.core.protocol.actions import FetchCopy
from corolistener.core.protocol.events import Outcome, Result
from corolistener.core.protocol.log_codes import NoteCode
from corolistener.core.protocol.outbox import Owner
from corolistener.core.vms.local_state import Key
from corolistener.core.vms.scope import VmsScope
from corolistener.ids import Instant, NodeId, Ticket

PARALLEL = 4
RETRY_MS = 2000


def offers_of_other_members(s: VmsScope) -> list[CopyOffer]:
    """Return the offers of the other members."""
    return [offer for node in s.group.present if node != s.me for offer in s.group.peers[node].inventory.belongings.offers]


def start_due_fetches(s: VmsScope, now: Instant) -> None:
    """Begin the next fetches. A copy that is on the disk already is only verified."""
    shelf = s.belongings.shelf
    if not s.replica.open:
        return
    shelf.wanted = _copies_to_store(s)
    shelf.stored &= shelf.wanted.keys()
    shelf.failed = {key: at for key, at in shelf.failed.items() if key in shelf.wanted}
    missing = shelf.wanted.keys() - shelf.stored - shelf.fetching.keys()
    due = sorted((shelf.failed.get(key, 0), key) for key in missing if now >= shelf.failed.get(key, 0))
    for _, key in due[: PARALLEL - len(shelf.fetching)]:
        shelf.fetching[key] = FetchCopy(s.out.new_ticket(Owner.COPIES), *key, _nodes_to_fetch_from(s, shelf.wanted[key]))
        s.out.emit(shelf.fetching[key])


def _copies_to_store(s: VmsScope) -> dict[Key, NodeId]:
    ledger = s.replica.ledger
    wanted = {(offer.uuid, offer.copy.sha256): offer.copy.node for offer in offers_of_other_members(s)}
    for name in sorted(ledger.copied):
        vm = ledger.placements[name].vm
        if (copy := copy_of(vm)) is not None:
            wanted[vm.uuid, copy.sha256] = copy.node
    return wanted


def _nodes_to_fetch_from(s: VmsScope, first: NodeId) -> tuple[NodeId, ...]:
    peers = s.group.peers
    able = (node for node in s.group.present if peers[node].hypervisor)
    return tuple(sorted((node for node in able if node != s.me), key=lambda node: node != first))


def on_fetch_finished(s: VmsScope, ticket: Ticket, outcome: Outcome, now: Instant) -> bool:
    """Record the outcome of a fetch."""
    shelf = s.belongings.shelf
    key = next(key for key, action in shelf.fetching.items() if action.ticket == ticket)
    del shelf.fetching[key]
    if key not in shelf.wanted:
        return True
    if outcome.result is Result.DONE:
        shelf.stored.add(key)
        shelf.failed.pop(key, None)
        return True
    if key not in shelf.failed:
        s.out.log(NoteCode.COPY_MISSING, vm=s.replica.ledger.names.get(key[0], key[0]), why=outcome.why)
    shelf.failed[key] = Instant(now + RETRY_MS)
    return True
