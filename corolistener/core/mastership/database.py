"""Keeps the cluster's knowledge of its database: the members' reports, and the ledger's record of the last primary.

The master writes the record. It survives a loss of all power, and tells the next master which servers are stale
(core/model/promotion). While all standbys keep up, the record does not change, and the ledger is not written.
"""

from corolistener.core.mastership import ability, replicas
from corolistener.core.mastership.scope import MastershipScope
from corolistener.core.model import databases, promotion
from corolistener.core.model.databases import Lineage, Server, Succession
from corolistener.core.model.later import Extra
from corolistener.core.model.rows import EMPTY, Rows
from corolistener.core.protocol.actions import Multicast
from corolistener.core.protocol.events import DatabaseSeen, DataReplaced
from corolistener.core.protocol.log_codes import NoteCode
from corolistener.core.protocol.messages import DatabaseReport
from corolistener.ids import Instant, NodeId

OVERRULED_MS = 120_000
"""How long an operator's consent to a loss is valid. The mastership may have to move to the best server first."""
RETRY_MS = 8000
"""The longest pause between two attempts at a promotion. No report shows that a link between two servers works again."""
POSITIONS_MOST = 800
"""Enough reports of the primary for the longest `max_lag`."""
STEPS = 1 << 16
"""More than the views that one ring usually has."""
SPARE_IDS = 1 << 32
"""corosync has no node id from here on."""
RECOVERY_RINGS = 1 << 12
"""A recovery's number counts as this many rings, so that later promotions outrank those of the nodes that it has named. The
number is a Unix time, and a term has at most 18 digits."""


def on_database_event(s: MastershipScope, event: DatabaseSeen | DataReplaced, now: Instant) -> None:
    """Take in news about this node's server."""
    _on_own_report(s, event, now) if isinstance(event, DatabaseSeen) else _log_replaced_data(s, event)


def _on_own_report(s: MastershipScope, event: DatabaseSeen, now: Instant) -> None:
    """Take in the periodic report about this node's server."""
    me = databases.loads(event.report, Server())
    state = s.databases
    duty = s.duties.database
    _record_report(s, s.me, me, now)
    if replicas.primary_server(s) is me and s.role.acting:
        if _is_legitimate_primary(s, me):
            _update_pending_lineage(s, me, now)
        _log_standby_health(s, now)
        if any(each.replayed < me.position for each in me.streams):
            state.told = None  # the members measure the lag by the times of the reports
    if me.refused and s.role.acting and duty.failures and not s.duties.paused:
        state.refused = True
        ability.give_up_duty(s, duty.name.value, me.why, now)
    elif state.refused and me.state == databases.STREAMING:
        state.refused = False
        ability.lift_duty_bar(s)


def _is_legitimate_primary(s: MastershipScope, me: Server) -> bool:
    """Return whether this primary belongs into the record. Debian, or an administrator, may have started any database."""
    old = replicas.recorded_lineage(s)
    tip = me.history[-1]
    last = old.history[-1] if old.history else None
    if last is not None and old.system == me.system and tip.term > last.term:
        return True  # the action that promoted it may still be running the hook `moved`
    ours = old.system in ("", me.system) or bool(tip.tag)
    return s.duties.database.established and ours and not me.empty


def on_member_report(s: MastershipScope, sender: NodeId, message: DatabaseReport, now: Instant) -> None:
    """Take in another member's report."""
    if sender != s.me:
        _record_report(s, sender, databases.loads(message.report, Server()), now)


def _record_report(s: MastershipScope, node: NodeId, report: Server, now: Instant) -> None:
    state = s.databases
    before = s.databases.reports.get(node, Server())
    if report.state == databases.PRIMARY and not report.history:  # no hook of ours reports this
        report = Server()
    state.reports[node] = report
    if report is replicas.primary_server(s):
        if (before.state, before.history) != (report.state, report.history):
            state.positions.clear()
            s.standby.check_at_once(now)
        if not state.positions or state.positions[-1][1] != report.position:
            state.positions.append((now, report.position))
        if len(state.positions) > POSITIONS_MOST:
            del state.positions[1]  # the oldest stays, so that a very long lag is not understated
        state.seen_at = now
        state.overruled_until = Instant(0)
    if node == s.me and any(
        each.server.node == s.me and each.state != databases.STREAMING for each in replicas.replica_states(s)
    ):
        s.standby.check_sooner()


def _log_replaced_data(s: MastershipScope, event: DataReplaced) -> None:
    """Log that the hook has replaced this node's data, and how many commits only that data had."""
    count, lost = ("unknown" if each is None else each for each in (event.transactions, event.bytes))
    if event.transactions != 0:
        s.out.log(NoteCode.DATABASE_DISCARDED, transactions=count, bytes=lost)
    if event.kept:
        s.out.log(NoteCode.DATABASE_KEPT, path=event.kept, transactions=count)


