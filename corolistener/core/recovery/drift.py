"""The master ties the VMs to a held node that may have changed there (safety rule 51).

Safety rule 51, changes during a hold: No VM boots from a definition or state that a held node may have outdated. The node's
keeper names the changed VMs, and the master ties them to that node before any request or relocation.

The tie is a need that only this node meets. So it binds every later master. `needs.OF_HOLDS` says which report ends it.

If the drift is unknown, all VMs of the node are tied. A change under a working daemon is no drift, so a usual failover waits
for nothing. A node can still die with a drift: if its lease was not renewed for three beats, or within 30 s of a hold whose
changes are not recorded yet.
"""

from collections.abc import Collection
from dataclasses import replace

from corolistener.core.fencing import holds
from corolistener.core.ledger import member_reports
from corolistener.core.membership import presence
from corolistener.core.model import needs, origin
from corolistener.core.model.hold.drift import NO_DRIFT, Drift, vm_name_tag
from corolistener.core.model.rows import Placed, Rows
from corolistener.core.model.ties import Tie
from corolistener.core.recovery import adoption
from corolistener.core.recovery.scope import RecoveryScope
from corolistener.ids import Instant, NodeId


def next_tie_changes(s: RecoveryScope, now: Instant) -> Rows:
    """Return the change that ties or frees VMs. It must precede every decision that starts a VM."""
    ledger = s.replica.ledger
    drifts = {node: holds.drift_of(s, node, now) for node in ledger.nodes_with_vms() if not presence.is_present(s, node)}
    heard = {node for node in drifts if holds.is_held(s, node, now)}
    names = {name for node in drifts if node in heard or drifts[node] != NO_DRIFT for name in ledger.at[node]}
    names.update(name for node, drift in s.hold.report.drifts if drift.astray for name in ledger.at.get(node, ()))
    rows = (_row_with_new_ties(s, ledger.placements[name], drifts, heard) for name in sorted(names | ledger.drifted))
    return Rows(placed=tuple(filter(None, rows)))


def _row_with_new_ties(s: RecoveryScope, row: Placed, drifts: dict[NodeId, Drift], heard: set[NodeId]) -> Placed | None:
    """Return the row with other ties, or None. `heard`: the nodes whose drift is current."""
    if needs.DRIFTED in needs.losses_of(row.vm).overruled:
        return _row_after_forced_start(s, row)
    nodes = _absent_data_holders(s, row)
    if not nodes:
        return _row_after_node_returned(s, row)
    ties = {tie for node in nodes if (tie := _tie_for_drift(row, node, drifts[node]))}
    before = needs.OF_HOLDS.intersection(needs.ties_of(row.vm))
    ties |= before & {needs.ENDED_ASTRAY}
    if needs.ASTRAY in before and any(vm_name_tag(row.vm.name) in drifts[node].stopped for node in nodes):
        ties = {needs.ASTRAY} | (ties - {needs.DRIFTED})  # the keeper forgets the disks of an ended instance that is tied
    if not heard.issuperset(row.holders):
        ties |= before  # an earlier master may have heard more
    if ties == before:
        return None
    return _with_ties(row, ties)


def _with_ties(row: Placed, ties: Collection[Tie]) -> Placed:
    return replace(row, vm=needs.with_ties(needs.without_hold_ties(row.vm), ties))


def _row_after_forced_start(s: RecoveryScope, row: Placed) -> Placed | None:
    """Return the row without the mark of `vm start --force`; None while the VM waits to leave a node that is off."""
    if presence.is_present(s, row.node):
        return _with_ties(row, ())
    if row.on and s.replica.ledger.proof_about(row.node) is not None:
        return None
    return _with_ties(row, {needs.DRIFTED})


def _row_after_node_returned(s: RecoveryScope, row: Placed) -> Placed | None:
    """Return the row with other ties, or None, if the VM's node is back and has no instance."""
    if row.node not in s.group.present or member_reports.instance_report(s, row.vm.name, row.node) is not None:
        return None
    ties = needs.hold_ties_of(row.vm)
    if needs.ENDED_ASTRAY in ties:
        return None
    if needs.ASTRAY in ties or holds.has_undefined_disks(s, row):
        return _with_ties(row, {needs.ENDED_ASTRAY})
    if ties and _has_nothing_newer(s, row):
        return _with_ties(row, ())
    return None


def _has_nothing_newer(s: RecoveryScope, row: Placed) -> bool:
    """Return whether a member will never report its stopped VM, because it has no definition, or only a leftover."""
    if row.on or not member_reports.is_inventory_complete(s, row.node) or adoption.is_edit_pending(s, row):
        return False
    return row.node not in member_reports.nodes_with_dormant_vm(s, row) or not origin.is_at(row.vm, row.node)


def _absent_data_holders(s: RecoveryScope, row: Placed) -> list[NodeId]:
    """Return the absent nodes that may have the VM's newest data. The target of a move gets it only by a live migration."""
    if presence.is_present(s, row.node) and member_reports.instance_report(s, row.vm.name, row.node) is not None:
        return []
    nodes = row.holders if row.live else (row.node,)
    return [node for node in nodes if not presence.is_present(s, node)]


def _tie_for_drift(row: Placed, node: NodeId, drift: Drift) -> Tie | None:
    """Return the tie that follows from a node's drift, or None."""
    tag = vm_name_tag(row.vm.name)
    if tag not in drift.changed:
        return needs.UNWATCHED if drift.unknown else None
    if tag in drift.astray:
        return needs.ASTRAY
    if origin.is_elsewhere(row.vm, node):
        return needs.ASTRAY  # that node would take its newer definition for a leftover
    return needs.DRIFTED
