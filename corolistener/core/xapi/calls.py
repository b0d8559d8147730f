"""The calls of xapi: each changes this host's stage, and is answered when the change is stored and has taken effect."""

from typing import assert_never

from corolistener.core.model.xapi import ENDED, JOINED, Checkpoint, ExitCode, HostStage, Pool, PoolState, XapiCall
from corolistener.core.protocol.actions import Answer, Multicast
from corolistener.core.protocol.events import XapiAsked
from corolistener.core.protocol.log_codes import NoteCode
from corolistener.core.protocol.messages import PoolInvalid
from corolistener.core.xapi import guard, starting
from corolistener.core.xapi.scope import FileAccess, OpenCall, XapiHealth, XapiScope
from corolistener.ids import Instant

Reply = tuple[ExitCode, str]
"""The exit code, and the reason. With SUCCESS, the text is the program's output."""
OK: Reply = ExitCode.SUCCESS, ""
GONE: Reply = ExitCode.ABSENT, "the stack is not started"
LIMIT_MS = 15_000
SHOWN_MS = 5000
"""How long a call waits for a commit, and how long a stop waits until the other hosts show it."""


def on_xapi_call(s: XapiScope, event: XapiAsked, now: Instant) -> None:
    """Begin a call, or refuse it at once."""
    if (refusal := _immediate_refusal(s, event)) is not None:
        _send_reply(s, event.request, refusal)
    else:
        _begin_call(s, event, s.xapi.own.stage, f"{s.config.incarnation}/{event.request}", now)
        s.xapi.calls.append(OpenCall(event.request, event.call, now))


def _immediate_refusal(s: XapiScope, event: XapiAsked) -> Reply | None:
    own = s.xapi.own
    if event.call is XapiCall.START and own.present:
        return ExitCode.PRESENT, "the stack is started already"
    if event.call in (XapiCall.START, XapiCall.REJOIN) and not own.present:
        assert event.pool is not None
        return starting.why_host_unfit(s, event.pool)
    if event.call not in (XapiCall.DISARM, XapiCall.PROPOSE):
        return None
    if own.stage in (HostStage.STARTING, HostStage.FENCING):
        return ExitCode.NOT_ONLINE, f"this host is {own.stage.value}"
    return None if own.present else GONE


def _begin_call(s: XapiScope, event: XapiAsked, stage: HostStage, token: str, now: Instant) -> None:
    """Change the checkpoint for a call. `token` names the call."""
    match event.call:
        case XapiCall.START | XapiCall.REJOIN:
            if not s.xapi.own.present:
                _start_stack(s, event.pool, token, now)
        case XapiCall.STOP | XapiCall.EXCLUDE if stage is HostStage.STARTING:
            _go_offline_with_failure(s, (ExitCode.CANNOT_JOIN, "the start was ended by another call"))
        case XapiCall.STOP:
            enter_stage(s, HostStage.STOPPED if stage in JOINED else stage)
        case XapiCall.EXCLUDE if stage in JOINED:
            s.xapi.change_checkpoint(excluding=True)
            s.xapi.file.at = now
        case XapiCall.EXCLUDE:
            enter_stage(s, HostStage.EXCLUDED if stage in ENDED else stage)
        case XapiCall.INVALIDATE:
            end_invalidated_stack(s, tell=True)
        case XapiCall.DISARM:
            enter_stage(s, HostStage.DISARMED if stage in JOINED else stage)
        case XapiCall.PROPOSE:
            s.xapi.change_checkpoint(claim=s.xapi.own.claim or token)
        case _:
            assert_never(event.call)


def _start_stack(s: XapiScope, pool: Pool | None, session: str, now: Instant) -> None:
    stack = s.xapi
    stack.own = Checkpoint(s.config.boot, pool, stack.own.stage, session, now, stack.own.bound)
    stack.file = FileAccess()
    stack.health = XapiHealth()
    stack.joined_at = None
    enter_stage(s, HostStage.STARTING)


def enter_stage(s: XapiScope, stage: HostStage, why: str = "") -> None:
    """Change the stage."""
    if stage is not s.xapi.own.stage:
        s.xapi.change_checkpoint(stage=stage)
        s.out.log(NoteCode.XAPI_STAGE, stage=stage.value, why=why)


def _go_offline_with_failure(s: XapiScope, reply: Reply) -> None:
    s.xapi.failure = reply
    enter_stage(s, HostStage.OFFLINE, reply[1])


def end_invalidated_stack(s: XapiScope, tell: bool) -> None:
    """End the stack, because xapi has disabled HA. That needs no commit, and no host becomes dead by it (safety rule 33)."""
    own = s.xapi.own
    if own.present and own.stage is not HostStage.FENCING:
        if tell and own.stage in JOINED and s.group.joined:
            s.out.emit(Multicast(PoolInvalid(s.xapi.pool.generation)))
        s.xapi.change_checkpoint(bound=False)
        _go_offline_with_failure(s, (ExitCode.INVALID_POOL_STATE, "the pool state is INVALID"))


