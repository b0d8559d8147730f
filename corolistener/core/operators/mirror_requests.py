"""The master's answers to the verbs of `mirror`. Each request can be repeated."""

from dataclasses import replace
from typing import assert_never

from corolistener.core.membership import presence
from corolistener.core.mirrors import mirror_state, row_changes
from corolistener.core.model import arming, mirrors, upkeep
from corolistener.core.model.mirrors import WHOLE, Disk, Mirror, MirrorHost, MirrorStage, Side
from corolistener.core.model.rows import EMPTY, NO_NODE, Rows
from corolistener.core.operators import upkeep_requests
from corolistener.core.operators.pending import Refusal
from corolistener.core.operators.scope import OperatorsScope
from corolistener.core.protocol import open_requests
from corolistener.core.protocol.mirrors import MirrorRequest, MirrorVerb
from corolistener.core.protocol.outbox import Out
from corolistener.ids import NodeId


def why_would_be_refused(s: OperatorsScope, request: MirrorRequest) -> str:
    """Return why the request would be refused now, or ''. Any member can tell, and nothing is logged."""
    answer = open_requests.refusal_without_master(0, s.quorate, s.elected.master)
    if answer is None and s.group.has_member_below_level(request.level):
        answer = open_requests.refusal_for_older_member(0)
    if answer is not None:
        return dict(answer.fields)["why"]
    if s.replica.ledger.panic is not None:
        return "{}: run {} first".format(*arming.halt_reason_and_remedy(s.replica.ledger.panic))
    try:
        decide_request(replace(s, out=Out()), request)
    except Refusal as refused:
        return refused.why
    return ""


def decide_request(s: OperatorsScope, request: MirrorRequest) -> Rows:
    """Return the change for a request. Raises Refusal."""
    row = s.mirrors.rows.get(request.name)
    if row is None and request.verb is MirrorVerb.CREATE:
        made = [mirrors.to_ledger_row(_new_mirror_row(s, request))]
        if request.snapshots:
            made.append(upkeep.to_ledger_row(upkeep.Upkeep(request.id, snapshots=request.snapshots)))
        return Rows(extras=tuple(made))
    if row is None or (row.id != request.id and request.verb is not MirrorVerb.CREATE):
        raise Refusal("refused", f"there is no mirror {request.name}; `corolistener mirror list` shows all")
    if row.stage in (MirrorStage.CLOSING, MirrorStage.REMOVING):
        if request.verb is MirrorVerb.REMOVE:
            return EMPTY
        raise Refusal("refused", f"{row.name} is being removed{_removal_wait_hint(s, row)}")
    extras = []
    if (changed := _row_after_request(s, row, request)) != row:
        extras.append(mirrors.to_ledger_row(changed))
    if (tended := upkeep_requests.upkeep_after_request(s, row, request)) != mirror_state.upkeep_of(s, row):
        extras.append(upkeep.to_ledger_row(tended))
    return Rows(extras=tuple(extras))


def _removal_wait_hint(s: OperatorsScope, row: Mirror) -> str:
    for node in row.hosts:
        if node not in s.group.peers and not row_changes.is_host_removed(s, node):
            return f", which waits for {presence.node_name(s, node)}; bring that host back, remove it, or use another name"
    return ""


def _row_after_request(s: OperatorsScope, row: Mirror, request: MirrorRequest) -> Mirror:
    match request.verb:
        case MirrorVerb.CREATE:
            return _row_after_repeated_create(s, row, request)
        case MirrorVerb.FILLED:
            return _row_after_fill(s, row, request.node)
        case MirrorVerb.GROW:
            return _row_after_grow(s, row, request.size)
        case MirrorVerb.REMOVE:
            return _row_after_remove(s, row)
        case MirrorVerb.REPAIR:
            return _row_after_repair(s, row)
        case MirrorVerb.DISCARD:
            return _discard_copy(s, row, request.node)
        case MirrorVerb.OFFLINE | MirrorVerb.VERIFY | MirrorVerb.CANCEL_VERIFY:
            return row
        case _:
            assert_never(request.verb)


