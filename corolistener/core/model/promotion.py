"""Decides whether a master's PostgreSQL server may become the primary (docs/reference/service.md, "Which server is promoted").

The rule needs the positions of all servers after the former primary has stopped. The database hook reads them and calls
`decide_next_step`, because a round trip through the daemon would double the time of a promotion. The simulator does the same.

A master whose own database is empty, foreign or diverged refuses, and hands over. If that is a returning node with the highest
priority, the service is interrupted for some seconds. A standby that was off or without data for about 10 s before the failure
cannot have confirmed a commit. A removed standby can, until it has stopped streaming and another one has caught up.
"""

from collections.abc import Sequence
from enum import Enum
from typing import NamedTuple

from corolistener.core.model.databases import (
    ABSENT,
    COPYING,
    FAILED,
    NO_DATA,
    PRIMARY,
    STARTING,
    UNMANAGED,
    Lineage,
    Server,
    Succession,
    fork_position,
)
from corolistener.core.model.sizes import format_bytes

SILENT_MS = 20_000
"""How long a promotion waits for the server of a member that does not answer, if the rule can do without that server."""
STARTING_MS = 600_000
"""The same for a server that is replaying its WAL."""
OVERRULE = "`corolistener database promote` accepts the loss"


class Step(Enum):
    """What the master must do next."""

    PROMOTE = "promote"
    FETCH = "fetch"
    """Get the missing WAL from `Verdict.source`, then ask again."""
    WAIT = "wait"
    """No member can be promoted now."""
    REFUSE = "refuse"
    """This server cannot be promoted, but the server of another node may be."""


class Verdict(NamedTuple):
    """The result of `decide_next_step`. `why` is a sentence for the operator."""

    step: Step
    why: str = ""
    source: Server = Server()


def decide_next_step(me: Server, known: Succession) -> Verdict:
    """Return the next step for the server `me`. In `known.others`, only servers that have just answered have a position."""
    if objection := identity_objection(me, known):
        return objection
    if not me.position:
        return Verdict(Step.WAIT, f"this server is {me.state}")
    lineage = known.lineage if known.lineage.system == me.system else Lineage()
    witnesses = [me, *(each for each in known.others if each.position and each.system == me.system)]
    best = max(witnesses, key=lambda each: _recency_key(each, lineage))
    for each in witnesses[1:]:
        if each.state == PRIMARY and (me.state != PRIMARY or best is not me):
            return Verdict(Step.WAIT, f"the server at {each.address} is still a primary")
    if not known.overruled and (
        why := _why_ambiguous(best, witnesses, lineage) or _why_newer_may_exist(best, witnesses, lineage, known)
    ):
        return Verdict(Step.WAIT, why)
    return _catch_up_verdict(me, best)


def _catch_up_verdict(me: Server, best: Server) -> Verdict:
    """Return how `me` gets all that `best` has."""
    shared = fork_position(me.history, best.history)
    if me.history == best.history and me.position >= best.position:
        return Verdict(Step.PROMOTE)
    if me.replayed > shared:
        return Verdict(Step.REFUSE, f"the server at {best.address} has a newer history, from which this server has diverged")
    return Verdict(Step.FETCH, f"the server at {best.address} has received more", best)


def next_term(me: Server, known: Succession) -> int:
    """Return the term of a promotion of `me`."""
    histories = (me.history, known.lineage.history, *(each.history for each in known.others))
    return max(known.term, *(history[-1].term + 1 for history in histories if history))


def identity_objection(me: Server, known: Succession) -> Verdict | None:
    """Return an objection if `me` is not, or may not be, a copy of the cluster's database. The server need not run."""
    system = known.lineage.system
    if me.state in (NO_DATA, COPYING):
        return Verdict(Step.REFUSE, "this node has no usable copy of the database")
    if not system:
        return _first_database_objection(me, known)
    lost = known.overruled and not any(each.system == system and each.state != FAILED for each in known.others)
    return None if system == me.system or lost else _foreign_database_refusal(me, system)


def _first_database_objection(me: Server, known: Succession) -> Verdict | None:
    """Return an objection to making this database the cluster's, which has none yet."""
    rival = next((each.system for each in known.others if each.system not in ("", me.system) and not each.empty), "")
    chosen = known.overruled or me.system in {each.system for each in known.others}
    if rival and (me.empty or not chosen):
        return _foreign_database_refusal(me, rival)
    if me.empty and not chosen and (unknown := list(filter(_is_content_unknown, known.others))):
        return Verdict(Step.WAIT, f"this database is empty, and {_format_server_names(unknown)} may have the data; {OVERRULE}")
    return None


def _is_content_unknown(server: Server) -> bool:
    return not server.system and server.state != NO_DATA


def _foreign_database_refusal(me: Server, system: str) -> Verdict:
    what = f"the {'empty ' * me.empty}database here is not the cluster's (system identifier {me.system}, not {system})"
    return Verdict(Step.REFUSE, f"{what}; {OVERRULE} of all rows")


