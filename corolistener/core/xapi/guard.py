"""Makes the proofs true for a host whose VMs the daemon cannot suspend: it is reset instead (safety rule 32).

Safety rule 33, a bound host: In xapi mode, a host announces its watchdog only while it is bound. A bound host starves its
watchdog without a lease, even if its core is broken, and the watchdog never rests.

- The host stores that it is bound, and arms the watchdog, before the announcement. The next process continues from that.
- To get xapi's timeout, it announces the longer of the old and the new one. When that is committed, a feed with a lease sets
  the device. The host then announces what it has read back.
- It is free again when the ledger has committed that it has no watchdog, and no other announcement is on its way. So a disarm
  needs a quorum. If xapi has ordered the disarm, the committed row must say so too.
- An online host frees itself in the same way while the hosts that xapi has not stopped are no majority. Otherwise the clean
  shutdown of a pool would reset its last hosts.
- The pool state INVALID frees a host without a commit, because xapi has disabled HA. The host tells the members, and does not
  become dead: a slave that has not yet read the state file would take the master's place.
"""

from corolistener.core.ledger import replication, sync
from corolistener.core.membership import admission
from corolistener.core.model.config import ProofKind
from corolistener.core.model.lifecycle import Mode
from corolistener.core.model.rows import Proven
from corolistener.core.model.view import AbsenceKey
from corolistener.core.model.xapi import ENGAGED, LONGEST_MS, HostStage, Pool
from corolistener.core.protocol.actions import Multicast, ShortenWatchdog
from corolistener.core.protocol.events import Outcome
from corolistener.core.protocol.log_codes import NoteCode
from corolistener.core.protocol.messages import Absent
from corolistener.core.protocol.outbox import Owner
from corolistener.core.xapi import rows
from corolistener.core.xapi.scope import XapiScope
from corolistener.ids import Instant

SHORT_MS = 2000
"""The watchdog's timeout on a host that fences itself. It leaves time for the answer on the heartbeat disk."""
USUAL_MS = 60_000
"""xapi's default timeout."""


def wanted_watchdog_ms(s: XapiScope, pool: Pool) -> int:
    """Return the timeout that this xhad.conf gives the watchdog; 0 with fast timers, or if a restart would not fit into it."""
    timeout_ms = min(pool.heartbeat_watchdog_s * 1000, LONGEST_MS)
    return timeout_ms if s.config.xapi is not None and s.config.xapi.patient and timeout_ms > s.config.timing.restart_ms else 0


def _xapi_timeout_ms(s: XapiScope) -> int:
    """Return xapi's timeout; 0 with fast timers. A master whose stack is not started takes it from the announced watchdogs."""
    if s.config.xapi is None or not s.config.xapi.patient:
        return 0
    if s.xapi.own.present:
        return s.xapi.pool.heartbeat_timeout_s * 1000
    return max((known.watchdog_ms for known in s.replica.ledger.known.values()), default=0) or USUAL_MS


def is_daemon_leaving(s: XapiScope) -> bool:
    """Return whether the daemon was asked to end. It then disarms, but the host stays live."""
    return s.departure.emptying is not None or s.mode is Mode.LEAVING


def is_needed_for_majority(s: XapiScope) -> bool:
    """Return whether the other hosts are no majority once the cleanly stopped hosts are switched off."""
    rest = [node for node in s.xapi.pool.nodes if s.xapi.committed_row(node).proof != ProofKind.FAREWELL.value]
    return not all(whole.is_node_majority(rest) for whole in s.quorum.wholes)


def is_announcement_committed(s: XapiScope) -> bool:
    """Return whether the committed ledger has this node's announcement, and no other is on its way."""
    return not s.out.hello and admission.is_announcement_committed(s, replication.committed_index(s))


def is_binding_settled(s: XapiScope) -> bool:
    """Return whether the host is bound as it should be, and the other hosts know that."""
    return is_announcement_committed(s) and (not s.guard.mute if s.xapi.wish else not s.xapi.own.bound)


