"""Checks xapi on an online host. A failed check restarts xapi; after XapiRestartAttempts, the host fences itself.

The first check of a daemon process may fail. A check or restart that cannot be started, is killed, or exits with 126, 127 or
137 does not count against xapi, and is tried again after the interval. One good check forgets the restarts, so a xapi that
fails again and again never fences its host.
"""

from corolistener.core.model.xapi import HostStage
from corolistener.core.protocol.actions import CheckXapi
from corolistener.core.protocol.events import Outcome, Result
from corolistener.core.protocol.log_codes import NoteCode
from corolistener.core.protocol.outbox import Owner
from corolistener.core.xapi import guard
from corolistener.core.xapi.scope import XapiScope
from corolistener.ids import Instant

ERROR_MOST = 200


def must_xapi_work(s: XapiScope) -> bool:
    """Return whether xapi must work. On a disarmed host it may be shutting down."""
    return s.xapi.own.stage is HostStage.ONLINE and not guard.is_daemon_leaving(s)


def start_check_if_due(s: XapiScope, now: Instant) -> None:
    """Begin the next check or restart if it is due."""
    health = s.xapi.health
    pool = s.xapi.pool
    if must_xapi_work(s) and health.ticket is None and now >= health.at:
        health.ticket = s.out.new_ticket(Owner.XAPI)
        health.began = now
        within_s = pool.restart_timeout_s if health.restart else pool.check_timeout_s
        s.out.emit(CheckXapi(health.ticket, health.restart, within_s * 1000))


def on_check_finished(s: XapiScope, outcome: Outcome, now: Instant) -> None:
    """Take in a result. The first check of a process may fail, because xapi may still be starting."""
    health = s.xapi.health
    pool = s.xapi.pool
    health.ticket = None
    failed = outcome.result in (Result.FAILED, Result.TIMED_OUT)
    if outcome.result is Result.SUPERSEDED:
        _on_check_not_run(s, outcome.why[-ERROR_MOST:])
        return
    if failed:
        health.error = (outcome.why or outcome.result.value)[-ERROR_MOST:]
    if health.restart:
        health.restart = False  # only the check says whether the restart has helped
        health.not_restarted = ""
        return
    health.latency = health.latency.with_sample(now - health.began)
    health.unchecked = ""
    if not (failed and health.checked and must_xapi_work(s)):
        health.checked = True
        health.restarts = 0
        health.error = health.error * failed
        health.not_restarted = ""
        health.at = Instant(health.began + pool.check_interval_s * 1000)
    elif health.restarts < pool.restart_attempts:
        health.restart = True
        health.restarts = health.restarts + 1
        s.out.log(NoteCode.XAPI_UNHEALTHY, why=health.error, tries=health.restarts)
    else:
        guard.fence_own_host(s, f"xapi fails its health check after {health.restarts} restarts: {health.error}", now)


def _on_check_not_run(s: XapiScope, why: str) -> None:
    """Begin again with a check after the interval. All hosts may have this problem at once, so it must not lead to a fence."""
    health = s.xapi.health
    if health.restart:
        health.not_restarted = why
    else:
        health.unchecked = why
        health.not_restarted = ""
        health.error = ""
    health.restart = False
    health.restarts = 0
    health.at = Instant(health.began + s.xapi.pool.check_interval_s * 1000)
