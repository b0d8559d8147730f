"""Chooses the master's next change of corosync.conf, and tracks which file is in force."""

from dataclasses import replace

from corolistener.core.configuration import change_requests, tie_break
from corolistener.core.configuration.changes import InForce, Probation, Rollback, WithdrawnFile
from corolistener.core.configuration.local_file import Meaning, classify_masters_file
from corolistener.core.configuration.scope import ConfigurationScope
from corolistener.core.configuration.transaction import Cause, Request
from corolistener.core.ledger import forced_recovery, sync
from corolistener.core.membership import presence
from corolistener.core.membership.facts import CorosyncGone, MessagesLost, NodesLost, QuorumLost, ViewFormed
from corolistener.core.model.config import Cluster, ConfigId, OnTakeover
from corolistener.core.model.edits import BumpVersion, RevertTo, SetArbiter, SetPriorities
from corolistener.core.model.priorities import priorities_after_swap
from corolistener.core.protocol.actions import Multicast, ReloadConfig
from corolistener.core.protocol.events import Outcome
from corolistener.core.protocol.log_codes import NoteCode
from corolistener.core.protocol.messages import Committed, Withdrawn
from corolistener.ids import Instant, NodeId, Ticket

GIVE_UP_NEWER = 2
WITHDRAW_TRIES = 6
RELOAD_AGAIN_MS = 30_000
RELIST_MS = 60_000
"""The time that `node edit --address` has between its two changes."""


def on_corosync_gone(s: ConfigurationScope, fact: CorosyncGone, now: Instant) -> None:
    """Drop the offered corosync.conf and stop sending the local file, because no message is delivered without corosync."""
    s.changes.offer = None
    s.local_file.on_corosync_lost()


def on_messages_lost(s: ConfigurationScope, fact: MessagesLost, now: Instant) -> None:
    """Stop sending this node's corosync.conf, because the message was lost. Members that need the file request it again."""
    s.local_file.serving = None


def on_view_formed(s: ConfigurationScope, fact: ViewFormed, now: Instant) -> None:
    """Adopt the corosync.conf and the nodelist that the members of the new view have agreed on."""
    s.in_force.file = fact.formed.agreed
    s.in_force.nodes = fact.formed.nodes
    s.changes.retired -= {entry.id for entry in s.in_force.nodes}


def on_nodes_lost(s: ConfigurationScope, fact: NodesLost, now: Instant) -> None:
    """Roll back an operator's recent change, because it may have caused the loss of these nodes."""
    recent = s.changes.probation
    if recent is not None and now < recent.until and (nodes := tuple(n for n in fact.nodes if n not in recent.added)):
        lost = ",".join(map(str, nodes))
        s.out.log(NoteCode.ROLLBACK, version=recent.config.version, to=recent.base.version, lost=lost)
        s.changes.rollback = replace(recent, until=Instant(now + s.config.timing.rollback_ms))
        s.changes.last_rollback = Rollback(recent.config, recent.base, nodes, now)
        s.changes.probation = None


def on_quorum_lost(s: ConfigurationScope, fact: QuorumLost, now: Instant) -> None:
    """Roll back an operator's most recent change, because the change may have caused the loss of quorum.

    There is no master without quorum, so each node rolls back its own file.
    """
    changes = (s.changes.rollback, s.changes.probation, _uncommitted_change(s, now))
    recent = [each for each in changes if each is not None and now < each.until and not each.only_adds]
    if fact.had and recent:
        newest = max(recent, key=lambda each: each.config.version)
        s.local_file.roll_back_alone(newest.base, s.group.present, s.out)
        s.changes.last_rollback = Rollback(newest.config, newest.base, (), now)
        s.changes.offer = None
    s.changes.rollback = s.changes.probation = None


def _uncommitted_change(s: ConfigurationScope, now: Instant) -> Probation | None:
    """Return the operator's change that is stored on this node but not committed yet, or None.

    Such a change can need a rollback too: corosync reloads the file before the commit, and the reload can break quorum.
    """
    offer = s.changes.offer
    mine = s.transaction
    until = Instant(now + s.config.timing.rollback_ms)
    if (
        mine.request is not None
        and mine.request.may_cost_nodes
        and mine.cluster is not None
        and mine.cluster.id == s.local_file.file
    ):
        return Probation(mine.cluster.id, mine.base, until)  # the master stores the file before sending the offer
    if offer is None or not offer.asked_by or offer.cause == Cause.NODE_EDITED.value or offer.config != s.local_file.file:
        return None
    return None if offer.harmless else Probation(offer.config, offer.base, until)


