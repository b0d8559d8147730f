"""The step of xapi mode, and its events. The room does nothing before the former process's checkpoint is known."""

from typing import NamedTuple

from corolistener.answers.status import Status
from corolistener.core.membership.facts import MessagesLost, ViewFormed
from corolistener.core.model.xapi import JOINED, Checkpoint, HostEntry
from corolistener.core.protocol.actions import StoreCheckpoint
from corolistener.core.protocol.events import Outcome, Result, XapiAsked, XapiRecalled
from corolistener.core.protocol.log_codes import NoteCode
from corolistener.core.protocol.messages import HostReport, PoolInvalid
from corolistener.core.protocol.outbox import Owner
from corolistener.core.xapi import calls, guard, health, liveset, rows, starting, state_file
from corolistener.core.xapi.scope import XapiScope
from corolistener.ids import Instant, NodeId, Ticket

REFRESH_MS = 1000
"""The longest time between two snapshots, and between two passes."""


def run_step(s: XapiScope, now: Instant) -> list[Instant]:
    """Run the step, and return its deadlines."""
    stack = s.xapi
    if stack.stored is None:
        return []
    rows.adopt_committed_rows(s)
    guard.update_binding(s, starting.may_join_liveset(s, now), now)
    calls.advance_stage(s, now)
    guard.update_binding(s, starting.may_join_liveset(s, now), now)  # for the new stage
    state_file.start_access_if_due(s, now)
    health.start_check_if_due(s, now)
    calls.answer_ended_calls(s, now)
    _store_checkpoint_if_due(s, now)
    s.guard.storing = stack.storing is not None and stack.stored != stack.own
    liveset.send_report_if_changed(s, now)
    return [stack.store_at, stack.file.at, stack.health.at, Instant(now + REFRESH_MS)]


class HostFacts(NamedTuple):
    """The fields of a host's entry that xapi must see at once."""

    access: bool
    corrupted: bool
    excluded: bool


class SnapshotKey(NamedTuple):
    """A change is stored at once, and not only after REFRESH_MS."""

    checkpoint: Checkpoint
    hosts: list[HostFacts] | None


def _host_facts(host: HostEntry) -> HostFacts:
    return HostFacts(
        access=host.access,
        corrupted=host.corrupted,
        excluded=host.excluded,
    )


def _store_checkpoint_if_due(s: XapiScope, now: Instant) -> None:
    """Store the checkpoint and the snapshot, if either has changed in more than its measurements, or is old."""
    stack = s.xapi
    if stack.storing is not None:
        return
    shown = liveset.build_snapshot(s, now)
    key = SnapshotKey(
        checkpoint=stack.own,
        hosts=[_host_facts(host) for host in shown.hosts] if shown else None,
    )
    due = now >= stack.store_at and (stack.own.present or stack.stored != stack.own)
    if stack.shown.update_if_changed(key) or due:
        stack.storing = (s.out.new_ticket(Owner.XAPI), stack.own)
        stack.store_at = Instant(now + REFRESH_MS)
        s.out.emit(StoreCheckpoint(stack.storing[0], stack.own, shown))


def add_status_keys(s: XapiScope, status: Status) -> None:
    """Add the keys that the status has only in xapi mode."""
    status["xapi"] = s.xapi.own.stage.value
    if s.guard.diskless and s.xapi.own.present:
        status["xapi_diskless"] = True
    if health.must_xapi_work(s) and s.xapi.health.unchecked:
        status["xapi_unchecked"] = s.xapi.health.unchecked
    if health.must_xapi_work(s) and s.xapi.health.not_restarted:
        status["xapi_not_restarted"] = s.xapi.health.not_restarted


def on_xapi_event(s: XapiScope, event: XapiRecalled | XapiAsked, now: Instant) -> None:
    """Handle the checkpoint of the former process, or a call of xapi."""
    if isinstance(event, XapiAsked):
        calls.on_xapi_call(s, event, now)
    else:
        s.xapi.own = s.xapi.stored = event.checkpoint
        s.xapi.recalled_at = now


def on_xapi_message(s: XapiScope, sender: NodeId, message: HostReport | PoolInvalid, now: Instant) -> None:
    """Handle a member's message. A host that has lost the state file learns in this way that HA is disabled."""
    if isinstance(message, HostReport):
        liveset.on_host_report(s, sender, message, now)
    elif message.generation == s.xapi.pool.generation and s.xapi.own.stage in JOINED:
        calls.end_invalidated_stack(s, tell=False)


def schedule_new_report(s: XapiScope, fact: ViewFormed | MessagesLost, now: Instant) -> None:
    s.xapi.reported.clear()


def on_action_finished(s: XapiScope, ticket: Ticket, outcome: Outcome, now: Instant) -> bool:
    """Take in the outcome of an action. Those of an earlier start are dropped."""
    stack = s.xapi
    if ticket == stack.file.ticket:
        state_file.on_access_finished(s, outcome, now)
    elif ticket == stack.health.ticket:
        health.on_check_finished(s, outcome, now)
    elif ticket == stack.shortening:
        guard.on_watchdog_shortened(s, outcome)
        return outcome.result is Result.DONE
    elif stack.storing is not None and ticket == stack.storing[0]:
        if outcome.result is Result.DONE:
            stack.stored = stack.storing[1]
            s.out.told.pop("xapi", None)
        else:
            s.log_if_changed("xapi", NoteCode.EFFECT_FAILED, result=outcome.result.value, why=outcome.why)
        stack.storing = None
    return True
