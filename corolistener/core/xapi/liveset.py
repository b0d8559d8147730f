"""What this host tells the other members, and what it shows to xapi."""

from typing import NamedTuple

from corolistener.core.membership import presence
from corolistener.core.model.view import Epoch
from corolistener.core.model.xapi import HostEntry, HostStage, Liveset, PoolState, StateFile
from corolistener.core.protocol.actions import Multicast
from corolistener.core.protocol.messages import HostReport
from corolistener.core.xapi import guard, starting, state_file
from corolistener.core.xapi.scope import XapiScope
from corolistener.ids import Instant, NodeId

NEW_MS = 5000
"""How long a new process leaves the former one's snapshot in place, while it waits for the state file and the reports."""
WARNS_AT = 4
"""A delay approaches its timeout when it has reached this fraction, a quarter."""


class HostReportKey(NamedTuple):
    """This host sends its report again when the key changes."""

    report: HostReport
    epoch: Epoch


def send_report_if_changed(s: XapiScope, now: Instant) -> None:
    """Send this host's report in each view, and after each change."""
    stack = s.xapi
    stack.reports = {node: each for node, each in stack.reports.items() if presence.is_present(s, node)}
    heard = s.group.settled and s.me in s.group.peers and s.role.farewell_at is None
    if heard and stack.stored == stack.own and not _is_inherited_state_unknown(s, now, reports=False):
        told = _own_report(s, now)
        if stack.reported.update_if_changed(HostReportKey(report=told, epoch=s.group.epoch)):
            s.out.emit(Multicast(told))


def _own_report(s: XapiScope, now: Instant) -> HostReport:
    stack = s.xapi
    own = s.xapi.own
    file = s.xapi.file.good
    starts = own.stage is HostStage.STARTING
    if own.pool is None or (starts and (file is None or file.state is PoolState.INVALID)):
        return HostReport()
    return HostReport(
        generation=stack.pool.generation,
        boot=own.boot,
        session=own.session,
        stage=HostStage.DISARMED if own.stage is HostStage.ONLINE and guard.is_daemon_leaving(s) else own.stage,
        ready=starts and stack.wish and guard.is_binding_settled(s),
        founding=starts and starting.is_ha_being_enabled(s),
        settled=guard.is_binding_settled(s),
        claim=own.claim,
        dead=tuple(node for node, row in own.rows if row.proof),
        access=own.present and state_file.is_accessible(s),
        corrupted=own.present and state_file.is_corrupted(s),
        hears=s.group.present,
        reads=state_file.hosts_with_changing_slots(s, now) if own.present else (),
        restarting=bool(stack.health.restarts),
        error=stack.health.error,
    )


def on_host_report(s: XapiScope, sender: NodeId, message: HostReport, now: Instant) -> None:
    s.xapi.reports[sender] = message
    if message.restarting:
        s.xapi.restarting.setdefault(sender, now)
    else:
        s.xapi.restarting.pop(sender, None)


def on_heartbeat(s: XapiScope, sender: NodeId, now: Instant) -> None:
    """Record a heartbeat."""
    if sender == s.me and sender in s.xapi.heard:
        s.xapi.heartbeat = s.xapi.heartbeat.with_sample(now - s.xapi.heard[sender])
    s.xapi.heard[sender] = now


def _is_inherited_state_unknown(s: XapiScope, now: Instant, reports: bool) -> bool:
    """Return whether this process has inherited a started stack, and does not know its state yet."""
    stack = s.xapi
    if not stack.own.present or stack.own.since >= stack.recalled_at or now >= stack.recalled_at + NEW_MS:
        return False
    unheard = not s.group.present or any(node not in stack.reports for node in s.group.present)
    return (stack.file.good is None and not stack.file.why) or (reports and unheard)


def build_snapshot(s: XapiScope, now: Instant) -> Liveset | None:
    """Return the answer to xapi's query; None if there is none, or if the former one stays."""
    stack = s.xapi
    pool = s.xapi.pool
    if stack.own.stage is HostStage.STARTING:
        return Liveset()
    if not stack.own.present or _is_inherited_state_unknown(s, now, reports=True):
        return None
    reports = s.pool_member_reports() | {s.me: _own_report(s, now)}
    hosts = tuple(_host_entry(s, node, reports.get(node), now) for node in pool.nodes)
    silent = max((now - stack.heard.get(each.node, now) for each in hosts if each.live), default=0)
    checking = now - stack.health.began if stack.health.ticket is not None else stack.health.latency.last
    late = (
        (silent, pool.heartbeat_timeout_s),
        (now - stack.file.moved.get(s.me, now) - pool.file_interval_s * 1000, pool.file_timeout_s),
        (checking, pool.check_timeout_s),
    )
    warnings = (not state_file.is_accessible(s), *(ms * WARNS_AT > timeout_s * 1000 for ms, timeout_s in late))
    return Liveset(hosts, (stack.file.latency, stack.heartbeat, stack.health.latency), warnings)


def _host_entry(s: XapiScope, node: NodeId, report: HostReport | None, now: Instant) -> HostEntry:
    """Return a host's entry. If it is not a member, only its slot shows whether it reaches the state file."""
    stack = s.xapi
    row = s.xapi.committed_row(node)
    slot = (stack.file.good or StateFile()).slot_of(node)
    told = report or HostReport()
    return HostEntry(
        node,
        live=not row.proof,
        master=bool(row.master) and (node != s.me or row.master == stack.own.claim),
        access=told.access if report is not None else not row.proof and node in state_file.hosts_with_changing_slots(s, now),
        corrupted=told.corrupted,
        excluded=slot.excluded,
        instants=(stack.file.moved.get(node), stack.heard.get(node), stack.restarting.get(node)),
        error=told.error,
        lists=(told.hears, slot.hears, told.reads, slot.reads),
    )
