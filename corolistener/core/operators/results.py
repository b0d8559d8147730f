"""Follows an accepted request about a VM or a drain to its end, and answers "done" or "failed, because".

The node where the request was made decides the result. It reads only the ledger and the members' reports, which every member
has. So the result needs no message of its own, survives a change of master, and is also known under a master of an older
release. Following a request changes nothing in the cluster.
"""

from collections.abc import Iterable
from dataclasses import replace
from typing import NamedTuple

from corolistener.core.ledger import copies, member_reports, replication
from corolistener.core.membership import presence
from corolistener.core.model import arming, needs
from corolistener.core.model.migration import moves
from corolistener.core.model.reports import VmState
from corolistener.core.model.rows import Placed, same_term
from corolistener.core.operators.pending import Followed
from corolistener.core.operators.scope import OperatorsScope
from corolistener.core.placement import holds, inputs, storage
from corolistener.core.protocol.actions import Answer
from corolistener.core.protocol.requests import (
    BalanceRequest,
    CancelRequest,
    MaintenanceRequest,
    MoveRequest,
    StartRequest,
    StopRequest,
)
from corolistener.core.recovery import migration
from corolistener.core.recovery.agenda import agenda_of
from corolistener.core.recovery.planning import DRAIN_ATTEMPTS
from corolistener.ids import Instant, NodeId, VmName

FOLLOWED_MOST = 256
"""Limit for the followed requests of one node. A request stays here even if its client has disconnected."""
NAMED_MOST = 3
"""A failed drain gives the reasons for at most this number of VMs."""
UNSTORED = "the members changed before the request was stored; ask again"


class Done(NamedTuple):
    """The result of a request that has reached its goal on `node`."""

    node: NodeId


Result = Done | str | None
"""Done, or the reason for a failure, or None while the work continues."""


def accepted(s: OperatorsScope, number: int, where: NodeId, warned: tuple[tuple[str, str], ...]) -> bool:
    """Begin to follow a granted request. Return False if the operator does not wait for its result."""
    each = s.requests.followed.get(number)
    if each is None or s.requests.asked.until.pop(number, None) is None:
        return False
    each.where, each.granted_at = where, s.replica.version
    if not isinstance(each.request, MaintenanceRequest | BalanceRequest):
        each.before = s.replica.ledger.placements.get(each.request.name)
        each.stranded = each.before is not None and bool(storage.lost(s, each.before.vm, each.before.node))
    s.out.do(Answer(number, False, "ok", (("stage", "accepted"), ("node", str(where)), *warned)))
    return True


def answer(s: OperatorsScope, now: Instant) -> Iterable[Instant | None]:
    """Answer the followed requests that have ended or are out of time. Return the deadlines of the other requests."""
    followed = s.requests.followed
    for number, each in list(followed.items()):
        if each.stale_until is not None and now >= each.stale_until:
            each.stale_until = None
        if each.granted_at is None:
            if number not in s.requests.asked:  # refused, or never answered
                del followed[number]
            continue
        result = _result(s, each) if s.quorate and s.replica.open else None
        if result is not None or now >= each.until or len(followed) > FOLLOWED_MOST:
            s.out.do(_answer(number, followed.pop(number), result))
    return [at for each in followed.values() for at in (each.until, each.stale_until)]


def abandon(s: OperatorsScope) -> None:
    """Stop following after an invariant violation. The other members continue the work."""
    for number, each in s.requests.followed.items():
        if each.granted_at is not None:
            s.out.do(_answer(number, each, None))
    s.requests.followed.clear()


def _answer(number: int, each: Followed, result: Result) -> Answer:
    if isinstance(result, str):
        return Answer(number, True, "failed", (("why", result),))
    if result is None:
        return Answer(number, True, "ok", (("node", str(each.where)), ("pending", "True")))
    return Answer(number, True, "ok", (("node", str(result.node)),))


def _result(s: OperatorsScope, each: Followed) -> Result:
    request = each.request
    if isinstance(request, BalanceRequest):
        result = _balanced(s, each, request)
    else:
        result = _maintenance(s, each, request) if isinstance(request, MaintenanceRequest) else _vm(s, each, request)
    if isinstance(result, Done):
        # "Done" must outlast a loss of power, so it waits for the commit of the change that shows it.
        each.done_at = each.done_at if each.done_at and same_term(each.done_at, s.replica.version) else s.replica.version
        return result if replication.committed(s) >= each.done_at.index else None
    each.done_at = None
    if result is None and s.replica.ledger.panic is not None and _stored(s, each):
        return "{}: the work continues after {}".format(*arming.halted(s.replica.ledger.panic))
    return result


def _stored(s: OperatorsScope, each: Followed) -> bool:
    """Return whether the ledger has the request's change, or will never get it.

    The master sends the change right after `Granted`, and no other change is in flight then. Until the change arrives, the
    ledger and the reports still show the failures of earlier requests.
    """
    return s.replica.version != each.granted_at


# -- one VM


