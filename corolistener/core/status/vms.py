"""Builds the answer to `vms`.

It is computed on request from the reports of all members, so any node can answer for the whole cluster."""

from collections import Counter, defaultdict
from collections.abc import Iterable
from dataclasses import dataclass, field

from corolistener.answers import vms as answers
from corolistener.answers.vms import Instance, Lack, Unmanaged, Vm, Vms
from corolistener.core.fencing import agents, vm_witness
from corolistener.core.ledger import state_disk
from corolistener.core.membership import presence
from corolistener.core.model import addresses, arming
from corolistener.core.model.needs import LAST_DISKS, SAVED, lacking, needs_of, own
from corolistener.core.model.reports import Pause, Report, Trouble, VmState
from corolistener.core.model.rows import Placed
from corolistener.core.placement import holds, inputs, storage
from corolistener.core.placement.breaches import Breach
from corolistener.core.placement.obstacles import Refusal, listed
from corolistener.core.status import rules, storages
from corolistener.core.status.candidates import candidates_of
from corolistener.core.status.carriers import carriers_of
from corolistener.core.status.scope import StatusScope
from corolistener.core.vms import activation
from corolistener.ids import NodeId, VmName

IN_DOUBT, UNKEPT, UNPLACED, BOUND = "in-doubt", "unkept", "unplaced", "bound"


@dataclass(frozen=True, slots=True)
class Selection:
    """A filter for VMs, with pagination.

    - `names`: if set, only VMs with these names are selected.
    - `node`: if set, only VMs that are placed on this node, or are moving to it, are selected.
    - `after`: the page contains only names that sort after this name.
    - `most`: the maximum number of VMs on a page.
    - `explain`: True if the answer about a single VM must say which nodes could take it.
    """

    names: frozenset[VmName] | None = None
    node: NodeId | None = None
    after: VmName = VmName("")
    most: int = 500
    explain: bool = False


@dataclass(slots=True)
class MemberReports:
    """The members' reports about the selected VMs.

    `refused` holds the VMs of lost nodes that fit on no node. `refused` is computed on first use, and is None until then.
    """

    reports: dict[VmName, dict[NodeId, Report]] = field(default_factory=lambda: defaultdict(dict))
    troubles: dict[VmName, dict[NodeId, Trouble]] = field(default_factory=lambda: defaultdict(dict))
    others: dict[VmName, dict[NodeId, str]] = field(default_factory=lambda: defaultdict(dict))
    storages: Counter[str] = field(default_factory=Counter)
    carriers: int = 0
    lacks: dict[NodeId, frozenset[str]] = field(default_factory=dict)
    present: frozenset[NodeId] = frozenset()
    refused: dict[VmName, tuple[Refusal, ...]] | None = None


def vms_of(s: StatusScope, selection: Selection, unmanaged: Iterable[tuple[str, str]] = ()) -> Vms:
    """Return the answer to `vms`. `unmanaged`: the names of this node's unmanaged VMs, each with the reason."""
    rows = s.replica.ledger.placements
    there = rows.keys() if selection.node is None else s.replica.ledger.at.get(selection.node, set())
    found = sorted(there if selection.names is None else selection.names & there)
    chosen = [name for name in found if name > selection.after]
    page = chosen[: selection.most]
    members = _sight(s, set(page)) if page else MemberReports()
    first, broken = selection.names is None and not selection.after, rules.broken(s)
    answer: Vms = {
        "vms": [_described(s, rows[name], members, broken.get(name, ())) for name in page],
        "more": page[-1] if 0 < len(page) < len(chosen) else None,
        "states": {},
        "owed": {},
        "misplaced": len(broken),
        "nodes": carriers_of(s) if first else [],
        "unmanaged": _unmanaged(s, unmanaged) if first else [],
    }
    if selection.most == 0:
        states, waits = _survey(s)
        answer["states"] = dict(states)
        answer["owed"] = {why: len(names) for why, names in waits.items()}
    if selection.explain and len(page) == 1:
        answer["candidates"] = candidates_of(s, page[0])
    return answer


