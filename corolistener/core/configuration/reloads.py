"""Handles a reload of corosync that the cluster did not request, such as `corosync-cfgtool -R` (confchange/majority).

Every node then loads its own file. If one file lacks a node, corosync may form a ring without that healthy node. So the node
whose file differs gives way, and the other nodes delay fencing until it has had the time to do so.
"""

from corolistener.core.configuration import coordinator
from corolistener.core.configuration.scope import ConfigurationScope
from corolistener.core.protocol.actions import MendConfig
from corolistener.core.protocol.events import Outcome, Result
from corolistener.core.protocol.log_codes import NoteCode
from corolistener.core.protocol.outbox import Owner
from corolistener.ids import Instant, Ticket

SPARED_MS = 20_000
"""How long (ms) after such a reload no member is fenced: enough to replace a file, restart corosync and connect its links."""


def on_corosync_reloaded(s: ConfigurationScope, now: Instant) -> None:
    """Delay fencing, and have this node's file compared with the other files. Do nothing during a change by the cluster."""
    if s.changes.offer is not None or not s.transaction.idle:
        return
    s.fencing.delay_fencing({*s.group.present, *s.group.pending}, Instant(now + SPARED_MS))
    if not s.local_file.busy:
        s.out.emit(MendConfig(s.out.new_ticket(Owner.RELOADS), s.local_file.file, s.in_force.file))


def on_mend_finished(s: ConfigurationScope, ticket: Ticket, outcome: Outcome, now: Instant) -> bool:
    """Record that this node's file was replaced. Return False if the action failed, so that the caller logs the failure."""
    if outcome.cluster is not None:
        s.out.log(NoteCode.OUTVOTED, **dict(outcome.facts))
        coordinator.on_file_changed_externally(s, outcome.cluster)
    return outcome.result is Result.DONE
