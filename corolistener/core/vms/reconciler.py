"""Reconciliation of the VM instances on this node with the ledger: which VMs run here, and which must not.

An instance keeps running while this node has a lease. An instance is started or resumed only if the ledger is open and the
placement is committed. Without a lease all instances are suspended until this node is admitted to a primary view whose ledger
is committed. The suspended instances are destroyed before that if other nodes may start the same VMs (`abandoned`). Rules:
safety.md, "The argument", points 1 to 6."""

from dataclasses import dataclass
from typing import NamedTuple

from corolistener.core.fencing import start_grace
from corolistener.core.ledger import member_reports, replication
from corolistener.core.membership import admission
from corolistener.core.membership.facts import LeaseExpired, MessagesLost, ViewFormed
from corolistener.core.model.arming import ArmingStage
from corolistener.core.model.config import Config
from corolistener.core.model.lifecycle import Mode
from corolistener.core.model.migration import moves
from corolistener.core.model.reports import Report, VmState
from corolistener.core.model.rows import NO_NODE, Placed, Version
from corolistener.core.model.view import Epoch
from corolistener.core.protocol.events import (
    AddressesSeen,
    ArrivalEnded,
    DefinitionSeen,
    HypervisorEvent,
    HypervisorLost,
    InstanceChanged,
    Listed,
    MigratedAway,
    StartAsked,
)
from corolistener.core.vms import (
    abandonment,
    activation,
    arrivals,
    brought,
    emigration,
    failures,
    image_locks,
    inventory,
    latches,
    mirrored,
    operations,
    orders,
    outages,
    pauses,
    rogues,
    shutdowns,
    start_order,
    targets,
    unlisted,
    user_moves,
)
from corolistener.core.vms.abandonment import AbandonmentInputs, abandoned, abandoned_at
from corolistener.core.vms.belongings import standing
from corolistener.core.vms.departure import EMPTYING_MS, stopping
from corolistener.core.vms.instance import Instance, Operation, Target
from corolistener.core.vms.parts.failures import CAUSE_MS
from corolistener.core.vms.scope import VmsScope
from corolistener.core.vms.watchdog import device
from corolistener.ids import Instant, NodeId, VmName


def waiting(s: VmsScope, now: Instant) -> bool:
    """Return True while a new daemon waits to learn whether it has quorum. Existing VMs keep running during this wait."""
    young = not s.lease.ever_held and s.adopt_until is not None and now < s.adopt_until
    return young and s.mode in (Mode.ADOPTING, Mode.RUNNING) and not (s.matched and not s.quorum.quorate)


def lease_expired(s: VmsScope, fact: LeaseExpired, now: Instant) -> None:
    """Keep all VMs on this node suspended until the node is admitted to a primary view again."""
    s.standing.hold(unlisted.responsible(s))
    s.instances.unadmitted = s.instances.unadmitted or s.lease.ever_held
    brought.on_lease_expired(s)


def view_formed(s: VmsScope, fact: ViewFormed, now: Instant) -> None:
    """Keep all VMs suspended while this node is quarantined (`disallowed`)."""
    if s.me in fact.formed.peers and fact.formed.peers[s.me].disallowed:
        s.instances.unadmitted = True


def messages_lost(s: VmsScope, fact: MessagesLost, now: Instant) -> None:
    """Send the inventory to the other members again."""
    s.instances.told = None
    s.instances.compared.clear()


def seen(
    s: VmsScope,
    event: HypervisorEvent,
    now: Instant,
) -> None:
    """Process a report of the hypervisor."""
    ledger = s.replica.ledger
    coming = {name for name in ledger.moving if ledger.placements[name].to == s.me}
    steady = admission.may_run_vms(s, now) and not s.instances.unadmitted and s.departure.emptying is None
    before = s.instances.turn
    match event:
        case Listed():
            _on_listed(s, event, coming, steady, now)
        case InstanceChanged():
            _changed(s, event, coming, steady, now)
        case MigratedAway():
            emigration.migrated(s, event)
        case ArrivalEnded():
            arrivals.ended(s, event, now)
        case HypervisorLost():
            emigration.hypervisor_lost(s)
            s.instances.lost()
        case DefinitionSeen():
            rogues.seen(s, event)
        case AddressesSeen(addresses):
            s.instances.addressed(addresses)
        case StartAsked():
            activation.start_asked(s, event, now)
    if isinstance(event, InstanceChanged | DefinitionSeen | MigratedAway | ArrivalEnded):
        rogues.judge(s, False, (event.name,))
        s.instances.confine(before, event.name)
    else:
        rogues.judge(s, False)
        s.instances.swept.clear()
    if not s.lease.ever_held:  # before the first lease, any local VMs come from an earlier daemon process of this boot
        s.standing.hold(unlisted.responsible(s))