def waiting(s: StatusScope) -> dict[str, list[VmName]]:
    """Return the names of the VMs that need attention, grouped by reason.

    - VMs that should run, but that no node is starting.
    - VMs that no other node could start (UNKEPT, BOUND).
    - VMs that a member has suspended, and that the ledger does not mark as running (UNPLACED).
    """
    return _survey(s)[1]


def _survey(s: StatusScope) -> tuple[Counter[str], dict[str, list[VmName]]]:
    rows, found = s.replica.ledger.placements, defaultdict[str, list[VmName]](list)
    members, states = _sight(s, set(rows)), Counter[str]()
    for name, row in sorted(rows.items()):
        state = _state(s, row, members)
        why, _ = _owed(s, row, state, members)
        states[state if state != "none" else "down" if row.on else "off"] += 1
        if not why and any(report.unkept for node, report in members.reports[name].items() if node in row.holders):
            why = UNKEPT
        if not why and row.on and _bound(row, members, _lacks(row, members)):
            why = BOUND
        if why:
            found[why].append(name)
    if unplaced := _unplaced(s):
        found[UNPLACED] = unplaced
    return states, dict(found)


def _unplaced(s: StatusScope) -> list[VmName]:
    """Return the VMs that are still suspended because a user started them while their node had no lease.

    The node resumes such a VM only if the ledger marks the VM as running. These VMs are either not in the ledger yet, or are
    still marked as shut down.
    """
    found = set[VmName]()
    for node in sorted(s.group.present):
        for report in s.group.peers[node].inventory.instances:
            ours = report.pause in ("", Pause.NODE.value)  # any other pause is the user's, or ends automatically
            if report.state is VmState.SUSPENDED and ours and not report.unmanaged:
                row = s.replica.ledger.row_of(report.vm)
                if row is None or (row.node == node and not (row.on or row.to or row.frozen)):
                    found.add(report.vm.name)
    return sorted(found)


def _described(s: StatusScope, row: Placed, members: MemberReports, broken: Iterable[Breach]) -> Vm:
    vm, state, entry = row.vm, _state(s, row, members), s.entry(row.node)
    why, refusals = _owed(s, row, state, members)
    lock, troubles = _troubles(s, row, state, members)
    reports, lacks = sorted(members.reports[vm.name].items()), _lacks(row, members)
    held = [report for node, report in reports if node in row.holders]
    instances = [_instance(node, each) for node, each in reports]
    return {
        "name": vm.name,
        "node": row.node,
        "node_name": entry.name if entry is not None else "",
        "to": row.to or None,
        "state": state,
        "pause": _first(each.pause for each in held) if state == VmState.SUSPENDED.value else "",
        "on": row.on,
        "frozen": row.frozen,
        "generation": row.generation,
        "priority": vm.priority,
        "order": vm.start_order,
        "memory_mib": vm.memory_kib // 1024,
        "cpus": vm.cpus,
        "storages": sorted(vm.storages),
        "together": sorted(vm.together),
        "apart": sorted(vm.apart),
        "nodes": None if vm.nodes is None else sorted(vm.nodes),
        **rules.wishes(row, broken),
        "definition": vm.definition,
        "live": row.live,
        "tried": list(row.tried),
        "local": _local(s, row, members),
        "unmanaged": _first(each.unmanaged for each in held),
        "unkept": _first(each.unkept for each in held),
        "agent_said": _first(agents.last_words(s, node) for node in row.holders) if why == "no-proof" else "",
        "witness": vm_witness.finding(s, row.node),
        "volumes": [{"path": path, "active": list(nodes)} for path, nodes in activation.active_on(s, row)],
        "addresses": list(addresses.of(vm)),
        "bound": _bound(row, members, lacks),
        "advice": lock or _hindrance(s, row, why, state),
        "storage_problem": storages.problem_of(s, row),
        "lacks": lacks,
        "others": [{"node": node, "uuid": uuid} for node, uuid in sorted(members.others[vm.name].items())],
        "uuid": vm.uuid,
        "troubles": troubles,
        "instances": instances,
        "copies": [{**each, "stray": each["rogue"]} for each in instances],
        "owed": bool(why),
        "why": why,
        "refusals": listed(refusals),
    }


def _first(texts: Iterable[str]) -> str:
    return next(filter(None, texts), "")


