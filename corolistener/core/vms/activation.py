"""Activates a VM's volumes only where the VM runs (`[vms] activation`; docs/guide/storage.md#volumes-of-lvm).

Every member reports its active volumes, and announces an activation before it begins. A node activates a volume, and starts its
VM, only while no other node has it active. The exception is the source of a live migration. A lost node counts by its last
report until it is proven to run nothing.

A node deactivates the volumes of managed VMs that it does not need. That requires neither a lease nor a current ledger, because
a volume that is in use cannot be deactivated. Other volumes are never touched.

So a start needs no command to other nodes, and survives a change of master. The reports are not in the ledger, because they are
true only until the next boot. A member that was away therefore knows nothing about the volumes of absent nodes. That costs no
safety: a VM leaves a node only by a proof or a release. A failed activation counts as a failed start or migration.
"""

from collections.abc import Iterator
from typing import NamedTuple

from corolistener.core.fencing import holds
from corolistener.core.ledger import replication
from corolistener.core.membership import admission, presence
from corolistener.core.membership.facts import MessagesLost, ViewFormed
from corolistener.core.model.health import WHY_MOST
from corolistener.core.model.lifecycle import Mode
from corolistener.core.model.needs import volumes_of
from corolistener.core.model.rows import Placed
from corolistener.core.protocol.actions import ACTIVE, Multicast, SetVolumes
from corolistener.core.protocol.events import Outcome, Result, StartAsked
from corolistener.core.protocol.log_codes import NoteCode
from corolistener.core.protocol.messages import VolumeReport
from corolistener.core.protocol.outbox import Owner
from corolistener.core.vms.instance import Instance, Operation
from corolistener.core.vms.scope import VmsScope
from corolistener.ids import Instant, NodeId, Ticket, VmName

SETTING = ("vms.activation", "lvm")
"""The entry in `relied_on` of a member that reports its volumes."""
LOOK_MS = 10_000
RETRY_MS = 3000
"""The time between two listings of the volumes, and the time after which a failed change is repeated."""
CLAIM_MS = 30_000
"""How long volumes stay active for a user's start that has not created an instance."""
MOVE_MS = 30_000
"""How long the source of a live migration waits for the volumes on the target."""


class Blocker(NamedTuple):
    """A node that may have a VM's volume active. `lasting`: the node is lost, or has failed to deactivate the volume."""

    node: NodeId
    why: str
    lasting: bool


# -- conclusions from the reports


def blocking_nodes(s: VmsScope, row: Placed) -> Iterator[Blocker]:
    """Yield the nodes that keep a VM from starting on its node, or from arriving on the target of its move."""
    volumes = volumes_of(row.vm)
    reports = s.volumes.reports
    for node in sorted({*reports, *s.group.peers} - {*row.holders}) if volumes and _are_reports_exchanged(s) else ():
        name = presence.node_name(s, node)
        report = reports.get(node, VolumeReport())
        held = min(volumes.intersection((*report.active, *report.coming)), default="")
        if node in s.group.peers and SETTING in s.group.peers[node].relied_on and node not in s.volumes.current:
            yield Blocker(node, f"{name} has not reported its volumes", False)
        elif held and presence.is_present(s, node):
            why = dict(report.failed).get(held)
            yield Blocker(node, f"{held} is still active on {name}" + (f": {why}" if why else ""), bool(why))
        elif held and s.replica.ledger.proof_about(node) is None and s.nodelist_entry(node) is not None:
            yield Blocker(node, f"{held} may still be active on {name}, which is not proven to be off", True)


def _are_reports_exchanged(s: VmsScope) -> bool:
    """Return whether the members exchange reports. Without a view, this node only minds its own volumes."""
    return s.config.vms.activation and s.group.has_view


def is_start_stalled(s: VmsScope, row: Placed) -> bool:
    """Return whether a VM's start is blocked for an unknown time. Other VMs must not wait for their turn behind it."""
    return any(each.lasting for each in blocking_nodes(s, row))


def why_volumes_not_ready(s: VmsScope, row: Placed) -> str:
    """Return why a VM cannot start or arrive on this node yet because of its volumes; '' if it can."""
    if not s.config.vms.activation:
        return ""
    if blocker := next(blocking_nodes(s, row), None):
        return blocker.why
    missing = min(volumes_of(row.vm) - (s.volumes.active or frozenset()), default="")
    return missing and f"{missing} is not active: {s.volumes.failed.get(missing, 'it is being activated')}"


def active_nodes_by_volume(s: VmsScope, row: Placed) -> tuple[tuple[str, tuple[NodeId, ...]], ...]:
    """Return each volume of a VM, with the members that report it as active."""
    reports = [(node, s.volumes.reports[node]) for node in s.group.present if node in s.volumes.current]
    return tuple((each, tuple(node for node, said in reports if each in said.active)) for each in sorted(volumes_of(row.vm)))


# -- operations that need the volumes


