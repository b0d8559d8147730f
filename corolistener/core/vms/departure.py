"""Graceful leave of a node: its VMs are moved off or shut down first, if the node has a lease and enough time.

Safety rule 20, shutting down together: All nodes may shut down at once. A node stays while others need its vote to shut their
guests down, and the source of a migration stays until the ledger records its end.

SIGTERM makes a node leave, unless its daemon is only being restarted:

1. It requests maintenance for itself, which ends with its next daemon.
2. It migrates its VMs, or shuts them down, as `on_shutdown` says. A VM that cannot migrate waits for no other.
3. After `shutdown_timeout_s`, it suspends the VMs that still run, and frees their image locks (safety rule 8).
4. It announces that it leaves, and that its watchdog is off. If the others need its vote, it hands that back (safety rule 42).
5. When the announcement is committed, it disarms the watchdog, and sends its farewell.

It skips steps 1 and 2 without VMs, without a lease, in a panic, or if it is asked a second time. A host that stops with VMs
that no node has taken does not announce the disarming. So its timeout remains a proof, even if the others stop before they have
stored the farewell.

Without a quorum, a node cannot commit step 4, and its watchdog resets it. That does no harm to a machine that is being switched
off. The last node of a cluster that shuts down has no instance, and stops its watchdog without a commit.
"""

from corolistener.core.fencing import proofs
from corolistener.core.ledger import member_reports
from corolistener.core.membership import admission
from corolistener.core.mirrors import mirror_state
from corolistener.core.model.config import OnShutdown
from corolistener.core.model.lifecycle import Mode
from corolistener.core.model.reports import VmState
from corolistener.core.model.rows import Maintenance
from corolistener.core.placement import eligibility
from corolistener.core.protocol.actions import Multicast
from corolistener.core.protocol.events import LeaveAsked
from corolistener.core.protocol.log_codes import NoteCode
from corolistener.core.protocol.messages import RequestForwarded
from corolistener.core.protocol.reasons import Reason
from corolistener.core.protocol.requests import MaintenanceRequest
from corolistener.core.vms import lease_exemption, rogues
from corolistener.core.vms.belongings import copy_status
from corolistener.core.vms.instance import Instance
from corolistener.core.vms.scope import VmsScope
from corolistener.ids import Instant, NodeId

EMPTYING_MS = 180_000
"""How long a leaving node waits for its VMs to be moved off before it shuts them down (ms)."""
REBOOT_MS = 600_000
"""A node that left for a reboot longer ago than this is not expected back."""
STAY_MS = 30_000
"""How much longer than a guest's shutdown (ms) a node delays its leave, for the VMs of other leaving nodes."""
RESYNC_MS = 1_200_000
"""The wait for a resync and the shutdown of a guest together. systemd forces a reboot that has taken 30 minutes."""


def on_leave_asked(s: VmsScope, event: LeaveAsked, now: Instant) -> None:
    """Handle SIGTERM: leave once this node has no VMs and no other node needs its vote. A second SIGTERM skips the wait."""
    if s.mode not in (Mode.ADOPTING, Mode.RUNNING):
        return
    s.departure.halting = s.departure.halting or (event.host_stops and s.arming.spares)
    s.departure.host_stops = event.host_stops
    s.departure.reboots = event.reboots
    if s.departure.resync_until is None and s.mirrors.rows:
        s.departure.resync_until = Instant(now + RESYNC_MS - s.config.vms.shutdown_ms)
    if s.departure.emptying is None and (must_empty_node(s, now) or must_stay_for_quorum(s, now)):
        s.departure.emptying = s.departure.ask_at = now
        s.out.log(NoteCode.EMPTYING, how=s.config.vms.on_shutdown.value)
    else:
        _enter_leaving_mode(s, now)


