"""Changes the timeout of the watchdog for xapi mode or the isolation. A feed sets it."""

from corolistener.core.ledger import replication
from corolistener.core.membership import admission
from corolistener.core.vms.scope import VmsScope
from corolistener.core.vms.watchdog_state import DeviceState
from corolistener.ids import Instant


def needs_new_timeout(s: VmsScope) -> bool:
    """Return True if the device has yet to get the timeout that xapi mode or the isolation wants."""
    dog = s.watchdog
    wanted = _wanted_timeout_ms(s)
    return bool(dog.timeout_ms and wanted) and (bool(dog.coming_ms) or wanted not in (dog.timeout_ms, dog.asked_ms))


def _wanted_timeout_ms(s: VmsScope) -> int:
    return s.guard.timeout_ms or s.watchdog.wanted_ms


def announce_coming_timeout(s: VmsScope) -> None:
    """Announce a new timeout before the device gets it."""
    if needs_new_timeout(s) and _wanted_timeout_ms(s) > s.watchdog.coming_ms:
        s.watchdog.coming_ms = _wanted_timeout_ms(s)
        s.out.hello = True


def timeout_to_set_ms(s: VmsScope, leased: bool) -> int:
    """Return the timeout that this feed must set, or 0. The ledger must have it first (safety rule 33).

    An isolated node whose service has stopped needs no reset for the proof, and stays isolated until the ledger has its
    timeout. If it needs the reset after all, `early_reset_timeout_ms` takes the longer timeout back.
    """
    if s.isolation.confirmed and s.duties.service_stopped and s.watchdog.coming_ms:
        return _wanted_timeout_ms(s)
    known = (
        leased
        and s.watchdog.coming_ms
        and not s.out.hello
        and admission.is_announcement_committed(s, replication.committed_index(s))
    )
    return _wanted_timeout_ms(s) if known else 0


def early_reset_timeout_ms(s: VmsScope, now: Instant) -> int:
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


def on_timeout_set(s: VmsScope, timeout_ms: int, asked_ms: int) -> None:
    """Record and announce the timeout that the device has accepted. With 0, it resets nothing any more."""
    if not timeout_ms:
        s.watchdog.device = DeviceState.LOST
    s.watchdog.timeout_ms = timeout_ms
    s.watchdog.asked_ms = asked_ms
    s.watchdog.coming_ms = 0
    s.out.hello = True
