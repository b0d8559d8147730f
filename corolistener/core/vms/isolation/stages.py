"""Begins, checks and ends the isolation of this node's VMs.

Safety rule 46, isolation: An isolation replaces the reset, and ends only if no other instance can have run. The committed rows
must have all isolated VMs on this node, in the same generations.

The watchdog starves until the isolation is confirmed. So at the deadline of the proof, the node is isolated or reset. Pending
writes cannot be discarded, so the isolation ends only if no other instance can have run. Otherwise the node is reset.

The pending writes are then ordinary writes under a lease. After any other row, a poison request or a recovery, the node neither
disarms nor says farewell.

A confirmed node whose service has stopped lengthens its timeout without a commit, because the proof no longer needs its reset.
So the VMs outlast a restart of the daemon. Any other longer timeout is committed first. When an isolated node must starve its
watchdog, one last feed sets the short timeout again.
"""

from corolistener.core.ledger import replication
from corolistener.core.membership import admission
from corolistener.core.model.config import IsolationConfig
from corolistener.core.model.lifecycle import Mode
from corolistener.core.model.rows import Placed
from corolistener.core.protocol.actions import EndIsolation, Isolate, Until
from corolistener.core.protocol.events import Outcome, Result
from corolistener.core.protocol.isolation_record import LEFTOVER, IsolatedVms
from corolistener.core.protocol.log_codes import NoteCode
from corolistener.core.protocol.outbox import Owner
from corolistener.core.vms import reconciler
from corolistener.core.vms.instance import Instance
from corolistener.core.vms.isolation import timeouts
from corolistener.core.vms.local_state import Isolation, IsolationStage
from corolistener.core.vms.scope import VmsScope
from corolistener.core.vms.watchdog import feeding
from corolistener.ids import Instant, Ticket

AHEAD_MS = 8000
"""With a long timeout, an isolation begins this long before the reset."""
SUSPEND_MS = 2000
"""An ordinary suspension gets this time first, if that leaves ISOLATE_MS, and at least SUSPEND_LEAST_MS."""
SUSPEND_LEAST_MS = 1000
ISOLATE_MS = 5000
"""A network device may hold packets for seconds."""
CHECK_MS = 500


def continue_isolation(s: VmsScope, vms: IsolatedVms | None) -> None:
    """Go on with the isolation that an earlier process has left, whatever the settings say by now."""
    if vms is not None:
        s.isolation.vms = vms
        s.isolation.stage = IsolationStage.UNCONFIRMED


def advance_isolation(s: VmsScope, now: Instant) -> None:
    """Begin an isolation if one is due. Check or end the current one, or decide that it needs a reset."""
    mine = s.isolation
    if not mine.active and s.config.vms.isolation is not None:
        _begin_isolation_if_due(s, s.config.vms.isolation, now)
    if mine.vms is None:
        return
    ending = isinstance(mine.asked, EndIsolation)
    if not mine.resets and not ending and (why := _why_must_reset(s, mine.vms, now)):
        mine.resets = why
        timeouts.choose_timeout_and_announce(s)
        s.out.log(NoteCode.ISOLATION_RESETS, why=why)
    if mine.asked is None:
        _send_isolate_or_end(s, mine.vms, now)


def _begin_isolation_if_due(s: VmsScope, config: IsolationConfig, now: Instant) -> None:
    mine = s.isolation
    mine.listed = mine.listed or s.instances.known
    if not feeding.starves_for_vms(s, now):
        mine.needed_since = None
        return
    if mine.needed_since is None:
        mine.needed_since = now
    if (
        now < _isolation_begins_at(s, config, mine.needed_since)
        or reconciler.is_awaiting_first_quorum(s, now)
        or not _can_isolate(s, config)
    ):
        return
    vms = _vms_to_isolate(s)
    if not _why_may_have_run_elsewhere(s, vms):
        continue_isolation(s, vms)


def _isolation_begins_at(s: VmsScope, config: IsolationConfig, since: Instant) -> Instant:
    timeout_ms = s.watchdog.timeout_ms // config.rounds
    suspend_ms = max(SUSPEND_LEAST_MS, min(SUSPEND_MS, timeout_ms - ISOLATE_MS))
    return Instant(since + max(suspend_ms, timeout_ms - AHEAD_MS))


def _can_isolate(s: VmsScope, config: IsolationConfig) -> bool:
    """Return whether this node knows its instances, can isolate them, and does not need its reset."""
    if s.mode is Mode.LEAVING or s.disk.promise.since is not None or s.instances.outdated:
        return False
    if any(each.killed for each in s.instances.vms.values()):
        return False
    return s.isolation.listed and not timeouts.why_cannot_isolate(s, config)