def _enter_leaving_mode(s: VmsScope, now: Instant) -> None:
    """Enter `Mode.LEAVING`, and decide whether the keeper goes on holding the VMs. A node without instances gives its hold up,
    so that it disarms its watchdog."""
    s.mode = Mode.LEAVING
    s.why_not = Reason.LEAVING
    unseen = not s.instances.known and bool(s.replica.ledger.at.get(s.me))
    s.departure.keeps_hold = (s.instances.any or unseen) and not s.departure.host_stops and _runs_by_hold_alone(s, now)


def _runs_by_hold_alone(s: VmsScope, now: Instant) -> bool:
    """Return whether the VMs run by the hold alone, because this daemon has just started, or other nodes have none."""
    if not s.hold.is_valid_at(now) or s.lease.is_valid(now):
        return False
    return not s.group.formed_once or not all(node in s.group.peers for node in s.group.reached)


def advance_graceful_leave(s: VmsScope, now: Instant) -> None:
    """Advance a graceful leave: request maintenance for this node until the ledger records it, and wait until no VM is left."""
    if s.departure.emptying is None or s.mode not in (Mode.ADOPTING, Mode.RUNNING):
        return
    _restart_timer_during_resync(s, now)
    if is_emptying_over(s, now) and not must_stay_for_quorum(s, now):
        _enter_leaving_mode(s, now)
        return
    if s.departure.halting:
        return
    maintenance = s.replica.ledger.maintenance.get(s.me)
    drain = s.config.vms.on_shutdown is OnShutdown.MIGRATE
    if now >= s.departure.ask_at and (maintenance is None or (drain and not _drains_at_once(s, maintenance))):
        s.departure.ask_at = Instant(now + s.config.timing.hello_ms)
        s.out.emit(Multicast(RequestForwarded(0, MaintenanceRequest(s.me, drain=drain, leaving=True), f"node {s.me}")))


def _restart_timer_during_resync(s: VmsScope, now: Instant) -> None:
    """The time for moving the VMs begins when the other host's copies have caught up."""
    waits = _awaits_resync(s, now)
    if waits or s.departure.awaited_resync:
        s.departure.emptying = now
    s.departure.awaited_resync = waits


def _awaits_resync(s: VmsScope, now: Instant) -> bool:
    """Return whether the leave waits for a resync that this host feeds. DRBD needs no daemon to end a resync, so only a host
    that stops or has VMs waits."""
    until = s.departure.resync_until
    if until is None or now >= until or not (s.departure.host_stops or s.instances.any):
        return False
    return mirror_state.is_resync_source(s, s.me) and not _other_leaving_members(s)


def _drains_at_once(s: VmsScope, maintenance: Maintenance) -> bool:
    """Return whether the maintenance moves this node's VMs without a delay. An operator's drain waits for the VMs of lost
    nodes, unless the current master knows that this node leaves."""
    return maintenance.drained and (bool(maintenance.incarnation) or not proofs.nodes_awaiting_recovery(s))


def must_empty_node(s: VmsScope, now: Instant) -> bool:
    """Return True if this node has local or incoming VMs, and can still move them or shut them down before leaving."""
    if s.guard.bound:
        return admission.may_run_vms(s, now)  # xapi mode disarms first
    if s.departure.halting:
        return any(map(s.departure.must_shut_down_guest, s.instances.vms.values()))
    ours = _managed_instances(s)
    moving = (
        member_reports.has_incoming_vm(s, s.me)
        or _is_migrating_vm_away(s, now)
        or copy_status.is_last_copy_pending(s)
        or _awaits_resync(s, now)
    )
    some = moving or any(instance.state is not None or instance.doubt or instance.may_run_by_operation for instance in ours)
    returns_by = _lease_awaited_until(s)
    able = admission.may_run_vms(s, now) or (returns_by is not None and now < returns_by)
    return some and s.config.vms.hypervisor and able and s.replica.ledger.panic is None


def _lease_awaited_until(s: VmsScope) -> Instant | None:
    """Return until when a leaving node waits for its lost lease, because its guests would lose their memory without it.

    A daemon that is stopped without a lease leaves at once, unless its host stops too: the suspended instances stay.
    """
    ended_at = s.lease.ends or s.lease.ended_at
    if ended_at is None or not (s.departure.host_stops or s.departure.emptying is not None):
        return None
    return Instant(ended_at + s.config.timing.start_grace_ms)