def _on_listed(s: VmsScope, event: Listed, coming: set[VmName], steady: bool, now: Instant) -> None:
    rogues.listed(s, event)
    for each in event.instances:
        standing.seen(s, each)
        rogues.note_revert(s, each)
    first = not s.instances.met
    s.instances.listed(event.instances, now, s.definitions.replicated, coming, steady, s.config.timing)
    if first:
        brought.on_first_listing(s)
    for each in event.instances:
        arrivals.seen(s, each)
        emigration.seen(s, each, now)


def _changed(s: VmsScope, event: InstanceChanged, coming: set[VmName], steady: bool, now: Instant) -> None:
    observed = event.instance
    if observed is None:
        emigration.gone(s, event.name, event.by_user)
        s.instances.gone(event.name, event.by_user, now, s.config.timing)
        return
    standing.seen(s, observed)
    rogues.note_revert(s, observed)
    s.instances.seen(observed, s.definitions.replicated, coming, steady, now, s.config.timing)
    arrivals.seen(s, observed)
    emigration.seen(s, observed, now)


class CommonInputs(NamedTuple):
    """The inputs of `reconcile` that concern every instance. "Own rows" belong to the VMs that run or are placed here."""

    may_run: bool
    ready: bool
    unadmitted: bool
    taken_in: bool
    on_hold: bool
    exemption_over: bool
    epoch: Epoch
    view_settled: bool
    mode: Mode
    arming_stage: ArmingStage
    halting: bool
    stopping: bool
    isolated: bool
    abandonment: AbandonmentInputs
    own_rows_turn: int
    own_rows_committed: int
    own_rows_stored: bool
    panic: bool
    stored_definitions: int
    sweeping_definitions: bool
    astray: frozenset[int]
    mirrors_turn: int
    reports_behind: bool
    outage_timers_expired: list[bool]


class WaitingInputs(NamedTuple):
    """The inputs from other nodes. They matter only while a VM waits to start or moves (`Instances.waiting`)."""

    news: int
    committed: int
    ledger_version: Version
    expected_nodes: frozenset[NodeId]


class ReconcileInputs(NamedTuple):
    """Memo key: while it is unchanged and no timer is due, `reconcile` examines no instance."""

    common: CommonInputs
    instances_turn: int
    waiting: WaitingInputs | None


class SweepInputs(NamedTuple):
    """Memo key: while it is unchanged, `reconcile` may skip the instances that are at rest."""

    common: CommonInputs
    committed: int
    ledger_version: Version
    config: Config


def reconcile(s: VmsScope, now: Instant) -> None:
    """Reconcile each instance with its target: send the next operation, if there is one, to the lane of the VM."""
    instances = s.instances
    if not s.config.vms.hypervisor or s.mode in (Mode.LEFT, Mode.BROKEN) or waiting(s, now):
        return
    may_run, upto = admission.may_run_vms(s, now), replication.committed(s)
    _renew_quarantine(s, upto)
    ready = admission.admitted(s, upto)
    abandonment.watch(s, now)
    _note_lapse(s, may_run, now)
    if not may_run:
        instances.unadmitted = True
    elif ready:
        instances.unadmitted, s.instances.taken_in = False, True
        s.standing.note_admission()
    ready = ready and not device.holds_back(s)
    common = _common_inputs(s, may_run, upto, ready, now)
    inputs = ReconcileInputs(
        common=common,
        instances_turn=instances.turn,
        waiting=_waiting_inputs(s, upto, now) if instances.waiting else None,
    )
    changed = instances.looked.changed(inputs)
    if changed or any(now >= at for at in (*_due(s), *s.volumes.moves.values(), *s.volumes.promotions.values())):
        sweep_inputs = SweepInputs(
            common=common,
            committed=upto,
            ledger_version=s.replica.version,
            config=s.config,
        )
        sweeps = instances.must_sweep(sweep_inputs)
        _reconcile_some(s, sweeps, may_run, upto, ready and not instances.unadmitted, now)


