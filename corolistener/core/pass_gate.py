"""Decides whether an event needs a full reconciliation pass, or only heartbeat and watchdog handling.

The core is level-triggered: a pass (core/steps) evaluates the whole state. A pass after every event would be correct, but
almost every event is a heartbeat that leaves nothing to do. Skipping needs a lease in a stable view, and three conditions:

- A pass that had nothing to do is followed by another such pass. Random runs repeat skipped passes to check that.
- Everything that depends on time returns a deadline. If new code forgets that, random runs report "did not settle".
- The election is repeated within one step until it is stable, because a node with an edited file is eligible only as master.

If a bug violates a condition, a pass still runs within `lease_ms`.

With a pass after each event, many new VMs would cost the square of their number. So in a *burst*, the events of adoptions share
passes, and a new VM is protected some seconds later. Heartbeats, the lease, the watchdog, moves and starts do not wait. A limit
on all passes would slow every failover. A limit on messages in flight would batch nothing, because the ring is faster than a
pass.
"""

from typing import NamedTuple

from corolistener.core.ledger import adopted
from corolistener.core.model.lifecycle import Mode
from corolistener.core.model.reports import Inventory, InventoryChange, Pause, VmState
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
    Outcome,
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
from corolistener.core.vms.instance import Operation
from corolistener.ids import Instant, NodeId, Ticket, VmName

BATCH_MS = 250
"""The interval of passes in a burst of new VMs."""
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


def is_quiet_event(s: State, event: Event) -> bool:
    """Return whether the event is quiet, which means that it needs no full pass.

    Nearly all events are quiet:
    - timer ticks, and heartbeats unless the master waits until their sender has stored an adoption, or the ledger
      after a recovery, or an operator waits for the members to stand down;
    - the completion of a watchdog feed, of a beat on the disk, or of storing a definition;
    - the keeper's reports, while this node is admitted and every node of the ring has a daemon;
    - the hypervisor's repeated report about a running VM;
    - inventories, unless this node is the acting master or follows a request;
    - new placements that arrive during a ledger write, because a full pass follows that write anyway.
    """
    match event:
        case TimePassed() | Speaking():
            return True
        case HoldSeen():
            return not _needs_hold_reports(s) and event.report.drifts == s.hold.report.drifts
        case Delivered(sender=sender, message=Heartbeat(protocol=level)):
            if level < s.processes.lowest_level:
                return sender in s.processes.too_old  # the first one shows that the daemon is too old
            return not _awaits_store_by_member(s, sender)
        case Delivered(message=Definition() | Definitions()):
            return not (s.instances.waiting or s.definitions.to_multicast or s.definitions.awaited or s.definitions.requested)
        case Delivered(message=Inventory() | InventoryChange()):
            return not _reads_every_change(s)
        case Delivered(message=Append(rows=rows)):
            return _can_wait_for_ledger_write(s, rows)
        case InstanceChanged(_, observed):
            return observed is not None and observed.state is VmState.RUNNING  # `pass_inputs` shows whether it has changed
        case Finished(ticket, outcome):
            return _is_routine_outcome(s, ticket, outcome)
        case _:
            return False


def _is_routine_outcome(s: State, ticket: Ticket, outcome: Outcome) -> bool:
    awaited = s.instances.waiting or s.replica.behind
    return ticket in (s.watchdog.feeding, s.disk.ticket) or (
        s.definitions.is_routine_write_outcome(ticket, outcome) and not awaited
    )


def _needs_hold_reports(s: State) -> bool:
    return s.instances.unadmitted or len(s.group.peers) != len(s.group.ring_nodes)


def _can_wait_for_ledger_write(s: State, rows: Rows) -> bool:
    later = (s.replica.writing is not None or s.replica.texts_first) and not s.mirrors.rows
    return later and not _reads_every_change(s) and not _awaits_start_order(s) and rows == Rows(placed=rows.placed)


def _awaits_store_by_member(s: State, node: NodeId) -> bool:
    """Return whether this master waits until the member has stored what an adoption needs, or is back in sync.

    An operator's `disarm` waits for the disks of all members too.
    """
    if s.arming.spares and s.requests.uncommitted:
        return True
    returns = any(node in each for each in s.replica.without)
    return s.role.acting and (returns or (node in s.planning.unread and adopted.awaits_disk(s, node)))