def check_operation_may_begin(s: VmsScope, instance: Instance, operation: Operation, row: Placed | None, now: Instant) -> bool:
    """Return whether an operation may begin. If it never could, record its failure, so that the usual rules take over."""
    if not s.config.vms.activation or row is None or operation not in (Operation.START, Operation.MIGRATE):
        return True
    if operation is Operation.MIGRATE:
        return _await_target_volumes(s, instance, row, now)
    why = why_volumes_not_ready(s, row)
    if failed := volumes_of(row.vm) & s.volumes.failed.keys() - (s.volumes.active or frozenset()):
        instance.count_refused_start(why, now, s.config.timing)
        s.volumes.failed = {volume: said for volume, said in s.volumes.failed.items() if volume not in failed}
    elif is_start_stalled(s, row):
        s.log_if_changed(f"volumes-{row.vm.name}", NoteCode.VOLUME_AWAITED, vm=row.vm.name, why=why)
    if not why:
        s.out.told.pop(f"volumes-{row.vm.name}", None)
    return not why


def _await_target_volumes(s: VmsScope, instance: Instance, row: Placed, now: Instant) -> bool:
    """Return whether the target has activated the VM's volumes. Let the move fail if it cannot, or takes too long."""
    peer = s.group.peers.get(row.to)
    report = s.volumes.reports.get(row.to, VolumeReport())
    missing = volumes_of(row.vm).difference(report.active if row.to in s.volumes.current else ())
    if not missing or not _are_reports_exchanged(s) or peer is None or SETTING not in peer.relied_on:
        s.volumes.moves.pop(row.vm.name, None)
        return True
    until = s.volumes.moves.setdefault(row.vm.name, Instant(now + MOVE_MS))
    target = presence.node_name(s, row.to)
    whys = [f"{volume} cannot be activated on {target}: {why}" for volume, why in report.failed if volume in missing]
    whys += [each.why for each in blocking_nodes(s, row) if each.lasting or now >= until]
    if whys or now >= until:
        instance.move.record_refusal(row, whys[0] if whys else f"{target} has not activated {min(missing)}")
    return False


def on_start_asked(s: VmsScope, event: StartAsked, now: Instant) -> None:
    """Make this node need the volumes of a VM that a user is starting. That has an effect only on the VM's own node."""
    name = s.replica.ledger.names.get(event.uuid, event.name)
    if name in s.replica.ledger.placements:
        s.volumes.claims[name] = Instant(now + CLAIM_MS)


# -- this node's volumes


def reconcile_volumes(s: VmsScope, young: bool, now: Instant) -> None:
    """Begin the next change or listing of the volumes, and send the report. `young`: a new daemon waits for its first lease."""
    volumes = s.volumes
    ledger = s.replica.ledger
    if s.role.acting:
        _demand_proofs(s)
    if not s.config.vms.activation or s.mode in (Mode.LEFT, Mode.BROKEN):
        return
    volumes.claims = {name: at for name, at in volumes.claims.items() if now < at and not _has_instance(s, name)}
    volumes.moves = {name: at for name, at in volumes.moves.items() if name in ledger.moving}
    leased = admission.may_run_vms(s, now)
    rows = [row for row in ledger.placements_on(s.me) if _needs_volumes_here(s, row)] if leased or young else []
    action = _prepare_next_action(s, rows, leased, now) if volumes.asked is None else None
    # before the action, so that the members learn of an activation before they learn of its consequences
    _send_report_if_changed(s, rows)
    if action is not None:
        s.out.emit(action)


def _has_instance(s: VmsScope, name: VmName) -> bool:
    return name in s.instances.vms and s.instances.vms[name].state is not None


def _needs_volumes_here(s: VmsScope, row: Placed) -> bool:
    """Return whether the VM is about to start or to arrive on this node, or runs here."""
    if row.frozen or row.to:
        return not row.frozen and row.to == s.me and row.live
    instance = s.instances.vms.get(row.vm.name)
    return row.vm.name in s.volumes.claims or (row.on and (instance is None or not instance.failures.exhausted))


def _prepare_next_action(s: VmsScope, rows: list[Placed], leased: bool, now: Instant) -> SetVolumes | None:
    """Return the next action, and record it as in flight."""
    volumes = s.volumes
    on = set[str]()
    off = set[str]()
    if volumes.active is not None:
        on = _volumes_to_activate(s, rows, volumes.active) if leased else set()
        off = _volumes_to_deactivate(s, rows, volumes.active | volumes.coming)
    volumes.failed = {volume: why for volume, why in volumes.failed.items() if volume in on or volume in off}
    if now < volumes.look_at and not (on | off) - volumes.failed.keys():
        return None
    volumes.coming |= on
    volumes.asked = SetVolumes(s.out.new_ticket(Owner.VOLUMES), tuple(sorted(on)), tuple(sorted(off)))
    return volumes.asked


def _volumes_to_activate(s: VmsScope, rows: list[Placed], active: frozenset[str]) -> set[str]:
    """Return the inactive volumes that these VMs need, and that this node may activate now."""
    upto = replication.committed_index(s)
    if s.instances.unadmitted or not admission.is_admitted(s, upto):
        return set()
    missing = (row for row in rows if not volumes_of(row.vm) <= active and replication.is_committed(s, row.vm.name, upto))
    return {each for row in missing if not any(blocking_nodes(s, row)) for each in volumes_of(row.vm)} - active


