"""Follows the orders of a drill. Each lapses unless the command repeats it, so a command that dies leaves nothing behind.

The command runs the agents and judges. A drill adds no proof. The node starves its watchdog only while it is in maintenance,
has no instance and no service, and the others could bear its loss. The cluster seeks a proof about the empty node as if it had
VMs, so the measured time is that of the real path.

A watchdog passes if the node is silent within its timeout and `margin_ms`, and then boots. A lock must be free within 10 s of
the proof. If nothing ends the lock early, it gets twice the NFS server's lock timeout. If the command's node is lost while its
agent runs, and the drilled node lives, the master stores that as a failure.
"""

from corolistener.core.drill import preconditions
from corolistener.core.fencing import drill_results
from corolistener.core.ledger import replication
from corolistener.core.membership import presence
from corolistener.core.model.lifecycle import Mode
from corolistener.core.model.rows import EMPTY, Rows
from corolistener.core.protocol.actions import Multicast
from corolistener.core.protocol.drill import MARK, DrillEcho, DrillOrder, DrillStep
from corolistener.core.protocol.events import DrillAsked, DrillPrepared
from corolistener.core.protocol.log_codes import NoteCode
from corolistener.core.protocol.requests import DrillRequest
from corolistener.core.status.scope import StatusScope
from corolistener.core.vms.watchdog import device, timeout_changes
from corolistener.ids import Instant, NodeId

STARVE_MS = 2000
"""The node feeds its watchdog again if the order is older."""
LAPSE_MS = 10_000
"""The drill ends if the order is older than this and a lease. No order is delivered while a ring forms."""
ECHO_MS = 200
IDLE_ECHO_MS = 1000


def on_drill_prepared(s: StatusScope, event: DrillPrepared) -> None:
    s.drill.locked = event.locked


def on_drill_asked(s: StatusScope, event: DrillAsked) -> None:
    if _can_multicast(s):
        s.out.emit(Multicast(event.order))


def _can_multicast(s: StatusScope) -> bool:
    return s.group.joined and s.group.settled and s.group.has_view


def on_message_delivered(s: StatusScope, sender: NodeId, message: DrillOrder | DrillEcho, now: Instant) -> None:
    """Record an echo or an order. Of two commands, the first one wins."""
    drill = s.drill
    if isinstance(message, DrillEcho):
        if message.order == drill.order:
            drill.echo = message
            drill.echo_at = now
        return
    if drill.order is not None and drill.live and drill.order.token != message.token:
        return
    if message != drill.order:
        s.out.log(NoteCode.DRILL_STEP, node=message.node, step=message.step.value)
        drill.said_at = Instant(0)
    drill.order = message
    drill.sender = sender
    drill.heard_at = now
    drill.live = message.step is not DrillStep.END


def must_prepare_for_power_loss(s: StatusScope) -> bool:
    """Return whether this node must be ready to lose its power."""
    order = s.drill.order
    if order is None or s.drill.node != s.me or order.boot != s.config.boot:
        return False
    return order.step in (DrillStep.PREPARE, DrillStep.STARVE, DrillStep.AGENT)


def obey_or_expire_order(s: StatusScope, now: Instant) -> list[Instant]:
    """Let the order lapse, or obey it. Return when to look again."""
    drill = s.drill
    drill.live = drill.live and now < _order_expires_at(s)
    drill.starves = False
    if not must_prepare_for_power_loss(s):
        drill.locked = None
    if (
        not drill.live
        and drill.order is not None
        and drill.order.step is DrillStep.AGENT
        and presence.is_present(s, drill.sender)
    ):
        drill.order = None  # the command has died, but not with its node
    if drill.order is None or not drill.live:
        return [_order_expires_at(s)] if _nodes_left_in_maintenance(s) else []
    if drill.node != s.me or drill.order.boot != s.config.boot:
        return [_order_expires_at(s)]
    return [_order_expires_at(s), _obey_and_echo(s, drill.order, now)]


def _order_expires_at(s: StatusScope) -> Instant:
    """A daemon that has heard no order counts from its ring or its start, because the drill may have reset its node."""
    since = s.drill.heard_at if s.drill.order is not None else max(s.group.ring_since, s.adopt_until or 0)
    return Instant(since + s.config.timing.lease_ms + LAPSE_MS)


def _obey_and_echo(s: StatusScope, order: DrillOrder, now: Instant) -> Instant:
    drill = s.drill
    why = _why_must_not_go_down(s, now) if must_prepare_for_power_loss(s) else ""
    drill.starves = order.step is DrillStep.STARVE and not why and now < drill.heard_at + STARVE_MS
    every_ms = ECHO_MS if drill.struck else IDLE_ECHO_MS
    if now >= drill.said_at + every_ms:
        drill.said_at = now
        starved_ms = now - s.watchdog.fed_at if drill.starves else 0
        if _can_multicast(s):
            s.out.emit(Multicast(DrillEcho(order, why, s.watchdog.timeout_ms, starved_ms, drill.locked or ())))
    return Instant(drill.said_at + every_ms)


def _why_must_not_go_down(s: StatusScope, now: Instant) -> str:
    """Return why this node must not go down now, or ''."""
    if why := preconditions.why_drill_is_refused(s, s.me) or _why_still_in_use(s):
        return why
    if s.mode is not Mode.RUNNING or not s.lease.is_valid(now) or replication.committed_index(s) < s.replica.version.index:
        return "the members have not settled"
    if preconditions.failover_gaps(s, s.me):
        return "the cluster could not bear its loss"
    probation = s.changes.probation
    if s.changes.offer is not None or (probation is not None and now < probation.until):
        return "its loss would undo a recent change of corosync.conf"
    if not device.may_announce_watchdog(s) or timeout_changes.needs_new_timeout(s):
        return "it arms its watchdog"
    return "it writes its caches out" if s.drill.locked is None else ""


def _why_still_in_use(s: StatusScope) -> str:
    ledger = s.replica.ledger
    if s.me not in ledger.maintenance:
        return "it is not in maintenance"
    placed = [row.vm.name for row in ledger.placements_on(s.me) if row.on]
    present = [
        name for name, each in s.instances.vms.items() if each.state is not None or each.doubt or each.may_run_by_operation
    ]
    if placed or present:
        return f"it has the VM {min(placed + present)}"
    if s.group.peers[s.me].inventory.belongings.unsaved:
        return "it still copies the state of a VM"
    return "" if s.config.serving.absent or s.duties.service_stopped else "it still runs the service"


def clean_up_after_drill(s: StatusScope, now: Instant) -> Rows:
    """Return the master's change that clears up after a drill."""
    drill = s.drill
    if drill.order is not None and not drill.live and drill.order.step is DrillStep.AGENT:
        order = drill.order
        drill.order = None
        survived = order.node in s.group.present and s.group.peers[order.node].boot == order.boot
        if survived:
            text = f"{presence.node_name(s, drill.sender)}, which ran it, went off instead"
            return Rows(
                extras=drill_results.rows_for_request(
                    s.replica.ledger, DrillRequest(order.node, drill_results.AGENT, text=text)
                )
            )
    nodes = _nodes_left_in_maintenance(s)
    if not nodes or (drill.order is None and now < _order_expires_at(s)):
        return EMPTY
    for node in nodes:
        s.out.log(NoteCode.READMITTED, node=node, by="the end of its drill")
    return Rows(recalled=nodes)


def _nodes_left_in_maintenance(s: StatusScope) -> tuple[NodeId, ...]:
    rows = s.replica.ledger.maintenance.values()
    return tuple(sorted(row.node for row in rows if MARK in row.later and row.node != s.drill.node))
