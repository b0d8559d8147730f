"""The devices of one mirror, and what passes between them: handshakes, states, writes and resyncs.

Both sides end a handshake at the same moment. A resync copies all that differs, as if bitmap and activity log never erred.
"""

from collections import defaultdict
from collections.abc import Callable, Iterable
from dataclasses import dataclass, field
from itertools import count

from corolistener.core.model.mirrors import WHOLE, Disk, Link
from corolistener.ids import NodeId
from corolistener.sim.drbd.device import Device, RunFiles, Sync
from corolistener.sim.drbd.volume import Age, compare_generations
from corolistener.sim.heap import Chance, Heap

TICK_MS = 100
SILENCE_MS = (3500, 500, 6500)
"""How long one side takes to give a silent peer up."""
STUCK_MS = 14_000
"""How long a primary waits for a peer that gets no data to its disk."""
MEETING_MS = (500, 100, 6000)


@dataclass(slots=True)
class Hardware:
    """What all mirrors depend on. `disks` says of each broken disk whether it "fails" or "hangs".

    `lossy`: the hosts whose link drops large frames. `holding`: those on which another program has all open mirrors open.
    `full`: those on which no volume can grow.
    """

    heap: Heap
    chance: Chance
    runs: Callable[[NodeId], bool]
    wired: Callable[[NodeId, NodeId], bool]
    resync_ms: int
    disks: dict[NodeId, str] = field(default_factory=dict)
    lossy: set[NodeId] = field(default_factory=set)
    holding: set[NodeId] = field(default_factory=set)
    full: set[NodeId] = field(default_factory=set)
    files: defaultdict[tuple[NodeId, str], RunFiles] = field(default_factory=lambda: defaultdict(RunFiles))


