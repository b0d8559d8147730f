"""Changes the shared settings on all nodes. The core handles only ids, never the text.

1. The node with the operator's request offers a version, and names the version that it replaces.
2. Each member fetches the text, checks it together with its own file, stores it, and votes. One objection ends the offer.
3. When all members have accepted, the master writes the version into the ledger. Of two offers, the first complete one wins.
4. Every node installs the version that the committed ledger names, whenever it has another.

All members count the votes, so any master can do step 3. An offer ends with its term. The asking node then learns from the next
committed term whether the offer has won, and repeats it otherwise.

The transaction of corosync.conf would not fit: it installs before the commit, and so needs rollbacks. It would also send the
text over a ring that may be unencrypted.

The committed row also wins over a higher version on a node that a recovery has left out. Only a ledger without that row takes a
node's file: the highest version among the members.
"""

from dataclasses import replace

from corolistener.core.configuration.scope import ConfigurationScope
from corolistener.core.configuration.shared_state import Poll, Proposal
from corolistener.core.ledger import replication, settings_row
from corolistener.core.membership import presence
from corolistener.core.membership.facts import MessagesLost, QuorumLost
from corolistener.core.model.config import NO_SETTINGS, ConfigId
from corolistener.core.model.rows import EMPTY, Rows, Version
from corolistener.core.protocol.actions import InstallSettings, Multicast, StageSettings
from corolistener.core.protocol.events import Outcome, Result, SettingsAsked
from corolistener.core.protocol.log_codes import NoteCode
from corolistener.core.protocol.messages import SettingsOffer, SettingsReport, SettingsVote
from corolistener.core.protocol.open_requests import refusal_without_master
from corolistener.core.protocol.outbox import Owner
from corolistener.ids import Instant, NodeId, Ticket

POLL_MS = 20_000
"""How long an offer can win. It is shorter than `request_ms`, so that a change does not arrive after its command gave up."""
POLLS_MOST = 16
SOURCES_MOST = 3
FAILURES_MOST = 3
"""After this many failures to install the version in force, a node cannot be master."""
WHY_MOST = 400
OfSettings = SettingsOffer | SettingsVote | SettingsReport


def current_version(s: ConfigurationScope) -> ConfigId:
    """Return the version that a change must start from: the ledger's, or this node's while the ledger has no row."""
    return s.config.shared.id if (recorded := settings_row.recorded_version(s)) == NO_SETTINGS else recorded


def why_unfit_for_master(s: ConfigurationScope) -> str:
    """Return why this node's settings keep it from being master, or ''."""
    stuck = s.shared.failures >= FAILURES_MOST
    return f"it cannot use version {s.shared.agreed.version} of the shared settings" if stuck else ""


def _open_ledger_term(s: ConfigurationScope) -> Version | None:
    return replace(s.replica.version, index=0) if s.replica.open else None


# -- events


def on_change_requested(s: ConfigurationScope, event: SettingsAsked, now: Instant) -> None:
    """Take an operator's request. The next pass offers it."""
    if refusal := refusal_without_master(event.request, s.quorate, s.elected.master):
        s.out.emit(refusal)
        return
    s.shared.requests.track_request(event.request, Instant(now + s.config.timing.request_ms))
    if event.base != current_version(s):
        _answer_conflict(s, event.request)
    else:
        s.shared.proposals[event.request] = Proposal(event.config, settings_row.recorded_version(s))


def on_settings_message(s: ConfigurationScope, sender: NodeId, message: OfSettings, now: Instant) -> None:
    """Handle a member's message. All members do this at the same position in the message order."""
    if isinstance(message, SettingsOffer):
        _on_offer(s, sender, message, now)
    elif isinstance(message, SettingsVote):
        _on_vote(s, sender, message)
    else:
        s.shared.reports[sender] = message


