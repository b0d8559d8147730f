"""Status of VMs, and of the nodes that can run them, for operators. Data only: the CLI formats it.

It is computed on request from the reports of all members, so any node can answer for the whole cluster."""

from collections import Counter, defaultdict
from collections.abc import Iterable
from dataclasses import dataclass, field, replace

from corolistener.core.disk import paths
from corolistener.core.fencing import agents, vm_witness
from corolistener.core.ledger import state_disk
from corolistener.core.membership import presence
from corolistener.core.model import arming
from corolistener.core.model.needs import LAST_DISKS, SAVED, lacking, needs_of, own
from corolistener.core.model.reports import Pause, Report, Trouble, VmState
from corolistener.core.model.rows import Maintenance, Placed
from corolistener.core.model.vm import Capacity
from corolistener.core.placement import holds, inputs, storage
from corolistener.core.placement.obstacles import Refusal
from corolistener.core.status import storages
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
    """

    names: frozenset[VmName] | None = None
    node: NodeId | None = None
    after: VmName = VmName("")
    most: int = 500


@dataclass(frozen=True, slots=True)
class VmStatus:
    """The status of one VM.

    - `state`: running, suspended, starting, none, in-doubt, or lost (the VM's node is lost).
    - `instances`, `troubles`: the members' reports about the VM, by node.
    - `owed`: True if the VM should run, but no node is starting it.
    - `why`: the reason for `owed`: panic, frozen, no-proof, no-room (see `refusals`), given-up, disks, storage, manager,
      soon.
    - `local`: the storages that the VM needs and that no other member reaches.
    - `pause`: why the VM is suspended, if known, as a value of `Pause`.
    - `unmanaged`: why the VM's node would no longer adopt the VM.
    - `others`: the node and UUID of each different VM that has the same name.
    - `unkept`: why the VM's definition cannot be stored. Without a stored definition, the VM cannot start on another node.
    - `agent_said`: while a proof is missing, why a fence agent could not switch off the VM's node.
    - `witness`: why the VM witness holds back the fence agents of the VM's node.
    - `volumes`: the VM's volumes that need activation, each with the members that have it active.
    - `lacks`: the other members that could not start the VM, each with a requirement that it does not meet (core/model/needs).
    - `bound`: the first requirement in `lacks`; set only if no other member could start the VM.
    - `advice`: which data keeps the VM from starting, and what an operator can type (core/placement/holds).
    - `storage_problem`: which of its storages have failed on its node, and what happens next.
    """

    placed: Placed
    state: str
    instances: tuple[tuple[NodeId, Report], ...] = ()
    troubles: tuple[tuple[NodeId, Trouble], ...] = ()
    why: str = ""
    refusals: tuple[Refusal, ...] = ()
    local: tuple[str, ...] = ()
    pause: str = ""
    unmanaged: str = ""
    others: tuple[tuple[NodeId, str], ...] = ()
    unkept: str = ""
    agent_said: str = ""
    lacks: tuple[tuple[NodeId, str], ...] = ()
    bound: str = ""
    advice: str = ""
    witness: str = ""
    volumes: tuple[tuple[str, tuple[NodeId, ...]], ...] = ()
    storage_problem: str = ""

    @property
    def owed(self) -> bool:
        return bool(self.why)


@dataclass(frozen=True, slots=True)
class CarrierStatus:
    """The status of a node that can run VMs.

    - `why`: why the node gets no new VMs, or ''. The values are left, no-quorum (the reporting node has no quorum),
      maintenance, disallowed, disk-lost, state-disk, hypervisor-silent and settings.
    - `capacity`: the node's capacity; None if unknown.
    - `free_kib`, `vms`: the free memory and the number of VMs. Both include VMs that will start on or move to the node.
    - `blocked`: the VMs that cannot start on the node, because a different VM with the same name is defined there.
    """

    node: NodeId
    name: str
    here: bool
    why: str
    capacity: Capacity | None
    free_kib: int
    vms: int
    maintenance: Maintenance | None
    blocked: tuple[VmName, ...] = ()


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


def vms_of(s: StatusScope, selection: Selection) -> tuple[tuple[VmStatus, ...], bool]:
    """Return the status of the selected VMs, sorted by name, and whether another page of results follows."""
    rows = s.replica.ledger.placements
    there = rows.keys() if selection.node is None else s.replica.ledger.at.get(selection.node, set())
    found = sorted(there if selection.names is None else selection.names & there)
    chosen = [name for name in found if name > selection.after]
    page = chosen[: selection.most]
    members = _sight(s, set(page)) if page else MemberReports()
    return tuple(_status(s, rows[name], members) for name in page), len(chosen) > len(page)


def counts_of(s: StatusScope) -> tuple[Counter[str], Counter[str]]:
    """Return the number of VMs in each state, and the number of VMs that wait to run, grouped by reason."""
    states, waiting = _survey(s)
    return states, Counter({why: len(names) for why, names in waiting.items()})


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


def _status(s: StatusScope, row: Placed, members: MemberReports) -> VmStatus:
    name, state = row.vm.name, _state(s, row, members)
    why, refusals = _owed(s, row, state, members)
    reports = sorted(members.reports[name].items())
    lock, troubles = _troubles(s, row, state, members)
    held = [report for node, report in reports if node in row.holders]
    pause = next((each.pause for each in held if each.pause), "")
    unmanaged = next((each.unmanaged for each in held if each.unmanaged), "")
    shown = pause if state == VmState.SUSPENDED.value else ""
    others, local = (
        tuple(sorted(members.others[name].items())),
        _local(s, row, members),
    )
    unkept = next((each.unkept for each in held if each.unkept), "")
    said = next(filter(None, (agents.last_words(s, node) for node in row.holders)), "") if why == "no-proof" else ""
    lacks = _lacks(row, members)
    return VmStatus(
        *(row, state, tuple(reports), tuple(troubles), why, refusals, local, shown, unmanaged, others, unkept, said),
        lacks=lacks,
        bound=_bound(row, members, lacks),
        advice=lock or _hindrance(s, row, why, state),
        volumes=activation.active_on(s, row),
        witness=vm_witness.finding(s, row.node),
        storage_problem=storages.problem_of(s, row),
    )


def _troubles(s: StatusScope, row: Placed, state: str, members: MemberReports) -> tuple[str, list[tuple[NodeId, Trouble]]]:
    """Return the lock of a lost node for which the VM waits, and the troubles that this does not explain."""
    troubles = members.troubles[row.vm.name]
    lock = storages.lock_of(s, row, troubles.get(row.node)) if state == "starting" else ""
    return lock, [(node, each) for node, each in sorted(troubles.items()) if not (lock and each.locked)]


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


def _lacks(row: Placed, members: MemberReports) -> tuple[tuple[NodeId, str], ...]:
    """Return the other members that do not meet the VM's requirements, each with its first unmet requirement."""
    needs = needs_of(row.vm)
    if not needs:
        return ()
    others = ((node, lacking(needs, lacks)) for node, lacks in members.lacks.items() if node not in row.holders)
    return tuple((node, min(missing)) for node, missing in others if missing)


def _bound(row: Placed, members: MemberReports, lacks: tuple[tuple[NodeId, str], ...]) -> str:
    """Return the first unmet requirement if no other member meets all of the VM's requirements; else return ''."""
    return lacks[0][1] if lacks and len(lacks) == len(members.lacks.keys() - set(row.holders)) else ""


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
    """Return the value of `VmStatus.state`. The first rule that applies decides."""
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


def _local(s: StatusScope, row: Placed, members: MemberReports) -> tuple[str, ...]:
    """Return the VM's storages that are not shared: at most one member reaches them. Empty if there is only one member."""
    alone = members.carriers > 1 and row.vm.storages and not storage.lost(s, row.vm, row.node)
    return tuple(sorted(each for each in row.vm.storages if members.storages[each] < 2)) if alone else ()


# -- nodes


def carriers_of(s: StatusScope) -> tuple[CarrierStatus, ...]:
    """Return the status of each node that is in the nodelist, may have VMs, or is in maintenance, sorted by id."""
    used, count = Counter[NodeId](), Counter[NodeId]()
    for row in s.replica.ledger.placements.values():
        for node in row.holders if row.on else ():
            used[node] += row.vm.memory_kib
            count[node] += 1
    open_to = {each.node for each in inputs.takers(s)} if s.quorate else set[NodeId]()
    names = {entry.id: entry.name for entry in s.in_force.nodes}
    nodes = sorted({*names, *s.replica.ledger.holders(), *s.replica.ledger.maintenance})
    return tuple(_carrier(s, node, names.get(node, ""), node in open_to, used[node], count[node]) for node in nodes)


def _carrier(s: StatusScope, node: NodeId, name: str, takes: bool, used_kib: int, vms: int) -> CarrierStatus:
    peer = s.group.peers.get(node)
    capacity = peer.capacity if peer is not None else None
    others = peer.inventory.unmanaged_kib if peer is not None else 0
    kept = replace(capacity, unmanaged_kib=others).usable_kib if capacity is not None else 0
    return CarrierStatus(
        node=node,
        name=name,
        here=node in s.group.present,
        why="" if takes else _closed(s, node),
        capacity=capacity,
        free_kib=kept - used_kib,
        vms=vms,
        maintenance=s.replica.ledger.maintenance.get(node),
        blocked=tuple(vm for vm, _ in peer.inventory.blocked) if peer is not None else (),
    )


def _closed(s: StatusScope, node: NodeId) -> str:
    """Return why a node gets no new VMs."""
    peer = s.group.peers.get(node)
    if peer is None or node not in s.group.present:
        return "left"
    if not s.quorate:
        return "no-quorum"
    if node in s.replica.ledger.maintenance:
        return "maintenance"
    if peer.disallowed:
        return "disallowed"
    if paths.lost_alone(s, node, s.pace.last_step):
        return "disk-lost"
    if peer.health.state_disk:
        return "state-disk"
    return "settings" if peer.capacity is None else "hypervisor-silent"


def unmanaged_of(s: StatusScope) -> list[tuple[NodeId, Report]]:
    """Return the instances that members report as unmanaged and that are not in the ledger, with their nodes."""
    reported = ((node, each) for node in s.group.present for each in s.group.peers[node].inventory.instances)
    return [(node, each) for node, each in reported if each.unmanaged and s.replica.ledger.row_of(each.vm) is None]


def undecided(s: StatusScope, nodes: Iterable[NodeId]) -> tuple[Placed, ...]:
    """Return the frozen VMs on these nodes. Plans do not include frozen VMs."""
    rows = s.replica.ledger.placements
    return tuple(rows[name] for name in sorted(s.replica.ledger.frozen) if rows[name].node in set(nodes))
