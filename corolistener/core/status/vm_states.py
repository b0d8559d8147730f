"""The state of each VM, and why it does not run, from the ledger and the reports of all members."""

from collections import Counter, defaultdict
from dataclasses import dataclass, field

from corolistener.answers.vms import Lack
from corolistener.core.hold.hold_status import has_keeper_seen_vm_stop, held_nodes
from corolistener.core.ledger import wishes
from corolistener.core.membership import presence
from corolistener.core.mirrors import dependencies
from corolistener.core.model import arming
from corolistener.core.model.migration import outside
from corolistener.core.model.mirrors import non_mirror_storages
from corolistener.core.model.needs import LAST_DISKS, first_unmet_need, needs_of, ties_of, unmet_needs
from corolistener.core.model.reports import Pause, Report, Trouble, VmState
from corolistener.core.model.rows import Placed
from corolistener.core.model.vm import Capacity, Vm
from corolistener.core.model.wish import Goal
from corolistener.core.placement import inputs, storage
from corolistener.core.placement.obstacles import Refusal
from corolistener.core.status.scope import StatusScope
from corolistener.core.vms import boots
from corolistener.ids import NodeId, VmName

IN_DOUBT = "in-doubt"
UNKEPT = "unkept"
UNPLACED = "unplaced"
BOUND = "bound"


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
    failed_trials: dict[VmName, dict[NodeId, str]] = field(default_factory=dict)
    present: frozenset[NodeId] = frozenset()
    held: frozenset[NodeId] = frozenset()
    booting: list[Vm] = field(default_factory=list)
    refused: dict[VmName, tuple[Refusal, ...]] | None = None


def waiting_vms_by_reason(s: StatusScope) -> dict[str, list[VmName]]:
    """Return the names of the VMs that need attention, grouped by reason (`text.render.OWED`)."""
    return survey_vms(s).waiting


@dataclass(slots=True)
class Survey:
    """All VMs in one pass. `waiting`: see that function. `others`: the other notable VMs, by kind."""

    members: MemberReports
    states: Counter[str] = field(default_factory=Counter)
    waiting: dict[str, list[VmName]] = field(default_factory=dict)
    others: dict[str, list[VmName]] = field(default_factory=dict)


def survey_vms(s: StatusScope) -> Survey:
    rows = s.replica.ledger.placements
    found = Survey(collect_member_reports(s, set(rows)))
    plain = _plainly_running_vms(s, found.members)
    found.states.update({VmState.RUNNING.value: len(plain)} if plain else {})
    for name in sorted(rows.keys() - plain):
        row = rows[name]
        state = vm_state_of(s, row, found.members)
        absence = "down" if row.on else "off"
        found.states[absence if state == "none" else state] += 1
        if why := why_down(s, row, state, found.members)[0] or _why_unprotected(row, found.members):
            found.waiting.setdefault(why, []).append(name)
        if why in ("", UNKEPT, BOUND) and (kind := _notable_kind_by_state(s, row, state, found.members)):
            found.others.setdefault(kind, []).append(name)
    if unplaced := _unplaced_suspended_vms(s):
        found.waiting[UNPLACED] = unplaced
    return found


def _plainly_running_vms(s: StatusScope, members: MemberReports) -> set[VmName]:
    """Return VMs that certainly run and are not notable. This shortcut saves most of a survey's time."""
    found = set[VmName]()
    running = VmState.RUNNING
    shared = {storage for storage, nodes in members.storages.items() if nodes > 1}
    lacks = frozenset[str]().union(*members.lacks.values())
    for name, row in s.replica.ledger.placements.items():
        reports = members.reports[name]
        report = reports.get(row.node) if len(reports) == 1 else None
        if report is None or report.state is not running or report.unkept or report.stuck or report.unmanaged or row.frozen:
            continue
        if row.vm.storages <= shared and not (row.vm.later.needs and unmet_needs(needs_of(row.vm), lacks)):
            found.add(name)
    return found - members.troubles.keys() - members.others.keys() - members.failed_trials.keys()


def _why_unprotected(row: Placed, members: MemberReports) -> str:
    """Return why no other node could start a VM, or ''."""
    if any(report.unkept for node, report in members.reports[row.vm.name].items() if node in row.holders):
        return UNKEPT
    return BOUND if row.on and need_binding_to_node(row, members, unmet_needs_by_member(row, members)) else ""


