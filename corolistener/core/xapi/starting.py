"""The start of a host: when it may form or join the liveset, when it is online, and why it fails.

| pool state | a liveset exists | excluded | outcome, or xapi's exit code |
|---|---|---|---|
| unreadable, damaged, or xhad's | | | 8 |
| of another generation | | | 10 |
| INVALID | | | 11 |
| INIT | no | | forms when all hosts have started; else 12 after EnableJoinTimeout |
| INIT | yes | | 11 |
| ACTIVE | yes | | joins when every member shows it as live; else 13 after BootJoinTimeout |
| ACTIVE | no | no, or all are | forms when all have started, or after BootJoinTimeout with a quorum; else 13 |
| ACTIVE | no | yes | 18 after BootJoinTimeout |

A host that joins loses its exclusion.
"""

from corolistener.core.configuration import tie_break
from corolistener.core.disk import arbiter
from corolistener.core.model.xapi import ENGAGED, JOINED, ExitCode, HostStage, Pool, PoolState
from corolistener.core.vms.watchdog import timeout_changes
from corolistener.core.xapi import guard, rows, state_file
from corolistener.core.xapi.scope import XapiScope
from corolistener.ids import Instant

Refusal = tuple[ExitCode, str]
LATE_MS = 20_000
"""How long a start that is under way may outlast its join timeout."""
ARBITER_MS = 10_000
"""How long a start waits until the heartbeat disk could decide between two halves."""


def why_host_unfit(s: XapiScope, pool: Pool) -> Refusal | None:
    """Return why this host cannot keep the promises of this xhad.conf, or None."""
    assert s.config.xapi is not None
    lease_ms = s.config.timing.lease_ms
    watchdog_ms = s.watchdog.timeout_ms
    if lease_ms >= pool.heartbeat_timeout_s * 1000:
        lease = f"the lease of {lease_ms} ms (corosync's token + consensus + delivery)"
        return ExitCode.INVALID_CONFIG, f"HeartbeatTimeout {pool.heartbeat_timeout_s} s must be longer than {lease}"
    if watchdog_ms > pool.heartbeat_watchdog_s * 1000 and guard.wanted_watchdog_ms(s, pool) in (0, s.watchdog.asked_ms):
        limit = f"HeartbeatWatchdogTimeout {pool.heartbeat_watchdog_s} s"
        return ExitCode.INVALID_CONFIG, f"{limit} is shorter than the watchdog's timeout of {watchdog_ms} ms"
    if s.config.xapi.needs_watchdog and not watchdog_ms:
        return ExitCode.WATCHDOG, "this host has no usable watchdog; the daemon's log line `watchdog` says why"
    return None


def is_ha_being_enabled(s: XapiScope) -> bool:
    """Return whether HA is being enabled."""
    return s.xapi.file.good is not None and s.xapi.file.good.state is PoolState.INIT


def liveset_exists(s: XapiScope) -> bool:
    return any(each.stage in JOINED for node, each in s.pool_member_reports().items() if node != s.me)


def is_barred_by_exclusion(s: XapiScope) -> bool:
    """Return whether this host is excluded, and a host that is not may have newer data of xapi."""
    file = s.xapi.file.good
    excluded = [node for node in s.xapi.pool.nodes if file is not None and file.slot_of(node).excluded]
    return s.me in excluded and len(excluded) < len(s.xapi.pool.nodes)


def may_join_liveset(s: XapiScope, now: Instant) -> bool:
    """Return whether this starting host may enter the liveset."""
    own = s.xapi.own
    pool = s.xapi.pool
    if own.stage is not HostStage.STARTING:
        return False
    if s.has_row or not state_file.is_accessible(s):
        return s.has_row
    seen = {node for node, each in s.pool_member_reports().items() if each.stage in ENGAGED}.issuperset(pool.nodes)
    if is_ha_being_enabled(s):
        return seen
    return liveset_exists(s) or (not is_barred_by_exclusion(s) and (seen or now >= own.since + pool.boot_join_s * 1000))


def check_online(s: XapiScope, now: Instant) -> bool:
    """Return whether the host is online: its row is committed, its fencing armed, and every member shows it as live."""
    stack = s.xapi
    if not s.has_row or stack.committed_row(s.me).proof:
        return False
    stack.joined_at = now if stack.joined_at is None else stack.joined_at
    ties = tie_break.is_arbiter_wanted(s) and (not s.local_file.cluster.arbiter or bool(arbiter.why_not_ready_for_split(s)))
    if ties and s.group.present == tuple(sorted(stack.pool.nodes)) and now < stack.joined_at + ARBITER_MS:
        return False
    armed = stack.own.bound and guard.is_binding_settled(s) and not timeout_changes.needs_new_timeout(s)
    return stack.file.written and armed and s.lease.is_valid(now) and is_shown_by_all_as(s, True)


def is_shown_by_all_as(s: XapiScope, live: bool) -> bool:
    """Return whether all other members of the pool show this host as live, or as dead, and have adapted their fencing."""
    others = [each for node, each in s.pool_member_reports().items() if node != s.me and each.stage in ENGAGED]
    heard = all(node in s.xapi.reports for node in s.group.present)
    return heard and all(each.settled and (s.me not in each.dead) == live for each in others)


def why_start_failed(s: XapiScope, now: Instant) -> Refusal | None:
    """Return why the start has failed, or None."""
    file = s.xapi.file
    mine = rows.ledger_host_rows(s).get(s.me)
    if file.why:
        other = file.found is not None and file.found.state is not None
        return ExitCode.OTHER_GENERATION if other else ExitCode.NO_STATE_FILE, f"{s.xapi.pool.state_file}: {file.why}"
    if is_ha_being_enabled(s) and liveset_exists(s) and (mine is None or mine.session != s.xapi.own.session):
        return ExitCode.INVALID_POOL_STATE, "the pool state is INIT, but a liveset exists"
    return (why_host_unfit(s, s.xapi.pool) if s.xapi.own.bound else None) or _timeout_failure(s, now)


def _timeout_failure(s: XapiScope, now: Instant) -> Refusal | None:
    own = s.xapi.own
    pool = s.xapi.pool
    under_way = own.bound or (s.xapi.file.good is None) or (s.quorate and may_join_liveset(s, now))
    if now < own.since + (pool.enable_join_s if is_ha_being_enabled(s) else pool.boot_join_s) * 1000 + LATE_MS * under_way:
        return None
    if is_ha_being_enabled(s):
        missing = ", ".join(uuid for node, uuid in pool.hosts if node not in s.pool_member_reports())
        return ExitCode.ENABLE_TIMEOUT, f"no liveset within EnableJoinTimeout; hosts that have not started: {missing or 'none'}"
    if is_barred_by_exclusion(s) and not liveset_exists(s):
        return ExitCode.EXCLUDED, "this host is excluded: start a host that is not, or run ha_clear_excluded"
    return ExitCode.CANNOT_JOIN, "no liveset with a quorum within BootJoinTimeout; `corolistener status` says what is missing"