def _volumes_to_deactivate(s: VmsScope, rows: list[Placed], active: frozenset[str]) -> set[str]:
    """Return the active volumes that belong to managed VMs, and that no VM needs here."""
    ledger = s.replica.ledger
    there = [each.vm for each in s.instances.vms.values() if each.may_exist]
    unsure = [] if s.instances.known else list(ledger.placements_on(s.me))
    kept = {each for vm in (*there, *(row.vm for row in (*rows, *unsure))) for each in volumes_of(vm)}
    unused = active - kept
    if not unused:
        return set()
    return {each for row in ledger.placements.values() for each in volumes_of(row.vm)} & unused


def on_set_volumes_finished(s: VmsScope, ticket: Ticket, outcome: Outcome, now: Instant) -> bool:
    """Record the listing that ends each action. Without a listing, a volume that was being activated may be active."""
    volumes = s.volumes
    asked = s.volumes.asked
    assert asked is not None  # only one action is in flight, so the ticket is never stale
    errors = dict(outcome.facts)
    failed = {*asked.activate, *asked.deactivate}
    if outcome.result is Result.DONE:
        volumes.active = frozenset(value for key, value in outcome.facts if key == ACTIVE)
        volumes.coming = frozenset()
        failed = (set(asked.activate) - volumes.active) | volumes.active.intersection(asked.deactivate)
        s.out.told.pop("volumes", None)
    else:
        s.log_if_changed("volumes", NoteCode.VOLUME_FAILED, operation="status", why=outcome.why)
    volumes.failed = {each: (errors.get(each) or outcome.why or "the hook had no effect")[:WHY_MOST] for each in sorted(failed)}
    _log_volume_changes(s, "activate", asked.activate)
    _log_volume_changes(s, "deactivate", asked.deactivate)
    volumes.asked = None
    volumes.look_at = Instant(now + (RETRY_MS if failed or outcome.why else LOOK_MS))
    return True


def _log_volume_changes(s: VmsScope, operation: str, volumes: tuple[str, ...]) -> None:
    for volume in volumes:
        if why := s.volumes.failed.get(volume):
            s.log_if_changed(f"volume-{volume}", NoteCode.VOLUME_FAILED, operation=operation, volume=volume, why=why)
        else:
            s.out.told.pop(f"volume-{volume}", None)
            s.out.log(NoteCode.VOLUME_SET, operation=operation, volume=volume)


def next_deadlines(s: VmsScope) -> list[Instant]:
    """Return when the volumes are listed again, and when claims and the waits of migrations end."""
    return [s.volumes.look_at, *s.volumes.claims.values(), *s.volumes.moves.values()]


# -- reports


def _send_report_if_changed(s: VmsScope, rows: list[Placed]) -> None:
    volumes = s.volumes
    if volumes.active is None or not _are_reports_exchanged(s) or not s.group.settled or s.me not in s.group.peers:
        return
    waiting = (row for row in rows if not row.to and not _has_instance(s, row.vm.name))
    lost = {each.node for row in waiting for each in blocking_nodes(s, row) if not presence.is_present(s, each.node)}
    sets = tuple(sorted(volumes.active)), tuple(sorted(volumes.coming))
    report = VolumeReport(*sets, tuple(volumes.failed.items()), tuple(sorted(lost)))
    if report != volumes.told:
        volumes.told = report
        s.out.emit(Multicast(report))


def _demand_proofs(s: VmsScope) -> None:
    """Seek a proof about each lost node for which a member's start waits. A lost node with VMs gets its proof anyway."""
    ledger = s.replica.ledger
    for member in s.volumes.current.intersection(s.group.present):
        for node in s.volumes.reports[member].awaits:
            if holds.may_still_renew(s, node) and holds.may_run_unprotected_vms(s, node):
                continue  # no other node would start those VMs
            if (
                not presence.is_present(s, node)
                and ledger.proof_about(node) is None
                and not any(row.on for row in ledger.placements_on(node))
            ):
                s.fencing.request_fence(node)


def on_report_delivered(s: VmsScope, sender: NodeId, report: VolumeReport) -> None:
    """Record a member's report."""
    s.volumes.reports[sender] = report
    s.volumes.current.add(sender)


def on_view_formed(s: VmsScope, fact: ViewFormed, now: Instant) -> None:
    """Make all members report again. A node that has missed a view also drops what it knew about the absent nodes."""
    volumes = s.volumes
    if s.me in fact.formed.left_behind:
        volumes.reports.clear()
    others = {node for node, peer in fact.formed.peers.items() if SETTING not in peer.relied_on}
    volumes.reports = {node: each for node, each in volumes.reports.items() if node not in others}
    volumes.current = set()
    volumes.told = None


def on_messages_lost(s: VmsScope, fact: MessagesLost, now: Instant) -> None:
    """Send the report again."""
    s.volumes.told = None
