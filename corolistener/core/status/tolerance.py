"""The guarantee of `[vms] tolerate`: whether a start, a move or a maintenance would give it up.

Commands search a snapshot in their own process. Only this check searches in the core, because the check and the change of the
ledger must be one step. It tries a fifth as many cases as `plan --any`, and fewer if `heartbeat_ms` is below 500. So in a
nearly full cluster, it may refuse although that command says yes. It only warns if there are more than 2,500 VMs, or more
than 5 for each millisecond of `heartbeat_ms`.
"""

from dataclasses import replace

from corolistener.core.membership import presence
from corolistener.core.model.rows import EMPTY, Placed, Rows
from corolistener.core.operators.pending import Objection
from corolistener.core.placement import inputs, losses, storage
from corolistener.core.placement.current_layout import cluster_layout
from corolistener.core.placement.layout import Layout
from corolistener.core.placement.obstacles import format_loss_of
from corolistener.core.protocol import commands
from corolistener.core.status import failover
from corolistener.core.status.scope import StatusScope
from corolistener.ids import VmName

WORK_PER_MS = 200
HEARTBEAT_MOST_MS = 500
"""The work of one search in the core, for each millisecond of the heartbeat interval. A request needs at most two searches.
The lease has two intervals to spare, so they cannot end it."""


def snapshot_for_loss_search(s: StatusScope) -> tuple[Layout, failover.Bearable]:
    """Return what a client needs to judge any losses. Raises RequestRefused without quorum or an open ledger."""
    failover.refuse_without_ledger(s)
    layout = cluster_layout(s)
    bearable = failover.find_bearable_losses(s, len(s.group.present), failover.gaps_after_loss)
    layout = replace(layout, hosts=tuple(storage.capacity_after_repair(s, host) for host in layout.hosts))
    takers = {each.node for each in layout.takers}
    silent = failover.members_yet_to_check_needs(s)
    for node in s.group.present if bearable.losses else ():
        vms = [row.vm for row in s.replica.ledger.placements_on(node) if row.on]
        if gaps := failover.start_gaps(s, vms, takers - {node}, silent) + failover.finding_gaps(s, (node,), vms):
            return layout, failover.Bearable(0, (node,), tuple(gaps))
    return layout, bearable


def objection_to_change(s: StatusScope, change: Rows) -> Objection | None:
    """Return why the cluster would not tolerate its losses after this change, or None. It binds if the change is the cause."""
    wanted = s.config.vms.tolerate
    if not wanted:
        return None
    promise = f"{format_loss_of(wanted)} ([vms] tolerate)"
    plan = f"see `corolistener plan --any {wanted}`"
    work = WORK_PER_MS * min(s.config.timing.heartbeat_ms, HEARTBEAT_MOST_MS)
    work -= losses.SETUP_PER_VM * len(s.replica.ledger.placements)
    if work <= 0:
        return Objection(f"the master has too many VMs to check that they survive {promise}; {plan}", binding=False)
    uncertain = Objection(f"it is already uncertain that all VMs survive {promise}; {plan}", binding=False)
    unmet = Objection(f"even without this change, not all VMs would survive {promise}; {plan}", binding=False)
    bearable = failover.find_bearable_losses(s, wanted, failover.basic_gaps)
    if bearable.losses < wanted:
        return unmet if bearable.gaps else uncertain
    after = cluster_layout(s, replace(change, placed=tuple(_with_planned_node(s, row) for row in change.placed)))
    if losses.count_survivable_losses(after, after.pinned_vms(), wanted, work) == wanted:
        lacks = {gap["why"] for node in s.group.present for gap in failover.mirror_gaps(s, frozenset({node}))}
        if failover.Lack.MIRROR.value in lacks:
            return unmet
        return uncertain if lacks else None
    before = cluster_layout(s, EMPTY)
    pinned = before.pinned_vms()
    survived = losses.count_survivable_losses(before, pinned, wanted, work)
    if survived == wanted:
        why = f"it would no longer be certain that all VMs survive {promise}"
        return Objection(why, s.config.vms.refuses_overcommit, caused=True)
    return unmet if losses.is_count_exact(before, pinned, survived, work) else uncertain


def is_kept_after(s: StatusScope, change: Rows) -> bool:
    """Return False if this change would give the guarantee up, whatever `on_overcommit` says."""
    found = objection_to_change(s, change)
    return found is None or not found.caused


def reason_not_to_start(s: StatusScope, name: VmName, uuid: str) -> str:
    """Return why a user must not start this VM with libvirt, or ''. Only a managed VM that is off here can be judged."""
    row = s.replica.ledger.placements.get(s.replica.ledger.names.get(uuid, name))
    if row is None or row.on or row.node != s.me or not row.vm.matches_uuid(uuid) or not s.quorate or not s.replica.open:
        return ""
    found = objection_to_change(s, Rows(placed=(replace(row, on=True),)))
    if found is None or not found.binding:
        return ""
    return f"{found.why}; `{commands.vm_command('start --overcommit', row.vm.name)}` starts it anyway"


def _with_planned_node(s: StatusScope, row: Placed) -> Placed:
    """Return the row of a VM that is switched on at a lost node, with the node that the master will choose for it."""
    chosen = () if presence.is_present(s, row.node) else inputs.choose_nodes(s, [row]).placements
    return replace(row, node=chosen[0].node) if chosen else row