def _log_standby_health(s: MastershipScope, now: Instant) -> None:
    """Log each standby that has not been well in two reports of the primary, and its recovery."""
    troubled = s.databases.troubled
    for each in replicas.replica_states(s):
        node = NodeId(each.server.node)
        key = f"standby-{node}"
        if each.state in (databases.PRIMARY, databases.STREAMING, databases.ABSENT):
            troubled.pop(node, None)
            if s.out.told.pop(key, None) and each.state == databases.STREAMING:
                s.out.log(NoteCode.REPLICATION_WORKS, node=node)
        elif now >= troubled.setdefault(node, now) + replicas.LATE_MS or each.state == replicas.LAGGING:
            s.log_if_changed(key, NoteCode.REPLICATION_BROKEN, node=node, state=each.state, why=each.server.why)


# -- the record


def _update_pending_lineage(s: MastershipScope, me: Server, now: Instant) -> None:
    """Decide whether the record must change after a report of the primary."""
    state = s.databases
    old = replicas.recorded_lineage(s)
    previous = state.previous if state.previous.history == me.history else Server()
    others = [each for each in replicas.reported_servers(s) if each.node != s.me]
    received = [(replicas.stream_of(me, each) or databases.Stream()).received for each in others]
    names = _server_names(s, old)
    streaming = _unlisted_streaming_nodes(names, me, others)
    removed = {*old.standbys, *streaming} - {s.me, *(each.node for each in others)}
    idle_listed = frozenset(each.node for each in others if _is_idle(s, each, me))  # they confirm no commits now
    idle = idle_listed | (removed - streaming)
    # An idle node is out once other standbys have all that it may have confirmed.
    covered = previous.position > 0 and sum(each >= previous.position for each in received) >= me.sync
    out = idle & (_previously_out_nodes(old, others, me) | (state.idle if covered else set())) if me.sync else frozenset()
    new = Lineage(
        me.system, s.me, me.history, me.sync, me.position, _successor_floor(s, me, me, now), tuple(sorted(out - removed))
    )
    if me.sync:
        new = new._replace(standbys=tuple(sorted({each.node for each in others} | (removed - out))))
    new = new._replace(names=names)
    behind = min(received, default=me.position) < _successor_floor(s, me, previous, now)
    if behind or new._replace(position=old.position, floor=old.floor) != old:
        state.unrecorded = new
    state.previous = me
    state.idle = idle


def _server_names(s: MastershipScope, old: Lineage) -> tuple[Server, ...]:
    """Return the names of the listed servers and the former ones. A former server whose id is taken gets a spare id."""
    listed = {each.node: each.name[:63] for each in replicas.reported_servers(s)}
    former = {each.node: each.name for each in old.names if each.name not in listed.values()}
    names = former | listed
    for node in sorted(former.keys() & listed.keys()):
        names[max(SPARE_IDS, *names) + 1] = former[node]
    return tuple(Server(node=node, name=name) for node, name in sorted(names.items()))


def _unlisted_streaming_nodes(names: tuple[Server, ...], me: Server, others: list[Server]) -> set[int]:
    """Return the former standbys whose servers stream on, as after `node edit --replication off`."""
    unlisted = {each.name for each in me.streams} - {each.name[:63] for each in others}
    return {each.node for each in names if each.name in unlisted}


def _previously_out_nodes(old: Lineage, others: list[Server], me: Server) -> set[int]:
    return set(old.out) if old.history else {each.node for each in others if each.has_no_copy_of(me.system)}


def _is_idle(s: MastershipScope, server: Server, me: Server) -> bool:
    away = server.state == databases.ABSENT and server.node not in s.group.ring_nodes
    return replicas.stream_of(me, server) is None and (away or server.has_no_copy_of(me.system))


def _successor_floor(s: MastershipScope, me: Server, report: Server, now: Instant) -> int:
    """Return what a successor must have: all but the last `max_lag`, and all that a standby had in `report`."""
    limit = s.config.serving.max_lag
    if limit.ms is not None:
        allowed = max((position for at, position in s.databases.positions if at <= now - limit.ms), default=0)
    elif limit.bytes is not None:
        allowed = me.position - limit.bytes
    else:
        return 0
    names = {each.name[:63] for each in replicas.reported_servers(s)}
    old = replicas.recorded_lineage(s)
    before = old.floor if old.history == me.history else 0  # a standby that has gone, or a new daemon, must not lower it
    return max(before, allowed, *(each.replayed for each in report.streams if each.name in names))


