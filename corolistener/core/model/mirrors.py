"""Mirrored disks: their rows in the ledger, and the state of one copy (safety rule 52)."""

import json
import re
from dataclasses import asdict, dataclass, fields
from enum import Enum
from functools import lru_cache
from typing import Any

from corolistener.core.model.later import Extra, OpenEnum
from corolistener.core.model.needs import mirrors_of
from corolistener.core.model.rows import NO_NODE, Ledger
from corolistener.core.model.vm import Vm
from corolistener.ids import NodeId

KIND = "mirror"
DIRECTORY = "/dev/mirror"
"""The storage of all mirrors. It has a link for each mirror that this host may open."""
NAME = re.compile(r"[A-Za-z0-9][A-Za-z0-9_-]{0,47}")
MIRRORS_MOST = 200
FIRST_PORT = 7400
SECTOR = 512
SIZE_UNIT = 1 << 20
SIZE_LEAST = 4 << 20
SIZE_MOST = 64 << 40
Sectors = tuple[tuple[int, int], ...]
"""Runs of sectors of SECTOR bytes, each as its first sector and their count."""


class MirrorStage(OpenEnum):
    """How far the life of a mirror has come."""

    CREATING = "creating"
    FILLING = "filling"
    """The command writes an image to it. It has no link yet."""
    READY = "ready"
    CLOSING = "closing"
    """Both hosts verify that nothing uses it. No data is deleted yet."""
    REMOVING = "removing"


@dataclass(frozen=True, slots=True)
class Side:
    """One host of a mirror. A higher `serial` replaces its copy by a blank one, and more `repairs` attach it again."""

    node: NodeId
    address: str
    serial: int = 1
    repairs: int = 0


@dataclass(frozen=True, slots=True)
class Mirror:
    """The row of a mirror. The names of the fields are the keys in the ledger.

    - `id`: random; it marks the volumes as this mirror's. `slot` selects DRBD's minor and port.
    - `home`: the host that is primary while no managed VM names the mirror.
    - `sole`: the only host whose copy counts; NO_NODE if both do. `number` is new at each such decision.
    - `recovery`: the last `recover --without` that the row takes into account.
    - `kept`: the host whose copy may have newer data from before a recovery. The copies stay apart until `mirror discard`.
    - `accepted`: True if an operator has accepted the copy of `sole`, although DRBD does not know it to be current.
    - `source`: the image from which it is or was filled, or ''.
    - `why`: why the last removal was given up, or ''.
    - `sector`: the logical sector size of both copies. A disk with larger sectors would fail the peer's small writes.
    """

    name: str
    id: str
    slot: int
    size: int
    sides: tuple[Side, ...]
    home: NodeId
    stage: MirrorStage = MirrorStage.CREATING
    sole: NodeId = NO_NODE
    number: str = ""
    recovery: int = 0
    kept: NodeId = NO_NODE
    accepted: bool = False
    source: str = ""
    why: str = ""
    sector: int = SECTOR

    @property
    def hosts(self) -> tuple[NodeId, ...]:
        return tuple(side.node for side in self.sides)

    @property
    def route(self) -> str:
        """The addresses of both sides."""
        return " ".join(side.address for side in self.sides)

    def side_of(self, node: NodeId) -> Side:
        return self.sides[self.hosts.index(node)]

    def peer_of(self, node: NodeId) -> NodeId:
        """Return the peer of one of the two hosts."""
        return self.hosts[1 - self.hosts.index(node)]

    def excludes_copy_on(self, node: NodeId) -> bool:
        return self.sole not in (NO_NODE, node)

    def sides_with(self, node: NodeId, side: Side) -> tuple[Side, ...]:
        """Return the sides with `side` in place of this host's."""
        return tuple(side if each.node == node else each for each in self.sides)


class Disk(Enum):
    """DRBD's state of a disk."""

    DOWN = "down"
    """The kernel has no such device."""
    DISKLESS = "diskless"
    UNKNOWN = "unknown"
    """The disk is being attached or detached, or belongs to a peer that is not connected."""
    INCONSISTENT = "inconsistent"
    OUTDATED = "outdated"
    CONSISTENT = "consistent"
    UP_TO_DATE = "up-to-date"


WHOLE = (Disk.OUTDATED, Disk.CONSISTENT, Disk.UP_TO_DATE)
"""The states in which a copy is the disk as it was at some moment."""
ATTACHED = (Disk.INCONSISTENT, *WHOLE)


class Link(Enum):
    """DRBD's state of a connection. Only WAITING becomes CONNECTED by itself. CONNECTED includes the end of the handshake."""

    ALONE = "alone"
    WAITING = "waiting"
    CONNECTED = "connected"


