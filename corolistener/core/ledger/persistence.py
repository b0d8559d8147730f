"""Writes this node's replica of the ledger to its disk, one write at a time, and retries after a failure."""

from corolistener.core.ledger.scope import LedgerScope
from corolistener.core.model.rows import Rows
from corolistener.core.protocol.actions import Record
from corolistener.core.protocol.events import Outcome, Result
from corolistener.core.protocol.log_codes import NoteCode
from corolistener.core.protocol.outbox import Owner
from corolistener.ids import Instant, Ticket

TEXTS_MS = 3000
"""How long a ledger write waits for missing new definitions (ms). A request for definitions normally takes milliseconds and is
retried after 2 s, so this timeout allows one retry."""


def start_write_if_due(s: LedgerScope, now: Instant) -> None:
    """Begin a write if one is due."""
    replica = s.replica
    if not replica.behind or now < replica.retry_at:
        return
    replica.texts_first = not replica.naming.isdisjoint(s.definitions.unwritten) or _wait_for_new_definitions(s, now)
    if replica.texts_first:
        return
    ticket = s.out.new_ticket(Owner.REPLICA)
    replica.writing = ticket, replica.version
    rows = Rows.merge(replica.unwritten)
    heard = tuple(replica.heard.items())
    s.out.emit(Record(ticket, replica.version, rows, replica.whole, heard))
    replica.clear_write_queue()
    replica.whole = False


def _wait_for_new_definitions(s: LedgerScope, now: Instant) -> bool:
    """Return whether the ledger write must wait for VM definitions that rows refer to for the first time.

    A member that has just joined has not received these definitions. If the member acknowledged such a row at once, the row
    could be committed while only the VM's own node has the definition. If that node was then lost, no node could start the VM.
    """
    replica = s.replica
    replica.new_texts = s.definitions.absent_keys(replica.new_texts)
    if not replica.new_texts:
        replica.texts_until = None
    elif replica.texts_until is None:
        replica.texts_until = Instant(now + TEXTS_MS)
    elif now >= replica.texts_until:
        replica.new_texts.clear()
        replica.texts_until = None
    return replica.texts_until is not None


def on_write_finished(s: LedgerScope, ticket: Ticket, outcome: Outcome, now: Instant) -> bool:
    """Handle the end of a ledger write; return False for other tickets. After a failure, everything is written again."""
    replica = s.replica
    if replica.writing is None or replica.writing[0] != ticket:
        return False
    (_, version), replica.writing = replica.writing, None
    if outcome.result is Result.DONE:
        replica.stored = version
        replica.failures = 0
        replica.retest = False
        s.lease.make_heartbeat_due(now)  # the other members wait for the heartbeat that acknowledges this write
        return True
    replica.failures += 1
    replica.error = outcome.why or outcome.result.value
    replica.clear_write_queue()
    replica.queue_for_writing(replica.ledger.all_rows())
    replica.whole = True
    replica.retry_at = Instant(now + s.config.timing.retry_delay_ms(replica.failures))
    s.out.log(NoteCode.NOT_RECORDED, why=replica.error, tries=replica.failures)
    return True
