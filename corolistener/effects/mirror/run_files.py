"""What this boot knows of the mirrors: permits, marks, links, and which of DRBD's resources are ours.

The files outlast the daemon. They are in memory, so no call waits for a disk. All functions raise OSError.
"""

import contextlib
import errno
import json
import os
from dataclasses import asdict, dataclass, fields
from pathlib import Path

from corolistener.core.model.mirrors import DIRECTORY, MIRRORS_MOST, Mirror, device_path_of
from corolistener.effects.mirror import names

DEVICES = frozenset(map(names.device, range(MIRRORS_MOST)))
NOWHERE = "127.0.0.1 127.0.0.2"
"""A route on which DRBD meets no peer."""


@dataclass(frozen=True, slots=True)
class Record:
    """Marks a resource as ours. It is written before the resource is made.

    - `serial`, `volume_size`: those of the attached volume, for a daemon that gets no answer from LVM.
    - `size`: the size that the device has, or will get.
    - `place`: this host's among the sides. `route`: that of the last connection.
    """

    name: str
    id: str
    slot: int
    place: int
    serial: int
    volume_size: int
    size: int
    route: str = NOWHERE


def create_directories() -> None:
    names.RUN.mkdir(mode=0o700, exist_ok=True)
    Path(DIRECTORY).mkdir(exist_ok=True)
    Path(DIRECTORY).chmod(0o755)


def file_path(name: str, kind: str) -> Path:
    return names.RUN / f"{names.drbd_resource(name)}.{kind}"


def write_atomically(target: Path, text: str) -> None:
    temporary = names.RUN / "new"
    temporary.write_text(text)
    temporary.replace(target)


def read_records() -> dict[str, Record]:
    """Return the records by the mirror's name."""
    found = {}
    for each in names.RUN.glob("*.json"):
        values = json.loads(each.read_text())
        found[values["name"]] = Record(**{field.name: values[field.name] for field in fields(Record)})
    return found


def write_record(record: Record) -> None:
    write_atomically(file_path(record.name, "json"), json.dumps(asdict(record)))


def remove_resource_files(name: str) -> None:
    """Remove the files of a resource that is down."""
    remove_device_link(name)
    wake_handlers(name)
    for kind in ("failing", "paired", "feeding", "release", "conf", "json"):
        file_path(name, kind).unlink(missing_ok=True)


def read_permit_ids() -> set[str]:
    """Return the ids of the mirrors that have a permit."""
    return {each.read_text() for each in names.RUN.glob("*.permit")}


def write_permit(row: Mirror) -> None:
    write_atomically(names.permit_path(row.name), row.id)
    wake_handlers(row.name)


def remove_permit(name: str) -> None:
    names.permit_path(name).unlink(missing_ok=True)


def remove_permit_of_namesake(record: Record) -> None:
    """Remove the permit of an earlier mirror of this name. The handler knows only the name."""
    with contextlib.suppress(FileNotFoundError):
        if names.permit_path(record.name).read_text() != record.id:
            remove_permit(record.name)


def remove_stale_permits() -> None:
    """Remove each permit that is not that of a resource. The core writes one again that has only come before its attach."""
    wanted = {names.permit_path(each.name): each.id for each in read_records().values()}
    for each in names.RUN.glob("*.permit"):
        if each.read_text() != wanted.get(each):
            each.unlink()


def is_paired(name: str) -> bool:
    """Return whether the mark of `trust.may_rely_on_peer` is set. The handler changes it too."""
    return file_path(name, "paired").exists()


def set_paired(name: str, paired: bool) -> None:
    if paired:
        file_path(name, "paired").touch()
        file_path(name, "feeding").unlink(missing_ok=True)  # DRBD calls no handler for a resync that has broken off
    else:
        file_path(name, "paired").unlink(missing_ok=True)


def is_failing(name: str) -> bool:
    """Return whether the disk has failed its last test (idle_disks)."""
    return file_path(name, "failing").exists()


def set_failing(name: str, failing: bool) -> None:
    if failing:
        file_path(name, "failing").touch()
    else:
        file_path(name, "failing").unlink(missing_ok=True)


def wake_handlers(name: str) -> None:
    """Wake the handlers that read the pipe. A handler that is about to read it finds it gone."""
    with contextlib.suppress(FileNotFoundError):
        descriptor = os.open(file_path(name, "pipe"), os.O_RDWR | os.O_NONBLOCK)
        try:
            file_path(name, "pipe").unlink()
        finally:
            os.close(descriptor)


def has_device_link(name: str) -> bool:
    """Return whether the mirror's path is a link to one of our DRBD devices. A volume group called mirror has its links in the
    same directory."""
    return os.path.islink(device_path_of(name)) and os.readlink(device_path_of(name)) in DEVICES


def create_device_link(row: Mirror, qcow2: bool) -> None:
    link = Path(device_path_of(row.name))
    if not link.is_symlink() or str(link.readlink()) != names.device(row.slot):
        create_directories()
        remove_device_link(row.name)
        if os.path.lexists(link):
            raise OSError(errno.EEXIST, "it is no mirror; rename the volume group mirror with vgrename", str(link))
        if qcow2:
            write_atomically(file_path(row.name, "qcow2"), str(link))  # for libvirt's hook
        link.symlink_to(names.device(row.slot))


def remove_device_link(name: str) -> None:
    if has_device_link(name):
        os.unlink(device_path_of(name))
    file_path(name, "qcow2").unlink(missing_ok=True)