def notable_kind_of(s: StatusScope, row: Placed, state: str, members: MemberReports) -> str:
    """Return the first group in which `survey_vms` lists a VM that is not down, or ''."""
    return _why_unprotected(row, members) or _notable_kind_by_state(s, row, state, members)


def _notable_kind_by_state(s: StatusScope, row: Placed, state: str, members: MemberReports) -> str:
    """Return the `Notable.kind` of a VM that is not down, or ''."""
    if outside.has_left(row) and state == "none":
        return "left"
    if row.on and state in ("starting", IN_DOUBT):
        return state
    if row.on and state == VmState.SUSPENDED.value and not _is_paused_on_purpose(s, row, members):
        return state
    if _is_troubled(row, members):
        return "troubled"
    return "local" if row.on and unshared_storages(s, row, members) else ""


def _is_paused_on_purpose(s: StatusScope, row: Placed, members: MemberReports) -> bool:
    """Return whether the VM's user has paused it, or has begun a job that nothing hinders."""
    pauses = {each.pause for each in members.reports[row.vm.name].values()}
    if pauses == {Pause.BUSY.value}:
        return s.quorate and not row.to and not storage.failures_affecting_vm(s, row.vm, row.node)
    return Pause.USER.value in pauses


def _is_troubled(row: Placed, members: MemberReports) -> bool:
    name = row.vm.name
    astray = any(node not in row.holders or each.stuck or each.unmanaged for node, each in members.reports[name].items())
    return bool(astray or row.frozen or members.troubles[name] or members.others[name])


def _unplaced_suspended_vms(s: StatusScope) -> list[VmName]:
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


def unmet_needs_by_member(row: Placed, members: MemberReports) -> list[Lack]:
    """Return the other members that do not meet the VM's requirements, each with its first unmet requirement."""
    needs = needs_of(row.vm)
    failed = members.failed_trials.get(row.vm.name, {})
    if not needs and not failed:
        return []
    others = ((node, first_unmet_need(needs, lacks)) for node, lacks in members.lacks.items() if node not in row.holders)
    found: list[Lack] = []
    for node, missing in others:
        if missing is not None:
            found.append({"node": node, "need": missing})
        elif node in failed:
            found.append({"node": node, "need": f"a successful trial start ({failed[node]})"})
    return found


def need_binding_to_node(row: Placed, members: MemberReports, lacks: list[Lack]) -> str:
    """Return the first unmet requirement if no other member meets all of the VM's requirements; else return ''."""
    return lacks[0]["need"] if lacks and len(lacks) == len(members.lacks.keys() - set(row.holders)) else ""


def _add_failed_trials(members: MemberReports, capacity: Capacity) -> None:
    for why, names in capacity.refused:
        for name in names:
            members.failed_trials.setdefault(name, {})[capacity.node] = why


def collect_member_reports(s: StatusScope, names: set[VmName]) -> MemberReports:
    members = MemberReports(present=frozenset(s.group.present), held=held_nodes(s), booting=boots.booting_vms(s))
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
            members.storages.update(storage.capacity_after_repair(s, peer.capacity).storages)
            _add_failed_trials(members, peer.capacity)
    return members


def vm_state_of(s: StatusScope, row: Placed, members: MemberReports) -> str:
    """Return the VM's `state`. The first rule that applies decides."""
    present = [node for node in row.holders if node in members.present]
    reports = [members.reports[row.vm.name][node] for node in present if node in members.reports[row.vm.name]]
    states = [report.state for report in reports]
    if VmState.RUNNING in states:
        return VmState.RUNNING.value
    if row.on and row.node in members.held:
        return IN_DOUBT if row.to or has_keeper_seen_vm_stop(s, row) else "held"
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
    if not s.quorate or any(presence.is_present(s, node) for node in row.holders):
        return IN_DOUBT
    return "lost" if row.on else "none"


def _state_in_operation(row: Placed, reports: list[Report]) -> str:
    """Return the state of a VM while an operation is in flight. An instance that is being created has no generation yet."""
    return "starting" if row.on and not any(report.generation for report in reports) else IN_DOUBT


