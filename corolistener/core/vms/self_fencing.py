"""A node has itself fenced if it cannot kill an instance whose storage has failed (safety rule 31).

Such a process waits in the kernel for a write, which lands when the storage returns. Only a reset discards that write. So the
node hands over its duties, has its other VMs migrated, and declares itself absent. It is then an ordinary lost node: the master
needs a proof, and its watchdog starves, because the instance is not confirmed suspended.
"""

from collections.abc import Collection
from dataclasses import replace

from corolistener.core.disk import arbiter
from corolistener.core.fencing import proofs
from corolistener.core.model import arming
from corolistener.core.model.config import ProofKind
from corolistener.core.model.view import AbsenceKey
from corolistener.core.placement import inputs
from corolistener.core.protocol.actions import Multicast
from corolistener.core.protocol.log_codes import NoteCode
from corolistener.core.protocol.messages import Absent, RequestForwarded
from corolistener.core.protocol.requests import MaintenanceRequest
from corolistener.core.vms import outages
from corolistener.core.vms.departure import EMPTYING_MS
from corolistener.core.vms.scope import VmsScope
from corolistener.ids import Instant, NodeId, VmName

STUCK_MS = 20_000
"""How long a killed process may take to end, while other members reach its storage."""
ASIDE_MS = 300_000
"""A node that was not fenced within this time rejoins, so that its other VMs can run. It tries again after the same time."""


def advance_self_fence(s: VmsScope, now: Instant) -> None:
    """Take the next step toward a fence of this node, or take all steps back if the instances have ended."""
    mine = s.storages
    if mine.aside_since is not None:
        _stay_aside_or_rejoin(s, mine.aside_since, now)
        return
    stuck = [name for name, at in _fence_times_of_stuck_vms(s).items() if now >= at]
    why = why_cannot_self_fence(s, s.me) if stuck else ""
    if why:
        s.log_if_changed("stuck", NoteCode.STORAGE_STUCK, vms=",".join(stuck), why=why)
    if not stuck or why or now < mine.retry_at:
        mine.fencing_since = None
    elif mine.fencing_since is None:
        mine.fencing_since = now
        s.out.told.pop("stuck", None)
        s.out.log(NoteCode.STORAGE_FENCING, vms=",".join(stuck))
    _request_or_end_drain(s, now)
    if mine.fencing_since is not None and _may_step_aside(s, mine.fencing_since, now):
        mine.aside_since = now
        _stay_aside_or_rejoin(s, now, now)


def _fence_times_of_stuck_vms(s: VmsScope) -> dict[VmName, Instant]:
    """Return the killed instances that other members wait for, each with the time at which a fence is justified."""
    found = {}
    tested = outages.detected_failures(s)  # the loss of the heartbeat disk alone justifies no fence
    for name, instance in s.instances.vms.items() if tested else ():
        row = s.replica.ledger.row_of(instance.vm) if instance.killed_at is not None else None
        since = outages.reached_by_others_since(s, row.vm, s.me) if row is not None and row.to else None
        if since is not None and instance.killed_at is not None and any(each.strands_vm(instance.vm) for each in tested):
            found[name] = Instant(max(since, instance.killed_at) + STUCK_MS)
    return found


def why_cannot_self_fence(s: VmsScope, node: NodeId) -> str:
    """Return why a member cannot have itself fenced; '' if it can."""
    others = [each for each in s.group.present if each != node]
    accepted = proofs.accepted_kinds(s, node)
    if s.replica.ledger.panic is not None:
        return arming.halt_reason_and_remedy(s.replica.ledger.panic)[0]
    if not _would_have_quorum(s, others):
        return "the other members would have no quorum"
    if ProofKind.SUSPEND in accepted:
        return "the proof `suspend` would restart the VM while the node still runs"
    by_agent = ProofKind.AGENT in accepted and all(node in (s.group.peers[each].fences or ()) for each in others)
    by_watchdog = ProofKind.WATCHDOG in accepted and s.quorum.exclusive and proofs.announcement_of(s, node).watchdog_ms
    return "" if by_agent or by_watchdog else "the node has neither a fence agent nor a reliable watchdog"