def _managed_instances(s: VmsScope) -> list[Instance]:
    """Return the instances that are moved or shut down: all but the foreign and the rogue ones."""
    return [instance for instance in s.instances.vms.values() if not (instance.foreign or instance.rogue)]


def _is_migrating_vm_away(s: VmsScope, now: Instant) -> bool:
    """Return True while the ledger shows a live migration from this node to a member, unless the wait has timed out.

    If this node left earlier and the target reported late, the master would assume a failed migration and reboot the VM.
    """
    if s.departure.emptying is not None and now >= s.departure.emptying + EMPTYING_MS:
        return False
    return any(row.to in s.group.present and row.live and not row.frozen for row in s.replica.ledger.placements_on(s.me))


def is_emptying_over(s: VmsScope, now: Instant) -> bool:
    """Return True if no VMs are left, or if the wait for them timed out. The node then suspends remaining VMs and leaves."""
    assert s.departure.emptying is not None
    ends_at = s.departure.emptying + EMPTYING_MS + s.config.vms.shutdown_ms
    over = now >= ends_at
    if over and any(_may_still_shut_down(s, instance, now) for instance in _managed_instances(s)):
        over = now >= min(filter(None, (ends_at + s.config.vms.shutdown_ms, _latest_end_after_resync(s))))
    return (over and s.config.vms.on_shutdown is not OnShutdown.REFUSE) or not must_empty_node(s, now)


def _latest_end_after_resync(s: VmsScope) -> Instant | None:
    """After a long wait for a resync, no time is left for a guest whose migration ends late, or for other nodes' guests."""
    until = s.departure.resync_until
    return None if until is None else Instant(until + EMPTYING_MS + s.config.vms.shutdown_ms)


def _may_still_shut_down(s: VmsScope, instance: Instance, now: Instant) -> bool:
    """Return True if the guest has not had its time to shut down. It can be asked only after its migration has ended."""
    runs = instance.state is VmState.RUNNING or instance.sending
    return runs and (instance.asked_at is None or now < instance.asked_at + s.config.vms.shutdown_ms)


def is_migration_time_over(s: VmsScope, now: Instant) -> bool:
    """Return True if this leaving node must give its migrations up, so that the guests can shut down."""
    since = s.departure.emptying
    return since is not None and now >= since + EMPTYING_MS and s.config.vms.on_shutdown is not OnShutdown.REFUSE


def must_shut_down_vms(s: VmsScope, now: Instant) -> bool:
    """Return True if this leaving node must shut down all its VMs: the settings require that, or they cannot move in time."""
    how = s.config.vms.on_shutdown
    if s.departure.emptying is None or how is OnShutdown.REFUSE:
        return False
    return how is OnShutdown.STOP or is_migration_time_over(s, now) or has_no_move_target(s)


def has_no_move_target(s: VmsScope) -> bool:
    """Return True if waiting for VMs to move is useless, because all other members are leaving or in maintenance."""
    ledger = s.replica.ledger
    return s.me in ledger.maintenance and not possible_targets(s) and not any(row.to for row in ledger.placements_on(s.me))


def possible_targets(s: VmsScope) -> set[NodeId]:
    """Return the hosts that are not in maintenance. A node that is rebooting counts too, and one whose libvirt is away."""
    since = (s.departure.emptying or 0) - REBOOT_MS
    rebooting = (node for node, at in s.group.rebooting.items() if at > since)
    hosts = (
        node for node in s.group.present if s.group.peers[node].capacity is not None or eligibility.is_libvirt_silent(s, node)
    )
    return {node for node in (*hosts, *rebooting) if _is_open_for_vms(s, node)}


