"""Decides whether the pass after an event runs at once, a little later, or not at all.

A pass (core/steps) examines the whole state. Any event causes one, with two exceptions under a lease in a stable view:

- A *routine* event repeats its predecessor, as nearly every heartbeat does. It needs no pass, if the last pass had nothing to
  do and no deadline is due. Random runs repeat skipped passes to check that.
- With many VMs, a pass for each event of a failover or an adoption would cost the square of their number. So the events that
  *can wait* share passes, of which one runs at least every INTERVAL_MOST_MS, except in a large adoption.

Heartbeats, the lease, the watchdog and the suspension at a lease's end never wait.
A new kind of event belongs to neither exception.
"""

from corolistener.core.disk import beats
from corolistener.core.ledger import replication
from corolistener.core.model.lifecycle import Mode
from corolistener.core.model.reports import Inventory, InventoryChange
from corolistener.core.model.rows import Rows
from corolistener.core.protocol.actions import Action, BeatDisk, FeedWatchdog, Multicast, Record, SetDeadline, SetPermit
from corolistener.core.protocol.events import (
    Defined,
    DefinitionSeen,
    DefinitionsListed,
    Delivered,
    Event,
    Finished,
    HoldSeen,
    InstanceChanged,
    Linked,
    LinksSurveyed,
    Listed,
    Result,
    Speaking,
    TimePassed,
    WatchdogArmed,
)
from corolistener.core.protocol.messages import (
    Append,
    ConfigContent,
    ConfigRequest,
    DatabaseReport,
    Definition,
    DefinitionRequest,
    Definitions,
    DiskReport,
    Granted,
    Heartbeat,
    RequestForwarded,
    Term,
)
from corolistener.core.protocol.outbox import Owner
from corolistener.core.state import State
from corolistener.core.vms import failures
from corolistener.ids import Instant

INTERVAL_MOST_MS = 50
VMS_PER_MS = 4
"""The interval of shared passes grows by a millisecond for this number of VMs, because their cost grows too."""
ADOPTIONS_FEW = 16
ADOPTION_INTERVAL_MS = 250
"""The interval while more than ADOPTIONS_FEW instances are being adopted. They run anyway, and passes would starve libvirt."""
UNELECTING = (
    DiskReport,
    DatabaseReport,
    Heartbeat,
    Inventory,
    InventoryChange,
    Definition,
    Definitions,
    DefinitionRequest,
    Append,
    Term,
    RequestForwarded,
    Granted,
    ConfigRequest,
    ConfigContent,
)
"""Messages that cannot affect an election: they do not change the members, the members' files or their eligibility."""


def may_affect_election(event: Event) -> bool:
    """Return whether the event may change an input of the election: ring, group, quorum, members' reports, settings."""
    if isinstance(event, Delivered):
        return not isinstance(event.message, UNELECTING)
    of_vms = Listed | InstanceChanged | Defined | DefinitionSeen | DefinitionsListed
    return not isinstance(event, TimePassed | HoldSeen | Speaking | Finished | of_vms | WatchdogArmed | Linked | LinksSurveyed)


def needs_no_follow_up_pass(action: Action) -> bool:
    """Return whether this action needs no follow-up pass, because all its results arrive as new events."""
    if isinstance(action, Multicast):
        return isinstance(action.message, Heartbeat | Inventory | InventoryChange)
    return isinstance(action, Record | BeatDisk | FeedWatchdog | SetDeadline | SetPermit)


def is_routine_event(s: State, event: Event) -> bool:
    """Return whether the event only repeats what this node knows. Call this before the event is handled."""
    match event:
        case TimePassed():
            return not beats.has_become_slow(s, s.pace.last_step)
        case Speaking():
            return True
        case HoldSeen(report):
            has_all_daemons = len(s.group.peers) == len(s.group.ring_nodes)
            return has_all_daemons and not s.instances.unadmitted and report.drifts == s.hold.report.drifts
        case Delivered(sender, Heartbeat(protocol=level, stored=stored)):
            if level < s.processes.lowest_level:
                return sender in s.processes.too_old  # the first one shows that the daemon is too old
            return not replication.is_new_acknowledgement(s, sender, stored)
        case Finished(ticket, outcome):
            return ticket == s.watchdog.feeding or (ticket == s.disk.ticket and beats.repeats_last_beat(s, outcome))
        case _:
            return False


def can_event_wait(s: State, event: Event) -> bool:
    """Return whether the event is of a kind of which many VMs cause many."""
    match event:
        case Defined() | DefinitionSeen():
            return True
        case Delivered(message=Append(rows=rows)):
            is_adoption = all(row.generation == 1 and row.relocatable and row.later.wish is None for row in rows.placed)
            return is_adoption and rows == Rows(placed=rows.placed) and _adopts_many(s)
        case Delivered(message=message):
            return isinstance(message, Heartbeat | Inventory | InventoryChange | Definition | Definitions)
        case InstanceChanged(_, observed) if observed is not None:
            row = s.replica.ledger.row_of(observed.vm)
            return row is None or row.node == s.me
        case Finished(ticket, outcome):
            is_of_vms = s.out.owners.get(ticket) in (Owner.INSTANCES, Owner.REPLICA, Owner.DEFINITIONS)
            return is_of_vms and outcome.result is Result.DONE
        case _:
            return False


def may_skip_pass(s: State, now: Instant) -> bool:
    """Return whether a routine event needs no pass."""
    return s.pace.last_pass_was_idle and _is_stable(s, now)


def may_postpone_pass(s: State, now: Instant) -> bool:
    """Return whether the pass must wait for its turn. A migrating guest may be paused until a pass, so moves never wait."""
    if now >= s.pace.allowed_at or not _is_stable(s, now):
        return False
    is_serving = s.mode is Mode.RUNNING and s.departure.emptying is None and not s.instances.unadmitted
    return is_serving and s.group.settled and not s.replica.ledger.moving


def _is_stable(s: State, now: Instant) -> bool:
    """Return whether this node has a lease in a stable view, and no deadline is due.

    A leaving node is not stable: each of its last steps waits for the one before, whatever event completes that.
    """
    if s.out.hello or s.pace.due is None or now >= s.pace.due or s.lease.ends is None:
        return False
    return s.quorate and not s.group.open and s.mode is not Mode.LEAVING and s.role.farewell_at is None


def pass_interval_ms(s: State) -> int:
    """Return the interval of shared passes. It is 0 with few VMs, so that no event waits."""
    if _adopts_many(s):
        return ADOPTION_INTERVAL_MS
    count = max(len(s.replica.ledger.placements), len(s.instances.vms))
    return min(count // VMS_PER_MS, INTERVAL_MOST_MS)


def _adopts_many(s: State) -> bool:
    """Return whether many running instances wait for their adoption, or for the label that ends it, and both can come."""
    return failures.count_pending_labels(s) > ADOPTIONS_FEW and s.replica.ledger.panic is None