def _vms_to_isolate(s: VmsScope) -> IsolatedVms:
    """Return the VMs to isolate. While the hypervisor is silent, a user may have started any VM that is placed here."""
    ledger = s.replica.ledger
    found = [] if s.instances.known else [(row.vm, row.generation) for row in ledger.placements_on(s.me)]
    for instance in s.instances.vms.values():
        if instance.may_exist and not instance.foreign:
            found.append((instance.vm, _isolated_generation(s, instance)))
    generations = {vm.uuid: generation for vm, generation in found}
    storages = {storage for vm, _ in found for storage in vm.storages}
    return IsolatedVms(tuple(sorted(generations.items())), tuple(sorted(storages)), s.replica.version.recovery)


def _isolated_generation(s: VmsScope, instance: Instance) -> int:
    """Return the generation whose end would make the instance's pending writes outdated."""
    row = s.replica.ledger.row_of(instance.vm)
    if row is None:
        return instance.generation
    if _is_leftover(s, instance, row):
        return LEFTOVER
    return instance.generation or row.generation


def _is_leftover(s: VmsScope, instance: Instance, row: Placed) -> bool:
    """Return whether an instance has never run, and the ledger had replaced it before the isolation.

    A failed migration leaves one on its target. An instance that a user starts has no label.
    """
    if not instance.pause.from_birth or not instance.generation:
        return False
    if s.me not in row.holders:
        return True
    return s.instances.known and instance.generation < row.generation  # else a user may have started the VM in its place


def _why_must_reset(s: VmsScope, vms: IsolatedVms, now: Instant) -> str:
    if s.disk.promise.since is not None:
        return "the master has asked for its VMs"
    if s.mode is Mode.LEAVING:
        return "its daemon is being stopped"
    return _why_may_have_run_elsewhere(s, vms) if _has_lease_and_committed_rows(s, vms, now) else ""


def _row_by_uuid(s: VmsScope, uuid: str) -> Placed | None:
    name = s.replica.ledger.names.get(uuid)
    return None if name is None else s.replica.ledger.placements[name]


def _has_lease_and_committed_rows(s: VmsScope, vms: IsolatedVms, now: Instant) -> bool:
    """Return whether this node has a lease, and the rows of these VMs are committed."""
    upto = replication.committed_index(s)
    if upto < 0 or not admission.may_run_vms(s, now):
        return False
    rows = (_row_by_uuid(s, uuid) for uuid, _ in vms.generations)
    return all(row is None or replication.is_committed(s, row.vm.name, upto) for row in rows)


def _why_may_have_run_elsewhere(s: VmsScope, vms: IsolatedVms) -> str:
    """Return why another instance of one of these VMs may have run, or ''."""
    if vms.generations and (s.replica.trusted or s.replica.version.recovery != vms.recovery):
        return "after a recovery, the ledger cannot show whether its VMs have run elsewhere"
    for uuid, generation in vms.generations:
        row = _row_by_uuid(s, uuid)
        if generation == LEFTOVER:
            continue
        if row is None and generation:
            return f"the VM {uuid} is no longer in the ledger"
        if row is not None and (s.me not in row.holders or row.generation != max(generation, 1)):
            return f"{row.vm.name} was placed anew" if row.on else f"{row.vm.name} was stopped meanwhile"
    return ""


def _send_isolate_or_end(s: VmsScope, vms: IsolatedVms, now: Instant) -> None:
    mine = s.isolation
    may_end = (
        not mine.resets
        and _has_lease_and_committed_rows(s, vms, now)
        and admission.is_admitted(s, replication.committed_index(s))
    )
    if may_end and (mine.confirmed or now >= mine.ask_at):
        mine.stage = IsolationStage.UNCONFIRMED
        mine.asked = EndIsolation(s.out.new_ticket(Owner.ISOLATION), Until(s.group.ring, s.lease.ends or now))
    elif now >= mine.ask_at:
        mine.asked = Isolate(s.out.new_ticket(Owner.ISOLATION), vms)
    if mine.asked is not None:
        s.out.emit(mine.asked)


def on_action_finished(s: VmsScope, ticket: Ticket, outcome: Outcome, now: Instant) -> bool:
    """Record the outcome of the action in flight."""
    mine = s.isolation
    asked = mine.asked
    mine.asked = None
    mine.ask_at = Instant(now + CHECK_MS)
    if outcome.result is not Result.DONE:
        mine.stage = IsolationStage.UNCONFIRMED
        if outcome.result is not Result.SUPERSEDED:
            s.log_if_changed("isolation", NoteCode.ISOLATION_FAILED, why=outcome.why)
    elif isinstance(asked, Isolate):
        mine.stage = IsolationStage.CONFIRMED
        s.log_if_changed("isolation", NoteCode.ISOLATED, vms=len(asked.vms.generations))
    else:
        s.isolation = Isolation(listed=mine.listed)
        s.log_if_changed("isolation", NoteCode.ISOLATION_ENDED)
    return True


def next_deadline(s: VmsScope) -> Instant | None:
    """Return when the isolation begins, or is checked again."""
    mine = s.isolation
    config = s.config.vms.isolation
    if mine.active:
        return mine.ask_at
    if config is None or mine.needed_since is None:
        return None
    return _isolation_begins_at(s, config, mine.needed_since)