class Resource:
    """One mirror. `acknowledged` has a bit for each write that a guest knows to be done."""

    def __init__(self, name: str, nodes: Iterable[NodeId], hardware: Hardware) -> None:
        self.name = name
        self.hardware = hardware
        self.uuids = count(1)
        self.devices = {node: Device(node, self.uuids, hardware.files[node, name]) for node in nodes}
        self.writes = 0
        self.acknowledged = 0
        self.split = False

    def unload_device(self, node: NodeId) -> Device:
        """Take a device out of the kernel, without a word to its peer."""
        old = self.devices[node]
        old.peer = None
        old.files.paired = False
        self.devices[node] = Device(node, self.uuids, old.files, old.volume, at_death=old.at_death)
        return self.devices[node]

    def reachable_peer(self, device: Device) -> Device | None:
        """Return the peer, if the connection carries packets now."""
        peer = device.peer
        return peer if peer is not None and peer.peer is device and self.hardware.wired(device.node, peer.node) else None

    def readable_data(self, node: NodeId) -> int | None:
        """Return the data that a guest finds on this host, or None if its read would wait."""
        device = self.devices[node]
        source = device if device.good else self.reachable_peer(device)
        return None if device.frozen or source is None or not source.good else source.backing.data

    def begin_write(self, node: NodeId) -> int:
        """Begin a write, and return its bit."""
        bit = 1 << self.writes
        self.writes += 1
        self.devices[node].pending |= bit
        self._replicate_pending_writes(self.devices[node])
        return bit

    def advance_one_tick(self) -> None:
        """Let TICK_MS pass."""
        devices = [each for each in self.devices.values() if each.disk is not Disk.DOWN and self.hardware.runs(each.node)]
        for device in devices:
            if device.connected:
                self._monitor_connection(device)
            elif device.asks and device.permit:
                device.outdate_peer()
            elif device.link is Link.WAITING:
                self._try_to_connect(device)
        for device in devices:
            device.write_metadata()
        for device in devices:
            self._advance_resync(device)
            self._replicate_pending_writes(device)
        for device in devices:
            device.write_metadata()

    def _is_disk_hung(self, device: Device) -> bool:
        return device.attached and self.hardware.disks.get(device.node) == "hangs"

    def _is_replication_stalled(self, device: Device, peer: Device) -> bool:
        """Return whether the connection lives, but no data arrives at the peer's disk."""
        return self._is_disk_hung(peer) or not self.hardware.lossy.isdisjoint((device.node, peer.node))

    def _start_or_check_timer(self, device: Device, span_ms: tuple[int, int, int]) -> bool:
        """Start the device's timer unless it runs. Return whether it has expired."""
        if device.timer is None:
            device.timer = self.hardware.heap.now + self.hardware.chance.draw_between(*span_ms)
        return self.hardware.heap.now >= device.timer

    def _monitor_connection(self, device: Device) -> None:
        peer = self.reachable_peer(device)
        if peer is None:
            closed = self.hardware.wired(device.node, device.address)
            if closed or self._start_or_check_timer(device, SILENCE_MS):
                device.disconnect(Link.WAITING)
            return
        receive_peer_state(device, peer)
        if not (device.pending and self._is_replication_stalled(device, peer)):
            device.timer = None
        elif self._start_or_check_timer(device, (STUCK_MS, STUCK_MS, STUCK_MS)):
            device.disconnect(Link.WAITING)

    def _try_to_connect(self, device: Device) -> None:
        peer = self.devices[device.address]
        answers = peer.link is Link.WAITING and peer.address == device.node and self.hardware.wired(device.node, peer.node)
        if not answers or self._is_disk_hung(device) or self._is_disk_hung(peer):
            device.timer = None
        elif self._start_or_check_timer(device, MEETING_MS):
            self._connect_or_refuse(device, peer)

    def _connect_or_refuse(self, device: Device, peer: Device) -> None:
        """Connect two waiting devices, unless their sizes, options or data rule that out. Only the larger device gives up
        because of a low limit. The other one goes on waiting."""
        for one, other in ((device, peer), (peer, device)):
            if one.disk in WHOLE and other.attached and other.limit < one.backing.device_size:
                one.disconnect(Link.ALONE)
                return
        if device.hashed != peer.hashed or not self.try_handshake(device, peer):
            device.disconnect(Link.ALONE)
            peer.disconnect(Link.ALONE)

    def try_handshake(self, one: Device, other: Device) -> bool:
        """Do the handshake of a new connection or a new disk. Return False if DRBD refuses it."""
        if _has_other_data(one, other) or _has_other_data(other, one):
            return False
        if _is_too_small(one, other) or _is_too_small(other, one):
            return False
        age = _relative_age(one, other) if one.attached and other.attached else Age.SAME
        if age is Age.SPLIT:
            self.split = True
            return False
        if age is Age.OLDER:
            return self._prepare_resync(other, one)
        if age is Age.NEWER:
            return self._prepare_resync(one, other)
        if not (self._abort_if_peer_rebooted(one, other) or self._abort_if_peer_rebooted(other, one)):
            _connect_devices(one, other, Sync.NONE, Sync.NONE)
        return True

    def _abort_if_peer_rebooted(self, device: Device, peer: Device) -> bool:
        """Abort the handshake of a frozen device with a rebooted peer. Return whether that has happened. A frozen device does
        not resend to a peer that has rebooted. It acknowledges its writes, and goes on alone.

        The peer has ended its own handshake by then, and is UpToDate.
        """
        if device.connected or not (device.frozen and device.generation_due and peer.disk is Disk.CONSISTENT):
            return False
        peer.finish_handshake(device, Sync.NONE)
        receive_peer_state(peer, device)
        self.acknowledged |= device.pending
        device.pending = 0
        device.begin_generation()
        device.fenced = False
        device.timer = None
        return True

    def _prepare_resync(self, source: Device, target: Device) -> bool:
        in_use = target.primary and not target.connected and target.disk in (Disk.CONSISTENT, Disk.UP_TO_DATE)
        if source.disk is Disk.INCONSISTENT or in_use:
            return False
        _connect_devices(source, target, Sync.SOURCE_WAITS, Sync.TARGET_WAITS)
        return True

    def _advance_resync(self, source: Device) -> None:
        """Begin or continue a resync from this device. The target ends a resync. The source learns that a tick later, if the
        connection lasts."""
        target = self.reachable_peer(source) if source.sync in (Sync.SOURCE_WAITS, Sync.SOURCE) else None
        if target is None or self._is_disk_hung(source) or self._is_disk_hung(target):
            return
        if target.sync is Sync.NONE or not (source.try_disk_request() and target.try_disk_request()):
            return
        if target.sync is Sync.TARGET_WAITS and source.permit:
            self._begin_resync(source, target)
        elif target.sync is Sync.TARGET and not self._is_replication_stalled(source, target):
            if target.backing.blank and not source.try_read_whole_disk():
                return
            source.sync_ms = target.sync_ms = target.sync_ms - TICK_MS
            if target.sync_ms <= 0:
                _end_resync(source, target)

    def _begin_resync(self, source: Device, target: Device) -> None:
        most_ms = self.hardware.resync_ms
        source.sync_ms = target.sync_ms = self.hardware.chance.draw_between(most_ms, TICK_MS, most_ms)
        source.files.paired = False
        source.sync = Sync.SOURCE
        target.sync = Sync.TARGET
        source.peer_disk = target.disk = Disk.INCONSISTENT
        source.backing.replace_bitmap(next(self.uuids))
        target.backing.current = source.backing.bitmap
        target.backing.bitmap = 0

    def _replicate_pending_writes(self, device: Device) -> None:
        """Write to each disk that takes part, and acknowledge when all have the data. A waiting source writes alone."""
        if not device.pending or device.frozen or self._is_disk_hung(device):
            return
        if device.attached and device.pending & ~device.backing.data:
            if not device.try_disk_request():
                return
            device.backing.data |= device.pending
        if device.peer_disk is Disk.UP_TO_DATE or device.sync is Sync.SOURCE:
            peer = self.reachable_peer(device)
            if peer is None or not peer.attached or self._is_replication_stalled(device, peer) or not peer.try_disk_request():
                return
            peer.backing.data |= device.pending
        self.acknowledged |= device.pending
        device.pending = 0


