"""The mirrored disks in the daemon's answers."""

from corolistener.answers.typed import Annotated, TypedDict


class SectorRun(TypedDict):
    """Consecutive sectors of a mirror, of 512 bytes each."""

    first: Annotated[int, "The number of the first, from 0."]
    count: Annotated[int, "How many they are."]


class MirrorScrub(TypedDict):
    """The comparisons of a mirror's copies."""

    state: Annotated[str, "idle, wanted or running."]
    number: Annotated[int, "Rises with each scrub that is ordered."]
    percent: Annotated[int | None, "The progress. Null unless it runs."]
    left_s: Annotated[int | None, "The seconds that it still needs. Null if unknown."]
    broken: Annotated[str, "Why the last scrub has broken off, or an empty string."]
    verified: Annotated[int | None, "The number of the last complete scrub. Null without one."]
    verified_s: Annotated[int | None, "The beginning of that scrub's last day in UTC, as Unix time."]
    differing: Annotated[int, "The bytes in which it has found the copies to differ."]
    differs: Annotated[bool, "Whether no resync has overwritten these bytes since."]


class MirrorCopy(TypedDict):
    """One host's copy of a mirror."""

    node: Annotated[int, "Id of the host."]
    address: Annotated[str, "Its address for the mirror's traffic."]
    state: Annotated[str, "current, behind, unconfirmed, kept, failed, missing, unknown or removed."]
    disk: Annotated[str, "DRBD's word: up-to-date, consistent, outdated, inconsistent, diskless, down or unknown."]
    reported: Annotated[bool, "Whether the host is a member that has reported this copy."]
    awaited: Annotated[bool, "Whether that report is still to come, after a restart or a change of the members."]
    primary: Annotated[bool, "Whether the host can open the device."]
    published: Annotated[bool, "Whether the mirror's path exists there."]
    connected: Annotated[bool, "Whether DRBD reaches the other host."]
    frozen: Annotated[bool, "Whether reads and writes wait."]
    resyncing: Annotated[bool, "Whether DRBD is copying data to it."]
    size: Annotated[int, "The size of its device, in bytes."]
    percent: Annotated[int | None, "The progress of its resync or its zeroing. Null without such work."]
    left_s: Annotated[int | None, "The seconds that this work still needs. Null if unknown."]
    renewals: Annotated[int, "Rises each time that the copy is ordered to be replaced or attached again."]
    step: Annotated[str, "The step that fails there, or an empty string."]
    why: Annotated[str, "The error of that step."]
    apart: Annotated[str, "Why it is kept apart: offline, by an operator, or breaking, for its resyncs. Else an empty string."]
    pause_s: Annotated[int, "The present pause between two resyncs that break, or 0."]
    group: Annotated[str, "The volume group of its host, or an empty string."]
    device: Annotated[str, "The interface that has its address, or an empty string."]
    mtu: Annotated[int, "The MTU of that interface, or 0."]
    write_ms: Annotated[int, "How long a write takes if its disk is slow, or 0."]
    failing: Annotated[bool, "Whether its disk cannot be read, although DRBD has not detached it."]
    read_percent: Annotated[int | None, "How much of it is read before the other copy is rebuilt. Null without such work."]
    read_left_s: Annotated[int | None, "The seconds that this reading still needs. Null if unknown."]
    unreadable: Annotated[list[SectorRun], "The sectors that keep the other copy from being rebuilt."]
    fragile: Annotated[bool, "Whether a read error would crash the host's kernel. No scrub begins by itself then."]


class MirroredDisk(TypedDict):
    """A disk that two hosts have."""

    name: Annotated[str, "Its name."]
    id: Annotated[str, "Tells it from an earlier mirror of that name."]
    path: Annotated[str, "What the definition of a VM names."]
    slot: Annotated[int, "Selects DRBD's minor and port."]
    port: Annotated[int, "The TCP port of its traffic, on both hosts."]
    size: Annotated[int, "The size that it should have, in bytes."]
    stage: Annotated[str, "creating, filling, ready, closing or removing."]
    source: Annotated[str, "The image from which it was made, or an empty string."]
    snapshots: Annotated[int, "The room for snapshots with which it was made, in bytes. 0 if it is raw, and no qcow2 image."]
    committed: Annotated[bool, "Whether the ledger has committed this state."]
    owner: Annotated[int, "Id of the host that should be primary."]
    sole: Annotated[int | None, "Id of the only host whose copy counts. Null if the ledger excludes no copy."]
    vms: Annotated[list[str], "The managed VMs that name it."]
    copies: Annotated[list[MirrorCopy], "The two copies."]
    why: Annotated[str, "Why the last removal was given up, or an empty string."]
    sector: Annotated[int, "The logical sector size of its disks, in bytes."]
    retries: Annotated[int, "Rises with each repair of a copy that is kept apart, or waits for unreadable sectors."]
    scrub: Annotated[MirrorScrub, "Its scrubs."]


class MirrorGroup(TypedDict):
    """A member's volume group for mirrors."""

    node: Annotated[int, "Id of the member."]
    name: Annotated[str, "The name of the group."]
    free: Annotated[int, "The size of the largest mirror that fits, in bytes."]
    sector: Annotated[int, "The logical sector size of its disks, in bytes."]
    why: Annotated[str, "Why the member can make no mirror now, or an empty string."]
