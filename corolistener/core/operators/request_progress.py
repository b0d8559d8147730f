"""What the results of requests about VMs and about nodes have in common."""

from typing import NamedTuple

from corolistener.core.ledger import member_reports
from corolistener.core.membership import presence
from corolistener.core.model.migration import moves
from corolistener.core.model.rows import Placed, is_same_term
from corolistener.core.operators.pending import Followed
from corolistener.core.operators.scope import OperatorsScope
from corolistener.ids import NodeId

NAMED_MOST = 3
"""A failed drain gives the reasons for at most this number of VMs."""
UNSTORED = "the members changed before the request was stored; ask again"


class Done(NamedTuple):
    """The result of a request that has reached its goal on `node`."""

    node: NodeId


Result = Done | str | None
"""Done, or the reason for a failure, or None while the work continues."""


def is_change_settled(s: OperatorsScope, each: Followed) -> bool:
    """Return whether the ledger has the request's change, or will never get it.

    The master sends the change right after `Granted`, and no other change is in flight then. Until the change arrives, the
    ledger and the reports still show the failures of earlier requests.
    """
    return s.replica.version != each.granted_at


def why_change_is_missing(s: OperatorsScope, each: Followed, overruled: str) -> str:
    """Return why the ledger lacks a settled request's change. `overruled` says what a later request has done.

    A master that still leads has stored the change. After a new term, this node cannot tell whether the change was lost.
    """
    if each.granted_at is not None and is_same_term(each.granted_at, s.replica.version):
        return overruled
    return f"{overruled}, or {UNSTORED}"


def why_move_hangs(s: OperatorsScope, row: Placed) -> str:
    """Return why the VM's move does not end although its migration was aborted or has failed, or ''."""
    lag = member_reports.migration_lag_of(s, row)
    return (
        lag.why
        if lag is not None and lag.lag == moves.HUNG and member_reports.has_seen_current_row(s, row.vm.name, row.node)
        else ""
    )


def track_moves_and_failures(s: OperatorsScope, each: Followed, row: Placed, source: NodeId) -> None:
    """Record the VM's moves from `source`, and their failures. The source stops reporting an error when the move ends."""
    name = row.vm.name
    if row.to and row.node == source:
        report = (
            member_reports.instance_report(s, name, source) if member_reports.has_seen_current_row(s, name, source) else None
        )
        why = moves.cancellation_text(row) or (report.stuck or report.unheeded if report else "")
        each.moving[name] = row.to, why or each.moving.get(name, (row.to, ""))[1]
        if member_reports.move_would_fail_anywhere(s, row, report):
            each.final.add(name)
    elif name in each.moving:
        to, why = each.moving.pop(name)
        if row.node == source:
            lost = next(
                (f"{presence.node_name(s, node)} is lost" for node in (source, to) if not presence.is_present(s, node)), ""
            )
            each.failures.setdefault(name, []).append(why or lost or "the master's log says why")
