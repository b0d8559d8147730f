"""Decides when this node feeds, starves or disarms its watchdog. Rules: safety.md, "The argument", point 2."""

from corolistener.core.fencing import drill_results, endurance, kinds, offers
from corolistener.core.ledger import member_reports, replication
from corolistener.core.membership import admission, waiver
from corolistener.core.membership.waiver import Waiver
from corolistener.core.model.levels import PAUSED_SINCE
from corolistener.core.model.lifecycle import Mode
from corolistener.core.protocol.actions import DisarmWatchdog, FeedWatchdog, SwitchWatchdog, Until
from corolistener.core.protocol.events import Outcome, Result
from corolistener.core.protocol.log_codes import NoteCode
from corolistener.core.protocol.outbox import Owner
from corolistener.core.vms import outages, poison, unlisted
from corolistener.core.vms.scope import VmsScope
from corolistener.ids import Instant, Ticket


def feed(s: VmsScope, now: Instant) -> None:
    """Feed the watchdog if this node has a lease and is admitted, or if nothing runs here that other nodes may start."""
    s.watchdog.private = s.watchdog.private and len(s.group.ring_nodes) <= 1
    _announce_new(s)
    if not s.watchdog.timeout_ms or s.watchdog.disarming or now < s.watchdog.feed_at or s.watchdog.feeding is not None:
        return
    if s.drill.starves:
        return
    s.watchdog.feed_at = Instant(now + s.config.timing.feed_ms(s.watchdog.timeout_ms))
    leased = _is_leased(s, now)
    until = Until(s.group.ring, s.lease.ends) if leased and s.lease.ends is not None else None
    starves = _starves(s, until is not None, now)
    new_ms = _sooner_ms(s, now) if starves else _new_ms(s, until is not None)
    if starves and not new_ms:
        s.watchdog.starving = s.watchdog.starving if s.watchdog.starving is not None else now
        if now >= s.watchdog.starving + unannounced_ms(s):
            s.tell("starving", NoteCode.STARVING, timeout_ms=s.watchdog.timeout_ms)
        return
    s.watchdog.starving = None
    s.out.told.pop("starving", None)
    s.watchdog.feeding = s.out.ticket(Owner.WATCHDOG)
    s.out.do(FeedWatchdog(s.watchdog.feeding, until, new_ms))


def _is_leased(s: VmsScope, now: Instant) -> bool:
    return admission.may_run_vms(s, now) and (s.guard.bound or not s.instances.held or all_exempt(s, now))


def _expects_isolation(s: VmsScope) -> bool:
    """Return True if an isolation will probably end the starving."""
    awaited = s.isolation.needed_since is not None and offers.isolates(admission.limits(s))
    return (awaited or s.isolation.active) and not s.isolation.resets


