"""Builds the actions that acquire or release the duties of a master, and derives the node's phase from the duties."""

from typing import assert_never

from corolistener.core.mastership.duties import Duties, Duty, DutyName
from corolistener.core.model.config import CloudAddress
from corolistener.core.model.lifecycle import Phase
from corolistener.core.protocol.actions import (
    DropAddress,
    HoldAddress,
    Lock,
    ReleaseLock,
    StartService,
    StopService,
    TakeDatabase,
    TakeLock,
    TicketedAction,
    Until,
)
from corolistener.core.protocol.events import Outcome, Result
from corolistener.core.protocol.log_codes import NoteCode
from corolistener.core.protocol.outbox import Out
from corolistener.core.protocol.reasons import Reason
from corolistener.ids import Instant, NodeId, Ticket

_LOCKS = {DutyName.SERVICE_LOCK: Lock.SERVICE, DutyName.RELOCATED_LOCK: Lock.RELOCATED}
_HAD = {
    DutyName.ADDRESS: NoteCode.ADDRESS_HELD,
    DutyName.DATABASE: NoteCode.DATABASE_TAKEN,
    DutyName.SERVICE_LOCK: NoteCode.LOCK_TAKEN,
    DutyName.SERVICE: NoteCode.SERVICE_STARTED,
    DutyName.RELOCATED_LOCK: NoteCode.LOCK_TAKEN,
}
_LET_GO = {
    DutyName.ADDRESS: NoteCode.ADDRESS_DROPPED,
    DutyName.SERVICE_LOCK: NoteCode.LOCK_RELEASED,
    DutyName.SERVICE: NoteCode.SERVICE_STOPPED,
    DutyName.RELOCATED_LOCK: NoteCode.LOCK_RELEASED,
}


def acquire_action(
    duty: Duty,
    ticket: Ticket,
    until: Until,
    reason: Reason,
    address: CloudAddress,
    ports: tuple[int, ...],
    former: NodeId | None,
    replicas: tuple[str, ...],
    stale: bool,
    succession: str,
) -> TicketedAction:
    """Return the action that takes one duty."""
    match name := duty.name:
        case DutyName.ADDRESS:
            return HoldAddress(ticket, address, until, reason)
        case DutyName.DATABASE:
            return TakeDatabase(ticket, until, former, replicas, stale, duty.established, succession)
        case DutyName.SERVICE:
            return StartService(ticket, until, ports, reason)
        case DutyName.SERVICE_LOCK | DutyName.RELOCATED_LOCK:
            return TakeLock(ticket, _LOCKS[name], until, reason)
        case _:
            assert_never(name)


def release_action(name: DutyName, ticket: Ticket, reason: Reason, address: CloudAddress) -> TicketedAction:
    """Return the action that releases one duty. The database is released with the service."""
    match name:
        case DutyName.ADDRESS:
            return DropAddress(ticket, address, reason)
        case DutyName.SERVICE | DutyName.DATABASE:
            return StopService(ticket, reason)
        case DutyName.SERVICE_LOCK | DutyName.RELOCATED_LOCK:
            return ReleaseLock(ticket, _LOCKS[name], reason)
        case _:
            assert_never(name)


def log_outcome(duty: Duty, outcome: Outcome, now: Instant, out: Out) -> None:
    """Log the outcome of an action that takes or releases this duty."""
    if outcome.result is Result.SUPERSEDED:
        return
    if outcome.result is Result.DONE:
        code = (_HAD if duty.had else _LET_GO).get(duty.name)
        if code is not None:
            lock = {"lock": _LOCKS[duty.name].value} if duty.name in _LOCKS else {}
            out.log(code, **lock, **dict(outcome.facts))
        return
    out.log(
        NoteCode.EFFECT_FAILED,
        action=("take-" if duty.toward else "release-") + duty.name.value,
        result=outcome.result.value,
        why=outcome.why,
        again_ms=max(0, duty.retry_at - now),
    )


def phase_of(duties: Duties, acting: bool, no_other_holder: bool, addressed: bool, rewriting: bool, served: bool) -> Phase:
    """Return this node's phase: its progress in acquiring or releasing the duties of a master."""
    if not acting:
        return Phase.IDLE if duties.nothing_held else Phase.RELEASING
    if addressed and not (duties.address.had or duties.address.tried):
        return Phase.HOLDING
    if served and not duties.is_first_attempt_over(addressed):
        if not no_other_holder:
            return Phase.WAITING
        if duties.relocated_lock.had is not True and duties.database.had is not True:
            return Phase.TAKING
        if duties.service.had is not True:
            return Phase.STARTING
        return Phase.RELOCATING
    return Phase.REWRITING if rewriting else Phase.SETTLED
