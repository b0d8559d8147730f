"""The faults of mirrors, an operator's commands about them, and their critical moments."""

from collections.abc import Callable, Sequence
from functools import partial

from corolistener.core.mirrors import mirror_state
from corolistener.core.model import mirrors
from corolistener.core.model.mirrors import Disk
from corolistener.core.protocol.mirrors import MirrorRequest, MirrorVerb
from corolistener.ids import NodeId
from corolistener.sim.drbd.device import Device, Sync
from corolistener.sim.faults.fault import Fault, Undo
from corolistener.sim.world import vocabulary
from corolistener.sim.world.options import parse_gib_as_kib
from corolistener.sim.world.vms import VmWorld
from corolistener.sim.world.world import Predicate, World

REPAIRS_MOST = 8
"""After this many repairs in vain, the operator follows the next advice of `status`."""


def _require_world_with_mirrors(world: World) -> VmWorld:
    if world.vm_world is None or not world.vm_world.options.mirrors:
        raise ValueError("mirrors are not enabled: add the word `mirrors` to the command `vms`")
    return world.vm_world


def run_mirror_command(world: World, node: NodeId, words: Sequence[str]) -> None:
    """Give a command on this node: `VERB NAME [size=1G] [with=n2] [from=IMAGE] [of=n2] [degraded]`.

    `of` names the copy to discard, or to take offline.
    """
    vm_world = _require_world_with_mirrors(world)
    vocabulary.check_words(words[:1], " ".join(each.value for each in MirrorVerb))
    verb = MirrorVerb(words[0])
    name = words[1]
    named = dict(word.split("=", 1) for word in words[2:] if "=" in word)
    row = mirrors.row_of(vm_world.newest(), name)
    request = MirrorRequest(
        verb,
        name,
        id=f"{world.requests:016x}" if row is None or verb is MirrorVerb.CREATE else row.id,
        size=parse_gib_as_kib(named.get("size", "1G")) << 10,
        node=NodeId(int(named.get("of", str(node)).removeprefix("n"))),
        peer=NodeId(int(named.get("with", "0").removeprefix("n"))),
        source=named.get("from", ""),
        degraded="degraded" in words[2:],
    )
    vm_world.request(node, request)
    resource = vm_world.mirrors.resources.get(request.id)
    if verb is MirrorVerb.DISCARD and row is not None and resource is not None and request.node in row.hosts:
        vm_world.mirrors.record_override(resource, row.peer_of(request.node))


def _cut_drbd_link(world: World, node: NodeId, words: Sequence[str]) -> Undo:
    """Cut only DRBD's connections."""
    cuts = _require_world_with_mirrors(world).mirrors.cuts
    cuts[node] += 1
    return partial(cuts.subtract, [node])


def _is_redundant(world: World, node: NodeId) -> bool:
    """Return whether no mirror depends on this host alone."""
    found = _require_world_with_mirrors(world).mirrors
    for resource in found.resources.values():
        others = (each for each in resource.devices.values() if each.node != node and each.good)
        spare = any(not resource.acknowledged & ~each.backing.data for each in others)
        own = resource.devices[node]
        may_lead = own.disk is not Disk.INCONSISTENT and (
            own.peer_disk is not Disk.UP_TO_DATE or not resource.reachable_peer(own)
        )
        if own.volume is not None and (may_lead or not spare):
            return False
    return not found.hardware.disks


def _break_mirror_disk(fault: str, world: World, node: NodeId, words: Sequence[str]) -> Undo | None:
    """Break the disk of the volume group. It returns with its old data. With `redundant`, a needed copy is spared."""
    if "redundant" in words and not _is_redundant(world, node):
        return None
    found = _require_world_with_mirrors(world).mirrors
    found.set_disk_fault(node, fault)
    return partial(found.set_disk_fault, node, "")


def _stop_guest_writes(world: World, node: NodeId, words: Sequence[str]) -> Undo:
    """The host's guests stop writing, so DRBD does not notice a dead disk."""
    idle = _require_world_with_mirrors(world).mirrors.idle
    idle.add(node)
    return partial(idle.discard, node)