def on_file_changed_externally(s: ConfigurationScope, cluster: Cluster) -> None:
    """Record that this node's corosync.conf was changed outside the daemon, by an administrator or by `config pull`.

    The master decides later whether the changed file is newer than the file in force.
    """
    if not s.local_file.accept_external_change(cluster):
        return
    s.out.log(NoteCode.FOREIGN_VERSION, version=cluster.id.version, agreed=s.in_force.file.version)
    if not s.group.formed_once:
        s.in_force = InForce(cluster.id, cluster.nodes)


def _record_retired_nodes(s: ConfigurationScope, message: Committed, now: Instant) -> None:
    """Update `Changes.retired` for a committed file. A pushed file retires no node, because `node edit --address` unlists its
    node that way."""
    if s.changes.offer is not None and s.changes.offer.cause == Cause.NODE_REMOVED.value:
        s.changes.retired |= {entry.id for entry in s.in_force.nodes}
    elif {entry.id for entry in s.in_force.nodes} - {entry.id for entry in message.nodes}:
        s.changes.relisted_by = Instant(now + RELIST_MS)
    s.changes.retired -= {entry.id for entry in message.nodes}


def on_file_committed(s: ConfigurationScope, sender: NodeId, message: Committed, now: Instant) -> None:
    """Put the committed file into force. All members do this at the same position in the message order."""
    s.group.record_committed_config(message)
    s.transaction.on_result_delivered(message.config)
    if sender != s.elected.master or message.config.version <= s.in_force.file.version:
        return
    _forget_failed_rollback(s)
    added = frozenset(entry.id for entry in message.nodes) - {entry.id for entry in s.in_force.nodes}
    only_adds = s.changes.offer is not None and s.changes.offer.cause == Cause.NODE_ADDED.value
    _record_retired_nodes(s, message, now)
    s.in_force.file = message.config
    s.in_force.nodes = message.nodes
    s.changes.offer = None
    s.out.log(NoteCode.COMMITTED, version=message.config.version, sha=message.config.sha256[:8])
    until = Instant(now + s.config.timing.rollback_ms)
    s.changes.probation = Probation(message.config, message.base, until, added, only_adds) if message.watched else None
    s.changes.rollback = None
    # Give the members time to report the file version that their corosync has loaded.
    s.changes.reload_at = Instant(now + RELOAD_AGAIN_MS)
    if message.asked_by == s.me:
        cluster = replace(s.local_file.cluster, nodes=message.nodes)
        fields = (("version", str(message.config.version)), *change_requests.quorum_margin_fields(s, cluster))
        s.changes.requests.send_final_answer(message.request, "ok", fields, s.out)


def _forget_failed_rollback(s: ConfigurationScope) -> None:
    """Clear `last_rollback` if that rollback never ran and a different change now replaces the file.

    Otherwise the status would mistake the new file for a completed rollback.
    """
    last = s.changes.last_rollback
    offer = s.changes.offer
    if last is None or last.config != s.in_force.file or offer is None:
        return
    if offer.cause not in (Cause.ROLLED_BACK.value, Cause.FOUND_NEWER.value):
        s.changes.last_rollback = None


def on_offer_withdrawn(s: ConfigurationScope, message: Withdrawn, now: Instant) -> None:
    """Handle the withdrawal of an offer.

    The offered file is ignored for a while, so that the cluster does not adopt it from a node that is still removing it.
    """
    s.transaction.on_result_delivered(message.config)
    s.changes.offer = None
    s.changes.withdrawn = WithdrawnFile(message.config, message.base, Instant(now + s.config.timing.transaction_ms))
    s.out.log(NoteCode.WITHDRAWN, version=message.config.version, why=message.why)
    s.local_file.on_offer_withdrawn(message.config, message.base, s.out)
    if message.asked_by == s.me:
        s.changes.requests.send_final_answer(message.request, "withdrawn", (("why", message.why),), s.out)


