"""Carries out the steps of core/protocol/mirrors on a virtual device."""

from collections.abc import Callable
from dataclasses import dataclass

from corolistener.core.mirrors import trust
from corolistener.core.model.mirrors import ATTACHED, WHOLE, Disk, Link, Mirror, MirrorStage
from corolistener.core.protocol.mirrors import MirrorStep
from corolistener.ids import NodeId
from corolistener.sim.drbd.device import BEHIND, Device, Sync
from corolistener.sim.drbd.resource import Resource, receive_peer_state
from corolistener.sim.drbd.volume import BLANK, Volume

NO_DATA = "Need access to UpToDate data"
BAD_SECTORS = ((24_000, 8),)


class Refused(Exception):
    """DRBD or LVM refuses a step."""


class Waits(Exception):
    """The call does not return yet."""


@dataclass(frozen=True, slots=True)
class Call:
    """One attempt at a step. `opened`: a process has the device open. `named_by`: a VM whose definition has it, or ''."""

    resource: Resource
    node: NodeId
    row: Mirror
    opened: bool
    named_by: str

    @property
    def device(self) -> Device:
        return self.resource.devices[self.node]

    def execute_step(self, step: MirrorStep) -> None:
        """Run the method that has the step's name, and write the metadata. Raises Refused or Waits."""
        method: Callable[[], None] = getattr(self, f"_{step.value}")
        method()
        for device in self.resource.devices.values():
            device.write_metadata()

    def _peer_that_must_agree(self) -> Device | None:
        """Return the peer that must agree to a change, or None without a connection."""
        peer = self.resource.reachable_peer(self.device)
        if self.device.connected and peer is None:
            raise Waits
        return peer

    def _require_working_disk(self) -> None:
        fault = self.resource.hardware.disks.get(self.node)
        if fault == "hangs":
            raise Waits
        if fault:
            raise Refused("Input/output error")

    def _permit(self) -> None:
        self.device.files.permit = self.row.id

    def _forbid(self) -> None:
        self.device.files.permit = ""

    def _make(self) -> None:
        self._require_working_disk()
        serial = self.row.side_of(self.node).serial
        if self.device.volume is not None and self.device.volume.serial == serial:
            return
        if self.device.attached or not self.device.primary:
            self._down()
        old = self.device.volume
        if self.node in self.resource.hardware.full and old is not None and old.size < self.row.size:
            raise Refused("the volume group has no room")
        self.device.volume = Volume(serial, self.row.size, self.row.size)
        self.device.files.failed_source = False

    def _extend(self) -> None:
        self._require_working_disk()
        if self.node in self.resource.hardware.full:
            raise Refused("the volume group has no room")
        if self.device.volume is not None:
            self.device.volume.size = self.row.size

    def _attach(self) -> None:
        device = self.device
        if device.attached:
            return
        if device.volume is None:
            raise Refused("the volume is missing")
        if not (device.primary or device.connected):
            device = self.resource.unload_device(self.node)
        if device.files.permit != self.row.id:
            self._forbid()
        device.disk = Disk.DISKLESS
        self._require_working_disk()
        if device.files.failed_source:
            raise Refused(trust.FAILED_SOURCE)
        peer = self._peer_that_must_agree()
        alone = device.primary and device.peer_disk is not Disk.UP_TO_DATE
        if alone and not trust.may_attach_alone(device.backing.metadata, bool(device.pending)):
            raise Refused(trust.NOT_UNDER_GUEST)
        self._correct_metadata(device.backing)
        if alone and device.exposed != device.backing.current:
            raise Refused("Can only attach to the data we lost last")
        device.attach_disk(trust.size_at_attach(self.row.size, device.backing.device_size))
        if peer is not None and not self.resource.try_handshake(device, peer):
            device.detach_disk()

    def _correct_metadata(self, volume: Volume) -> None:
        wanted = trust.metadata_for_attach(volume.metadata, named=self.row.sole == self.node)
        volume.state = wanted.disk
        volume.connected = wanted.connected
        volume.peer_outdated = wanted.peer_outdated
        if wanted.leads and not volume.bitmap:
            volume.bitmap = next(self.resource.uuids)

    def _connect(self) -> None:
        if self.device.disk is Disk.DOWN:
            raise Refused("Unknown resource")
        if self.device.link is Link.ALONE:
            if self.device.primary and not self.device.attached:
                self.device.fenced = False
            self.device.link = Link.WAITING
            self.device.limit = self.device.backing.size if self.device.attached else self.row.size
            self.device.route = self.row.route
            self.device.address = self.row.peer_of(self.node)

    def _disconnect(self) -> None:
        self.device.disconnect(Link.ALONE)

    def _initialise(self) -> None:
        peer = self._peer_that_must_agree()
        if peer is None or not all(each.attached and each.backing.current == BLANK for each in (self.device, peer)):
            raise Refused("the copies are not both connected and blank")
        uuid = next(self.resource.uuids)
        for each in (self.device, peer):
            each.backing.current = uuid
            each.backing.blank = False
            each.disk = each.peer_disk = Disk.UP_TO_DATE

    def _promote(self) -> None:
        if not self.device.primary:
            if not self.device.good:
                raise Refused(NO_DATA)
            self._become_primary()
        if self.row.stage is MirrorStage.READY:
            self.device.published = True

    def _force(self) -> None:
        usable = ATTACHED if self.row.stage is MirrorStage.CREATING else WHOLE
        if self.device.disk not in usable or self.device.connected or not self.device.permit:
            raise Refused(NO_DATA)
        self._become_primary()

    def _become_primary(self) -> None:
        device = self.device
        peer = self._peer_that_must_agree()
        if peer is None and device.peer_disk not in BEHIND:
            if not device.permit:
                raise Refused("it has neither a peer nor the permit")
            device.outdate_peer()
        device.promote()
        if peer is not None:
            receive_peer_state(peer, device)

    def _demote(self) -> None:
        held = self.device.published and self.node in self.resource.hardware.holding
        if self.device.primary and (self.opened or held or self.device.pending):
            raise Refused("Device is held open by someone")
        self.device.primary = False
        self.device.published = False

    def _resize(self) -> None:
        device = self.device
        if self.row.sole == self.node and device.link is Link.ALONE and device.attached and device.try_disk_request():
            device.backing.device_size = min(self.row.size, device.backing.size)
            return
        peer = self._peer_that_must_agree()
        if peer is None or not all(each.good and each.backing.size >= self.row.size for each in (self.device, peer)):
            raise Refused("a volume is missing or too small")
        for each in (self.device, peer):
            each.backing.device_size = each.limit = self.row.size

    def _read(self) -> None:
        self._require_working_disk()
        if self.device.volume is None:
            raise Refused("the volume is missing")
        self.device.unreadable = BAD_SECTORS if self.device.volume.bad else ()

    def _verify(self) -> None:
        """Scrub the mirror. The copies of a whole mirror never differ here."""
        peer = self._peer_that_must_agree()
        if peer is not None:
            self.device.hashed = True
            peer.hashed = True
        if peer is None or not all(each.good and each.try_read_whole_disk() for each in (self.device, peer)):
            raise Refused("a disk or the link has failed")

    def _close(self) -> None:
        if self.named_by:
            raise Refused(f"the VM {self.named_by} names it")
        self._demote()

    def _down(self) -> None:
        device = self.device
        if device.primary:
            raise Refused("the device is primary")
        peer = self._peer_that_must_agree()
        if peer is not None and peer.primary and device.good:
            if not peer.good:
                raise Refused(NO_DATA)
            device.disk = Disk.OUTDATED
            if peer.sync is Sync.NONE:
                peer.record_peer_state(Disk.OUTDATED, primary=False)
        if peer is not None:
            peer.disconnect(Link.WAITING)
        device.disconnect(Link.ALONE)
        device.write_metadata()
        self.resource.unload_device(self.node)

    def _delete(self) -> None:
        self._down()
        self._require_working_disk()
        self.device.volume = None
        self._forbid()