def _is_open_for_vms(s: VmsScope, node: NodeId) -> bool:
    """Return whether a node is not in maintenance, or only for the leave of a daemon that has ended."""
    row = s.replica.ledger.maintenance.get(node)
    peer = s.group.peers.get(node)
    return row is None or (bool(row.incarnation) and (peer is None or peer.incarnation != row.incarnation))


def has_reported_vms_at_rest(s: VmsScope) -> bool:
    """Return True if this node has reported all its VMs as suspended or gone, or if it is not a member of a view.

    A foreign instance is ignored and may keep running, even if it has the same name as a VM in the ledger.
    """
    told = s.instances.told
    rows = s.replica.ledger
    if not s.config.vms.hypervisor or s.me not in s.group.peers or not s.group.joined:
        return True
    foreign = {name for name, instance in s.instances.vms.items() if instance.foreign}
    states = [each.state for each in told.instances if rows.row_of(each.vm) or each.vm.name not in foreign] if told else []
    return told is not None and told.complete and all(state is VmState.SUSPENDED for state in states)


def awaits_adoption(s: VmsScope, now: Instant) -> bool:
    """Return True if the farewell must wait, because the master may be adopting a VM that this node has reported.

    The instance must be destroyed if the VM is adopted, and kept otherwise (core/vms/image_locks). Call this only when the node
    is otherwise ready to leave. The wait lasts at most one lease duration: a ring that delays the row for longer has changed.
    """
    if (
        not s.quorate
        or s.replica.ledger.panic is not None
        or not lease_exemption.are_new_vms_reported(s)
        or len(s.group.ring_nodes) < 2
    ):
        return False
    there = (each for each in s.instances.vms.values() if each.state is not None and not each.unmanaged)
    if not any(rogues.is_unclaimed_by_cluster(s, each, s.replica.ledger.row_of(each.vm)) for each in there):
        return False
    if s.departure.adoption_until is None:
        s.departure.adoption_until = Instant(now + s.config.timing.lease_ms)
    return now < s.departure.adoption_until


def must_stay_for_quorum(s: VmsScope, now: Instant) -> bool:
    """Return True if this node must delay its leave, because other leaving nodes still have VMs and need its vote for quorum.

    Without quorum, those nodes would suspend their guests while the guests are shutting down. This node does not count on the
    vote of another leaving node, which may have decided to go at the same moment. This node delays its leave by at most
    `_longest_stay_ms`, which is enough for the other nodes to shut down their VMs.
    """
    if s.departure.staying is not None and now >= s.departure.staying + _longest_stay_ms(s):
        return False
    if (latest := _latest_end_after_resync(s)) is not None and now >= latest:
        return False
    leaving = _other_leaving_members(s)
    peers = s.group.peers
    busy = [node for node in leaving if peers[node].inventory.instances or peers[node].inventory.belongings.unsaved]
    rest = [node for node in s.group.present if node != s.me and node not in leaving]
    stays = bool(busy) and admission.may_run_vms(s, now) and s.replica.ledger.panic is None and not s.quorum.is_reached_by(rest)
    if stays:
        s.departure.staying = s.departure.staying if s.departure.staying is not None else now
    else:
        s.departure.staying = None
    return stays


def _longest_stay_ms(s: VmsScope) -> int:
    return s.config.vms.shutdown_ms + STAY_MS


def _other_leaving_members(s: VmsScope) -> list[NodeId]:
    """Return the other members that are in maintenance because they are leaving."""
    maintenance = s.replica.ledger.maintenance
    return [node for node in s.group.present if node in maintenance and maintenance[node].incarnation and node != s.me]


def next_deadlines(s: VmsScope) -> list[Instant | None]:
    """Return when this node stops waiting for its lease, for a resync, and for other leaving nodes that need its vote."""
    stays_until = Instant(s.departure.staying + _longest_stay_ms(s)) if s.departure.staying is not None else None
    lease_awaited_until = _lease_awaited_until(s) if s.lease.ends is None else None
    return [stays_until, s.departure.resync_until, _latest_end_after_resync(s), lease_awaited_until]