def _new_mirror_row(s: OperatorsScope, request: MirrorRequest) -> Mirror:
    first = _require_host_with_room(s, request.node, request.size)
    peer = request.peer or _find_only_peer(s, request.node, request.degraded)
    if peer == request.node:
        raise Refusal("refused", "a mirror needs two different hosts; name the other one with --with")
    is_alone = request.degraded and _is_host_down(s, peer)
    if is_alone:
        second = MirrorHost(first.group, _last_known_address(s, peer))
    else:
        second = _require_host_with_room(s, peer, request.size)
        _require_compatible_hosts(s, {request.node: first, peer: second})
    taken = {*first.taken, *second.taken, *(row.slot for row in s.mirrors.rows.values())}
    slot = min(set(range(mirrors.MIRRORS_MOST)) - taken, default=None)
    if slot is None:
        raise Refusal("refused", f"a cluster can have {mirrors.MIRRORS_MOST} mirrors; remove one first")
    sides = (Side(request.node, first.address), Side(peer, second.address))
    row = Mirror(request.name, request.id, slot, request.size, sides, home=request.node, sector=first.sector)
    row = replace(row, recovery=s.replica.version.recovery, source=request.source)
    return replace(row_changes.name_sole_copy(s, row, request.node), accepted=True) if is_alone else row


def _require_compatible_hosts(s: OperatorsScope, hosts: dict[NodeId, MirrorHost]) -> None:
    first, second = hosts.values()
    one, other = (presence.node_name(s, node) for node in hosts)
    if first.shares_group(second):
        raise Refusal("refused", mirrors.same_group_refusal(first.group, f"{one} and {other}"))
    if first.sector != second.sector:
        sizes = f"{first.sector} bytes on {one}, and {second.sector} on {other}"
        raise Refusal("refused", f"the disks have sectors of {sizes}; use disks with the same logical sector size")


def _is_host_down(s: OperatorsScope, node: NodeId) -> bool:
    """Return whether a node of the nodelist is no member, or has lost its volume group."""
    host = mirror_state.mirror_capable_hosts(s).get(node)
    if host is not None:
        return bool(host.why)
    return s.nodelist_entry(node) is not None and node not in s.group.present


def _last_known_address(s: OperatorsScope, node: NodeId) -> str:
    """The master corrects the row when that host reports."""
    known = (row.side_of(node).address for row in s.mirrors.rows.values() if node in row.hosts)
    entry = s.nodelist_entry(node)
    return next(known, "" if entry is None else entry.address)


def _find_only_peer(s: OperatorsScope, node: NodeId, degraded: bool) -> NodeId:
    others = [each for each in mirror_state.mirror_capable_hosts(s) if each != node]
    if degraded and not others:
        down = [entry.id for entry in s.in_force.nodes if _is_host_down(s, entry.id)]
        others = [each for each in down if any(each in row.hosts for row in s.mirrors.rows.values())] or down
    if not others:
        remedy = "start or join the other host; if it is down, --degraded begins with one copy"
        raise Refusal("refused", f"a mirror needs a second member with [vms] mirror_group; {remedy}")
    if len(others) > 1:
        raise Refusal("refused", f"{presence.format_node_names(s, others)} could have the second copy; choose one with --with")
    return others[0]


def _require_host_with_room(s: OperatorsScope, node: NodeId, size: int) -> MirrorHost:
    """Return what a member offers, if it has room for `size` more bytes."""
    name = presence.node_name(s, node)
    host = mirror_state.mirror_capable_hosts(s).get(node)
    if host is None and node in s.group.present and not s.group.peers[node].hypervisor:
        hosts = "a mirror is made on a host of VMs, with its second copy on another"
        raise Refusal("refused", f"{name} runs no VMs, and holds no mirrors; {hosts}")
    if host is None and node not in s.group.present:
        raise Refusal("refused", f"{name} is no member; `corolistener why node {presence.command_argument(s, node)}` says why")
    if host is None:
        raise Refusal("refused", f"{name} has reported no [vms] mirror_group; run `corolistener check` there")
    if host.why:
        raise Refusal("refused", f"on {name}, {host.why}")
    if host.free < size:
        room = f"has room for {host.free >> 20} MiB, and {size >> 20} MiB are needed"
        raise Refusal("refused", f"the volume group {host.group} on {name} {room}; add a disk with vgextend")
    return host


