"""The mirrored disks in the daemon's answers."""

from corolistener.answers.typed import Annotated, TypedDict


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
    committed: Annotated[bool, "Whether the ledger has committed this state."]
    owner: Annotated[int, "Id of the host that should be primary."]
    sole: Annotated[int | None, "Id of the only host whose copy counts. Null if the ledger excludes no copy."]
    vms: Annotated[list[str], "The managed VMs that name it."]
    copies: Annotated[list[MirrorCopy], "The two copies."]
    why: Annotated[str, "Why the last removal was given up, or an empty string."]