def _vm(s: OperatorsScope, each: Followed, request: StartRequest | StopRequest | MoveRequest | CancelRequest) -> Result:
    row = s.replica.ledger.placements.get(request.name)
    if row is None or each.before is None:
        return f"{request.name} is not managed any more"
    if isinstance(request, StopRequest):
        return _stopped(s, row, each.before)
    if isinstance(request, StartRequest) and _runs(s, row):
        return Done(row.node)
    if not _stored(s, each):
        return None
    if row.frozen:
        return f"{request.name} is frozen: it {row.frozen}"
    if isinstance(request, CancelRequest):
        return _cancelled(s, row, each.where)
    if isinstance(request, MoveRequest):
        return _moved(s, each, row, each.before.node)
    return f"{request.name} was not started: {UNSTORED}" if row == each.before and not row.on else _hopeless(s, row)


def _runs(s: OperatorsScope, row: Placed) -> bool:
    report = member_reports.report_of(s, row.vm.name, row.node)
    return row.on and not row.to and report is not None and report.state is VmState.RUNNING


def _stopped(s: OperatorsScope, row: Placed, before: Placed) -> Result:
    name = row.vm.name
    if row.on:
        anew = (row.node, row.generation) != (before.node, before.generation)
        return f"{name} was not stopped: it was placed on {presence.called(s, row.node)} meanwhile" if anew else None
    known = not presence.here(s, row.node) or (row.node in s.group.present and member_reports.complete(s, row.node))
    gone = all(member_reports.report_of(s, name, node) is None for node in s.group.present)
    return Done(row.node) if known and gone else None


def _moved(s: OperatorsScope, each: Followed, row: Placed, source: NodeId) -> Result:
    name = row.vm.name
    _watch(s, each, row, source)
    if row.to:
        return f"{name} was not moved from {presence.called(s, source)}: {why}" if (why := _hung(s, row)) else None
    if row.on and row.node == source and (presence.here(s, source) or not each.stranded):
        return f"{name} was not moved from {presence.called(s, source)}: {each.failures.get(name, [UNSTORED])[-1]}"
    if _lost_on_the_way(s, each, row, source):
        return f"{name} was not migrated: {presence.called(s, source)} is lost, so it boots on {presence.called(s, row.node)}"
    if not _runs(s, row):
        return _hopeless(s, row)
    if row.node != each.where and not each.stranded:
        return f"{name} runs on {presence.called(s, row.node)}, not on {presence.called(s, each.where)}"
    return None if copies.arriving(s, row) else _followed(s, row, source)


def _lost_on_the_way(s: OperatorsScope, each: Followed, row: Placed, source: NodeId) -> bool:
    """Return whether a live migration has lost the VM's memory together with its source."""
    live = isinstance(each.request, MoveRequest) and each.request.live and not each.stranded
    boots = row.on and each.before is not None and row.generation != each.before.generation
    return live and boots and not presence.here(s, source)


def _followed(s: OperatorsScope, row: Placed, source: NodeId) -> Result:
    """A VM has arrived. Return whether the VMs that must be together with it have left `source` too."""
    left = inputs.companions(s, replace(row, node=source))
    if any(each.to for each in left):
        return None
    if left:
        names = ", ".join(each.vm.name for each in left[:NAMED_MOST])
        return f"{row.vm.name} has moved, but not {names} of its group; `corolistener balance` joins them"
    return Done(row.node)


def _cancelled(s: OperatorsScope, row: Placed, source: NodeId) -> Result:
    name = row.vm.name
    if row.to and not moves.cancelled(row):
        return f"the migration of {name} was not cancelled: another has begun, or {UNSTORED}"
    if row.to:
        return f"the migration of {name} has not ended: {why}" if (why := _hung(s, row)) else None
    if row.node != source:
        return f"the migration of {name} was not cancelled in time: {name} is on {presence.called(s, row.node)}"
    return Done(source) if _runs(s, row) else _hopeless(s, row)


def _hung(s: OperatorsScope, row: Placed) -> str:
    """Return why the VM's move does not end although its migration was aborted or has failed, or ''."""
    lag = member_reports.lag_of(s, row)
    return lag.why if lag is not None and lag.lag == moves.HUNG and member_reports.knows(s, row.vm.name, row.node) else ""


def _watch(s: OperatorsScope, each: Followed, row: Placed, source: NodeId) -> None:
    """Record the VM's moves from `source`, and their failures. The source stops reporting an error when the move ends."""
    name = row.vm.name
    if row.to and row.node == source:
        report = member_reports.report_of(s, name, source) if member_reports.knows(s, name, source) else None
        why = moves.cancelled(row) or (report.stuck if report else "")
        each.moving[name] = row.to, why or each.moving.get(name, (row.to, ""))[1]
        if member_reports.fails_anywhere(s, row, report):
            each.final.add(name)
    elif name in each.moving:
        to, why = each.moving.pop(name)
        if row.node == source:
            lost = next((f"{presence.called(s, node)} is lost" for node in (source, to) if not presence.here(s, node)), "")
            each.failures.setdefault(name, []).append(why or lost or "the master's log says why")


