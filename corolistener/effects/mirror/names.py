"""The names of a mirror's parts in DRBD, in LVM and in the file system."""

from pathlib import Path

from corolistener.core.model.mirrors import FIRST_PORT

FIRST = FIRST_PORT
"""DRBD's minor and the TCP port of slot 0."""
PREFIX = "mirror-"
META_SUFFIX = ".meta"
"""No name of a mirror has a dot, so no data volume has the name of another mirror's metadata."""
RUN = Path("/run/corolistener-mirror")
"""Not the unit's runtime directory: DRBD needs these files after the daemon has stopped."""
STATE = Path("/var/lib/drbd")


def drbd_minor(slot: int) -> int:
    return FIRST + slot


def tcp_port(slot: int) -> int:
    return FIRST + slot


def device(slot: int) -> str:
    return f"/dev/drbd{drbd_minor(slot)}"


def drbd_resource(name: str) -> str:
    return PREFIX + name


def data_volume(name: str) -> str:
    """Return the name of the logical volume that holds exactly the raw disk."""
    return PREFIX + name


def meta_volume(name: str) -> str:
    return data_volume(name) + META_SUFFIX


def spare_volume(name: str) -> str:
    """Return the name of the volume that is zeroed while a mirror grows."""
    return data_volume(name) + ".more"


def volume_path(group: str, name: str) -> str:
    return f"/dev/{group}/{data_volume(name)}"


def meta_path(group: str, name: str) -> str:
    return f"/dev/{group}/{meta_volume(name)}"


def permit_path(name: str) -> Path:
    return RUN / f"{drbd_resource(name)}.permit"


def failed_source_path(name: str) -> Path:
    """Return the handler's note that the disk has failed while it fed a resync. It outlasts a boot."""
    return STATE / f"{drbd_resource(name)}.failed-source"
