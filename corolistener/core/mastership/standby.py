"""Keeps a slave's PostgreSQL server running as a standby of the master's server (`[database] directory`).

The action `FollowDatabase` is repeated periodically, because only a comparison with the primary shows whether the data has
diverged. After a change of master, the action fails until the new master's server accepts writes.
"""

from corolistener.core.mastership import database_hosts
from corolistener.core.mastership.scope import MastershipScope
from corolistener.core.model.lifecycle import Mode
from corolistener.core.protocol.actions import FollowDatabase
from corolistener.core.protocol.events import Outcome, Result
from corolistener.core.protocol.log_codes import NoteCode
from corolistener.core.protocol.outbox import Owner
from corolistener.ids import Instant, Ticket

PATIENT_TIMES = 8
"""Failed attempts to reach a new primary database before the failure is logged. The primary may need a minute to start."""


def other_replica_addresses(s: MastershipScope) -> tuple[str, ...]:
    """Return the addresses of the other members with a replica of the database."""
    if not s.config.serving.promotes:
        return ()
    entries = (s.nodelist_entry(node) for node in s.group.present if node != s.me)
    return tuple(s.address_of(entry.id) for entry in entries if entry is not None and entry.replicated)


def lacks_needed_replica(s: MastershipScope) -> bool:
    """Return whether the service needs a database of which this node has no replica. Any data here may be arbitrarily old."""
    if not s.config.serving.promotes:
        return database_hosts.has_cluster_a_database(s)
    me = s.nodelist_entry(s.me)
    return me is not None and not me.replicated


def follow_primary_if_due(s: MastershipScope, now: Instant) -> None:
    """Make the local database server a standby of the master's server. Wait if the local server may still be primary."""
    me = s.nodelist_entry(s.me)
    master = s.elected.master
    if s.role.acting:
        s.out.told.pop("standby", None)  # a former primary must log that it follows again, even the same node as before
    primary = s.nodelist_entry(master) if master not in (None, s.me) else None
    if not s.config.serving.promotes or me is None or not me.replicated or primary is None:
        return
    if s.mode is not Mode.RUNNING or not s.quorate or not s.duties.nothing_held or s.duties.database.ticket is not None:
        return
    if s.standby.is_check_due(primary.id, now):
        address = s.config.cloud.ip if s.config.cloud is not None else s.address_of(primary.id)
        ticket = s.standby.begin_check(primary.id, s.out.new_ticket(Owner.STANDBY))
        s.out.emit(FollowDatabase(ticket, address, me.name or str(s.me)))


def on_follow_finished(s: MastershipScope, ticket: Ticket, outcome: Outcome, now: Instant) -> bool:
    """Record the outcome of `FollowDatabase`. Return False if the ticket belongs to another action."""
    if ticket != s.standby.ticket:
        return False
    s.standby.record_outcome(outcome, now, s.config.timing)
    if outcome.result is Result.SUPERSEDED:
        return True
    if outcome.result is Result.DONE:
        s.log_if_changed("standby", NoteCode.DATABASE_FOLLOWS, node=s.standby.primary)
    elif outcome.result is not Result.LATER or s.standby.failures > PATIENT_TIMES:
        s.log_if_changed("standby", NoteCode.DATABASE_STRAYS, node=s.standby.primary, why=outcome.why)
    return True