def advance_transaction(s: ConfigurationScope, now: Instant) -> None:
    """Fetch the corosync.conf that this node needs. On the master, start the next change.

    The master first repairs differing files, then swaps priorities after a takeover, then handles operator requests.
    """
    offered = s.changes.offer.config.version if s.changes.offer is not None else 0
    versions = [
        s.local_file.file.version,
        s.local_file.running,
        offered,
        *(peer.file.version for peer in s.group.peers.values()),
    ]
    s.changes.highest_version = max(s.changes.highest_version, *versions)
    files = s.group.files
    s.transaction.advance_stage(files, s.local_file, s.quorum, now, s.config.timing, s.out)
    _retry_withdrawal(s, now)
    goal = _target_file(s, files)
    s.local_file.set_target(goal, now)
    if s.transaction.idle and goal is None:
        s.local_file.bump_version_if_behind(s.changes.highest_version + 1, s.group.present, now, s.out)
    if goal is not None and s.group.settled:
        s.local_file.request_target_file((node for node, file in files.items() if file == goal and node != s.me), now, s.out)
    if not s.role.acting or not s.transaction.idle or not s.group.settled or s.local_file.busy:
        return
    _start_next_change(s, files, now)


def _start_next_change(s: ConfigurationScope, files: dict[NodeId, ConfigId], now: Instant) -> None:
    """Start the first available task: the master's own change, an operator's request, or a reload that is due."""
    if now >= s.transaction.retry_at:
        _start_masters_own_change(s, files, now)
    # The takeover comes first, unless it waits for a proof. That wait has no time limit.
    free = s.transaction.queue and (s.holders.unattended or s.duties.is_first_attempt_over(s.config.cloud is not None))
    if free and s.transaction.idle and s.local_file.file == s.in_force.file:
        _begin_transaction(s, s.transaction.queue.pop(0))
    if (
        s.transaction.idle
        and s.local_file.file == s.in_force.file
        and now >= s.changes.reload_at
        and _has_member_missed_reload(s)
    ):
        s.changes.reload_at = Instant(now + RELOAD_AGAIN_MS)
        s.out.emit(ReloadConfig(s.out.new_ticket(), s.in_force.file))


def _retry_withdrawal(s: ConfigurationScope, now: Instant) -> None:
    """Retry restoring the previous corosync.conf. After the last retry, the withdrawn file is no longer ignored."""
    file = s.changes.withdrawn
    if file is None or now < file.until or s.local_file.file != file.config or s.local_file.busy:
        return
    if file.tries >= WITHDRAW_TRIES:
        s.changes.withdrawn = None
        return
    s.changes.withdrawn = replace(file, until=Instant(now + s.config.timing.transaction_ms), tries=file.tries + 1)
    s.local_file.on_offer_withdrawn(file.config, file.base, s.out)


def _has_member_missed_reload(s: ConfigurationScope) -> bool:
    """Return whether a member has stored the file in force but missed the reload, so that its corosync uses an older file."""
    here = (s.group.peers[node] for node in s.group.present)
    return any(0 < peer.running < s.in_force.file.version for peer in here if peer.file == s.in_force.file)


def _target_file(s: ConfigurationScope, files: dict[NodeId, ConfigId]) -> ConfigId | None:
    """Return the corosync.conf that must replace the local file, or None.

    The candidates are, in order: the offered file, the file in force, and (on the master only) the newest file of any member.
    """
    own = s.local_file.file.version
    if s.changes.offer is not None and s.changes.offer.config.version > own:
        return s.changes.offer.config
    if s.in_force.file.version > own:
        return s.in_force.file
    if not s.role.acting or not s.transaction.idle:
        return None
    newest = max((file for file in _eligible_files(s, files) if not s.changes.is_withdrawn(file)), default=s.in_force.file)
    return newest if newest.version > max(own, s.in_force.file.version) else None


def _eligible_files(s: ConfigurationScope, files: dict[NodeId, ConfigId]) -> list[ConfigId]:
    """Return the members' files that may come into force: not those of nodes that a recovery has gone on without."""
    named = sync.nodes_named_in_recovery(s.replica.ledger)
    return [file for node, file in files.items() if node not in named]


