"""Builds the answer to `plan`: what the master would decide if nodes were lost or drained now."""

from collections.abc import Mapping
from typing import assert_never

from corolistener.answers.vms import Forecast, Placement, Stall
from corolistener.core.fencing import holds, proofs
from corolistener.core.fencing.node_states import NodeState, node_state_of
from corolistener.core.hold.hold_status import held_nodes, holds_endangered_by_loss
from corolistener.core.ledger import replication
from corolistener.core.membership import presence
from corolistener.core.mirrors import dependencies
from corolistener.core.model import boot_wait, need_texts, needs
from corolistener.core.model.rows import Placed
from corolistener.core.model.vm import Vm
from corolistener.core.placement import eligibility, inputs, networks, planner
from corolistener.core.placement.inputs import plan_for_loss_or_drain
from corolistener.core.placement.obstacles import Obstacle, Refusal, refusals_as_answers
from corolistener.core.status import failover, outages, unprotected
from corolistener.core.status.scope import StatusScope
from corolistener.errors import RequestRefused
from corolistener.ids import NodeId


def build_forecast(s: StatusScope, nodes: frozenset[NodeId], drained: bool) -> Forecast:
    """Return the forecast. Raises RequestRefused for an unknown node, and without quorum or an open ledger."""
    known = {*(entry.id for entry in s.in_force.nodes), *s.replica.ledger.nodes_with_vms()}
    if strange := sorted(nodes - known):
        raise RequestRefused("unknown-node", f"no node of the nodelist has the id {strange[0]}")
    failover.refuse_without_ledger(s)
    rows = s.replica.ledger.placements
    plan = plan_for_loss_or_drain(s, nodes, drained)
    if drained and (why := _why_cannot_drain(s, min(nodes))):
        plan = _plan_with_all_vms_refused(plan, why)
    frozen = (rows[name] for name in sorted(s.replica.ledger.frozen))
    targets = {each.node for each in plan.placements}
    vms = [each.vm for each in plan.placements]
    starts = failover.start_gaps(s, vms, targets, failover.members_yet_to_check_needs(s)) + failover.finding_gaps(s, nodes, vms)
    delays = {} if drained else boot_wait.longest_delays_s(vms)
    forecast: Forecast = {
        "placements": [_describe_placement(each, rows[each.vm.name].node, delays) for each in plan.placements],
        "owed": [
            {"vm": each.vm.name, "from": rows[each.vm.name].node, "refusals": refusals_as_answers(each.refusals)}
            for each in plan.owed
        ],
        "frozen": [{"vm": row.vm.name, "from": row.node, "why": row.frozen} for row in frozen if row.node in nodes],
        "quorate": drained or failover.keeps_quorum_without(s, nodes),
        "gaps": [] if drained else failover.hold_gaps(s, nodes) + failover.gaps_after_loss(s, nodes) + starts,
        "endurance": None if drained else outages.endurance_after_loss(s, nodes),
        "local_networks": networks.local_networks_crossed(s, plan.placements),
        "unprotected_by_node": unprotected.describe_nodes(s, nodes),
    }
    _add_mirror_effects(s, forecast, nodes, drained)
    return forecast


def _add_mirror_effects(s: StatusScope, forecast: Forecast, nodes: frozenset[NodeId], drained: bool) -> None:
    if not drained:
        if stall := _mirror_write_stall(s, nodes):
            forecast["stall"] = stall
        return
    node = min(nodes)
    if resyncs := dependencies.resyncs_awaited_by_drain(s, node):
        forecast["resyncs"] = resyncs
    if danger := dependencies.why_host_must_stay_on(s, node):
        forecast["danger"] = danger


def _mirror_write_stall(s: StatusScope, lost: frozenset[NodeId]) -> Stall | None:
    vms = dependencies.vms_stalled_by_loss(s, lost)
    if not vms:
        return None
    times = [figures["failover_ms"] for node in lost if (figures := outages.node_endurance(s, node))]
    return {
        "vms": list(vms),
        "needs_proof": not replication.can_commit(s, frozenset(s.group.present) - lost),
        "proof_ms": None if None in times else max(filter(None, times), default=None),
    }


def _why_cannot_drain(s: StatusScope, node: NodeId) -> str:
    """Return why no VM can leave a node now, or ''."""
    match state := node_state_of(s, node):
        case NodeState.MEMBER | NodeState.RESTARTING | NodeState.OFF:
            return eligibility.describe_silent_libvirt(s, node)
        case NodeState.HELD | NodeState.PERHAPS_HELD:
            return f"{presence.node_name(s, node)} has no working daemon"
        case NodeState.LOST:
            return f"{presence.node_name(s, node)} is lost"
        case _:
            assert_never(state)


def _plan_with_all_vms_refused(plan: planner.Plan, why: str) -> planner.Plan:
    vms = [each.vm for each in plan.placements] + [each.vm for each in plan.owed]
    refusals = (Refusal(Obstacle.IMMOVABLE, 0, why),)
    return planner.Plan((), tuple(planner.Unplaced(vm, refusals, (vm.name,)) for vm in vms))


def why_reset_would_harm(s: StatusScope, node: NodeId, rows: list[Placed]) -> str:
    """Return why the reset of a held node would leave one of these VMs down, or stop other VMs; '' if it would not."""
    lost = frozenset({node})
    if holds.may_run_unprotected_vms(s, node):
        return "it may have VMs that are not protected"
    if held := holds_endangered_by_loss(s, lost):
        return f"the hold of {presence.format_node_names(s, held)} would end too"
    if frozen := [row.vm.name for row in rows if row.frozen]:
        return f"{frozen[0]} is in conflict"
    names = {row.vm.name for row in rows}
    plan = inputs.choose_nodes(s, [*rows, *_vms_of_other_lost_nodes(s)], lost, sure=True)
    if owed := [each for each in plan.owed if each.vm.name in names]:
        return f"{owed[0].vm.name} could not start elsewhere: {inputs.format_refusals(owed[0].refusals)}"
    if failover.mirror_gaps(s, lost):
        return "it may have the only current copy of a mirror"
    vms = [row.vm for row in rows]
    targets = {each.node for each in plan.placements}
    gaps = failover.start_gaps(s, vms, targets, failover.members_yet_to_check_needs(s)) + failover.finding_gaps(s, lost, vms)
    if gaps or not failover.keeps_quorum_without(s, lost):
        return f"its VMs might not start: see `corolistener plan --lose {presence.command_argument(s, node)}`"
    return ""


def _vms_of_other_lost_nodes(s: StatusScope) -> list[Placed]:
    """Return the VMs of lost nodes. They need room too."""
    lost = set(proofs.nodes_awaiting_recovery(s)) - held_nodes(s)
    return [row for node in sorted(lost) for row in s.replica.ledger.placements_on(node) if row.relocatable]


def _describe_placement(placement: planner.Placement, source: NodeId, delays: Mapping[int, int]) -> Placement:
    """`delays`: the seconds by which boot waits can delay each start order."""
    reason = placement.reason
    return {
        "vm": placement.vm.name,
        "from": source,
        "to": placement.node,
        "reason": reason.choice.value if reason is not None else "",
        "joined": reason.joined if reason is not None else "",
        "left_mib": reason.left_kib // 1024 if reason is not None else 0,
        "loses": _describe_failover_losses(placement.vm),
        "delay_s": delays.get(placement.vm.start_order, 0),
    }


def _describe_failover_losses(vm: Vm) -> list[str]:
    losses = needs.losses_of(vm)
    return need_texts.format_losses(losses._replace(overruled=losses.overruled - {needs.DRIFTED}))
