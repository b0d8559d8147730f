"""Builds the answer to `vms`.

It is computed on request from the reports of all members, so any node can answer for the whole cluster."""

from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from itertools import starmap

from corolistener.answers import vms as answers
from corolistener.answers.vms import Candidate, Instance, Notable, Unmanaged, Vm, Vms
from corolistener.core.fencing import agents, vm_witness
from corolistener.core.hold.hold_status import has_keeper_seen_vm_stop
from corolistener.core.ledger import state_disk, wishes
from corolistener.core.membership import presence
from corolistener.core.mirrors import dependencies, mirror_state
from corolistener.core.model import addresses, boot_wait
from corolistener.core.model.migration import outside
from corolistener.core.model.needs import LAST_DISKS, SAVED, ties_of
from corolistener.core.model.reports import Pause, Report, VmState
from corolistener.core.model.rows import Placed
from corolistener.core.operators import remedies
from corolistener.core.placement import eligibility, holds, inputs, networks, planner
from corolistener.core.placement.account import Account
from corolistener.core.placement.breaches import Breach
from corolistener.core.placement.obstacles import refusals_as_answers
from corolistener.core.protocol import commands
from corolistener.core.status import mirrors, rules, storages, unprotected
from corolistener.core.status.hypervisors import describe_vm_hosts
from corolistener.core.status.scope import StatusScope
from corolistener.core.status.vm_states import (
    IN_DOUBT,
    MemberReports,
    Survey,
    collect_member_reports,
    need_binding_to_node,
    notable_kind_of,
    survey_vms,
    unmet_needs_by_member,
    unshared_storages,
    vm_state_of,
    why_down,
)
from corolistener.core.vms import activation, mirror_access
from corolistener.ids import NodeId, VmName

NOTABLE_MOST = 3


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


def build_vms_answer(s: StatusScope, selection: Selection, unmanaged: Iterable[tuple[str, str]] = ()) -> Vms:
    """Return the answer to `vms`. `unmanaged`: the names of this node's unmanaged VMs, each with the reason."""
    rows = s.replica.ledger.placements
    there = rows.keys() if selection.node is None else s.replica.ledger.at.get(selection.node, set())
    found = sorted(there if selection.names is None else selection.names & there)
    chosen = [name for name in found if name > selection.after]
    page = chosen[: selection.most]
    members = collect_member_reports(s, set(page)) if page else MemberReports()
    first = selection.names is None and not selection.after
    broken = rules.breaches_by_vm(s)
    known = networks.networks_by_need(s)
    by_node = unprotected.describe_nodes(s, {*s.group.present, *(entry.id for entry in s.in_force.nodes)})
    answer: Vms = {
        "vms": [_describe_vm(s, rows[name], members, broken.get(name, ()), known) for name in page],
        "more": page[-1] if 0 < len(page) < len(chosen) else None,
        "shutdown_timeout_s": s.config.vms.shutdown_ms // 1000,
        "states": {},
        "owed": {},
        "misplaced": len(broken),
        "unprotected": sum(each["count"] for each in by_node),
        "unprotected_by_node": by_node,
        "notable": [],
        "nodes": describe_vm_hosts(s) if first else [],
        "unmanaged": _describe_unmanaged_vms(s, unmanaged) if first else [],
    }
    if selection.most == 0:
        survey = survey_vms(s)
        answer["states"] = dict(survey.states)
        answer["owed"] = {why: len(names) for why, names in survey.waiting.items()}
        answer["notable"] = _notable_vm_groups(s, survey, broken, known)
    if selection.explain and len(page) == 1:
        answer["candidates"] = candidate_nodes_for(s, page[0])
    return answer


def _notable_vm_groups(
    s: StatusScope, survey: Survey, broken: Mapping[VmName, list[Breach]], known: networks.Meanings
) -> list[Notable]:
    rows = s.replica.ledger.placements
    found = list[Notable]()
    for kind, names in (survey.waiting | survey.others).items():
        first = sorted((name for name in names if name in rows), key=lambda name: not survey.members.troubles[name])
        vms = [_describe_vm(s, rows[name], survey.members, broken.get(name, ()), known) for name in first[:NOTABLE_MOST]]
        found.append({"kind": kind, "count": len(names), "vms": vms})
    return found