def next_lineage_rows(s: MastershipScope) -> Rows:
    """Return the change of the record that is due."""
    state = s.databases
    old = replicas.recorded_lineage(s)
    if state.unrecorded == old:
        state.unrecorded = None
    new = state.unrecorded or old
    if new.out and (me := replicas.primary_server(s)) is not None:
        needless = set(new.out) - {each.node for each in replicas.reported_servers(s)}
        new = new._replace(standbys=tuple(node for node in new.standbys if node not in needless))
        # A node that returns may confirm commits before the primary's next report.
        new = new._replace(
            out=tuple(each.node for each in replicas.reported_servers(s) if each.node in new.out and _is_idle(s, each, me))
        )
        new = new._replace(out=tuple(sorted(new.out)))
        state.unrecorded = new if state.unrecorded else None
    if new == old:
        return EMPTY
    return Rows(extras=(Extra(*replicas.RECORD, databases.dumps(new)),))


# -- the promotion


def begin_promotion_attempt(s: MastershipScope, now: Instant) -> str:
    """Record that a promotion is attempted now. Return what the hook must know for a promotion; '' without a database."""
    if not s.config.serving.promotes:
        return ""
    state = s.databases
    epoch = s.group.epoch
    state.wanted_since = now if state.wanted_since is None else state.wanted_since
    state.known = _server_states(s)
    others = (each for each in replicas.reported_servers(s) if each.node != s.me)
    return databases.dumps(
        Succession(
            node=s.me,
            lineage=state.unrecorded or replicas.recorded_lineage(s),
            others=tuple(Server(it.node, it.name, it.address, it.state, it.system, it.empty) for it in others),
            # The epoch rises with each master. So this term is higher than that of a promotion which nobody has heard of.
            term=(s.replica.version.recovery * RECOVERY_RINGS + epoch.seq) * STEPS + min(epoch.step, STEPS - 1),
            waited_ms=now - state.wanted_since,
            holding=s.duties.database.established and replicas.recorded_lineage(s).node == s.me,
            overruled=now < state.overruled_until,
        )
    )


def _server_states(s: MastershipScope) -> tuple[tuple[int, str, str], ...]:
    return tuple((each.node, each.state, each.system) for each in replicas.reported_servers(s))


def is_promotion_awaiting_operator(s: MastershipScope) -> bool:
    """Return whether the master's promotion waits for an operator."""
    report = s.databases.reports.get(s.elected.master or NodeId(0), Server())
    return report.state != databases.PRIMARY and promotion.OVERRULE in report.why


def accept_data_loss(s: MastershipScope, by: str, now: Instant) -> None:
    """Let the next promotions accept a loss. Every member does this, because another one may have to take over first."""
    if is_promotion_awaiting_operator(s):
        s.databases.overruled_until = Instant(now + OVERRULED_MS)
        s.databases.known = None
        if s.elected.master == s.me:
            s.out.log(NoteCode.DATABASE_OVERRULED, by=by, why=s.databases.reports[s.me].why)


def report_and_retry_promotion(s: MastershipScope, now: Instant) -> None:
    """Send this node's report if it is news. Retry a promotion at once if a server has changed."""
    state = s.databases
    duty = s.duties.database
    for node in state.reports.keys() - {*s.group.present, *([s.me] * s.config.serving.promotes)}:
        del state.reports[node]
    _adopt_late_database(s, now)
    if not s.role.acting:
        state.unrecorded = None
        state.previous = Server()
        state.troubled.clear()
    if not s.role.acting or duty.had is True:
        state.wanted_since = None
    elif state.wanted_since is not None and duty.ticket is None:
        duty.retry_at = now if state.known != _server_states(s) else min(duty.retry_at, Instant(now + RETRY_MS))
    _send_report_if_changed(s)


def _adopt_late_database(s: MastershipScope, now: Instant) -> None:
    """Take the database if the settings have named it only after this master has started the service."""
    duty = s.duties.database
    if s.config.serving.promotes and s.role.acting and duty.had is True and not duty.established:
        duty.established = True
        duty.had = None
        duty.retry_at = now


def _send_report_if_changed(s: MastershipScope) -> None:
    state = s.databases
    if s.me in state.reports and s.group.settled and s.me in s.group.peers:
        me = state.reports[s.me]
        text = databases.dumps(me._replace(position=0, replayed=0) if me.state == databases.STREAMING else me)
        if state.told != (s.group.epoch, text):
            state.told = s.group.epoch, text
            s.out.emit(Multicast(DatabaseReport(text)))