def _hopeless(s: OperatorsScope, row: Placed) -> str | None:
    """Return why a VM is not going to run, or None. The planner is asked what the master asks it (core/recovery)."""
    name, where = row.vm.name, presence.called(s, row.node)
    if not row.on:
        return f"{name} was shut down meanwhile"
    if row.to:
        return None
    if not presence.here(s, row.node):
        owed = inputs.choose(s, [row]).owed if s.replica.ledger.proven(row.node) is not None else ()
        return (
            f"{name} does not run: {where} is lost, and no node can take it: {inputs.shown(owed[0].refusals)}" if owed else None
        )
    if needs.own(row.vm, needs.LAST_DISKS) and member_reports.report_of(s, name, row.node) is None:
        return f"{name} is not started: {holds.advice(row.vm, where)}"
    return _given_up(s, row)


def _given_up(s: OperatorsScope, row: Placed) -> str | None:
    """Return the reason if the VM's node has given up, and no untried node can take the VM."""
    peer, where = s.group.peers.get(row.node), presence.called(s, row.node)
    for trouble in peer.inventory.troubles if peer is not None else ():
        if trouble.name != row.vm.name or row.generation not in (trouble.given_up, trouble.elsewhere):
            continue
        if inputs.choose(s, [row], (*row.tried, row.node)).owed:
            tried = ", ".join(presence.called(s, node) for node in row.tried)
            more = (tried and f"failed to run on {tried}", holds.advice(row.vm, where), "the cluster will retry")
            why = f"{trouble.name} does not run: {where}: {trouble.why or 'it does not stay running'}, given up"
            return "; ".join(filter(None, (why, *more)))
    return None


# -- balance


def _balanced(s: OperatorsScope, each: Followed, request: BalanceRequest) -> Result:
    """A balance has ended when its agenda is gone. It is done if each VM is where the agenda wanted it."""
    agenda, rows = agenda_of(s.replica.ledger), s.replica.ledger.placements
    if not _stored(s, each):
        return None
    if agenda.by:
        each.targets = each.targets or {name: move.to for move in agenda.moves for name, _ in move.vms}
        return None
    if not request.most:
        return Done(each.where)
    missed = sorted(name for name, to in each.targets.items() if name in rows and rows[name].node != to)
    if missed:
        names = ", ".join(missed[:NAMED_MOST]) + ", ..." * (len(missed) > NAMED_MOST)
        return f"{len(missed)} of {len(each.targets)} VMs did not move ({names}); the master's log says why, as vm-not-moved"
    return Done(each.where) if each.targets else UNSTORED


# -- a node


def _maintenance(s: OperatorsScope, each: Followed, request: MaintenanceRequest) -> Result:
    node, name = request.node, presence.called(s, request.node)
    found = s.replica.ledger.maintenance.get(node)
    if not _stored(s, each):
        return None
    if (found is not None) != request.on or (request.drain and found is not None and not found.drained):
        return f"the maintenance of {name} was changed by another request, or {UNSTORED}"
    if not request.drain:
        return Done(node)
    if not presence.here(s, node):
        return f"{name} is no longer a member"
    return _drained(s, each, node)


def _drained(s: OperatorsScope, each: Followed, node: NodeId) -> Result:
    """A drain is done when no VM should run on the node. It has failed when none of the remaining VMs can be moved."""
    ledger = s.replica.ledger
    for name in sorted({*ledger.moving, *each.moving} & ledger.placements.keys()):
        _watch(s, each, ledger.placements[name], node)
    left = [row for name in sorted(ledger.at.get(node, ())) if (row := ledger.placements[name]).on]
    if not left:
        return Done(node)
    if any(row.to and not row.frozen and not _hung(s, row) for row in left):
        return None
    stay = _staying(s, each, left, node)
    if len(stay) < len(left):
        return None
    reasons = "; ".join(f"{name}: {why}" for name, why in sorted(stay.items())[:NAMED_MOST])
    count = "1 VM is" if len(left) == 1 else f"{len(left)} VMs are"
    return f"{count} left on {presence.called(s, node)}; {reasons}; the cluster will retry"


def _staying(s: OperatorsScope, each: Followed, left: list[Placed], node: NodeId) -> dict[VmName, str]:
    """Return those of the VMs `left` that this drain cannot move, with the reasons."""
    stay = {row.vm.name: f"frozen: it {row.frozen}" for row in left if row.frozen}
    for row in left:
        failures = each.failures.get(row.vm.name, [])
        spent = len(failures) >= DRAIN_ATTEMPTS or (bool(failures) and row.vm.name in each.final)
        if why := _hung(s, row) or (failures[-1] if spent else ""):
            stay[row.vm.name] = f"it could not be moved: {why}"
    rest = [row for row in left if row.vm.name not in stay and not _obstacle_may_end(s, each, row)]
    return stay | {owed.vm.name: inputs.shown(owed.refusals) for owed in inputs.choose(s, rest, {node}, live=True).owed}


def _obstacle_may_end(s: OperatorsScope, each: Followed, row: Placed) -> bool:
    """Return whether the drain waits for a VM that cannot be migrated.

    A job that has paused its VM ends soon. Any other obstacle may have ended just before the request.
    """
    if not inputs.immovable(s, row):
        return False
    return each.stale_until is not None or bool(migration.busy(s, row))