def _describe_vm(s: StatusScope, row: Placed, members: MemberReports, broken: Iterable[Breach], known: networks.Meanings) -> Vm:
    vm = row.vm
    state = vm_state_of(s, row, members)
    entry = s.nodelist_entry(row.node)
    why, refusals = why_down(s, row, state, members)
    lock, troubles = _lock_wait_and_troubles(s, row, state, members)
    reports = members.reports[vm.name]
    lacks = unmet_needs_by_member(row, members)
    held = [reports[node] for node in sorted(reports.keys() & set(row.holders))]
    pause = _first_nonempty(each.pause for each in held)
    instances = list(starmap(_describe_instance, sorted(reports.items())))
    goal = wishes.goal_of(s, row)
    return {
        "name": vm.name,
        "node": row.node,
        "node_name": entry.name if entry is not None else "",
        "to": row.to or None,
        "state": state,
        "pause": pause if state == VmState.SUSPENDED.value else "",
        "asleep": pause == Pause.ASLEEP.value,
        "saved": bool(ties_of(vm, SAVED)),
        "left": outside.has_left(row),
        "wish": "" if goal is None else goal.value,
        "ending": any(each.ending for each in held),
        "on": row.on,
        "frozen": row.frozen,
        "generation": row.generation,
        "priority": vm.priority,
        "order": vm.start_order,
        "boot_wait_s": boot_wait.seconds_of(vm),
        "booting": any(each.name == vm.name for each in members.booting),
        "awaited_guests": _awaited_guests(row, state, members),
        "memory_mib": vm.memory_kib // 1024,
        "cpus": vm.cpus,
        "storages": sorted(vm.storages),
        "together": sorted(vm.together),
        "apart": sorted(vm.apart),
        "nodes": None if vm.nodes is None else sorted(vm.nodes),
        **rules.describe_preferences(row, broken),
        "definition": vm.definition,
        "live": row.live,
        "tried": list(row.tried),
        "local": unshared_storages(s, row, members),
        "unmanaged": _first_nonempty(each.unmanaged for each in held),
        "unkept": _first_nonempty(each.unkept for each in held),
        "agent_said": _first_nonempty(agents.last_fence_error(s, node) for node in row.holders) if why == "no-proof" else "",
        "witness": vm_witness.why_agents_wait(s, row.node),
        "volumes": [{"path": path, "active": list(nodes)} for path, nodes in activation.active_nodes_by_volume(s, row)],
        "addresses": list(addresses.addresses_of(vm)),
        "bound": need_binding_to_node(row, members, lacks),
        "advice": lock or _advice_for_vm(s, row, why, state),
        "lock_holder": s.locks.holders[vm.name] if lock else None,
        "storage_problem": storages.describe_storage_problem(s, row),
        **mirrors.describe_for_vm(s, row, has_instance=bool(held)),
        "lacks": lacks,
        "networks": networks.networks_of_vm(known, vm),
        "others": [{"node": node, "uuid": uuid} for node, uuid in sorted(members.others[vm.name].items())],
        "uuid": vm.uuid,
        "troubles": troubles,
        "instances": instances,
        "owed": bool(why),
        "why": why,
        "kind": why or notable_kind_of(s, row, state, members),
        "refusals": refusals_as_answers(refusals),
    }


def _awaited_guests(row: Placed, state: str, members: MemberReports) -> list[str]:
    """Return the booting VMs for which a VM waits. A VM that has failed has lost its place in the order."""
    name = row.vm.name
    if state != "starting" or members.reports[name] or members.troubles[name]:
        return []
    return [each.name for each in members.booting if each.start_order < row.vm.start_order]


def _first_nonempty(texts: Iterable[str]) -> str:
    return next(filter(None, texts), "")


def _describe_instance(node: NodeId, report: Report) -> Instance:
    state = report.state.value if report.state is not None else IN_DOUBT
    return {"node": node, "state": state, "generation": report.generation, "rogue": report.rogue, "stuck": report.stuck}


def _lock_wait_and_troubles(
    s: StatusScope, row: Placed, state: str, members: MemberReports
) -> tuple[str, list[answers.Trouble]]:
    """Return the lock of a lost node for which the VM waits, and the troubles that this does not explain."""
    troubles = members.troubles[row.vm.name]
    lock = storages.describe_lock_wait(s, row, troubles.get(row.node)) if state == "starting" else ""
    return lock, [
        {"node": node, "why": each.why, "given_up": each.given_up == row.generation}
        for node, each in sorted(troubles.items())
        if not (lock and each.locked)
    ]


def _advice_for_outside_mark(row: Placed, mark: outside.Mark, state: str) -> str:
    if state not in (VmState.RUNNING.value, VmState.SUSPENDED.value):
        return holds.advice_for_departed_vm(row.vm, mark if row.on else outside.Mark.LEFT)
    if mark is outside.Mark.LEFT:
        return "it is migrating back into the cluster"
    if state == VmState.RUNNING.value:
        return "it is migrating out of the cluster"
    destroy = commands.virsh_command("destroy", row.vm.name)
    resume = commands.virsh_command("resume", row.vm.name)
    advice = f"run `{resume}` if the migration's target has not run it; otherwise, or if that fails, run `{destroy}`"
    return f"it may have left the cluster: on its node, {advice}"


