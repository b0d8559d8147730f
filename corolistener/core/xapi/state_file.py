"""Reads the state file, and writes this host's slot. Its loss fences no host. At most one access is in flight."""

from corolistener.core.model.xapi import HostSlot, HostStage, PoolState
from corolistener.core.protocol.actions import AccessStateFile
from corolistener.core.protocol.events import Outcome, Result
from corolistener.core.protocol.log_codes import NoteCode
from corolistener.core.protocol.outbox import Owner
from corolistener.core.xapi.scope import XapiScope
from corolistener.ids import Instant, NodeId

STARTING_MS = 250
LATE_INTERVALS = 3
"""An access that takes this number of intervals has failed."""


def start_access_if_due(s: XapiScope, now: Instant) -> None:
    """Begin the next access if it is due. A host writes only when it has joined, so until then its exclusion stays."""
    stack = s.xapi
    file = s.xapi.file
    pool = s.xapi.pool
    attached = stack.stored is not None and stack.stored.session == stack.own.session
    if not (stack.own.present and attached) or file.ticket is not None or now < file.at:
        return
    starting = stack.own.stage is HostStage.STARTING
    file.ticket = s.out.new_ticket(Owner.XAPI)
    file.began = now
    file.at = Instant(now + (STARTING_MS if starting else pool.file_interval_s * 1000))
    file.writing = None
    if file.good is not None and s.has_row:
        formed = starting or file.good.state is PoolState.ACTIVE
        master = bool(stack.committed_row(s.me).master)
        sequence = file.good.slot_of(s.me).sequence + 1
        file.writing = HostSlot(
            s.me, sequence, formed, stack.own.excluding, master, s.group.present, hosts_with_changing_slots(s, now)
        )
    within_s = min(LATE_INTERVALS * pool.file_interval_s, pool.file_timeout_s)
    s.out.emit(AccessStateFile(file.ticket, pool, file.writing, within_s * 1000))


def on_access_finished(s: XapiScope, outcome: Outcome, now: Instant) -> None:
    """Take in the result of an access."""
    file = s.xapi.file
    found = outcome.state_file
    file.ticket = None
    file.found = found
    before, file.why = file.why, _why_access_failed(s, outcome)
    if file.why and not before:
        s.out.log(NoteCode.XAPI_STATE_FILE_LOST, why=file.why)
    elif before and not file.why:
        s.out.log(NoteCode.XAPI_STATE_FILE_BACK)
    if found is None or file.why:
        return
    for slot in found.slots:
        if file.good is not None and slot.sequence != file.good.slot_of(slot.node).sequence:
            file.moved[slot.node] = now
    file.good = found
    file.latency = file.latency.with_sample(now - file.began)
    file.written = file.written or file.writing is not None
    s.xapi.change_checkpoint(diskless=found.diskless)


def _why_access_failed(s: XapiScope, outcome: Outcome) -> str:
    found = outcome.state_file
    if outcome.result is not Result.DONE or found is None:
        return outcome.why or outcome.result.value
    if found.state is None:
        return "it is damaged, or was not made by this stack"
    return f"it has the generation {found.generation}" if found.generation != s.xapi.pool.generation else ""


def is_accessible(s: XapiScope) -> bool:
    """Return whether the last access has succeeded."""
    return s.xapi.file.good is not None and not s.xapi.file.why


def is_corrupted(s: XapiScope) -> bool:
    """Return whether the state file can be read, but is not that of this generation."""
    return s.xapi.file.found is not None and bool(s.xapi.file.why)


def hosts_with_changing_slots(s: XapiScope, now: Instant) -> tuple[NodeId, ...]:
    """Return the hosts whose slots have changed within StateFileTimeout."""
    return tuple(sorted(node for node, at in s.xapi.file.moved.items() if now < at + s.xapi.pool.file_timeout_s * 1000))