def _instance(node: NodeId, report: Report) -> Instance:
    state = report.state.value if report.state is not None else IN_DOUBT
    return {"node": node, "state": state, "generation": report.generation, "rogue": report.rogue, "stuck": report.stuck}


def _troubles(s: StatusScope, row: Placed, state: str, members: MemberReports) -> tuple[str, list[answers.Trouble]]:
    """Return the lock of a lost node for which the VM waits, and the troubles that this does not explain."""
    troubles = members.troubles[row.vm.name]
    lock = storages.lock_of(s, row, troubles.get(row.node)) if state == "starting" else ""
    return lock, [
        {"node": node, "why": each.why, "given_up": each.given_up == row.generation}
        for node, each in sorted(troubles.items())
        if not (lock and each.locked)
    ]


def _hindrance(s: StatusScope, row: Placed, why: str, state: str) -> str:
    return _advice(s, row, why) or _blocked(s, row, state) or _disks(s, why, state)


def _advice(s: StatusScope, row: Placed, why: str) -> str:
    """Return the advice for a VM that waits for its data, or that would wait at its next start."""
    waits = why == "given-up" or not presence.here(s, row.node) or own(row.vm, LAST_DISKS) or own(row.vm, SAVED)
    return holds.advice(row.vm, presence.called(s, row.node)) if waits else ""


def _blocked(s: StatusScope, row: Placed, state: str) -> str:
    """Return which other node keeps a VM from starting by an active volume, or ''."""
    return next((f"it waits: {each.why}" for each in activation.blockers(s, row)), "") if state == "starting" else ""


def _disks(s: StatusScope, why: str, state: str) -> str:
    """Return the failed state disks, if the VM waits for a commit or for a node that takes it."""
    uncommitted = (bool(why) or state == "starting") and s.replica.committed < s.replica.version.index
    return state_disk.described(s) if uncommitted or why == "no-room" else ""


def _lacks(row: Placed, members: MemberReports) -> list[Lack]:
    """Return the other members that do not meet the VM's requirements, each with its first unmet requirement."""
    needs = needs_of(row.vm)
    if not needs:
        return []
    others = ((node, lacking(needs, lacks)) for node, lacks in members.lacks.items() if node not in row.holders)
    return [{"node": node, "need": min(missing)} for node, missing in others if missing]


def _bound(row: Placed, members: MemberReports, lacks: list[Lack]) -> str:
    """Return the first unmet requirement if no other member meets all of the VM's requirements; else return ''."""
    return lacks[0]["need"] if lacks and len(lacks) == len(members.lacks.keys() - set(row.holders)) else ""


def _sight(s: StatusScope, names: set[VmName]) -> MemberReports:
    members = MemberReports(present=frozenset(s.group.present))
    for node in sorted(members.present):
        peer = s.group.peers[node]
        for report in peer.inventory.instances:
            row = s.replica.ledger.row_of(report.vm)
            if row is not None and row.vm.name in names:
                members.reports[row.vm.name][node] = report
            elif report.vm.name in names:
                members.others[report.vm.name][node] = report.vm.uuid
        for name, uuid in peer.inventory.blocked:
            if name in names:
                members.others[name][node] = uuid
        for trouble in peer.inventory.troubles:
            if trouble.name in names:
                members.troubles[trouble.name][node] = trouble
        if peer.capacity is not None:
            members.carriers += 1
            members.lacks[node] = peer.capacity.lacks
            members.storages.update(peer.capacity.storages)
    return members


def _state(s: StatusScope, row: Placed, members: MemberReports) -> str:
    """Return the VM's `state`. The first rule that applies decides."""
    present = [node for node in row.holders if node in members.present]
    reports = [members.reports[row.vm.name][node] for node in present if node in members.reports[row.vm.name]]
    states = [report.state for report in reports]
    if VmState.RUNNING in states:
        return VmState.RUNNING.value
    if not present:
        return _state_without_node(s, row)
    if VmState.SUSPENDED in states:
        return VmState.SUSPENDED.value
    if not all(s.group.peers[node].inventory.complete for node in present):
        return IN_DOUBT
    if reports:
        return _state_in_operation(row, reports)
    return _state_without_instance(s, row, present, members)