def _spoil_unused_sector(world: World, node: NodeId, words: Sequence[str]) -> Undo:
    """Only a scrub and a whole resync read that sector."""
    found = _require_world_with_mirrors(world).mirrors
    found.set_bad_sectors(node, True)
    return partial(found.set_bad_sectors, node, False)


def _drop_large_frames(world: World, node: NodeId, words: Sequence[str]) -> Undo:
    """DRBD connects, and gives the connection up when a write has waited too long."""
    lossy = _require_world_with_mirrors(world).mirrors.hardware.lossy
    lossy.add(node)
    return partial(lossy.discard, node)


def _hold_mirrors_open(world: World, node: NodeId, words: Sequence[str]) -> Undo:
    """A program that no migration notices keeps the host primary."""
    holding = _require_world_with_mirrors(world).mirrors.hardware.holding
    holding.add(node)
    return partial(holding.discard, node)


def _fill_volume_group(world: World, node: NodeId, words: Sequence[str]) -> Undo:
    """Other volumes take all room that is left in the host's volume group."""
    full = _require_world_with_mirrors(world).mirrors.hardware.full
    full.add(node)
    return partial(full.discard, node)


def _wipe_volume_group(world: World, node: NodeId, words: Sequence[str]) -> None:
    """Switch the host off, and give it an empty volume group."""
    world.power_off(node)
    for resource in _require_world_with_mirrors(world).mirrors.resources.values():
        resource.devices[node].volume = None


def repair_copies_as_operator(world: World) -> None:
    """Run `mirror repair` for each detached copy whose disk works again. Reset a host whose guest waits in spite of that.

    It is also run for a copy that is kept apart, or waits for sectors that were unreadable.
    """
    if world.vm_world is None:
        return
    found = world.vm_world.mirrors
    for resource in found.resources.values():
        for node, device in list(resource.devices.items()):
            if device.disk is not Disk.DISKLESS or node in found.hardware.disks:
                continue
            found.repairs[device] += 1
            if device.primary and device.frozen and found.repairs[device] > REPAIRS_MOST:
                world.power_off(node)
                world.power_on(node)
            else:
                run_mirror_command(world, node, ["repair", resource.name])
    for node, daemon in world.daemons.items():
        s = daemon.pump.core.state
        for row in s.mirrors.rows.values():
            if node == row.sole and mirror_state.is_resync_held_up(s, row):
                run_mirror_command(world, node, ["repair", row.name])


def _condition_on_device(test: Callable[[Device], bool]) -> Predicate:
    def find_host(world: World) -> NodeId | None:
        devices = (
            each
            for resource in _require_world_with_mirrors(world).mirrors.resources.values()
            for each in resource.devices.values()
        )
        return next((each.node for each in devices if test(each)), None)

    return find_host


MIRROR_FAULTS = {
    "mirror-bad-sector": Fault(_spoil_unused_sector),
    "mirror-cut": Fault(_cut_drbd_link),
    "mirror-disk-fails": Fault(partial(_break_mirror_disk, "fails")),
    "mirror-disk-hangs": Fault(partial(_break_mirror_disk, "hangs")),
    "mirror-drops-frames": Fault(_drop_large_frames),
    "mirror-group-full": Fault(_fill_volume_group),
    "mirror-held-open": Fault(_hold_mirrors_open),
    "mirror-idle": Fault(_stop_guest_writes),
    "mirror-wiped": Fault(_wipe_volume_group),
    "operator-mirrors": Fault(run_mirror_command),
}
MIRROR_CONDITIONS = {
    "mirror-frozen": _condition_on_device(lambda each: each.primary and each.frozen),
    "mirror-permitted": _condition_on_device(lambda each: each.permit),
    "mirror-caught-up": _condition_on_device(lambda each: each.permit and each.peer_disk is Disk.UP_TO_DATE),
    "two-primaries": _condition_on_device(lambda each: each.primary and each.peer_primary),
    "resync-runs": _condition_on_device(lambda each: each.sync is Sync.SOURCE),
    "resync-ends": _condition_on_device(lambda each: each.sync is Sync.SOURCE and each.sync_ms <= 0),
}