def advance_stage(s: XapiScope, now: Instant) -> None:
    """Make the changes of the stage that no call orders."""
    stack = s.xapi
    file = s.xapi.file.good
    stage = s.xapi.own.stage
    if stack.own.present and file is not None and file.state is PoolState.INVALID:
        end_invalidated_stack(s, tell=True)
    elif stack.own.bound and stage is not HostStage.FENCING and s.disk.promise.since is not None:
        guard.fence_own_host(s, "the cluster goes on without this host", now)
    elif stage is HostStage.STARTING:
        if (failure := starting.why_start_failed(s, now)) is not None:
            _go_offline_with_failure(s, failure)
        elif starting.check_online(s, now):
            enter_stage(s, HostStage.ONLINE)
    elif stage in JOINED and (why := _why_expelled(s)):
        guard.fence_own_host(s, why, now) if stage is HostStage.ONLINE else enter_stage(s, HostStage.EXCLUDED, why)


def _why_expelled(s: XapiScope) -> str:
    """Return why a host that has joined must leave the liveset, or ''."""
    file = s.xapi.file.good
    if s.xapi.own.excluding and file is not None and file.slot_of(s.me).excluded:
        return "it is excluded"
    proof = s.xapi.committed_row(s.me).proof if s.has_row else ""
    return f"the other hosts count it as dead, by the proof {proof}" if proof else ""


def answer_ended_calls(s: XapiScope, now: Instant) -> None:
    """Answer the calls that have ended."""
    for each in tuple(s.xapi.calls) if s.xapi.stored == s.xapi.own else ():
        if (reply := _settle_call(s, each, s.xapi.own, now - each.since)) is not None:
            s.xapi.calls.remove(each)
            _send_reply(s, each.request, reply)


def _settle_call(s: XapiScope, each: OpenCall, own: Checkpoint, waited_ms: int) -> Reply | None:
    """Return the reply to a call, or None while the call must wait."""
    match each.call:
        case XapiCall.START | XapiCall.REJOIN:
            if own.stage in JOINED:
                return OK
            if own.stage is HostStage.STARTING:
                return None
            return s.xapi.failure
        case XapiCall.PROPOSE:
            return _settle_master_proposal(s, waited_ms)
        case XapiCall.EXCLUDE:
            return _settle_exclusion(s, waited_ms)
        case XapiCall.STOP if (
            waited_ms < SHOWN_MS and own.stage in ENDED and s.quorate and not starting.is_shown_by_all_as(s, False)
        ):
            return None
        case XapiCall.STOP | XapiCall.DISARM | XapiCall.INVALIDATE:
            if not s.guard.armed and (s.watchdog.stopped or not s.watchdog.timeout_ms):
                return OK
            why = "the other hosts have not agreed, so it stays armed" if s.guard.armed else "it cannot be stopped"
            return (ExitCode.WATCHDOG, f"the watchdog runs: {why}") if waited_ms >= LIMIT_MS else None
        case _:
            assert_never(each.call)


def _settle_master_proposal(s: XapiScope, waited_ms: int) -> Reply | None:
    """Answer by the committed rows. A refused claim is withdrawn, so that a late grant is void."""
    stack = s.xapi
    if stack.own.stage not in JOINED:
        return (ExitCode.NOT_ONLINE, "this host is no longer online") if stack.own.present else GONE
    if stack.own.claim and stack.committed_row(s.me).master == stack.own.claim:
        return ExitCode.SUCCESS, "TRUE"
    if stack.own.claim and waited_ms < LIMIT_MS and not any(row.master for node, row in stack.own.rows if node != s.me):
        return None
    stack.change_checkpoint(claim="")
    return ExitCode.SUCCESS, "FALSE"


def _settle_exclusion(s: XapiScope, waited_ms: int) -> Reply | None:
    """Return the reply to EXCLUDE, or None while the call must wait. A host that has joined leaves when its slot was read back.
    On any other host, the caller has written the slot."""
    stack = s.xapi
    if stack.own.stage not in JOINED:
        return OK
    if waited_ms < LIMIT_MS:
        return None
    stack.change_checkpoint(excluding=False)
    return ExitCode.NO_STATE_FILE, f"{stack.pool.state_file}: {stack.file.why or 'no answer'}"


def _send_reply(s: XapiScope, request: int, reply: Reply) -> None:
    s.out.emit(Answer(request, True, "ok", (("exit", str(reply[0].value)), ("text", reply[1]))))
