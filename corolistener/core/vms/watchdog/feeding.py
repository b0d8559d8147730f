"""Feeds or starves the watchdog, as the table in `needs` says. Rules: safety.md, "The argument", point 2.

The deadline allows only `margin_ms` between the end of a lease and the last feed of a host whose VMs run. No feed is later:

- Under a lease, the lane checks the lease again, and refuses a feed while the previous one is in progress.
- During a hold, daemon and keeper check the hold first, and the other nodes count from its last renewal.
- While a service that cannot be killed stops, the VMs must be harmless. The other nodes wait for the stop, and then for the
  timeout.
- A new timeout, in an isolation or in xapi mode, brings the reset nearer, or the isolation is confirmed.
- A stopped device is armed while the node has no VM.

A call can outlive the process or the connection that made it. So an instance that is found suspended at a new connection is
harmless only after a suspend that finds libvirt idle for this VM (`Instance.unsure`).
"""

from corolistener.core.fencing import offers
from corolistener.core.membership import admission
from corolistener.core.protocol.actions import FeedWatchdog, Until
from corolistener.core.protocol.events import Outcome, Result
from corolistener.core.protocol.log_codes import NoteCode
from corolistener.core.protocol.outbox import Owner
from corolistener.core.vms import poison
from corolistener.core.vms.scope import VmsScope
from corolistener.core.vms.watchdog import device, exposure, needs, timeout_changes
from corolistener.core.vms.watchdog.needs import Feed, HostFacts, Idle, Starve
from corolistener.ids import Instant, Ticket


def gather_host_facts(s: VmsScope, now: Instant) -> HostFacts:
    """Gather the facts for the table."""
    leased = _leased_until(s, now) is not None
    return HostFacts(
        present=bool(s.watchdog.timeout_ms),
        closed=s.watchdog.closed,
        drilled=s.drill.starves,
        isolation_resets=bool(s.isolation.resets),
        disarmed=s.arming.unwatched,
        xapi_fences=s.guard.must_starve_watchdog(leased),
        founding=exposure.is_founding_node(s),
        service_overruns=exposure.may_service_outrun_lease(s, now),
        poison_overdue=poison.is_promise_overdue(s, now),
        leased=leased,
        holds=s.hold.is_valid_at(now),
        guards_vms=exposure.may_lose_vms_by_timeout(s),
        harmless=exposure.are_vms_harmless(s, now),
    )


def _leased_until(s: VmsScope, now: Instant) -> Until | None:
    if s.lease.ends is None or not admission.may_run_vms(s, now):
        return None
    admitted = not s.instances.unadmitted or s.standing.volunteered
    if s.guard.bound or admitted or exposure.are_all_suspended_or_exempt(s, now):
        return Until(s.group.ring, s.lease.ends)
    return None


def feed_or_starve(s: VmsScope, now: Instant) -> None:
    """Ask the table if a feed is due, and act on its answer."""
    dog = s.watchdog
    if len(s.group.ring_nodes) > 1:
        dog.private = False
    timeout_changes.announce_coming_timeout(s)
    if not dog.timeout_ms or now < dog.feed_at or dog.feeding is not None:
        return
    need = needs.watchdog_need(gather_host_facts(s, now))
    if isinstance(need, Idle) or need is Starve.DRILL:
        return  # a drill announces its reset itself, and must measure the timeout as it is
    dog.feed_at = Instant(now + s.config.timing.feed_interval_ms(dog.timeout_ms))
    until = _leased_until(s, now)
    if isinstance(need, Feed):
        _send_feed(s, until, timeout_changes.timeout_to_set_ms(s, leased=until is not None))
    elif short_ms := timeout_changes.early_reset_timeout_ms(s, now):
        _send_feed(s, until, short_ms)
    else:
        _record_starving(s, now)


def _send_feed(s: VmsScope, until: Until | None, timeout_ms: int) -> None:
    s.watchdog.starving = None
    s.out.told.pop("starving", None)
    s.watchdog.feeding = s.out.new_ticket(Owner.WATCHDOG)
    s.out.emit(FeedWatchdog(s.watchdog.feeding, until, timeout_ms))


def _record_starving(s: VmsScope, now: Instant) -> None:
    dog = s.watchdog
    if dog.starving is None:
        dog.starving = now
    if now >= dog.starving + silent_starving_ms(s):
        s.log_if_changed("starving", NoteCode.STARVING, timeout_ms=dog.timeout_ms)


def on_action_finished(s: VmsScope, ticket: Ticket, outcome: Outcome, now: Instant) -> bool:
    """Record that an action of the watchdog has finished. A failed feed is not retried, because the next feed follows soon."""
    dog = s.watchdog
    if outcome.result is Result.DONE:
        dog.fed_at = now
    if ticket == dog.switching:
        device.on_switch_finished(s, outcome)
        return outcome.result is Result.DONE
    dog.feeding = None
    if told := dict(outcome.facts):
        timeout_changes.on_timeout_set(s, int(told["timeout_ms"]), int(told["asked_ms"]))
    return True


def starves_for_vms(s: VmsScope, now: Instant) -> bool:
    """Return True if an armed watchdog will reset this node, unless its VMs become harmless."""
    return not s.watchdog.stopped and needs.starves_for_vms(gather_host_facts(s, now))


def silent_starving_ms(s: VmsScope) -> int:
    """Return how long the watchdog starves before the log and `status` announce the reset."""
    grace_ms = s.config.timing.grace_ms
    if _expects_isolation(s):
        return s.watchdog.timeout_ms - grace_ms
    if not s.lease.ever_held:  # a new daemon starves it until the hypervisor or a quorum has answered
        return max(grace_ms, s.watchdog.timeout_ms // 2)
    return grace_ms


def _expects_isolation(s: VmsScope) -> bool:
    """Return True if an isolation will probably end the starving."""
    awaited = s.isolation.needed_since is not None and offers.isolates_its_vms(admission.armed_announcement(s))
    return (awaited or s.isolation.active) and not s.isolation.resets