def update_binding(s: XapiScope, joins: bool, now: Instant) -> None:
    """Bind or free this host, and tell the lower rooms. `joins`: True if a starting host may enter the liveset."""
    stack = s.xapi
    stage = s.xapi.own.stage
    online = stage is HostStage.ONLINE and not is_daemon_leaving(s)
    stack.wish = (joins and not is_daemon_leaving(s)) or (online and not is_needed_for_majority(s))
    if stack.wish and s.lease.is_valid(now) and rows.is_ledger_committed(s):
        stack.change_checkpoint(bound=True)
    elif not stack.wish and stage is not HostStage.FENCING and _may_unbind(s, online):
        stack.change_checkpoint(bound=False)
    s.guard.timeout_ms = wanted_watchdog_ms(s, stack.pool) if stack.own.present else 0
    s.guard.patience_ms = _xapi_timeout_ms(s)
    _update_guard_flags(s, online)
    _update_disk_flags(s)
    _update_hosts_needing_proof(s)
    if stage is HostStage.FENCING:
        _leave_view_and_await_reset(s)


def _may_unbind(s: XapiScope, online: bool) -> bool:
    """Return whether no other host relies on this host's watchdog, nor runs an agent against a disarmed host."""
    return s.guard.mute and is_announcement_committed(s) and (online or not (s.has_row and s.xapi.committed_row(s.me).armed))


def _update_disk_flags(s: XapiScope) -> None:
    assert s.config.xapi is not None
    guard = s.guard
    own = s.xapi.own
    stored = s.xapi.stored or s.xapi.own
    unread = own.stage is HostStage.STARTING and s.xapi.file.good is None  # only the state file says whether it has a disk
    guard.detached = s.config.xapi.shares_disk and (unread or not (own.present and stored.present))
    guard.diskless = s.config.xapi.shares_disk and own.diskless


def _update_guard_flags(s: XapiScope, online: bool) -> None:
    guard = s.guard
    own = s.xapi.own
    stored = s.xapi.stored or s.xapi.own
    guard.bound = own.bound
    guard.doomed = own.stage is HostStage.FENCING
    guard.armed = own.bound or guard.doomed or online
    guard.engaged = own.bound or own.stage in ENGAGED
    speaks = (s.xapi.wish or guard.doomed) and own.bound and stored.bound and not s.watchdog.resting
    s.out.hello = s.out.hello or (guard.mute == speaks and bool(s.watchdog.timeout_ms))
    guard.mute = not speaks


def _update_hosts_needing_proof(s: XapiScope) -> None:
    """Say which hosts need a proof. A half that has won the disk's vote needs no other proof about a dead host."""
    hosts = rows.protected_hosts(s)
    s.guard.live = frozenset(node for node, row in hosts.items() if not row.proof)
    s.guard.fenceable = frozenset(node for node, row in hosts.items() if row.armed or row.proof)
    for node in sync.absent_in_sync_nodes(s) if s.arbiter.won and replication.is_quorate_but_cannot_commit(s) else ():
        if node in s.arbiter.won and node in hosts and hosts[node].proof and node in s.replica.ledger.known:
            s.fencing.record_evidence(Proven(node, s.replica.ledger.known[node].boot, ProofKind.FAREWELL, "xapi"))


def fence_own_host(s: XapiScope, why: str, now: Instant) -> None:
    """Fence this host. Setting a timeout also feeds the watchdog, so that happens only if it does not delay the reset."""
    s.xapi.change_checkpoint(stage=HostStage.FENCING)
    s.out.log(NoteCode.XAPI_FENCING, why=why)
    fed_until = now if s.lease.is_valid(now) else s.lease.ended_at
    if fed_until is not None and now + SHORT_MS < fed_until + s.watchdog.timeout_ms:
        s.xapi.shortening = s.out.new_ticket(Owner.XAPI)
        s.out.emit(ShortenWatchdog(s.xapi.shortening, SHORT_MS))


def _leave_view_and_await_reset(s: XapiScope) -> None:
    """Leave the view, so that the others seek their proof. The reset is certain when the next process would not feed either."""
    stack = s.xapi
    s.standing.set_out_of_view(True)
    if s.me in s.group.peers and stack.declared.update_if_changed(AbsenceKey(ring=s.group.ring, epoch=s.group.epoch)):
        s.out.emit(Multicast(Absent(s.group.ring, s.me)))
    if stack.stored == stack.own and stack.shortening is None and not s.watchdog.resting:
        s.guard.reset_ms = stack.short_ms or s.watchdog.longest_ms


def on_watchdog_shortened(s: XapiScope, outcome: Outcome) -> None:
    """Record the timeout that the watchdog has accepted."""
    s.xapi.shortening = None
    s.xapi.short_ms = int(dict(outcome.facts).get("timeout_ms", 0))
