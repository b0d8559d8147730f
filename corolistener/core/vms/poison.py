"""A node that the cluster has left behind obeys the master's poison request: it gives its VMs up, and says so on the disk.

The promise needs no state that blocks a start. A node runs nothing without a lease, and only a heartbeat that is sent after the
promise can give it one. Such a heartbeat is confirmed in a later view than the request's (safety rule 27).

1. The node writes the token as its *promise*, and destroys its instances.
2. It writes the token as its *answer* when it has read the promise back, no managed instance is left, and service and database
   are confirmed stopped. If the instances are not gone after `grace_ms`, it starves its watchdog.

The promise holds for every later process and boot, because they send their heartbeats later still. A migration or a former
daemon's start that arrives late makes a suspended instance, which only a lease resumes. The proof uses no timeout, so it also
holds if the node's clock stands still.
"""

from corolistener.core.disk import beats
from corolistener.core.ledger import replication
from corolistener.core.membership import admission
from corolistener.core.model.disk import Mail
from corolistener.core.protocol.log_codes import NoteCode
from corolistener.core.vms import rogues
from corolistener.core.vms.scope import VmsScope
from corolistener.ids import Instant


def obey_request(s: VmsScope, now: Instant) -> None:
    """Give the promise if the master asks for it, and end it when this node is admitted again."""
    if s.config.disk is None and not s.disk.promise.token:
        return
    promise = s.disk.promise
    leased = s.lease.is_valid(now)
    promise.update_standing(leased, leased and admission.is_admitted(s, replication.committed_index(s)), s.quorate, now)
    mail = s.disk.mail.get(s.me)
    if mail is None or (promise.since is not None and promise.token == mail.token):
        return
    spared = s.arming.spares or s.guard.patience_ms  # to obey would reset a host of xapi before xapi's timeout
    if is_left_behind(s, now) and is_request_current(s, mail, now) and not spared:
        s.out.log(NoteCode.POISONED, by=mail.by)
        s.lease.void_sent_heartbeats(now)
        promise.give(mail.token, now)
        beats.speed_up_beats(s, now)


def is_left_behind(s: VmsScope, now: Instant) -> bool:
    """Return True if this node has neither a lease nor a hold, and is not about to get a lease."""
    return not s.lease.is_valid(now) and not s.hold.is_valid_at(now) and all(now >= at for at in _rejoin_deadlines(s))


def _rejoin_deadlines(s: VmsScope) -> list[Instant]:
    """Return until when this node tries to rejoin before it obeys: a new process, and a node in a quorate ring.

    So does a node whose disk has just returned. If both use one cable, the ring follows within a lease.
    """
    at = [] if s.lease.ever_held or s.adopt_until is None else [s.adopt_until]
    if s.disk.back_at is not None:
        at.append(Instant(s.disk.back_at + s.config.timing.lease_ms))
    rejoining = s.disk.promise.rejoining
    return at if rejoining is None else [*at, Instant(rejoining + s.config.timing.hello_ms)]


def is_request_current(s: VmsScope, mail: Mail, now: Instant) -> bool:
    """Return True if the request is not from an earlier absence of this node, and its sender lives and has a lease."""
    if not beats.is_cell_fresh(s, mail.by, now):
        return False
    sender = s.disk.cells.get(mail.by)
    mine = s.replica.version
    its = mail.ledger
    going_on = sender is not None and sender.incarnation == mail.incarnation and sender.leased and sender.quorate
    return going_on and mail.cluster == beats.cluster_id(s) and (mine.seq, mine.term) <= (its.seq, its.term)


def update_answer(s: VmsScope, now: Instant) -> None:
    """Let the cell answer the request while the promise is on the disk and nothing runs here."""
    promise = s.disk.promise
    kept = promise.since is not None and is_promise_stored(s) and are_vms_given_up(s) and not may_service_run(s)
    if promise.set_kept(kept):
        beats.speed_up_beats(s, now)
        if kept:
            s.out.log(NoteCode.POISON_ANSWERED)


def is_promise_stored(s: VmsScope) -> bool:
    """Return True if the promise was read back, so that every later process of this node finds it."""
    own = s.disk.cells.get(s.me)
    return own is not None and (own.incarnation, own.promised) == (s.config.incarnation, s.disk.promise.token)


def are_vms_given_up(s: VmsScope) -> bool:
    """Return True if it is certain that no managed VM runs here or holds an image lock.

    A suspended instance may stay if no other node would start its VM (safety rule 13).
    """
    ledger = s.replica.ledger
    if s.config.xapi is not None:
        return bool(s.guard.reset_ms)  # the master waits that long
    if not s.config.vms.hypervisor:
        return not ledger.at.get(s.me)
    there = (each for each in s.instances.vms.values() if each.state is not None and not each.foreign)
    return s.instances.quiet and all(rogues.is_unclaimed_by_cluster(s, each, ledger.row_of(each.vm)) for each in there)


def may_service_run(s: VmsScope) -> bool:
    """Return True unless the service and the primary database are confirmed stopped."""
    return not s.duties.service_stopped


def is_promise_overdue(s: VmsScope, now: Instant) -> bool:
    """Return True if this node has failed to give its VMs up within `grace_ms`. Only a reset can then free their images."""
    since = s.disk.promise.since
    return since is not None and now >= since + s.config.timing.grace_ms and s.config.xapi is None and not are_vms_given_up(s)


def next_deadlines(s: VmsScope) -> list[Instant]:
    """Return when this node stops trying to rejoin, if a request waits."""
    return _rejoin_deadlines(s) if s.me in s.disk.mail else []
