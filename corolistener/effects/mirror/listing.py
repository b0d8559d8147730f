"""Reads the output of `drbdsetup events2 --now --statistics`, of DRBD 8.4 and 9."""

from dataclasses import dataclass, field

from corolistener.core.model.mirrors import Disk, Link
from corolistener.effects.mirror.tools import mirror_error

END = "exists -"
DISKS = {
    "Diskless": Disk.DISKLESS,
    "Inconsistent": Disk.INCONSISTENT,
    "Outdated": Disk.OUTDATED,
    "Consistent": Disk.CONSISTENT,
    "UpToDate": Disk.UP_TO_DATE,
}
RESYNCS = ("SyncSource", "SyncTarget", "PausedSyncS", "PausedSyncT")
VERIFIES = ("VerifyS", "VerifyT")


@dataclass(slots=True)
class Resource:
    """A resource in the kernel. `size` and `behind` are bytes. `has_peer`: a connection is configured, even if it is alone."""

    minors: list[int] = field(default_factory=list)
    primary: bool = False
    frozen: bool = False
    awaits_handler: bool = False
    requests_wait: bool = False
    disk: Disk = Disk.DOWN
    size: int = 0
    has_peer: bool = False
    link: Link = Link.ALONE
    peer_primary: bool = False
    peer_disk: Disk = Disk.UNKNOWN
    resyncing: bool = False
    verifying: bool = False
    behind: int = 0

    @property
    def is_whole(self) -> bool:
        """True if both copies are connected and UpToDate."""
        return self.disk is Disk.UP_TO_DATE and self.peer_disk is Disk.UP_TO_DATE


def parse_resources(text: str) -> dict[str, Resource]:
    """Return all resources by name. Raises EffectError if the listing is incomplete."""
    found: dict[str, Resource] = {}
    for line in text.splitlines():
        if line == END:
            return found
        words = line.split()
        values = dict(word.split(":", 1) for word in words if ":" in word)
        if "name" in values and words[0] == "exists":
            _apply_line_to_resource(found.setdefault(values["name"], Resource()), words[1], values)
    raise mirror_error("`drbdsetup events2 --now` has ended before its last line; run it by hand")


def _apply_line_to_resource(resource: Resource, kind: str, values: dict[str, str]) -> None:
    match kind:
        case "resource":
            resource.primary = values.get("role") == "Primary"
            resource.frozen = values.get("suspended") != "no"
            resource.awaits_handler = "fencing" in values.get("suspended", "")
        case "device":
            resource.minors.append(int(values["minor"]))
            resource.disk = DISKS.get(values.get("disk", ""), Disk.UNKNOWN)
            resource.requests_wait = values.get("upper-pending") != "0"
            resource.size = int(values.get("size", 0)) << 10
        case "connection":
            resource.has_peer = True
            resource.link = Link.ALONE if values.get("connection") == "StandAlone" else Link.WAITING
            resource.peer_primary = values.get("role") == "Primary"
        case "peer-device" if values.get("replication", "Off") != "Off":  # DRBD says "Connected" during the handshake too
            resource.link = Link.CONNECTED
            resource.peer_disk = DISKS.get(values.get("peer-disk", ""), Disk.UNKNOWN)
            resource.resyncing = values["replication"] in RESYNCS
            resource.verifying = values["replication"] in VERIFIES
            resource.behind = int(values.get("out-of-sync", 0)) << 10
