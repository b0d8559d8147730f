"""Handles operator requests to change corosync.conf: sends them to the master, checks them, and answers them."""

from dataclasses import replace

from corolistener.core.configuration.scope import ConfigurationScope
from corolistener.core.configuration.transaction import Cause, Request
from corolistener.core.fencing import drill_results, proofs
from corolistener.core.membership import presence
from corolistener.core.membership.facts import MasterChanged, QuorumLost
from corolistener.core.model import preferences
from corolistener.core.model.config import Cluster, ConfigId, NodeEntry
from corolistener.core.model.edits import (
    AddNode,
    AddNodes,
    BumpVersion,
    Change,
    EditNode,
    PushText,
    RemoveNode,
    RevertTo,
    SetPriorities,
)
from corolistener.core.model.quorum import Whole, build_voter_lists
from corolistener.core.protocol.actions import Answer, Multicast
from corolistener.core.protocol.events import ChangeAsked, Outcome, Result
from corolistener.core.protocol.log_codes import NoteCode
from corolistener.core.protocol.messages import TEXT_MOST, Offer, Proposed, Refused, Stored, Unstored
from corolistener.core.protocol.open_requests import refusal_for_older_member, refusal_without_master
from corolistener.ids import Instant, NodeId, Ticket

QUEUE_MOST = 16


def cause_of(change: Change) -> Cause:
    match change:
        case PushText():
            return Cause.PUSHED
        case RevertTo():
            return Cause.REVERTED
        case AddNode() | AddNodes():
            return Cause.NODE_ADDED
        case EditNode():
            return Cause.NODE_EDITED
        case RemoveNode():
            return Cause.NODE_REMOVED
        case SetPriorities():
            return Cause.TAKEOVER
        case BumpVersion():
            return Cause.DIVERGED


def on_change_requested(s: ConfigurationScope, event: ChangeAsked, now: Instant) -> None:
    """Send an operator request to the master. Refuse the request if there is no quorum or master, or its text is too long."""
    if refusal := refusal_without_master(event.request, s.quorate, s.elected.master):
        s.out.emit(refusal)
        return
    if s.group.has_member_below_level(event.change.level):
        s.out.emit(refusal_for_older_member(event.request))
        return
    if isinstance(event.change, PushText) and len(event.change.text) > TEXT_MOST:
        why = f"{len(event.change.text)} bytes are too many for a corosync.conf: {TEXT_MOST} at most"
        s.out.emit(Answer(event.request, True, "refused", (("why", why),)))
        return
    s.changes.requests.send_and_track(Proposed(event.request, event.change), Instant(now + s.config.timing.request_ms), s.out)


def on_quorum_lost(s: ConfigurationScope, fact: QuorumLost, now: Instant) -> None:
    """Fail all pending change requests, because quorum was lost."""
    s.changes.requests.abandon_all("quorum-lost", "quorum was lost", s.out)


def on_master_changed(s: ConfigurationScope, fact: MasterChanged, now: Instant) -> None:
    """Discard the former master's configuration offer, and fail all pending change requests."""
    s.changes.offer = None
    s.changes.requests.abandon_all("master-changed", "the master has changed", s.out)


def master_incarnation(s: ConfigurationScope) -> str:
    """Return which process is master; '' if there is none, or it is restarting."""
    master = s.elected.master
    return s.group.peers[master].incarnation if master is not None and master in s.group.present else ""


def abandon_orphaned_requests(s: ConfigurationScope) -> None:
    """Fail this node's requests whose master has ended. The next one may complete a change that was offered."""
    for number in s.changes.requests.pop_orphans(master_incarnation(s)):
        s.changes.requests.answer_outcome_unknown(number, "master-changed", "the master is away", s.out)


def on_change_proposed(s: ConfigurationScope, sender: NodeId, message: Proposed) -> None:
    """On the master, queue an operator's change, or refuse it if the master is busy."""
    if sender == s.me:
        s.changes.requests.handlers[message.request] = master_incarnation(s)
    if s.elected.master != s.me:
        return
    if not s.role.acting or len(s.transaction.queue) >= QUEUE_MOST:
        why = "the master is not allowed to act at the moment" if not s.role.acting else "too many changes are waiting"
        s.out.emit(Multicast(Refused(sender, message.request, "busy", f"{why}; ask again in a moment")))
        return
    s.transaction.queue.append(Request(cause_of(message.change), message.change, sender, message.request))


def reserved_node_ids(s: ConfigurationScope) -> tuple[NodeId, ...]:
    """Return the ids whose next owner would inherit a VM, its rules, a maintenance or the results of drills.

    A node that has a VM and is not dismissed yet is left out. It keeps its vote, so a further id could cost the quorum.
    """
    ledger = s.replica.ledger
    named = {*ledger.nodes_with_vms(), *ledger.maintenance, *drill_results.nodes_with_results(ledger)}
    for row in ledger.placements.values():
        named.update(row.vm.nodes or ())
        named.update(preferences.preferences_of(row.vm).scores)
    return tuple(node for node in sorted(named) if not (ledger.at.get(node) and node in ledger.known))