@dataclass(frozen=True, slots=True)
class CopyState:
    """What a host has of the mirror with this `id`.

    - `serial`: that of its volume; 0 unless the volume is complete.
    - `volume_size`: how many bytes the volume is ready for. `device_size`: how many DRBD offers.
    - `frozen`: True if DRBD has suspended reads and writes.
    - `awaits_handler`: True if it has done so for the loss of the peer, while its own disk was good.
    - `permit`: True if the permit existed. It was looked for before DRBD was asked.
    - `published`: True if the link in DIRECTORY exists.
    - `resyncing`: True on both hosts while DRBD copies data.
    - `percent`, `left_s`: the progress of a resync, or of the zeroing of a volume.
    - `route`: the row's at the last CONNECT; '' while the link is ALONE.
    - `verifying`: True on both hosts while DRBD compares the copies.
    - `differing`: the bytes that scrubs have found to differ since the last resync; 0 unless both copies are UpToDate.
    - `read_percent`, `read_left_s`: the progress of the step READ. `unreadable`: what the last one has found.
    - `write_ms`: how long a write to the volume takes, if its disk is slow; else 0.
    - `failing`: True if the disk of a disconnected copy cannot be read, and DRBD has not noticed that.
    """

    id: str
    serial: int = 0
    volume_size: int = 0
    device_size: int = 0
    disk: Disk = Disk.DOWN
    link: Link = Link.ALONE
    primary: bool = False
    peer_disk: Disk = Disk.UNKNOWN
    peer_primary: bool = False
    frozen: bool = False
    permit: bool = False
    published: bool = False
    resyncing: bool = False
    percent: int | None = None
    left_s: int | None = None
    route: str = ""
    awaits_handler: bool = False
    verifying: bool = False
    differing: int = 0
    read_percent: int | None = None
    read_left_s: int | None = None
    unreadable: Sectors = ()
    write_ms: int = 0
    failing: bool = False

    @property
    def good(self) -> bool:
        return self.disk is Disk.UP_TO_DATE

    @property
    def connected(self) -> bool:
        return self.link is Link.CONNECTED

    @property
    def peer_good(self) -> bool:
        return self.connected and self.peer_disk is Disk.UP_TO_DATE

    @property
    def writable(self) -> bool:
        """True if a guest can work on this host's device, perhaps through the peer's disk."""
        return self.primary and not self.frozen and (self.good or self.peer_good)


@dataclass(frozen=True, slots=True)
class MirrorHost:
    """What a host offers for mirrors.

    - `free`: the size of the largest mirror that fits into its volume `group`.
    - `taken`: the slots whose minor or port is in use.
    - `why`: why it can make no mirror now, with the remedy, or ''.
    - `sector`: the logical sector size of the group's disks.
    - `fingerprint`: equal on all hosts that see this group (host/volume_groups); '' if unknown.
    - `device`, `mtu`: the interface that has `address`.
    - `day`: today by its clock (core/model/upkeep).
    - `fragile`: True if a read error would crash its kernel.
    """

    group: str
    address: str
    free: int = 0
    taken: tuple[int, ...] = ()
    why: str = ""
    sector: int = SECTOR
    fingerprint: str = ""
    device: str = ""
    mtu: int = 0
    day: int = 0
    fragile: bool = False

    def shares_group(self, other: "MirrorHost") -> bool:
        return bool(self.fingerprint) and self.fingerprint == other.fingerprint


def same_group_refusal(group: str, hosts: str) -> str:
    """Return the refusal of hosts whose groups have the same fingerprint."""
    clone = f"if one is only a clone of the other, run `vgchange --addtag corolistener.$(hostname) {group}` on it"
    return f"{hosts} see the same volume group {group}: give each a group on its own disks; {clone}"


def device_path_of(name: str) -> str:
    return f"{DIRECTORY}/{name}"


def non_mirror_storages(vm: Vm) -> frozenset[str]:
    """Return the VM's storages without that of its mirrors. A volume group may have the same name."""
    if DIRECTORY in vm.storages and mirrors_of(vm):
        return vm.storages - {DIRECTORY}
    return vm.storages


def rows_of(ledger: Ledger) -> dict[str, Mirror]:
    """Return the mirrors by name, sorted."""
    names = sorted(key for kind, key in ledger.extras if kind == KIND)
    return {name: _parse_row(ledger.extras[KIND, name].text) for name in names}


def row_of(ledger: Ledger, name: str) -> Mirror | None:
    found = ledger.extras.get((KIND, name))
    return None if found is None else _parse_row(found.text)


def to_ledger_row(row: Mirror) -> Extra:
    return Extra(KIND, row.name, json.dumps(asdict(row) | {"stage": row.stage.value}, sort_keys=True))


@lru_cache(maxsize=4 * MIRRORS_MOST)
def _parse_row(text: str) -> Mirror:
    found = only_known_fields(Mirror, json.loads(text))
    found["stage"] = MirrorStage(found["stage"])
    found["sides"] = tuple(Side(**only_known_fields(Side, each)) for each in found["sides"])
    return Mirror(**found)


def only_known_fields(kind: type, values: dict[str, Any]) -> dict[str, Any]:
    """Return the values for which a dataclass has fields."""
    return {each.name: values[each.name] for each in fields(kind) if each.name in values}
