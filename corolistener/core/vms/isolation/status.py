"""The part of `status` about this node's isolation, and about a reset that is coming."""

from corolistener.answers.status import Isolation, Status
from corolistener.core.vms import reconciler
from corolistener.core.vms.isolation import timeouts
from corolistener.core.vms.scope import VmsScope
from corolistener.core.vms.watchdog import feeding
from corolistener.ids import Instant


def describe_isolation(s: VmsScope, status: Status, now: Instant) -> None:
    """Add the keys that apply. A new daemon starves the watchdog until its first lease, which is no fault."""
    if (isolation := _isolation_status(s)) is not None:
        status["isolation"] = isolation
    dog = s.watchdog
    if dog.starving is None or dog.stopped or reconciler.is_awaiting_first_quorum(s, now):
        return
    if s.isolation.resets or now >= dog.starving + feeding.silent_starving_ms(s):
        status["reset_ms"] = max(0, dog.starving + dog.timeout_ms - now)


def _isolation_status(s: VmsScope) -> Isolation | None:
    if s.isolation.resets:
        return {"state": "resetting", "why": s.isolation.resets}
    if s.isolation.active:
        return {"state": "isolated" if s.isolation.confirmed else "isolating", "why": ""}
    if s.config.vms.isolation is None:
        return None
    why = timeouts.why_usual_timeout(s, s.config.vms.isolation)
    return {"state": "slow" if why else "ready", "why": why}