def validate_prepared_file(s: ConfigurationScope, ticket: Ticket, outcome: Outcome) -> Outcome:
    """Check the corosync.conf prepared for an operator's change or a rollback. Return a failed outcome if it is unsafe.

    The file is rejected in these cases:
    - The members would lose quorum at the reload, so everything would stop until the change is undone. A rollback can cause
      that by restoring a removed node that is switched off.
    - An operator's file changes more than one vote at once.
    - The file omits a node that may still run VMs or the service. A new machine with its node id would be mistaken for it.
    - An operator's file renames a node whose fence agents depend on its name. They would fail, or switch off another machine.
    """
    request = s.transaction.request
    cluster = outcome.cluster
    if ticket != s.transaction.ticket or request is None or cluster is None:
        return outcome
    if not request.is_by_operator and request.cause is not Cause.ROLLED_BACK:
        return outcome
    if why := _why_quorum_would_be_lost(s, cluster):
        return Outcome(Result.FAILED, f"{why}: {_advice_to_keep_quorum(s, cluster)}")
    if _needs_silent_device(s, cluster):
        mend = "first repair it, or take it out with `corolistener config push FILE`"
        return Outcome(Result.FAILED, f"the members would need the quorum device then, and it does not vote: {mend}")
    if request.is_by_operator and (changed := _count_changed_votes(s, cluster)) > 1:
        why = (
            f"this changes {changed} votes at once, so the old and the new file could each give a part of the cluster a quorum"
        )
        return Outcome(Result.FAILED, f"{why}: `corolistener votes N --node NODE` changes them one at a time")
    why = _why_node_must_stay(s, cluster, request.is_by_operator) or (
        _why_rename_breaks_agents(s, cluster) if request.is_by_operator else ""
    )
    return Outcome(Result.FAILED, why) if why else outcome


def _advice_to_keep_quorum(s: ConfigurationScope, cluster: Cluster) -> str:
    """Return what the operator can do about a file that would cost the quorum."""
    ledger = s.replica.ledger
    listed = {entry.id for entry in (*cluster.nodes, *s.in_force.nodes)}
    for node in sorted(ledger.known.keys() - listed):
        if ledger.at.get(node) and ledger.proof_about(node) is None:
            why = f"the removed node {node} keeps its vote while it may run {min(ledger.at[node])}"
            return f"{why}; switch it off, and run `corolistener fence --confirm {node}`"
    return "first start the nodes that are off, and add fewer nodes at a time"


def _why_node_must_stay(s: ConfigurationScope, cluster: Cluster, operators: bool) -> str:
    """Return why the file must not omit a node, or ''. `operators`: True for an operator's change, False for a rollback."""
    ledger = s.replica.ledger
    listed = {entry.id for entry in cluster.nodes}
    serving = [entry.id for entry in s.in_force.nodes if operators and entry.id in s.holders.unattended]
    stopped = [node for node in proofs.absent_nodes_with_vms(s) if operators and s.nodelist_entry(node) is not None]
    for node in (*proofs.nodes_awaiting_recovery(s), *serving, *stopped):
        if node not in listed and ledger.proof_about(node) is None:
            names = ", ".join(row.vm.name for row in ledger.placements_on(node)) or "the service"
            word = presence.command_argument(s, node)
            mend = f"`corolistener fence {word}`, or switch it off and `corolistener fence --confirm {word}`"
            return f"{presence.node_name(s, node)} may still run {names}, and nothing proves that it does not: {mend}"
    return ""


def _why_rename_breaks_agents(s: ConfigurationScope, cluster: Cluster) -> str:
    """Return why the file must not rename a node, or ''. Only the settings of the members are known."""
    names = {entry.id: entry.name for entry in cluster.nodes}
    for entry in s.in_force.nodes:
        users = [node for node, peer in s.group.peers.items() if entry.id in peer.agents_by_name]
        if users and names.get(entry.id, entry.name) != entry.name:
            why = (
                f"the fence agents of {entry.name} depend on its name in the settings of {presence.format_node_names(s, users)}"
            )
            mend = (
                f"`corolistener fence agent add {presence.command_argument(s, entry.id)} PROGRAM`, "
                f"without {{name}} in the options"
            )
            return f"{why}: first replace them with {mend}"
    return ""