def _common_inputs(s: VmsScope, may_run: bool, upto: int, ready: bool, now: Instant) -> CommonInputs:
    instances = s.instances
    return CommonInputs(
        may_run=may_run,
        ready=ready,
        unadmitted=instances.unadmitted,
        taken_in=instances.taken_in,
        on_hold=_on_hold(s, now),
        exemption_over=unlisted.over(s, now),
        epoch=s.group.epoch,
        view_settled=s.group.settled,
        mode=s.mode,
        arming_stage=s.arming.stage,
        halting=s.departure.halting,
        stopping=stopping(s, now),
        isolated=s.isolation.active,
        abandonment=abandonment.inputs(s, now),
        own_rows_turn=s.replica.concerned,
        own_rows_committed=min(upto, instances.upto),
        own_rows_stored=replication.is_stored(s, instances.upto),
        panic=s.replica.ledger.panic is not None,
        stored_definitions=len(s.definitions.on_disk),
        sweeping_definitions=s.definitions.sweeping is not None,
        astray=s.hold.report.drift(s.me).astray,
        mirrors_turn=s.mirrors.turn,
        reports_behind=arrivals.behind(s, now),
        outage_timers_expired=[now >= at for at in outages.expiries(s)],
    )


def _waiting_inputs(s: VmsScope, upto: int, now: Instant) -> WaitingInputs:
    return WaitingInputs(
        news=s.group.news - s.instances.unconcerned,
        committed=upto,
        ledger_version=s.replica.version,
        expected_nodes=start_grace.expected(s, now),
    )


def _renew_quarantine(s: VmsScope, upto: int) -> None:
    """Ask for a quarantine if a new process finds an outdated instance, before it resumes any VM (safety rule 22).

    Otherwise no master would evict this node, and the instance could block its VM forever. A process asks only once, because a
    quarantine may end for lack of a master. The master does not ask: its restart must not move the service.
    """
    reportable = s.instances.known and not device.hides_instances(s)
    if not s.standing.compared and reportable and admission.admitted(s, upto):
        s.standing.note_comparison(s.elected.master != s.me and _seems_quarantined(s))
    if s.standing.asks_quarantine:
        s.instances.unadmitted = True
        s.out.hello = True  # again in each pass, because a view may form from an earlier Hello


def _seems_quarantined(s: VmsScope) -> bool:
    """Return whether this node has a labelled instance of a VM that is placed elsewhere, and runs no managed VM."""
    outdated = False
    for instance in s.instances.vms.values():
        row = s.replica.ledger.row_of(instance.vm)
        if row is None:
            continue
        if instance.state is VmState.RUNNING:
            return False
        if instance.generation and instance.there and s.me not in row.holders:
            outdated = True
    return outdated


def _note_lapse(s: VmsScope, may_run: bool, now: Instant) -> None:
    """Record since when this node has neither a lease nor a hold."""
    if may_run or s.hold.covers(now):
        s.instances.since = None
    elif s.instances.since is None:
        s.instances.since = now


def _on_hold(s: VmsScope, now: Instant) -> bool:
    """Return True if only the hold keeps the VMs from being suspended."""
    return s.instances.unadmitted and s.hold.covers(now)


@dataclass(frozen=True, slots=True)
class Conditions:
    """The values that are the same for all instances in one pass.

    - `may_run`: True if this node has a lease.
    - `upto`: the committed ledger index.
    - `ready`: True if this node is admitted, and its watchdog does not rest.
    - `mine`: the VMs that are placed on this node.
    - `ending`: True if this leaving node must shut down its VMs (see `stopping`).
    - `worthless`: True if other nodes may have started this node's VMs (see `abandoned`).
    - `spared`: True if the VMs that run here need no lease: this node has stood down, or holds.
    """

    may_run: bool
    upto: int
    ready: bool
    mine: set[VmName]
    startable: frozenset[VmName]
    ending: bool
    worthless: bool
    spared: bool


def _reconcile_some(s: VmsScope, sweeps: bool, may_run: bool, upto: int, ready: bool, now: Instant) -> None:
    """Examine the instances that are not at rest, or that may start now. If `sweeps` is True, examine all."""
    instances, ledger = s.instances, s.replica.ledger
    rogues.judge(s, may_run and s.replica.open, instances.restless)
    shutdowns.forget_old(s)
    emigration.forget_old(s)
    mine = ledger.at.get(s.me, set()) if may_run and upto >= 0 else set()
    if sweeps or not instances.restless <= mine:
        _track(s, mine)
    startable = start_order.startable(s, mine, upto, now) if ready and ledger.panic is None else frozenset()
    spared = s.arming.spares or _on_hold(s, now)
    given = Conditions(may_run, upto, ready, mine, startable, stopping(s, now), abandoned(s, now), spared)
    _reconcile_these(s, (instances.restless | startable) & instances.vms.keys(), given, now)


