"""Builds the answers to the requests `vms` and `plan`."""

from collections.abc import Iterable

from corolistener.answers import vms as answers
from corolistener.core.fencing.endurance import Endurance
from corolistener.core.model import addresses, preferences
from corolistener.core.model.config import UNTIL_BOOT
from corolistener.core.model.rows import Placed
from corolistener.core.model.vm import Capacity
from corolistener.core.placement.breaches import Breach
from corolistener.core.placement.obstacles import Refusal
from corolistener.core.questions import Questions
from corolistener.core.status.failover import Gap
from corolistener.core.status.vms import IN_DOUBT, CarrierStatus, Selection, VmStatus
from corolistener.errors import RequestRefused
from corolistener.ids import VmName
from corolistener.wire.control.arguments import Frame, node_in, nodes_in, shown, yes_in

MOST = 500
"""Maximum number of VMs in one answer, because the size of a frame is limited."""
KIB = 1024


def vms_frame(core: Questions, args: Frame, unmanaged: Iterable[tuple[str, str]]) -> answers.Vms:
    """Return the answer to `vms`. Raises RequestRefused."""
    selection = _selection_in(args)
    vms, more = core.vms(selection)
    first = selection.names is None and not selection.after
    states, owed = core.vm_counts() if selection.most == 0 else ({}, {})
    called = {entry.id: entry.name for entry in core.files().nodes}
    explained = yes_in(args, "explain", False) and len(vms) == 1
    broken = core.breaches()
    frame: answers.Vms = {
        "vms": [_vm(each, called.get(each.placed.node, ""), broken.get(each.placed.vm.name, ())) for each in vms],
        "more": vms[-1].placed.vm.name if more and vms else None,
        "states": dict(states),
        "owed": dict(owed),
        "misplaced": len(broken),
        "nodes": [_carrier(each) for each in core.carriers()] if first else [],
        "unmanaged": _let_go(core, unmanaged) if first else [],
    }
    if explained:
        frame["candidates"] = [
            {
                "node": each.node,
                "obstacle": each.obstacle,
                "subject": each.subject,
                "free_mib": each.free_mib,
                "missing_mib": each.missing_mib,
            }
            for each in core.candidates(vms[0].placed.vm.name)
        ]
    return frame


def _selection_in(args: Frame) -> Selection:
    """Return the selection of VMs in the arguments of a `vms` request. Raises RequestRefused."""
    names, after = args.get("names"), args.get("after", "")
    if names is not None and not (isinstance(names, list) and all(isinstance(each, str) for each in names)):
        raise RequestRefused("bad-request", f"names: expected a list of names, found {shown(names)}")
    if not isinstance(after, str):
        raise RequestRefused("bad-request", f"after: expected a name, found {shown(after)}")
    most = args.get("most", MOST)
    if type(most) is not int or not 0 <= most <= MOST:
        raise RequestRefused("bad-request", f"most: expected 0 to {MOST}, found {shown(most)}")
    node = node_in(args, "node") if args.get("node") is not None else None
    picked = frozenset(map(VmName, names)) if names is not None else None
    return Selection(picked, node, VmName(after), most)


def _let_go(core: Questions, here: Iterable[tuple[str, str]]) -> list[answers.Unmanaged]:
    """Return the unmanaged VMs of this node, plus the VMs that members report but that are missing from the ledger."""
    found: list[answers.Unmanaged] = [{"name": name, "why": why, "node": None} for name, why in sorted(here)]
    for node, each in core.unmanaged():
        found = [one for one in found if one["name"] != each.vm.name]
        found.append({"name": each.vm.name, "why": each.unmanaged, "node": node})
    return found


def _vm(status: VmStatus, node_name: str, broken: Iterable[Breach]) -> answers.Vm:
    row, vm = status.placed, status.placed.vm
    instances: list[answers.Instance] = [
        {
            "node": node,
            "state": each.state.value if each.state is not None else IN_DOUBT,
            "generation": each.generation,
            "rogue": each.rogue,
            "stuck": each.stuck,
        }
        for node, each in status.instances
    ]
    return {
        "name": vm.name,
        "node": row.node,
        "node_name": node_name,
        "to": row.to or None,
        "state": status.state,
        "pause": status.pause,
        "on": row.on,
        "frozen": row.frozen,
        "generation": row.generation,
        "priority": vm.priority,
        "order": vm.start_order,
        "memory_mib": vm.memory_kib // KIB,
        "cpus": vm.cpus,
        "storages": sorted(vm.storages),
        "together": sorted(vm.together),
        "apart": sorted(vm.apart),
        "nodes": None if vm.nodes is None else sorted(vm.nodes),
        **_wishes(row, broken),
        "definition": vm.definition,
        "live": row.live,
        "tried": list(row.tried),
        "local": list(status.local),
        "unmanaged": status.unmanaged,
        "unkept": status.unkept,
        "agent_said": status.agent_said,
        "witness": status.witness,
        "volumes": [{"path": path, "active": list(nodes)} for path, nodes in status.volumes],
        "addresses": list(addresses.of(vm)),
        "bound": status.bound,
        "advice": status.advice,
        "storage_problem": status.storage_problem,
        "lacks": [{"node": node, "need": need} for node, need in status.lacks],
        "others": [{"node": node, "uuid": uuid} for node, uuid in status.others],
        "uuid": vm.uuid,
        "troubles": [
            {"node": node, "why": each.why, "given_up": each.given_up == row.generation} for node, each in status.troubles
        ],
        "instances": instances,
        "copies": [{**each, "stray": each["rogue"]} for each in instances],
        "owed": status.owed,
        "why": status.why,
        "refusals": _refusals(status.refusals),
    }