def unannounced_ms(s: VmsScope) -> int:
    """Return how long the watchdog starves before the log and `status` announce the reset."""
    grace_ms = s.config.timing.grace_ms
    if _expects_isolation(s):
        return s.watchdog.timeout_ms - grace_ms
    if not s.lease.ever_held:  # a new daemon starves it until the hypervisor or a quorum has answered
        return max(grace_ms, s.watchdog.timeout_ms // 2)
    return grace_ms


def _wanted_ms(s: VmsScope) -> int:
    return s.guard.timeout_ms or s.watchdog.wanted_ms


def _announce_new(s: VmsScope) -> None:
    if retimes(s) and _wanted_ms(s) > s.watchdog.coming_ms:
        s.watchdog.coming_ms = _wanted_ms(s)
        s.out.hello = True


def _new_ms(s: VmsScope, leased: bool) -> int:
    """Return the timeout that this feed must set, or 0. The ledger must have it first (safety rule 33).

    An isolated node whose service has stopped needs no reset for the proof, and stays isolated until the ledger has its
    timeout. If it needs the reset after all, `_sooner_ms` takes the longer timeout back.
    """
    if s.isolation.confirmed and s.duties.service_stopped and s.watchdog.coming_ms:
        return _wanted_ms(s)
    known = leased and s.watchdog.coming_ms and not s.out.hello and admission.known(s, replication.committed(s))
    return _wanted_ms(s) if known else 0


def retimes(s: VmsScope) -> bool:
    """Return True if the device has yet to get the timeout that xapi mode or the isolation wants."""
    dog, wanted = s.watchdog, _wanted_ms(s)
    return bool(dog.timeout_ms and wanted) and (bool(dog.coming_ms) or wanted not in (dog.timeout_ms, dog.asked_ms))


def _starves(s: VmsScope, leased: bool, now: Instant) -> bool:
    if s.isolation.resets:
        return True
    if s.arming.unwatched:
        return False  # a device that cannot be stopped must be fed
    if s.guard.starves(leased):
        return True
    if founding(s):
        return False
    if service_overruns(s, now) or poison.overdue(s, now):
        return True
    return guards_vms(s) and not (leased or harmless(s, now))


def _sooner_ms(s: VmsScope, now: Instant) -> int:
    """Return the short timeout if an isolated node that starves its watchdog must set it, else 0 (safety rule 46).

    Setting a timeout feeds the device. So that is done once, in place of the first feed that is left out. A new process
    does not know the time of the last feed, but no proof relies on a longer timeout than the ledger has.
    """
    dog = s.watchdog
    config = s.config.vms.isolation
    if config is None or not s.isolation.checked:
        return 0
    if dog.timeout_ms <= config.short_ms or dog.asked_ms == config.short_ms:
        return 0
    sooner = dog.starving is None and now + config.short_ms < dog.fed_at + dog.timeout_ms
    row = s.replica.ledger.known.get(s.me)
    uncounted = row is not None and 0 < row.watchdog_ms < dog.timeout_ms
    return config.short_ms if sooner or uncounted else 0


def harmless(s: VmsScope, now: Instant) -> bool:
    """Return True if no VM that other nodes may start can execute or write here."""
    if not s.isolation.active:
        return suspended(s) or all_exempt(s, now)
    isolated = s.isolation.uuids
    newer = (each for each in s.instances.vms.values() if each.state is not None and each.vm.uuid not in isolated)
    return s.isolation.confirmed and all(each.quiet for each in newer)


def starves_for_vms(s: VmsScope, now: Instant) -> bool:
    """Return True if an armed watchdog will reset this node, unless its VMs become harmless."""
    dog = s.watchdog
    if not dog.timeout_ms or dog.stopped or dog.disarming or s.arming.unwatched or founding(s):
        return False
    return guards_vms(s) and not (_is_leased(s, now) or harmless(s, now))


def founding(s: VmsScope) -> bool:
    """Return True if no other node can rely on this watchdog, as during `init` (safety rule 13).

    A node whose disk has lost the ledger looks new too. But a watchdog that other nodes rely on was running before.
    """
    return s.watchdog.private and s.replica.blank and not unlisted.responsible(s)


def guards_vms(s: VmsScope) -> bool:
    """Return True if another node may start this node's VMs after a timeout, so that they must stop or be reset.

    With two_node, no timeout is a proof: this node would run its VMs for as long as its corosync runs.
    """
    return s.config.xapi is not None or (s.quorum.exclusive and s.watchdog.waiver is not Waiver.GRANTED)


def waive(s: VmsScope) -> None:
    """Withdraw the watchdog as a proof while this node accepts no timeout about itself (safety rule 43).

    The settings of the other nodes may differ, or change while this node is cut off. So only this node's row binds them. Each
    step waits until the one before is committed, and is on this node's disk for the next process.
    """
    dog, vms = s.watchdog, s.config.vms
    accepted = drill_results.trusted(s.replica.ledger, s.me, kinds.accepted(vms, vms.weak))
    timeout = endurance.deadline_ms(endurance.Means(s.config.timing, admission.limits(s), accepted))
    goal = Waiver.GRANTED if timeout is None and dog.timeout_ms and s.config.xapi is None else Waiver.NONE
    if dog.waiver is goal or s.mode is not Mode.RUNNING or dog.declared_off:
        return
    if admission.known(s, replication.committed(s)) and replication.is_stored(s, 0):
        dog.waiver = goal if dog.waiver is Waiver.PENDING else Waiver.PENDING
        s.out.hello = True


def recalled(s: VmsScope) -> None:
    """Continue at the step of the waiver that the former process has stored."""
    row = s.replica.ledger.known.get(s.me)
    if row is not None and not s.replica.doubt and s.config.xapi is None:
        s.watchdog.waiver = waiver.step_of(row)


def service_overruns(s: VmsScope, now: Instant) -> bool:
    """Return True if the service may run here without a lease.

    A service that cannot be killed gets the time for its stop, because a reset would only interrupt that stop. The other nodes
    wait for that time too.
    """
    stopping = not s.config.serving.killable and s.role.kill_at is not None and now < s.role.kill_at
    return not s.lease.valid(now) and not s.duties.service_stopped and not stopping


def fed(s: VmsScope, ticket: Ticket, outcome: Outcome, now: Instant) -> bool:
    """Record that an action of the watchdog has finished. A failed feed is not retried, because the next feed follows soon."""
    dog = s.watchdog
    if outcome.result is Result.DONE:
        dog.fed_at = now
    if ticket != dog.switching:
        dog.feeding = None
        if facts := dict(outcome.facts):
            dog.timeout_ms, dog.asked_ms, dog.coming_ms = int(facts["timeout_ms"]), int(facts["asked_ms"]), 0
            s.out.hello = True
        return True
    dog.switching = None
    dog.stopped = not dog.waking and outcome.result is Result.DONE
    dog.stuck = not dog.stopped or bool(outcome.why)
    if dog.waking and outcome.result is Result.DONE:
        dog.resting = False
    elif dog.waking and outcome.result is Result.FAILED:
        armed(s, 0)
    return outcome.result is Result.DONE


def switch(s: VmsScope) -> None:
    """Stop the watchdog while this node is idle, and arm it again when the node has work. Both need no message.

    The proof `watchdog` stays true, because the node begins no work while `resting` is set. If the device cannot be armed
    again, the work waits until the ledger has committed that this node has no watchdog.
    """
    dog = s.watchdog
    if not dog.timeout_ms:
        dog.resting = dog.resting and not admission.known(s, replication.committed(s))
        return
    if dog.switching is not None or dog.disarming:
        return
    known = s.instances.known or not s.config.vms.hypervisor
    may_rest = (s.mode is Mode.RUNNING and known) or s.config.xapi is not None or s.arming.unwatched
    if _relied_on(s) if dog.resting else may_rest and not _relied_on(s):
        dog.stopped = False
        dog.waking, dog.resting, dog.switching = dog.resting, True, s.out.ticket(Owner.WATCHDOG)
        s.out.do(SwitchWatchdog(dog.switching, dog.waking))


def _relied_on(s: VmsScope) -> bool:
    """Return True if this node has, or may have, a VM or a duty that other nodes would take over after its loss."""
    if s.config.xapi is not None:
        return s.guard.armed  # otherwise the node announces no watchdog
    if s.isolation.active or retimes(s):
        return True  # only an armed device can be given a timeout
    if s.drill.node == s.me and not s.arming.unwatched:
        return True
    duty = s.role.acting or s.me in s.holders.possible or not s.duties.nothing_held
    older = bool(s.group.peers) and s.group.level < PAUSED_SINCE  # an older member migrates a VM here without pausing it
    return not s.arming.unwatched and (duty or older or bool(s.replica.ledger.at.get(s.me)) or s.instances.any)


def reliable(s: VmsScope) -> bool:
    """Return True if this node may announce its watchdog: it runs, or the node is idle, or has no watchdog."""
    dog = s.watchdog
    return dog.switching is None and not (dog.timeout_ms and dog.resting and _relied_on(s))


def holds_back(s: VmsScope) -> bool:
    """Return True if this node must begin no work, because the other nodes rely on a watchdog that may be stopped.

    An isolated node has a longer timeout than they know.
    """
    return _may_be_stopped(s) or s.isolation.active


def _may_be_stopped(s: VmsScope) -> bool:
    return s.watchdog.resting and not s.arming.unwatched


def hides_instances(s: VmsScope) -> bool:
    """Return True if this node must not report its instances yet. The master would adopt them, and rely on the watchdog."""
    return _may_be_stopped(s) and s.instances.any


def suspended(s: VmsScope) -> bool:
    """Return True if it is certain that no VM runs on this node.

    On a node without a hypervisor, that is certain only if the ledger places no VM on the node.
    """
    if not s.config.vms.hypervisor:
        return not s.replica.ledger.at.get(s.me)
    return s.instances.quiet and not any(outages.may_write(s, each) for each in s.instances.vms.values())


def all_exempt(s: VmsScope, now: Instant) -> bool:
    """Return True if every instance here is either suspended, or exempt from suspension because it was never in a ledger."""
    instances = s.instances
    others = [each for name, each in instances.vms.items() if not unlisted.is_exempt(s, name, now)]
    return instances.known and all(each.quiet and not outages.may_write(s, each) for each in others)


def armed(s: VmsScope, timeout_ms: int, fresh: bool = False) -> None:
    """Record the watchdog's timeout (0 if there is no watchdog). If the timeout has changed, announce it in a new Hello."""
    s.out.hello = s.out.hello or timeout_ms != s.watchdog.timeout_ms
    s.watchdog.timeout_ms, s.watchdog.private = timeout_ms, fresh


def disarm(s: VmsScope) -> bool:
    """Disarm the watchdog before `Farewell` is sent. Return True if nothing is left to do.

    Normally the node first announces that it has no watchdog, and waits until the ledger has committed that announcement.

    The watchdog stays armed if a VM may be migrating to this node. No daemon would control that VM, so in this case `Farewell`
    does not prove that the node runs nothing (proofs.farewell).

    A quarantined (`disallowed`) node does not wait for readmission. Readmission requires the node to destroy its outdated
    instances, and a leaving node skips that cleanup.
    """
    if s.isolation.active:
        return False  # only the reset discards the pending writes
    if not s.watchdog.timeout_ms or s.watchdog.disarming or (s.replica.open and member_reports.incoming(s, s.me)):
        return True
    if s.arming.unwatched or (s.replica.blank and s.instances.any and not s.lease.ever_held):
        s.watchdog.disarming = True  # no other node relies on it: this node has stood down, or no ledger contains its VMs
        s.out.do(DisarmWatchdog(s.out.ticket()))
        return True
    if _disarms_unannounced(s):
        # Without quorum, the ledger cannot record the disarming. No VM is here, so it is safe to disarm anyway. Otherwise the
        # watchdog would reset the node during its shutdown.
        s.watchdog.disarming = True
        s.out.do(DisarmWatchdog(s.out.ticket()))
        return True
    if not s.watchdog.declared_off:
        s.watchdog.declared_off = s.out.hello = True
    elif admission.known(s, replication.committed(s)):
        s.watchdog.disarming = True
        s.out.do(DisarmWatchdog(s.out.ticket()))
        return True
    return not s.quorate or replication.stranded(s)


def _disarms_unannounced(s: VmsScope) -> bool:
    return (_unheard(s) or _leaves_vms_behind(s)) and suspended(s) and not s.instances.any


def _leaves_vms_behind(s: VmsScope) -> bool:
    """Return True if the host is shut down with VMs that no node has taken. The timeout then stays a proof, as after a power
    loss, because the other nodes may stop before they have stored the farewell."""
    return s.departure.host_stops and any(row.on for row in s.replica.ledger.on(s.me))


def _unheard(s: VmsScope) -> bool:
    """Return True if the members are too few to record an announcement."""
    return bool(s.quorum.needed) and (not s.quorum.holds(s.group.present) or replication.stranded(s))