def _reads_every_change(s: State) -> bool:
    """Return whether this node acts as master, follows a request to its result (core/operators/results), or serves xapi."""
    return s.role.acting or s.requests.watching or s.config.xapi is not None


def _awaits_start_order(s: State) -> bool:
    """Return whether a VM on this node is waiting to start, possibly for VMs on other nodes that must start first."""
    return bool(s.instances.waiting) and s.replica.ledger.ordered


class PassInputs(NamedTuple):
    """The index of the last committed ledger change that affects this node, and three change counters."""

    committed: int
    instances_turn: int
    own_rows_turn: int
    disk_turn: int


def pass_inputs(s: State) -> PassInputs:
    """Return the inputs of a pass that can change with any event. A change of these inputs forces a full pass."""
    upto, holders = s.replica.committed, len(s.holders.possible) - (s.elected.master in s.holders.possible)
    awaited = s.arbiter.unerased or holders or s.requests.uncommitted or s.shared.unsure or s.arming.notice
    awaited = awaited or bool(s.belongings.departed or s.mirrors.rows)
    mattering = upto if _reads_every_change(s) or awaited or _awaits_start_order(s) else min(upto, s.instances.upto)
    return PassInputs(
        committed=mattering,
        instances_turn=s.instances.turn,
        own_rows_turn=s.replica.concerned,
        disk_turn=s.disk.turn,
    )


def may_skip_pass(s: State, now: Instant) -> bool:
    """Return whether a full pass can be skipped: this node has a lease, nothing is due, and the last pass left no work.

    A leaving node skips none: each of its last steps waits for the one before, whatever event completes that.
    """
    if not s.pace.last_pass_was_idle or s.out.hello or s.pace.due is None or now >= s.pace.due or s.lease.ends is None:
        return False
    return s.quorate and not s.group.open and s.mode is not Mode.LEAVING and s.role.farewell_at is None


def is_burst_event(s: State, event: Event, now: Instant) -> bool:
    """Return whether the event comes in a burst of new VMs, and is of a kind that needs no pass at once."""
    return now < s.pace.burst_until and _is_adoption_event(s, event)


def _is_adoption_event(s: State, event: Event) -> bool:
    """Return whether the event is of a kind that a burst of new VMs is full of, and that requires no VM to be suspended."""
    match event:
        case TimePassed() | HoldSeen() | Speaking() | Defined() | DefinitionSeen():
            return True
        case Delivered(message=Append(rows=rows)):
            return adopted.count_adoption_rows(rows) > 0
        case Delivered(message=message):
            return isinstance(message, Heartbeat | Inventory | InventoryChange | Definition | Definitions)
        case InstanceChanged(_, observed) if observed is not None:
            row, runs = s.replica.ledger.row_of(observed.vm), observed.state is VmState.RUNNING
            return (runs or observed.pause is Pause.STARTING) and (row is None or row.node == s.me)
        case Finished(ticket, outcome) if outcome.result is Result.DONE:
            labels = (each.operation is Operation.MARK for each in s.instances.vms.values() if each.ticket == ticket)
            return s.out.owners.get(ticket) in (Owner.REPLICA, Owner.DEFINITIONS) or is_quiet_event(s, event) or any(labels)
        case _:
            pass
    return False


def may_postpone_pass(s: State, before: PassInputs, now: Instant) -> bool:
    """Return whether the pass may wait until BATCH_MS after the last one. `before` is `pass_inputs` before the event.

    It may if this node has a lease in a stable view, nothing is due, and no VM, operator or xapi waits for this node.
    """
    if now >= min(s.pace.due or s.pace.batch_at, s.pace.batch_at) or before.disk_turn != s.disk.turn or s.out.hello:
        return False
    stable = (
        s.lease.ends is not None and s.quorate and s.group.settled and s.mode is Mode.RUNNING and not s.instances.unadmitted
    )
    if not stable or s.departure.emptying is not None or s.replica.ledger.moving or s.requests.watching or s.config.xapi:
        return False
    return not any(_awaits_start(s, name) for name in s.instances.waiting)


def _awaits_start(s: State, name: VmName) -> bool:
    row, instance = s.replica.ledger.placements.get(name), s.instances.vms.get(name)
    return row is not None and row.on and (instance is None or instance.state is None)