def _begin_transaction(s: ConfigurationScope, request: Request) -> None:
    version = s.changes.highest_version + 1
    here = presence.node_name(s, s.me)
    request = replace(request, named=change_requests.reserved_node_ids(s))
    s.transaction.begin(request, s.local_file.file, version, s.group.present, here, s.out)


def _start_masters_own_change(s: ConfigurationScope, files: dict[NodeId, ConfigId], now: Instant) -> None:
    """Start a change that no operator requested: a rollback, a repair of differing files, or a takeover's priority swap."""
    file = s.local_file.file
    agreed = s.in_force.file
    if s.changes.withdrawn is not None and now < s.changes.withdrawn.until:
        files = {node: agreed if s.changes.is_withdrawn(each) else each for node, each in files.items()}
    if file == agreed and s.changes.rollback is not None:
        watch, s.changes.rollback = s.changes.rollback, None
        if now < watch.until:
            _begin_transaction(s, Request(Cause.ROLLED_BACK, RevertTo(watch.base.version)))
            return
    withdrawn = s.changes.withdrawn.config if s.changes.withdrawn is not None else None
    unusable = s.local_file.failures >= GIVE_UP_NEWER or max(files.values(), default=None) not in _eligible_files(s, files)
    match classify_masters_file(file, agreed, files.values(), withdrawn, unusable):
        case Meaning.NEXT:
            s.transaction.roll_forward(s.local_file.cluster, agreed, files, now, s.config.timing, s.out)
        case Meaning.DIVERGED:
            _begin_transaction(s, Request(Cause.DIVERGED, BumpVersion()))
        case Meaning.IN_FORCE if agreed.version < (least := forced_recovery.required_config_version(s.replica.ledger)):
            s.changes.highest_version = max(s.changes.highest_version, least - 1)
            _begin_transaction(s, Request(Cause.RECOVERED, BumpVersion()))
        case Meaning.IN_FORCE:
            _swap_priorities(s)
            _switch_arbiter_if_due(s, now)
        case Meaning.OUTDATED:
            pass


def _switch_arbiter_if_due(s: ConfigurationScope, now: Instant) -> None:
    if s.transaction.idle and not s.transaction.queue and tie_break.is_arbiter_switch_due(s, now):
        _begin_transaction(s, Request(Cause.ARBITER, SetArbiter(not s.local_file.cluster.arbiter)))


def _swap_priorities(s: ConfigurationScope) -> None:
    """After a takeover, give the new master the highest priority, unless the service fails to start on that master."""
    if s.elected.first == s.me:
        return  # the first election after cluster startup is not a takeover: higher-priority nodes may still be booting
    if s.duties.service_fails:
        return  # keep the priorities, so that a returning node can become master and try to start the service
    if s.duties.is_first_attempt_over(s.config.cloud is not None) and s.config.on_takeover is OnTakeover.SWAP:
        swap = priorities_after_swap(s.in_force.nodes, s.me)
        if swap:
            _begin_transaction(s, Request(Cause.TAKEOVER, SetPriorities(swap)))


def report_local_file(s: ConfigurationScope) -> None:
    """If this node's corosync.conf has changed, report the change to the other members."""
    if s.me in s.group.peers and (stored := s.local_file.take_unsent_report()) is not None:
        s.out.emit(Multicast(stored))


def on_action_finished(s: ConfigurationScope, ticket: Ticket, outcome: Outcome, now: Instant) -> bool:
    """Process the outcome of an action of the transaction. Return False if that transaction was abandoned."""
    outcome = change_requests.validate_prepared_file(s, ticket, outcome)
    return s.transaction.on_action_finished(ticket, outcome, s.local_file, now, s.config.timing, s.out)


def next_deadlines(s: ConfigurationScope) -> list[Instant]:
    """Return when `advance_transaction` must run again: for a timeout, a retry or a reload."""
    at = [s.transaction.retry_at if s.transaction.idle else s.transaction.deadline, *s.local_file.retry_deadlines()]
    if s.changes.withdrawn is not None:
        at.append(s.changes.withdrawn.until)
    if s.role.acting:
        at += [s.changes.reload_at, s.changes.relisted_by]
    return at