def _count_changed_votes(s: ConfigurationScope, cluster: Cluster) -> int:
    """Return the total change of votes that the new file makes, counting only nodes in both nodelists
    (core/status/vote_plans)."""
    before = {entry.id: entry.votes for entry in s.in_force.nodes}
    return sum(abs(entry.votes - before[entry.id]) for entry in cluster.nodes if entry.id in before)


def _why_quorum_would_be_lost(s: ConfigurationScope, cluster: Cluster) -> str:
    """Return why the members would lose quorum with this file; '' if they would keep quorum."""
    here, votes = _narrowest_majority(s, cluster, s.in_force.nodes)
    return "" if 2 * here > votes else f"{here} of {votes} votes would be here then, and that is no quorum"


def _needs_silent_device(s: ConfigurationScope, cluster: Cluster) -> bool:
    """Return whether members that have gone on alone would lose their quorum when the last absent node is dismissed."""
    if not s.quorum.without or not cluster.device or cluster.arbiter:
        return False
    whole = Whole.from_votes({entry.id: entry.votes for entry in cluster.nodes}, cluster.device)
    removes = any(entry.id not in whole.nodes for entry in s.in_force.nodes)
    all_in_sync = all(whole.nodes.isdisjoint(out) for out in s.quorum.without)
    return (
        removes
        and all_in_sync
        and not whole.is_majority_with_device(s.group.present, s.quorum.device_votes_for(s.group.present))
    )


def quorum_margin_fields(s: ConfigurationScope, cluster: Cluster) -> tuple[tuple[str, str], ...]:
    """Return the reply fields `votes` (votes present) and `needed` (votes for quorum) if losing one vote would break quorum.

    Return () if there is a spare vote, or if the cluster has only one vote.
    """
    here, votes = _narrowest_majority(s, cluster)
    needed = votes // 2 + 1
    return (("votes", str(here)), ("needed", str(needed))) if votes > 1 and here <= needed else ()


def _narrowest_majority(s: ConfigurationScope, cluster: Cluster, *more: tuple[NodeEntry, ...]) -> tuple[int, int]:
    """Return (votes of the members, all votes) for the nodelist in which the members' majority is smallest.

    The candidates are the nodelist of `cluster` and the nodelists in `more`. Nodes in the ledger count too, even if no nodelist
    contains them (core/model/quorum). Return (1, 1) for a `two_node` cluster, in which one vote is enough,
    and for the members of a recovery.
    """
    known = (frozenset(s.replica.ledger.known), s.replica.sure)
    found = build_voter_lists((cluster.nodes, *more), known, s.quorum.votes, max(s.quorum.offered, cluster.device))
    if s.quorum.two_node and not cluster.device and len(frozenset[NodeId]().union(*(whole.nodes for whole in found))) <= 2:
        return 1, 1
    device = replace(s.quorum, wholes=found).device_votes_for(s.group.present)
    if s.quorum.without and replace(s.quorum, wholes=found, exclusive=True).is_in_sync_majority(s.group.present, device):
        return 1, 1
    counts = [
        (whole.votes_of(s.group.present) + min(device, whole.device), whole.total_votes + whole.device) for whole in found
    ]
    return min(counts, key=lambda count: 2 * count[0] - count[1])


def on_request_refused(s: ConfigurationScope, message: Refused) -> None:
    if message.node == s.me:
        s.changes.requests.send_final_answer(message.request, message.code, (("why", message.why),), s.out)


def on_file_offered(s: ConfigurationScope, message: Offer) -> None:
    s.changes.offer = message
    if message.asked_by == s.me and message.request in s.changes.requests:
        fields = (("stage", "offered"), ("version", str(message.config.version)))
        s.out.emit(Answer(message.request, False, "ok", fields))
        for node in s.group.present:
            if s.group.peers[node].file == message.config:
                _report_progress(s, node, message.config, "stored", "")


def on_file_stored(s: ConfigurationScope, sender: NodeId, message: Stored) -> None:
    peer = s.group.peers.get(sender)
    if peer is not None and peer.file != message.config:
        _report_progress(s, sender, message.config, "stored", "")
    s.group.record_stored_config(sender, message)


def on_file_not_stored(s: ConfigurationScope, sender: NodeId, message: Unstored) -> None:
    s.transaction.on_file_not_stored(sender, message)
    _report_progress(s, sender, message.config, "not-stored", message.why)
    if sender != s.me:
        s.out.log(NoteCode.UNSTORED, node=sender, version=message.config.version, why=message.why)


def _report_progress(s: ConfigurationScope, node: NodeId, config: ConfigId, stage: str, why: str) -> None:
    offer = s.changes.offer
    if offer is not None and offer.config == config and offer.asked_by == s.me and offer.request in s.changes.requests:
        fields = (("stage", stage), ("node", str(node)), ("members", str(len(s.group.present))), ("why", why))
        s.out.emit(Answer(offer.request, False, "ok", fields))