def _state_without_instance(s: StatusScope, row: Placed, present: list[NodeId], members: MemberReports) -> str:
    """Return the state of a VM that certainly has no instance on the nodes in `present`."""
    ended = any(row.vm.name in s.group.peers[node].inventory.ended for node in present)
    ended = ended or wishes.goal_of(s, row) is Goal.STOP
    waits = row.frozen or ended or _has_node_given_up(row, members) or ties_of(row.vm, LAST_DISKS) or _has_lost_storage(s, row)
    if not row.on or not s.quorate or waits:
        return "none"
    absent = (node for node in row.holders if not presence.is_present(s, node))  # the other side of a move
    return "lost" if any(s.replica.ledger.proof_about(node) is None for node in absent) else "starting"


def _has_lost_storage(s: StatusScope, row: Placed) -> bool:
    return not row.to and bool(storage.failures_affecting_vm(s, row.vm, row.node))


def _has_node_given_up(row: Placed, members: MemberReports) -> bool:
    trouble = members.troubles[row.vm.name].get(row.node)
    return trouble is not None and trouble.given_up == row.generation


def why_down(s: StatusScope, row: Placed, state: str, members: MemberReports) -> tuple[str, tuple[Refusal, ...]]:
    """Return why no node is starting a VM that should run ('' if that is not the case), and why nodes were rejected."""
    ledger = s.replica.ledger
    stuck = row.frozen and state == VmState.SUSPENDED.value  # no node resumes a frozen VM
    if not row.on or not (stuck or state in ("lost", "none")):
        return "", ()
    if ledger.panic is not None:
        return "panic" if arming.is_ordinary_panic(ledger.panic) else "disarmed", ()
    if row.frozen:
        return "frozen", ()
    if outside.mark_of(row.vm):
        return "may-have-left", ()
    if state == "none":
        return _why_not_started(s, row, members), ()
    return _why_not_relocated(s, row, members)


def _why_not_relocated(s: StatusScope, row: Placed, members: MemberReports) -> tuple[str, tuple[Refusal, ...]]:
    """Like `why_down`, for the VM of a lost node."""
    if any(s.replica.ledger.proof_about(node) is None for node in row.holders):
        return "no-proof", ()
    if dependencies.find_unserved_mirror(s, row.vm):
        return "mirror", ()
    if members.refused is None:
        members.refused = _lost_vms_without_room(s)
    refusals = members.refused.get(row.vm.name)
    return ("no-room", refusals) if refusals is not None else ("manager" if s.config.serving.relocates else "soon", ())


def _why_not_started(s: StatusScope, row: Placed, members: MemberReports) -> str:
    """Return why a member does not start its VM, or ''."""
    if not s.quorate:
        return "no-quorum"
    if _has_lost_storage(s, row):
        return "mirror" if dependencies.find_unserved_mirror(s, row.vm) else "storage"
    if ties_of(row.vm, LAST_DISKS):
        return "disks"
    if _has_node_given_up(row, members):
        return "given-up"
    return ""


def _lost_vms_without_room(s: StatusScope) -> dict[VmName, tuple[Refusal, ...]]:
    """Return the VMs of lost nodes that fit on no node, with the reasons.

    All VMs of lost nodes are planned together, so that they compete for capacity as they do in the master's plan.
    """
    ledger = s.replica.ledger
    lost = {
        node for node in ledger.nodes_with_vms() if not presence.is_present(s, node) and ledger.proof_about(node) is not None
    }
    rows = [row for _, row in sorted(ledger.placements.items()) if row.on and not row.frozen and set(row.holders) <= lost]
    return {each.vm.name: each.refusals for each in inputs.choose_nodes(s, rows).owed}


def unshared_storages(s: StatusScope, row: Placed, members: MemberReports) -> list[str]:
    """Return the VM's storages that at most one member has, working or failed. Empty if there is only one member."""
    alone = members.carriers > 1 and row.vm.storages and not storage.failures_affecting_vm(s, row.vm, row.node)
    storages = non_mirror_storages(row.vm)  # a mirror has two hosts, even while one is away
    return sorted(each for each in storages if members.storages[each] < 2) if alone else []
