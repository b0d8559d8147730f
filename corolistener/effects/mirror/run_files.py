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


def prepare() -> None:
    names.RUN.mkdir(mode=0o700, exist_ok=True)
    Path(DIRECTORY).mkdir(exist_ok=True)
    Path(DIRECTORY).chmod(0o755)


def path(name: str, kind: str) -> Path:
    return names.RUN / f"{names.resource(name)}.{kind}"


def write(target: Path, text: str) -> None:
    temporary = names.RUN / "new"
    temporary.write_text(text)
    temporary.replace(target)


def records() -> dict[str, Record]:
    """Return the records by the mirror's name."""
    found = {}
    for each in names.RUN.glob("*.json"):
        values = json.loads(each.read_text())
        found[values["name"]] = Record(**{field.name: values[field.name] for field in fields(Record)})
    return found


def keep(record: Record) -> None:
    write(path(record.name, "json"), json.dumps(asdict(record)))


def forget(name: str) -> None:
    """Remove the files of a resource that is down."""
    unpublish(name)
    wake(name)
    for kind in ("failing", "paired", "feeding", "release", "conf", "json"):
        path(name, kind).unlink(missing_ok=True)


def permits() -> set[str]:
    """Return the ids of the mirrors that have a permit."""
    return {each.read_text() for each in names.RUN.glob("*.permit")}


def permit(row: Mirror) -> None:
    write(names.permit(row.name), row.id)
    wake(row.name)


def forbid(name: str) -> None:
    names.permit(name).unlink(missing_ok=True)


def forbid_others(record: Record) -> None:
    """Remove the permit of an earlier mirror of this name. The handler knows only the name."""
    with contextlib.suppress(FileNotFoundError):
        if names.permit(record.name).read_text() != record.id:
            forbid(record.name)


def remove_stale_permits() -> None:
    """Remove each permit that is not that of a resource. The core writes one again that has only come before its attach."""
    wanted = {names.permit(each.name): each.id for each in records().values()}
    for each in names.RUN.glob("*.permit"):
        if each.read_text() != wanted.get(each):
            each.unlink()


def is_paired(name: str) -> bool:
    """Return whether the mark of `trust.may_rely_on_peer` is set. The handler changes it too."""
    return path(name, "paired").exists()


def set_paired(name: str, paired: bool) -> None:
    if paired:
        path(name, "paired").touch()
        path(name, "feeding").unlink(missing_ok=True)  # DRBD calls no handler for a resync that has broken off
    else:
        path(name, "paired").unlink(missing_ok=True)


def is_failing(name: str) -> bool:
    """Return whether the disk has failed its last test (idle_disks)."""
    return path(name, "failing").exists()


def set_failing(name: str, failing: bool) -> None:
    if failing:
        path(name, "failing").touch()
    else:
        path(name, "failing").unlink(missing_ok=True)


def wake(name: str) -> None:
    """Wake the handlers that read the pipe. A handler that is about to read it finds it gone."""
    with contextlib.suppress(FileNotFoundError):
        descriptor = os.open(path(name, "pipe"), os.O_RDWR | os.O_NONBLOCK)
        try:
            path(name, "pipe").unlink()
        finally:
            os.close(descriptor)


def is_published(name: str) -> bool:
    """A volume group called mirror has its links in the same directory."""
    return os.path.islink(device_path_of(name)) and os.readlink(device_path_of(name)) in DEVICES


def publish(row: Mirror, qcow2: bool) -> None:
    link = Path(device_path_of(row.name))
    if not link.is_symlink() or str(link.readlink()) != names.device(row.slot):
        prepare()
        unpublish(row.name)
        if os.path.lexists(link):
            raise OSError(errno.EEXIST, "it is no mirror; rename the volume group mirror with vgrename", str(link))
        if qcow2:
            write(path(row.name, "qcow2"), str(link))  # for libvirt's hook
        link.symlink_to(names.device(row.slot))


def unpublish(name: str) -> None:
    if is_published(name):
        os.unlink(device_path_of(name))
    path(name, "qcow2").unlink(missing_ok=True)