def _recency_key(server: Server, lineage: Lineage) -> tuple[int, bool, int, int]:
    tip = server.history[-1]
    return tip.term, _has_last_promotion(server, lineage), tip.timeline, server.position


def _has_last_promotion(server: Server, lineage: Lineage) -> bool:
    return bool(lineage.history) and lineage.history[-1] in server.history


def _why_ambiguous(best: Server, witnesses: Sequence[Server], lineage: Lineage) -> str:
    """Return why `best` may not be the best of the witnesses. Promotions by other programs have no order."""
    for each in witnesses:
        siblings = best.history[-1] not in each.history and each.history[-1] not in best.history
        if siblings and _recency_key(each, lineage)[:2] == _recency_key(best, lineage)[:2]:
            return (
                f"the histories of {_format_server_names([best, each])} have diverged, "
                f"and it is unknown which is newer; {OVERRULE}"
            )
    return ""


def _why_newer_may_exist(best: Server, witnesses: Sequence[Server], recorded: Lineage, known: Succession) -> str:
    """Return why a server with more than `best` may exist; '' if `best` is good enough."""
    lineage = _applicable_lineage(recorded, best, witnesses[0])
    missing = _missing_servers(witnesses, lineage, known)
    complete = known.holding or any(each.node == lineage.node and _has_last_promotion(each, lineage) for each in witnesses)
    # A confirmed commit is on the primary and on `sync` standbys. So any `sync` servers may be missing.
    holders = [] if complete else [each for each in missing if _may_have_confirmed(each, best.system, lineage)]
    safe = len(holders) <= lineage.sync > 0
    if not known.holding and (awaited := _servers_to_await(missing, best.system, known.waited_ms, safe)):
        return f"waiting for {_format_server_names(awaited)}: committed rows may exist only there"
    if lineage.sync and not safe:
        return f"confirmed rows may exist only on {_format_server_names(holders)}; {_describe_loss(best, lineage)}; {OVERRULE}"
    return "" if safe and not complete else _why_stale(best, lineage, (*witnesses, *missing))


def _missing_servers(witnesses: Sequence[Server], lineage: Lineage, known: Succession) -> list[Server]:
    """Return the servers that have not answered. The recorded ones are among them even if their nodes were removed."""
    missing = [each for each in known.others if each not in witnesses]
    removed = {lineage.node, *lineage.standbys} - {0, known.node, *(each.node for each in known.others)}
    names = {each.node: each.name for each in lineage.names}
    return missing + [Server(node=node, name=names.get(node, ""), state=ABSENT) for node in sorted(removed)]


def _applicable_lineage(lineage: Lineage, best: Server, me: Server) -> Lineage:
    """Return the record, unless it has missed a promotion. Without a record, the master's own setting counts as `sync`."""
    last = lineage.history[-1] if lineage.history else None
    if last is None or (best.history[-1] != last and _recency_key(best, lineage)[:2] >= (last.term, True)):
        return Lineage(sync=max(lineage.sync, me.sync))
    return lineage


def _why_stale(best: Server, lineage: Lineage, servers: Sequence[Server]) -> str:
    primary = _format_server_names([next((each for each in servers if each.node == lineage.node), Server(node=lineage.node))])
    if lineage.history and not _has_last_promotion(best, lineage):
        return f"no server that answers has followed the last primary, {primary}; {_describe_loss(best, lineage)}; {OVERRULE}"
    if best.position < lineage.floor:
        return f"no server that answers is within max_lag of {primary}; {_describe_loss(best, lineage)}; {OVERRULE}"
    return ""


def _may_have_confirmed(server: Server, system: str, lineage: Lineage) -> bool:
    if not lineage.history:
        return server.state != UNMANAGED and not server.has_no_copy_of(system)
    return server.node not in lineage.out or not (server.state == ABSENT or server.has_no_copy_of(system))


def _servers_to_await(missing: Sequence[Server], system: str, waited_ms: int, safe: bool) -> list[Server]:
    """Return the members whose servers may still answer soon."""
    coming = [each for each in missing if each.state not in (ABSENT, FAILED, UNMANAGED) and not each.has_no_copy_of(system)]
    return [each for each in coming if waited_ms < (STARTING_MS if each.state == STARTING and not safe else SILENT_MS)]


def _describe_loss(best: Server, lineage: Lineage) -> str:
    lacking = lineage.position - min(best.position, fork_position(best.history, lineage.history))
    return f"{_format_server_names([best])} lacks " + (
        f"at least {format_bytes(lacking)} of WAL" if lacking > 0 else "an unknown amount"
    )


def _format_server_names(servers: Sequence[Server]) -> str:
    return ", ".join(each.name or each.address or f"node {each.node}" for each in servers)
