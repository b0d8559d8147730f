"""The DRBD device of one host, and what each change of its state implies (sanitize_state, after_state_ch)."""

from collections.abc import Iterator
from dataclasses import dataclass, field, replace
from enum import Enum

from corolistener.core.model.mirrors import ATTACHED, WHOLE, Disk, Link, Sectors
from corolistener.ids import NodeId
from corolistener.sim.drbd.volume import Volume

BEHIND = (Disk.INCONSISTENT, Disk.OUTDATED)
"""A peer in these states needs no fencing. DRBD remembers them after a disconnection."""
IN_CONTACT = (Disk.INCONSISTENT, Disk.CONSISTENT, Disk.UP_TO_DATE)


class Sync(Enum):
    """A device's part in a resync. Both wait while the handler `before-resync-source` runs."""

    NONE = "none"
    SOURCE_WAITS = "source-waits"
    TARGET_WAITS = "target-waits"
    SOURCE = "source"
    TARGET = "target"


@dataclass(slots=True)
class RunFiles:
    """The handler's files on one host. All mirrors of one name share them. `permit` has a mirror's id, or ''.

    Only `failed_source` outlives the power.
    """

    permit: str = ""
    paired: bool = False
    failed_source: bool = False


@dataclass(slots=True, eq=False)
class Device:
    """What one host has of a mirror. Only `volume` outlives the power.

    - `peer`: the other end of its connection, which may have dropped it. `address`: the host to which it connects.
    - `fenced`: reads and writes are suspended for the loss of the peer. `asks`: the handler `fence-peer` runs.
    - `generation_due`: a new generation begins when the suspension ends without the peer.
    - `exposed`: the generation that a primary has last offered.
    - `pending`: the writes that are not acknowledged yet.
    - `timer`: when it gives a silent peer up, or meets a waiting one.
    - `sync_ms`: how much of the resync is left.
    - `hashed`: a scrub has set `verify-alg` on its connection. DRBD refuses a peer that differs in that.
    - `limit`: the largest size that it accepts at a new connection.
    - `unreadable`: what the last step READ has found.
    - `at_death`: the volume as it was when its disk died. DRBD notices that only at its next request.
    """

    node: NodeId
    uuids: Iterator[int]
    files: RunFiles
    volume: Volume | None = None
    disk: Disk = Disk.DOWN
    link: Link = Link.ALONE
    sync: Sync = Sync.NONE
    primary: bool = False
    peer: "Device | None" = field(default=None, repr=False)
    address: NodeId = NodeId(0)
    route: str = ""
    peer_disk: Disk = Disk.UNKNOWN
    peer_primary: bool = False
    fenced: bool = False
    asks: bool = False
    generation_due: bool = False
    crashed: bool = False
    exposed: int = 0
    pending: int = 0
    timer: int | None = None
    sync_ms: int = 0
    published: bool = False
    hashed: bool = False
    limit: int = 0
    unreadable: Sectors = ()
    at_death: Volume | None = None

    @property
    def permit(self) -> bool:
        return bool(self.files.permit)

    @property
    def backing(self) -> Volume:
        assert self.volume is not None
        return self.volume

    @property
    def attached(self) -> bool:
        return self.disk in ATTACHED

    @property
    def good(self) -> bool:
        return self.disk is Disk.UP_TO_DATE

    @property
    def connected(self) -> bool:
        return self.link is Link.CONNECTED

    @property
    def frozen(self) -> bool:
        return self.fenced or (self.primary and Disk.UP_TO_DATE not in (self.disk, self.peer_disk))

    def attach_disk(self, limit: int) -> None:
        """Take the state from the metadata. A lower `limit` truncates even a whole copy."""
        volume = self.backing
        volume.device_size = min(volume.device_size, limit)
        self.crashed = volume.crashed and not (self.primary and self.frozen)
        self.disk = volume.state
        if volume.peer_outdated and self.disk is Disk.CONSISTENT:
            self.disk = Disk.UP_TO_DATE
        if volume.peer_outdated and not self.connected:
            self.peer_disk = Disk.OUTDATED

    def detach_disk(self) -> None:
        """Lose the disk. Its metadata stays as it was."""
        self.disk = Disk.DISKLESS
        self.sync = Sync.NONE

    def try_disk_request(self) -> bool:
        """Make a request. If the disk is dead, detach it, act as the handler `local-io-error`, and return False."""
        if self.at_death is None:
            return True
        self.volume = replace(self.at_death)
        self._on_io_error()
        return False

    def try_read_whole_disk(self) -> bool:
        """Like `try_disk_request`, for a request that meets a bad sector."""
        if self.try_disk_request() and self.backing.bad:
            self._on_io_error()
        return self.attached

    def _on_io_error(self) -> None:
        self.detach_disk()
        if self.link is not Link.ALONE and not (self.files.paired and self.connected):
            self.files.failed_source |= self.peer_disk is Disk.INCONSISTENT
            self.disconnect(Link.ALONE)

    def write_metadata(self) -> None:
        """Write the state to the metadata."""
        if not self.attached:
            return
        if self.good and self.peer_disk is Disk.UP_TO_DATE:
            self.crashed = False
        volume = self.backing
        volume.state = Disk.CONSISTENT if self.good else self.disk
        volume.peer_outdated = self.peer_disk in BEHIND
        volume.connected = self.connected
        volume.crashed = self.crashed or self.primary or (self.peer_primary and self.peer_disk is Disk.DISKLESS)
        if self.good:
            self.exposed = volume.current
        if self.at_death not in (None, volume):
            self.try_disk_request()

    def begin_generation(self) -> None:
        self.generation_due = False
        if self.attached:
            self.backing.begin_generation(next(self.uuids))

    def record_peer_state(self, disk: Disk, primary: bool) -> None:
        """Record the peer's state. A new generation begins if a primary may write what the peer's disk does not get."""
        lost = disk not in IN_CONTACT and disk is not self.peer_disk and self.peer_disk in (*IN_CONTACT, Disk.UNKNOWN)
        promoted = primary and not self.peer_primary and disk is Disk.DISKLESS
        self.peer_disk = disk
        self.peer_primary = primary
        if disk is Disk.DISKLESS:
            self.sync = Sync.NONE
        if (lost or promoted) and (self.primary or primary) and self.good and not self.backing.bitmap:
            if self.frozen:
                self.generation_due = True
            else:
                self.begin_generation()

    def disconnect(self, link: Link) -> None:
        """Drop the connection. A primary freezes, unless it knows that the peer is behind."""
        was_connected = self.connected
        if self.link is not Link.ALONE and self.primary and not self.attached:  # conn_try_outdate_peer gives up
            self.fenced = False
        self.link = link
        self.hashed = self.hashed and link is not Link.ALONE
        self.peer = None
        self.timer = None
        self.sync = Sync.NONE
        known = self.peer_disk in BEHIND
        if self.primary and not known and self.disk in (Disk.CONSISTENT, Disk.UP_TO_DATE):
            self.fenced = self.fenced or was_connected
            self.asks = True
        self.record_peer_state(self.peer_disk if known else Disk.UNKNOWN, primary=False)

    def outdate_peer(self) -> None:
        """Go on alone, because the handler `fence-peer` has agreed."""
        self.files.paired = False
        self.record_peer_state(Disk.OUTDATED, primary=False)
        if self.fenced and self.generation_due:
            self.begin_generation()
        self.fenced = False
        self.asks = False

    def promote(self) -> None:
        forced = not self.good
        alone = not self.connected or self.peer_disk is Disk.DISKLESS
        self.disk = Disk.UP_TO_DATE
        self.backing.blank = False
        self.primary = True
        if forced or (alone and not self.backing.bitmap):
            self.begin_generation()

    def finish_handshake(self, peer: "Device", sync: Sync) -> None:
        """End a handshake. Every whole copy becomes UpToDate, unless it is the target of a resync."""
        self.link = Link.CONNECTED
        self.peer = peer
        self.sync = sync
        self.timer = None
        self.fenced = False
        self.asks = False
        self.generation_due = False
        if self.disk in WHOLE:
            self.disk = Disk.OUTDATED if sync is Sync.TARGET_WAITS else Disk.UP_TO_DATE