def _reconcile_these(s: VmsScope, names: set[VmName], given: Conditions, now: Instant) -> None:
    instances, ledger = s.instances, s.replica.ledger
    free = instances.known and given.may_run and not instances.unadmitted and ledger.panic is None
    instances.restless = set()
    instances.waiting -= names
    isolated = s.isolation.uuids
    for name in sorted(names):
        instance = instances.vms[name]
        if instance.foreign or instance.vm.uuid in isolated:
            shutdowns.call_off(s, instance, now)
        if instance.vm.uuid in isolated:
            pass  # a frozen process answers no call
        elif not instance.foreign:
            _reconcile_one(s, name, instance, given, now)
        elif free and (operation := rogues.amends(s, instance, name in ledger.placements, now)) is not None:
            operations.carry_out(s, name, instance, operation, None, now)
        latches.release(s, instance, now)
        instances.reports.pop(name, None)
        if not _rests(s, instance):
            instances.restless.add(name)


def _rests(s: VmsScope, instance: Instance) -> bool:
    """Return True if the instance is where it is placed, runs or does not exist, and waits at most for its turn to start."""
    row = s.replica.ledger.row_of(instance.vm)
    stays = row is not None and row.node == s.me and row.to == NO_NODE
    plain = instance.state is VmState.RUNNING or not instance.there
    busy = instance.ticket is not None or instance.transfer is not None or instance.migrating
    return stays and plain and not busy and not _times(s, instance)


def _track(s: VmsScope, mine: set[VmName]) -> None:
    """Add a record for each VM that is placed here, and remove the records that are no longer needed."""
    instances, rows = s.instances, s.replica.ledger.placements
    instances.forget_others(rows)
    for name in mine - set(instances.vms):
        instances.vms[name] = Instance(rows[name].vm, definition=rows[name].vm.definition)
        instances.restless.add(name)
    for name in [name for name, instance in instances.vms.items() if name not in mine and instance.idle]:
        del instances.vms[name]
    for name in instances.stopped_in.keys() - s.replica.ledger.at.get(s.me, set()):
        del instances.stopped_in[name]
    instances.upto = max((s.replica.changed.get(name, 0) for name in instances.vms), default=0)


def _reconcile_one(s: VmsScope, name: VmName, instance: Instance, given: Conditions, now: Instant) -> None:
    row = s.replica.ledger.row_of(instance.vm)
    emigration.follow(s, instance, row)
    failures.noted(s, instance, now)
    target = failures.postponed(s, instance, row, _by_placement(s, name, instance, row, given, now), now)
    if s.departure.halts(instance):
        target = Target.END
    elif _left_alone(s, instance, row, target, given) or unlisted.is_exempt(s, name, now):
        shutdowns.call_off(s, instance, now)
        return
    target = _by_departure(s, name, instance, row, given, target)
    target = shutdowns.refined(s, instance, row, target, given.ready and _is_sure(s, name, row, given), now)
    if name in given.mine and (instance.state is not VmState.RUNNING or row is None or row.to != NO_NODE):
        s.instances.waiting.add(name)
    _approach(s, name, instance, row, target, now)


def _approach(s: VmsScope, name: VmName, instance: Instance, row: Placed | None, target: Target, now: Instant) -> None:
    """Begin the next operation toward the target, if one is due."""
    if target is Target.MOVE and row is not None and moves.job_of(row):
        if _is_prepared(s, instance, Operation.MIGRATE, row, now):
            user_moves.consent(s, instance, row)
        return
    operation = instance.next(target, row.generation if row is not None else 0, now)
    if operation is not None and s.instances.known and not _is_prepared(s, instance, operation, row, now):
        return
    # While the hypervisor does not respond, attempt only the safety-critical operations: suspend and destroy.
    if operation is not None and (s.instances.known or operation in (Operation.SUSPEND, Operation.DESTROY)):
        operations.carry_out(s, name, instance, operation, row, now)


def _is_prepared(s: VmsScope, instance: Instance, operation: Operation, row: Placed | None, now: Instant) -> bool:
    return all(each(s, instance, operation, row, now) for each in (activation.permits, mirrored.permits, standing.permits))