def _state_without_node(s: StatusScope, row: Placed) -> str:
    """Return the state of a VM whose node is absent. If the VM is moving, both of its nodes are absent."""
    if not s.quorate or any(presence.here(s, node) for node in row.holders):
        return IN_DOUBT
    return "lost" if row.on else "none"


def _state_in_operation(row: Placed, reports: list[Report]) -> str:
    """Return the state of a VM while an operation is in flight. An instance that is being created has no generation yet."""
    return "starting" if row.on and not any(report.generation for report in reports) else IN_DOUBT


def _state_without_instance(s: StatusScope, row: Placed, present: list[NodeId], members: MemberReports) -> str:
    """Return the state of a VM that certainly has no instance on the nodes in `present`."""
    ended = any(row.vm.name in s.group.peers[node].inventory.ended for node in present)
    waits = row.frozen or ended or _given_up(row, members) or own(row.vm, LAST_DISKS) or _without_storage(s, row)
    return "starting" if row.on and not waits else "none"


def _without_storage(s: StatusScope, row: Placed) -> bool:
    return not row.to and bool(storage.lost(s, row.vm, row.node))


def _given_up(row: Placed, members: MemberReports) -> bool:
    trouble = members.troubles[row.vm.name].get(row.node)
    return trouble is not None and trouble.given_up == row.generation


def _owed(s: StatusScope, row: Placed, state: str, members: MemberReports) -> tuple[str, tuple[Refusal, ...]]:
    """Return why no node is starting a VM that should run ('' if that is not the case), and why nodes were rejected."""
    ledger = s.replica.ledger
    stuck = row.frozen and state == VmState.SUSPENDED.value  # no node resumes a frozen VM
    if not row.on or not (stuck or state in ("lost", "none")):
        return "", ()
    if ledger.panic is not None:
        return "panic" if arming.is_panic(ledger.panic) else "disarmed", ()
    if row.frozen:
        return "frozen", ()
    if state == "none":
        return _not_started(s, row, members), ()
    if any(ledger.proven(node) is None for node in row.holders):
        return "no-proof", ()
    if members.refused is None:
        members.refused = _refused(s)
    refusals = members.refused.get(row.vm.name)
    return ("no-room", refusals) if refusals is not None else ("manager" if s.config.serving.relocates else "soon", ())


def _not_started(s: StatusScope, row: Placed, members: MemberReports) -> str:
    """Return why a member does not start its VM, or ''."""
    if _without_storage(s, row):
        return "storage"
    return "disks" if own(row.vm, LAST_DISKS) else "given-up" if _given_up(row, members) else ""


def _refused(s: StatusScope) -> dict[VmName, tuple[Refusal, ...]]:
    """Return the VMs of lost nodes that fit on no node, with the reasons.

    All VMs of lost nodes are planned together, so that they compete for capacity as they do in the master's plan.
    """
    ledger = s.replica.ledger
    lost = {node for node in ledger.holders() if not presence.here(s, node) and ledger.proven(node) is not None}
    rows = [row for _, row in sorted(ledger.placements.items()) if row.on and not row.frozen and set(row.holders) <= lost]
    return {each.vm.name: each.refusals for each in inputs.choose(s, rows).owed}


def _local(s: StatusScope, row: Placed, members: MemberReports) -> list[str]:
    """Return the VM's storages that are not shared: at most one member reaches them. Empty if there is only one member."""
    alone = members.carriers > 1 and row.vm.storages and not storage.lost(s, row.vm, row.node)
    return sorted(each for each in row.vm.storages if members.storages[each] < 2) if alone else []


def _unmanaged(s: StatusScope, here: Iterable[tuple[str, str]]) -> list[Unmanaged]:
    """Return the unmanaged VMs of this node, plus the VMs that members report but that are missing from the ledger."""
    found: list[Unmanaged] = [{"name": name, "why": why, "node": None} for name, why in sorted(here)]
    for node in s.group.present:
        for each in s.group.peers[node].inventory.instances:
            if each.unmanaged and s.replica.ledger.row_of(each.vm) is None:
                found = [one for one in found if one["name"] != each.vm.name]
                found.append({"name": each.vm.name, "why": each.unmanaged, "node": node})
    return found