def _advice_for_vm(s: StatusScope, row: Placed, why: str, state: str) -> str:
    if (mark := outside.mark_of(row.vm)) is not None:
        return _advice_for_outside_mark(row, mark, state)
    if state == IN_DOUBT and not row.to and not presence.is_present(s, row.node) and has_keeper_seen_vm_stop(s, row):
        stopped = f"it has stopped or paused on {presence.node_name(s, row.node)}, which has no working daemon"
        return "; ".join(filter(None, (stopped, _advice_about_tied_data(s, row, why))))
    if state == IN_DOUBT:
        return "; ".join(filter(None, (_why_in_doubt(s, row), _advice_about_tied_data(s, row, why))))
    advice = _advice_about_tied_data(s, row, why) or _why_start_is_blocked(s, row, state) or _state_disk_problems(s, why, state)
    if not advice and why == "no-room":
        return remedies.advice_to_end_maintenance(s, row.node)
    return advice


def _why_in_doubt(s: StatusScope, row: Placed) -> str:
    """Return why the state of a VM is unknown; '' if a report is only on its way."""
    for node in row.holders:
        name = presence.node_name(s, node)
        if node in s.group.present and not s.group.peers[node].hypervisor:
            return f"the settings of {name} name no hypervisor"
        if silent := eligibility.describe_silent_libvirt(s, node):
            return silent
        if not s.quorate and node not in s.group.present:
            return f"this node has no quorum, and does not reach the daemon of {name}"
    return ""


def _advice_about_tied_data(s: StatusScope, row: Placed, why: str) -> str:
    """Return the advice for a VM that waits for its data, or that would wait at its next start."""
    is_up = presence.is_present(s, row.node)
    waits = why == "given-up" or not is_up or ties_of(row.vm, LAST_DISKS) or ties_of(row.vm, SAVED)
    return holds.advice_for_tied_vm(row.vm, presence.node_name(s, row.node), is_up) if waits else ""


def _why_start_is_blocked(s: StatusScope, row: Placed, state: str) -> str:
    """Return which other node keeps a VM from starting by an active volume, or which mirror does; else ''."""
    if state == "starting" and (why := mirror_access.why_stalled(s, row)):
        awaited = any(dependencies.may_count_after_report(s, each, row.node) for each in mirror_state.mirrors_of_vm(s, row.vm))
        return "" if awaited else f"it waits: {why}"
    return next((f"it waits: {each.why}" for each in activation.blocking_nodes(s, row)), "") if state == "starting" else ""


def _state_disk_problems(s: StatusScope, why: str, state: str) -> str:
    """Return the failed state disks, if the VM waits for a commit or for a node that takes it."""
    uncommitted = (bool(why) or state == "starting") and s.replica.committed < s.replica.version.index
    return state_disk.describe_unwritable_members(s) if uncommitted or why == "no-room" else ""


def _describe_unmanaged_vms(s: StatusScope, here: Iterable[tuple[str, str]]) -> list[Unmanaged]:
    """Return the unmanaged VMs of this node, plus the VMs that members report but that are missing from the ledger."""
    found: list[Unmanaged] = [{"name": name, "why": why, "node": None} for name, why in sorted(here)]
    for node in s.group.present:
        for each in s.group.peers[node].inventory.instances:
            if each.unmanaged and s.replica.ledger.row_of(each.vm) is None:
                found = [one for one in found if one["name"] != each.vm.name]
                found.append({"name": each.vm.name, "why": each.unmanaged, "node": node})
    return found


# -- Reports for each node whether it can take a VM, and if not, why. Uses the same capacity accounting as the planner.


def candidate_nodes_for(s: StatusScope, name: VmName) -> list[Candidate]:
    """Evaluate each other node as a destination for this VM. Return the results sorted by node id."""
    row = s.replica.ledger.placements[name]
    leaving = {each.vm.name: each.vm for each in s.replica.ledger.placements_on(row.node) if each.on or each is row}
    account = Account(inputs.nodes_taking_vms(s, {row.node}))
    account.record_existing_vms([(each.vm, each.node) for each in inputs.existing_placements(s, leaving)])
    unit = account.build_unit(next(part for part in planner.split_by_affinity(leaving) if row.vm in part))
    found: list[Candidate] = []
    for room, why in account.obstacles_by_node(unit):
        obstacle, subject = (why[0].value, why[1]) if why is not None else ("", "")
        missing_mib = max(0, unit.memory_kib - room.memory_kib + 1023) // 1024
        found.append(
            Candidate(
                node=room.node, obstacle=obstacle, subject=subject, free_mib=room.memory_kib // 1024, missing_mib=missing_mib
            )
        )
    return found