def _left_alone(s: VmsScope, instance: Instance, row: Placed | None, target: Target, given: Conditions) -> bool:
    """Return True if a panic forbids this target. It does not stop what safety needs, nor the end of a live migration.

    A node that has stood down or holds suspends only second instances (safety rules 38 and 49).
    """
    if target is Target.SUSPEND:
        return given.spared and not instance.rogue and (row is None or s.me in row.holders)
    arrived = target is Target.RUN and row is not None and row.to == s.me
    return s.replica.ledger.panic is not None and not (_given_up(s, instance, given) or arrived)


def _given_up(s: VmsScope, instance: Instance, given: Conditions) -> bool:
    return given.worthless and abandonment.concerns(s, instance.vm)


def _by_placement(s: VmsScope, name: VmName, instance: Instance, row: Placed | None, given: Conditions, now: Instant) -> Target:
    """Return the instance's desired state according to its placement. Also update `rogue` and the failure state."""
    unadmitted, other = s.instances.unadmitted, member_reports.counterpart(s, row)
    sure = _is_sure(s, name, row, given)
    if sure:
        _examine(s, instance, row, other, now)
    if instance.killed or (sure and mirrored.must_give_way(s, instance, row)):
        return Target.DESTROY
    wish = orders.wish_for(s, row)
    target = targets.target_of(instance, row, s.me, given.may_run, unadmitted, sure, name in given.startable, other, wish)
    target = emigration.refined(s, instance, row, target)
    return Target.RUN if target is Target.KEEP and sure and arrivals.may_resume(s, instance, row, now) else target


def _is_sure(s: VmsScope, name: VmName, row: Placed | None, given: Conditions) -> bool:
    """Return True if this node may act on the VM's row."""
    committed = replication.is_committed(s, name if row is None else row.vm.name, given.upto)
    return given.may_run and committed and (given.ready or s.instances.unadmitted)


def _examine(s: VmsScope, instance: Instance, row: Placed | None, other: Report | None, now: Instant) -> None:
    """Update the instance's record from the committed ledger."""
    brought.compare_with_row(s, instance, row)
    if row is not None:
        if not s.instances.unadmitted and rogues.by_hand(s, instance, row, other):
            rogues.found(s, instance, row)
        failures.troubled(s, instance, row)
        orders.follow(s, instance, row)
        arrivals.follow(s, instance, row, now)
        latches.follow(s, instance, row)
        if outages.must_kill(s, instance, row, now):
            instance.killed_at = now
    elif instance.operation is Operation.SUSPEND:
        instance.unheard = rogues.unheard(s, instance, row)  # a new term may have dropped the row of its adoption


def _by_departure(
    s: VmsScope, name: VmName, instance: Instance, row: Placed | None, given: Conditions, target: Target
) -> Target:
    """Return DESTROY or END if the instance must stop because this node is leaving or counts as lost; otherwise `target`."""
    kept = instance.quiet and rogues.unheard(s, instance, row)
    if name in s.instances.outdated and not kept:
        return Target.DESTROY if instance.quiet else Target.SUSPEND
    if instance.quiet and ((_given_up(s, instance, given) and not kept) or image_locks.locks(s, name, instance)):
        return Target.DESTROY
    if kept or instance.resumable or target in (Target.SUSPEND, Target.DESTROY):
        return target  # only a guest that runs can shut down
    return Target.END if given.ending else target


def _due(s: VmsScope) -> list[Instant]:
    """Return the times at which instances must be examined again, even if nothing has changed."""
    return [at for name in s.instances.unsettled() for at in _times(s, s.instances.vms[name])]


def _times(s: VmsScope, instance: Instance) -> list[Instant]:
    at = pauses.due(instance) + shutdowns.due(s, instance) + latches.due(s, instance)
    failed = instance.failures
    if instance.ticket is None and (failed.attempts or failed.crashes or failed.marks):
        at.append(failed.retry_at)
    if failed.stopped_at is not None:
        at.append(Instant(failed.stopped_at + CAUSE_MS))
    if instance.move.destroy_at is not None:
        at.append(instance.move.destroy_at)
    return at


def deadline(s: VmsScope) -> list[Instant]:
    """Return the times at which a new pass is necessary."""
    at = _due(s) + arrivals.deadline(s) + inventory.deadline(s)
    if s.instances.any and (over := abandoned_at(s)) is not None:
        at.append(over)
    if s.departure.emptying is not None:
        over = Instant(s.departure.emptying + EMPTYING_MS)
        limit_ms = s.config.vms.shutdown_ms
        at += [s.departure.ask_at, over, Instant(over + limit_ms), Instant(over + 2 * limit_ms)]
    if s.instances.any and not s.lease.ever_held and s.adopt_until is not None:
        at.append(s.adopt_until)
    return at