def _on_offer(s: ConfigurationScope, sender: NodeId, offer: SettingsOffer, now: Instant) -> None:
    shared = s.shared
    own = s.config.shared.id
    _drop_stale_polls(s, now)
    if (offer.term, offer.base) != (_open_ledger_term(s), settings_row.recorded_version(s)):
        return
    if offer.config in shared.polls or len(shared.polls) >= POLLS_MOST:
        return
    shared.polls[offer.config] = Poll(offer.base, offer.term, Instant(now + POLL_MS))
    if offer.base == NO_SETTINGS and own.version > offer.config.version:
        s.out.emit(Multicast(SettingsVote(offer.config, f"it has the newer version {own.version}")))
        return
    ticket = s.out.new_ticket(Owner.SETTINGS)
    shared.staging[ticket] = offer.config
    s.out.emit(StageSettings(ticket, offer.config, (sender,)))


def _on_vote(s: ConfigurationScope, sender: NodeId, vote: SettingsVote) -> None:
    """Count only the first vote of a member. So no objection can follow the votes on which the master has acted."""
    shared = s.shared
    poll = s.shared.polls.get(vote.config)
    if poll is None or poll.term != _open_ledger_term(s) or sender not in s.group.present or sender in poll.accepted:
        return
    if not vote.why:
        poll.accepted.add(sender)
        return
    del shared.polls[vote.config]
    s.out.log(NoteCode.SHARED_REFUSED, version=vote.config.version, node=sender, why=vote.why)
    for number in [number for number, each in shared.proposals.items() if each.config == vote.config]:
        why = f"{presence.node_name(s, sender)}: {vote.why}; nothing was changed"
        shared.requests.send_final_answer(number, "refused", (("why", why),), s.out)


def on_action_finished(s: ConfigurationScope, ticket: Ticket, outcome: Outcome, now: Instant) -> bool:
    """Vote after an offered version was checked, or record the result of an installation."""
    shared = s.shared
    why = "" if outcome.result is Result.DONE else (outcome.why or outcome.result.value)[:WHY_MOST]
    if (config := shared.staging.pop(ticket, None)) is not None:
        if config in shared.polls and s.group.has_view:
            s.out.emit(Multicast(SettingsVote(config, why)))
        return True
    shared.installing = None
    shared.why = why
    shared.failures += bool(why)
    shared.retry_at = Instant(now + s.config.timing.retry_delay_ms(shared.failures or 1))
    if why:
        s.log_if_changed("shared", NoteCode.SHARED_BEHIND, version=shared.agreed.version, why=why)
    else:
        s.out.log(NoteCode.SHARED_APPLIED, version=s.config.shared.id.version, **dict(outcome.facts))
    return True


def on_quorum_lost(s: ConfigurationScope, fact: QuorumLost, now: Instant) -> None:
    """End the open requests, because only a quorum can tell their outcome."""
    for number in [number for number, each in s.shared.proposals.items() if each.won]:
        _answer_success(s, number)
    s.shared.requests.abandon_all("quorum-lost", "quorum was lost", s.out)


def on_messages_lost(s: ConfigurationScope, fact: MessagesLost, now: Instant) -> None:
    """Send this node's report and offers again."""
    s.shared.told = s.shared.seeded = None
    for each in s.shared.proposals.values():
        each.term = None


# -- the pass


def rows_for_accepted_offer(s: ConfigurationScope) -> Rows:
    """Return the master's change for the first offer that all members have accepted.

    These members must be enough to commit. Then every later quorum has a node with the text.
    """
    for config, poll in s.shared.polls.items():
        valid = (poll.term, poll.base) == (_open_ledger_term(s), settings_row.recorded_version(s))
        if valid and poll.accepted.issuperset(s.group.present) and replication.can_commit(s, poll.accepted):
            return Rows(extras=(settings_row.row_for_version(config),))
    return EMPTY


def advance_changes(s: ConfigurationScope, now: Instant) -> list[Instant]:
    """Follow the ledger's row, and advance this node's requests. Return the deadlines."""
    shared = s.shared
    recorded = settings_row.recorded_version(s)
    if recorded == s.config.shared.id == shared.agreed == NO_SETTINGS and not shared.proposals and not shared.polls:
        shared.unsure = False
        return []
    _drop_stale_polls(s, now)
    term = _open_ledger_term(s) if replication.committed_index(s) >= s.replica.version.index and s.group.settled else None
    if term is not None and recorded != shared.agreed:
        shared.agreed = recorded
        shared.failures = 0
        shared.why = ""
        shared.retry_at = now
    _install_agreed_version(s, now)
    for number, proposal in list(shared.proposals.items()):
        _advance_proposal(s, number, proposal, term, now)
    _offer_initial_settings(s, term)
    _report_version_in_use(s)
    timeouts = list(shared.requests.expire_overdue(now, s.out))
    shared.proposals = {number: each for number, each in shared.proposals.items() if number in shared.requests}
    shared.unsure = term is None and (recorded != shared.agreed or recorded == NO_SETTINGS or bool(shared.proposals))
    return [shared.retry_at, *timeouts, *(poll.until for poll in shared.polls.values())]


