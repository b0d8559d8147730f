"""Compares the instances that the members report with the ledger, for `corolistener arm`."""

from collections.abc import Iterator
from dataclasses import dataclass
from enum import Enum

from corolistener.core.fencing import proofs, side
from corolistener.core.ledger import member_reports
from corolistener.core.model.config import ProofKind
from corolistener.core.model.reports import Pause, Report, VmState
from corolistener.core.model.rows import Placed
from corolistener.core.status.scope import StatusScope
from corolistener.ids import NodeId, VmName


class Discrepancy(Enum):
    """How a VM differs from its row. The most serious finding comes first."""

    ELSEWHERE = "elsewhere"
    UNSEEN = "unseen"
    DOWN = "down"
    PAUSED = "paused"
    MOVING = "moving"
    SHUT_DOWN = "shut-down"
    STARTED = "started"
    NEW = "new"


@dataclass(frozen=True, slots=True)
class Comparison:
    """The result of the comparison.

    - `agreeing`: the number of VMs that are as the ledger says.
    - `absent`: each node that is no member, with the kind of proof that it has or needs: `proven`, `agent` or `operator`.
    """

    agreeing: int
    differences: tuple[tuple[Discrepancy, VmName, NodeId], ...]
    absent: tuple[tuple[NodeId, str], ...]


def compare_instances_with_ledger(s: StatusScope) -> Comparison:
    """Return what differs from the ledger now."""
    rows = s.replica.ledger.placements
    found = [(what, name, row.node) for name, row in rows.items() if (what := _discrepancy_on_own_node(s, row)) is not None]
    found += [each for node in s.group.present for each in _unexpected_instances(s, node)]
    rank = list(Discrepancy).index
    absent = ((entry.id, _proof_held_or_needed(s, entry.id)) for entry in s.in_force.nodes if entry.id not in s.group.present)
    differing = {name for what, name, _ in found if what is not Discrepancy.NEW}
    return Comparison(
        len(rows) - len(differing), tuple(sorted(found, key=lambda each: (rank(each[0]), *each[1:]))), tuple(sorted(absent))
    )


def _discrepancy_on_own_node(s: StatusScope, row: Placed) -> Discrepancy | None:
    report = member_reports.instance_report(s, row.vm.name, row.node)
    if row.to:
        return Discrepancy.MOVING
    if report is not None and report.state is not None:
        return _discrepancy_of_instance(row, report)
    if not row.on:
        return None
    if report is not None or row.node not in s.group.present or not member_reports.is_inventory_complete(s, row.node):
        return Discrepancy.UNSEEN
    return Discrepancy.SHUT_DOWN if row.vm.name in s.group.peers[row.node].inventory.ended else Discrepancy.DOWN


def _discrepancy_of_instance(row: Placed, report: Report) -> Discrepancy | None:
    if report.state is VmState.RUNNING:
        return None if row.on else Discrepancy.STARTED
    return None if report.pause == Pause.USER.value else Discrepancy.PAUSED


def _unexpected_instances(s: StatusScope, node: NodeId) -> Iterator[tuple[Discrepancy, VmName, NodeId]]:
    """Yield a member's instances that the ledger does not place on it."""
    for report in s.group.peers[node].inventory.instances:
        row = s.replica.ledger.row_of(report.vm)
        if row is None and not report.unmanaged:
            yield Discrepancy.NEW, report.vm.name, node
        elif row is not None and node not in row.holders:
            yield Discrepancy.ELSEWHERE, row.vm.name, node


def _proof_held_or_needed(s: StatusScope, node: NodeId) -> str:
    if s.replica.ledger.proof_about(node) is not None:
        return "proven"
    master = s.elected.master
    fences = master is not None and master in s.group.peers and node in side.nodes_fenceable_by(s, master)
    return "agent" if fences and ProofKind.AGENT in proofs.accepted_kinds(s, node) else "operator"