def _wishes(row: Placed, broken: Iterable[Breach]) -> answers.Wishes:
    (scores, failback), marks = preferences.of(row.vm), preferences.marks(row.later)
    return {
        "prefer": [{"node": node, "score": scores[node]} for node in sorted(scores, key=lambda node: -scores[node])],
        "failback": failback,
        "home": marks.home if marks.home not in (0, row.node) else None,
        "held": marks.held,
        "failed_moves": marks.failures,
        "breaches": [{"rule": each.rule, "other": each.other} for each in broken],
    }


def _refusals(refusals: Iterable[Refusal]) -> list[answers.Refusal]:
    return [{"obstacle": each.obstacle.value, "nodes": each.nodes, "subject": each.subject} for each in refusals]


def _carrier(status: CarrierStatus) -> answers.Carrier:
    maintenance = status.maintenance
    return {
        "id": status.node,
        "name": status.name,
        "here": status.here,
        "takes": not status.why,
        "why": status.why,
        **_capacity(status.capacity, status.free_kib),
        "vms": status.vms,
        "blocked": list(status.blocked),
        "maintenance": None
        if maintenance is None
        else {"drained": maintenance.drained, "by": maintenance.by, "leaving": bool(maintenance.incarnation)},
    }


def _capacity(capacity: Capacity | None, free_kib: int) -> answers.Capacity:
    if capacity is None:
        return {
            "memory_mib": None,
            "reserved_percent": None,
            "free_mib": None,
            "cpus": None,
            "limit": None,
            "storages": None,
            "lacks": None,
        }
    return {
        "memory_mib": capacity.memory_kib // KIB,
        "reserved_percent": capacity.reserved_memory_percent,
        "free_mib": free_kib // KIB,
        "cpus": capacity.cpus,
        "limit": capacity.vm_limit,
        "storages": sorted(capacity.storages),
        "lacks": sorted(capacity.lacks),
    }


def plan_frame(core: Questions, args: Frame) -> answers.Plan:
    """Return the answer to `plan`. Raises RequestRefused if a node is unknown, quorum is lost, or the ledger is not open."""
    drained = args.get("drain") is not None
    if drained == (args.get("lose") is not None):
        raise RequestRefused("bad-request", "plan: either lose or drain is required")
    nodes = frozenset((node_in(args, "drain"),) if drained else nodes_in(args, "lose"))
    forecast = core.plan(nodes, drained)
    return {
        "placements": [
            {
                "vm": each.vm.name,
                "from": forecast.sources[each.vm.name],
                "to": each.node,
                "reason": each.reason.choice.value if each.reason is not None else "",
                "joined": each.reason.joined if each.reason is not None else "",
                "left_mib": each.reason.left_kib // KIB if each.reason is not None else 0,
            }
            for each in forecast.plan.placements
        ],
        "owed": [
            {"vm": each.vm.name, "from": forecast.sources[each.vm.name], "refusals": _refusals(each.refusals)}
            for each in forecast.plan.owed
        ],
        "frozen": [_frozen(row) for row in forecast.frozen],
        "quorate": forecast.quorate,
        "gaps": _gaps(forecast.gaps),
        "endurance": endurance_frame(forecast.endurance) if forecast.endurance is not None else None,
    }


def balance_frame(core: Questions, most: int) -> answers.Balance:
    """Return the answer to `balance-plan`. Raises RequestRefused if quorum is lost, or the ledger is not open."""
    found = core.balance(most)
    return {
        "moves": [
            {"vm": name, "from": source, "to": each.to, "step": step, "cause": each.cause}
            for step, each in enumerate(found.plan.moves, 1)
            for name, source in each.vms
        ],
        "more": found.plan.more,
        "by": found.by,
        "waits": found.waits,
        "misplaced": list(found.broken),
        "loads": [{"node": node, "before": before, "after": after} for node, before, after in found.loads],
        "overcommits": found.overcommits,
    }


def failover_frame(core: Questions) -> answers.Failover:
    """Return the answer to `failover`."""
    losses: list[answers.Loss] = [{"lose": list(lost), "gaps": _gaps(gaps)} for lost, gaps in core.failover()]
    figures = core.endurance()
    return {"losses": losses, "endurance": endurance_frame(figures) if figures is not None else None}


def endurance_frame(figures: Endurance) -> answers.Endurance:
    """Return the figures as the answers have them."""
    return answers.Endurance(
        network_ms=figures.network_ms,
        with_storage_ms=figures.with_storage_ms,
        failover_ms=figures.failover_ms,
        agents=figures.agents,
        lock_ms=None if figures.lock_ms == UNTIL_BOOT else figures.lock_ms,
        releases=figures.releases,
    )


def _gaps(gaps: tuple[Gap, ...]) -> list[answers.Gap]:
    return [{"why": each.why.value, "nodes": list(each.nodes)} for each in gaps]


def _frozen(row: Placed) -> answers.Frozen:
    return {"vm": row.vm.name, "from": row.node, "why": row.frozen}