def _drop_stale_polls(s: ConfigurationScope, now: Instant) -> None:
    valid = _open_ledger_term(s), settings_row.recorded_version(s)
    polls = s.shared.polls.items()
    s.shared.polls = {config: poll for config, poll in polls if now < poll.until and (poll.term, poll.base) == valid}


def _install_agreed_version(s: ConfigurationScope, now: Instant) -> None:
    """Install the committed version, even if this node's has a higher number: then a recovery has given that version up."""
    shared = s.shared
    if shared.agreed in (NO_SETTINGS, s.config.shared.id):
        shared.failures = 0
        shared.why = ""
        s.out.told.pop("shared", None)
    elif shared.installing is None and now >= shared.retry_at and shared.agreed == settings_row.recorded_version(s):
        others = [node for node in s.group.present if node != s.me]
        users = [node for node in others if node in shared.reports and shared.reports[node].uses.id == shared.agreed]
        shared.installing = s.out.new_ticket(Owner.SETTINGS)
        sources = others if shared.failures or not users else users[:SOURCES_MOST]
        s.out.emit(InstallSettings(shared.installing, shared.agreed, tuple(sources)))


def _advance_proposal(s: ConfigurationScope, number: int, proposal: Proposal, term: Version | None, now: Instant) -> None:
    """Answer a request when its outcome is certain, or offer it in this term. `term` is None unless it is fully committed."""
    shared = s.shared
    proposal.won = proposal.won or shared.agreed == proposal.config
    if number not in shared.requests:
        return
    if proposal.won:
        if _is_installed_everywhere(s) or now >= shared.requests.until[number]:
            _answer_success(s, number)
    elif term is None or (term == proposal.term and shared.agreed == proposal.base):
        return
    elif shared.agreed != proposal.base:
        _answer_conflict(s, number)
    elif s.group.has_view:
        proposal.term = term
        s.out.emit(Multicast(SettingsOffer(proposal.config, proposal.base, term)))


def _is_installed_everywhere(s: ConfigurationScope) -> bool:
    """Return whether every member has reported the version in force, or a failure."""
    reports = (s.shared.reports.get(node) for node in s.group.present)
    return all(each is not None and (each.why or each.uses.id == s.shared.agreed) for each in reports)


def _answer_success(s: ConfigurationScope, number: int) -> None:
    s.shared.requests.send_final_answer(number, "ok", (("version", str(s.shared.proposals[number].config.version)),), s.out)


def _answer_conflict(s: ConfigurationScope, number: int) -> None:
    why = f"version {current_version(s).version} of the shared settings is in force, but this change starts from another"
    s.shared.requests.send_final_answer(number, "conflict", (("why", why),), s.out)


def _offer_initial_settings(s: ConfigurationScope, term: Version | None) -> None:
    """Offer this node's file once in each term while the ledger has no row: after `init`, or after the loss of the ledger."""
    own = s.config.shared.id
    due = term != s.shared.seeded and s.group.has_view
    if term is not None and due and s.shared.agreed == NO_SETTINGS != own:
        s.shared.seeded = term
        s.out.emit(Multicast(SettingsOffer(own, NO_SETTINGS, term)))


def _report_version_in_use(s: ConfigurationScope) -> None:
    """Tell the members which version this node uses: once in each term, and after each change."""
    term = _open_ledger_term(s)
    report = SettingsReport(s.config.shared, s.shared.why)
    used = s.shared.agreed != NO_SETTINGS
    if used and term is not None and s.group.has_view and s.shared.told != (term, report):
        s.shared.told = term, report
        s.out.emit(Multicast(report))