def _row_after_repeated_create(s: OperatorsScope, row: Mirror, request: MirrorRequest) -> Mirror:
    """The same command brings a disk without a VM to its host. It never writes to a finished mirror."""
    if (
        request.size != row.size
        or not _has_same_content(s, row, request)
        or not {request.node, request.peer} <= {NO_NODE, *row.hosts}
    ):
        raise Refusal("refused", f"{row.name} exists with another size, image or hosts; choose another name, or remove it")
    if users := s.mirrors.users.get(row.name):
        raise Refusal(
            "refused",
            f"{row.name} exists, and is a disk of the VM {users[0].vm.name}; nothing was written; choose another name",
        )
    report = mirror_state.copy_report(s, row, row.home)
    free = _is_removed_or_proven_off(s, row.home) if report is None else not report.used
    if request.node != row.home and not free:
        raise Refusal(
            "refused",
            f"{row.name} exists, and may be in use on {presence.node_name(s, row.home)}{_fence_confirm_hint(s, row.home)}",
        )
    row = replace(row, home=request.node)
    other = row.peer_of(request.node)
    begins_alone = row.sole == request.node and row.accepted
    if request.degraded and row.stage is MirrorStage.CREATING and not begins_alone and _is_host_down(s, other):
        # both have only zeros
        return replace(row_changes.name_sole_copy(s, _with_blanking_order(row, other), request.node), accepted=True)
    return row


def _has_same_content(s: OperatorsScope, row: Mirror, request: MirrorRequest) -> bool:
    """For a finished mirror, the command may omit its image and its room for snapshots."""
    is_finished = row.stage is MirrorStage.READY
    same_source = request.source == row.source or (is_finished and not request.source)
    same_room = request.snapshots == mirror_state.upkeep_of(s, row).snapshots or (is_finished and not request.snapshots)
    return same_source and same_room


def _is_removed_or_proven_off(s: OperatorsScope, node: NodeId) -> bool:
    return row_changes.is_host_removed(s, node) or s.replica.ledger.proof_about(node) is not None


def _fence_confirm_hint(s: OperatorsScope, node: NodeId) -> str:
    if node in s.group.peers:
        return ""
    return f"; if it is off, run `corolistener fence --confirm {presence.command_argument(s, node)}` first"


def _row_after_fill(s: OperatorsScope, row: Mirror, node: NodeId) -> Mirror:
    if row.stage is MirrorStage.CREATING:
        raise Refusal("refused", f"{row.name} is still being made; ask again in a moment")
    if row.home != node:
        raise Refusal("refused", f"a command on {presence.node_name(s, row.home)} has taken {row.name} over")
    return replace(row, stage=MirrorStage.READY)


def _row_after_grow(s: OperatorsScope, row: Mirror, size: int) -> Mirror:
    if row.stage is not MirrorStage.READY:
        raise Refusal("refused", f"{row.name} is unfinished; repeat the command that creates it")
    if size < row.size:
        raise Refusal("refused", f"{row.name} has {row.size >> 20} MiB, and a mirror cannot shrink")
    if size == row.size:
        return row
    current = [node for node in row.hosts if mirror_state.is_copy_current(s, row, node)]
    if not current:
        raise Refusal("refused", f"{row.name} can grow only while a copy is current; `corolistener status` shows the way on")
    if len(current) == 1:
        _require_owner(s, row, current[0])
    for node in row.hosts:
        volume_size = mirror_state.copy_state(s, row, node).volume_size
        has_kept_up = volume_size >= row.size and not _is_host_down(s, node)
        if node in current or has_kept_up:
            _require_host_with_room(s, node, size - volume_size)
    return replace(row, size=size)