def _would_have_quorum(s: VmsScope, others: Collection[NodeId]) -> bool:
    """Return whether these members would have a quorum by themselves. A half gets the disk's vote only when it is alone.

    This node's own path to the disk does not matter, and may have failed with the storage.
    """
    if s.quorum.is_reached_by(others):
        return True
    bids = s.arbitrated and any(s.disk.works.get(node) for node in others) and not arbiter.is_any_claim_missing(s)
    return bids and replace(s.quorum, left_out=arbiter.all_voters(s).difference(others)).is_reached_by(others)


def _request_or_end_drain(s: VmsScope, now: Instant) -> None:
    """Ask for a drain while the fence is pending, and end that drain afterwards. A new daemon process ends it too."""
    by = f"node {s.me} (storage failure)"
    wanted = s.storages.fencing_since is not None
    found = s.replica.ledger.maintenance.get(s.me)
    asks = (found is None or not found.drained) if wanted else (found is not None and found.by == by)
    if not asks or not s.lease.is_valid(now) or s.departure.emptying is not None:
        s.storages.ask_at = None
    elif now >= (s.storages.ask_at or now):
        s.storages.ask_at = Instant(now + s.config.timing.hello_ms)
        s.out.emit(Multicast(RequestForwarded(0, MaintenanceRequest(s.me, wanted, drain=wanted, leaving=wanted), by)))


def _may_step_aside(s: VmsScope, since: Instant, now: Instant) -> bool:
    """Return whether this node may go now. Members go one at a time, so each sees whether the rest keeps its quorum.

    A member that has not heard of this node's intention may be going. After a lease, its absence is known here.
    """
    going = [node for node in s.group.present if s.group.peers[node].health.fencing]
    if going[:1] != [s.me] or not s.group.settled or now < since + s.config.timing.lease_ms:
        return False
    return now >= since + EMPTYING_MS or (s.duties.nothing_held and _has_no_vm_left_to_move(s))


def _has_no_vm_left_to_move(s: VmsScope) -> bool:
    """Return whether no other VM is leaving this node, or could leave it."""
    rows = [
        row
        for row in s.replica.ledger.placements_on(s.me)
        if row.on and not row.frozen and not outages.has_failed_storage(s, row.vm)
    ]
    return not any(row.to for row in rows) and not inputs.choose_nodes(s, rows, {s.me}, live=True).placements


def _stay_aside_or_rejoin(s: VmsScope, since: Instant, now: Instant) -> None:
    """Stay out of the view until the node is reset. Rejoin if that is no longer needed, or cannot happen."""
    mine = s.storages
    others = {*s.group.present, *s.group.pending} - {s.me}
    needed = any(each.killed_at is not None for each in s.instances.vms.values())
    s.standing.set_out_of_view(needed and _would_have_quorum(s, others) and now < since + ASIDE_MS)
    if not s.standing.aside:
        mine.aside_since = mine.fencing_since = None
        delay_ms = ASIDE_MS if now >= since + ASIDE_MS else 0
        mine.retry_at = Instant(now + delay_ms)
        mine.declared.clear()
    elif s.me in s.group.peers and mine.declared.update_if_changed(AbsenceKey(ring=s.group.ring, epoch=s.group.epoch)):
        s.out.emit(Multicast(Absent(s.group.ring, s.me)))


def next_deadlines(s: VmsScope) -> list[Instant | None]:
    """Return when `advance_self_fence` must run again."""
    mine = s.storages
    waits = ((mine.fencing_since, s.config.timing.lease_ms), (mine.fencing_since, EMPTYING_MS), (mine.aside_since, ASIDE_MS))
    return [
        *_fence_times_of_stuck_vms(s).values(),
        mine.ask_at,
        mine.retry_at,
        *(Instant(at + ms) for at, ms in waits if at is not None),
    ]