def receive_peer_state(device: Device, peer: Device) -> None:
    """Let a connected device receive the state of its peer."""
    disk = peer.disk
    if disk in WHOLE:
        disk = Disk.CONSISTENT if device.sync is Sync.SOURCE_WAITS else Disk.UP_TO_DATE
    if device.sync is Sync.SOURCE and peer.good:
        device.sync = Sync.NONE
        device.backing.replace_bitmap(0)
        device.files.paired = True  # the handler `unfence-peer`
    device.record_peer_state(disk, peer.primary)
    if device.sync is Sync.NONE and device.disk is Disk.OUTDATED:
        device.disk = Disk.UP_TO_DATE
    if device.attached and not peer.good:
        peer.exposed = device.backing.current


def _connect_devices(one: Device, other: Device, sync: Sync, other_sync: Sync) -> None:
    one.finish_handshake(other, sync)
    other.finish_handshake(one, other_sync)
    receive_peer_state(one, other)
    receive_peer_state(other, one)


def _has_other_data(device: Device, peer: Device) -> bool:
    """Return whether a diskless primary must refuse its peer's data. A primary without a disk accepts only the generation that
    it has offered."""
    return device.primary and not device.attached and peer.attached and device.exposed != peer.backing.current


def _is_too_small(device: Device, peer: Device) -> bool:
    """Return whether the device's volume cannot hold the peer's copy. DRBD does not shrink a whole copy."""
    return device.attached and peer.disk in WHOLE and device.backing.size < peer.backing.device_size


def _relative_age(one: Device, other: Device) -> Age:
    age = compare_generations(one.backing, other.backing)
    if (one.disk in WHOLE) != (other.disk in WHOLE):
        return Age.NEWER if one.disk in WHOLE else Age.OLDER
    if age is not Age.SAME or not (one.crashed or other.crashed):
        return age
    if one.primary and other.primary:
        return Age.SPLIT
    return Age.NEWER if (one.primary, one.crashed) > (other.primary, other.crashed) else Age.OLDER


def _end_resync(source: Device, target: Device) -> None:
    target.sync = Sync.NONE
    target.disk = Disk.UP_TO_DATE
    target.backing.blank = False
    target.backing.data = source.backing.data
    target.backing.device_size = source.backing.device_size
    target.backing.history = (target.backing.current, *source.backing.history[:1])
    target.backing.current = source.backing.current