def _require_owner(s: OperatorsScope, row: Mirror, node: NodeId) -> None:
    """Raise Refusal unless only this host may be primary. A device grows alone only on its primary, and while no guest works
    through the link."""
    if mirror_state.hosts_allowed_primary(s, row) == (node,):
        return
    name = presence.node_name(s, node)
    user = mirror_state.vm_using_mirror(s, row)
    if user is None:
        remedy = f"run `corolistener mirror create {row.name} {row.size >> 20}M` on {name}, which writes nothing"
    elif user.on:
        remedy = f"let {user.vm.name} move or fail over to {name}"
    else:
        remedy = f"run `corolistener vm start --on {presence.command_argument(s, node)} {user.vm.name}`"
    raise Refusal("refused", f"{row.name} can grow only on {name}, which has its only current copy; first {remedy}")


def _row_after_remove(s: OperatorsScope, row: Mirror) -> Mirror:
    """An unfinished mirror has never had a link, so no VM has used it."""
    if row.stage is not MirrorStage.READY:
        return replace(row, stage=MirrorStage.REMOVING)
    if why := row_changes.why_not_removable(s, row):
        raise Refusal("refused", f"{row.name} is not removed: {why}")
    return replace(row, stage=MirrorStage.CLOSING, why="")


def _row_after_repair(s: OperatorsScope, row: Mirror) -> Mirror:
    """A failed copy is written anew from a good one. Without a good one, it is only attached again."""
    for side in row.sides:
        if mirror_state.copy_state(s, row, side.node).disk is not Disk.DISKLESS:
            continue
        replaceable = (
            row.excludes_copy_on(side.node) and not row.kept and mirror_state.is_copy_current(s, row, row.peer_of(side.node))
        )
        if replaceable:
            row = _with_blanking_order(row, side.node)
        else:
            row = replace(row, sides=row.sides_with(side.node, replace(side, repairs=side.repairs + 1)))
    return row


def _with_blanking_order(row: Mirror, node: NodeId) -> Mirror:
    side = row.side_of(node)
    return replace(row, sides=row.sides_with(node, replace(side, serial=side.serial + 1)))


def _discard_copy(s: OperatorsScope, row: Mirror, node: NodeId) -> Mirror:
    name = presence.node_name(s, node)
    if node not in row.hosts:
        raise Refusal("refused", f"{name} has no copy of {row.name}")
    other = row.peer_of(node)
    staying = mirror_state.last_resort_copy(s, row, other) or mirror_state.copy_state(s, row, other)
    if staying.disk not in WHOLE or staying.failing:
        raise Refusal(
            "refused", f"{presence.node_name(s, other)} has no usable copy of {row.name} now, so nothing would be left"
        )
    if mirror_state.is_catching_up(s, row) and row.excludes_copy_on(node):
        return row
    if staying.peer_good:
        raise Refusal("refused", f"the copies of {row.name} are connected, and that on {name} is current")
    _refuse_if_used(s, row, node)
    row = row_changes.without_blanking_order(row, other, staying.serial)
    return replace(row_changes.name_sole_copy(s, _with_blanking_order(row, node), other, accepted=True), kept=NO_NODE)


def _refuse_if_used(s: OperatorsScope, row: Mirror, node: NodeId) -> None:
    """A guest must not find older data on its disk. A guest that works through the peer's disk would not."""
    name = presence.node_name(s, node)
    report = mirror_state.copy_report(s, row, node)
    if report is None and not _is_removed_or_proven_off(s, node):
        raise Refusal("refused", f"{name} may still write to {row.name}: wait for it{_fence_confirm_hint(s, node)}")
    if report is not None and report.used and not (report.state.writable and report.state.peer_good):
        raise Refusal("refused", f"a VM on {name} uses {row.name}: stop it first")
