"""Reads and writes a VM's belongings at libvirt's own paths. All functions block, and raise OSError."""

import contextlib
import errno
import os
from collections.abc import Iterable
from pathlib import Path

from corolistener.core.model.needs import TPM_STATE
from corolistener.effects.vm.belongings.archive import BYTES_MOST, Files
from corolistener.effects.vm.belongings.kinds import LIBVIRT, Kind, Place
from corolistener.host import files, storage_probe
from corolistener.host.storage_probe import mount_of

READS_MOST = 50

Stamp = tuple[str, int, int, int]


def is_local(place: Place) -> bool:
    """Return whether no other host can have these very files. Others are never copied, replaced or removed."""
    return not storage_probe.is_device_path(place.path) and not storage_probe.mount_of(place.path).remote


def _list_file_names(place: Place) -> list[str]:
    if place.file:
        return [place.file]
    try:
        return sorted(filter(place.includes_file, os.listdir(place.directory)))
    except FileNotFoundError:
        return []


def change_stamps(place: Place) -> list[Stamp]:
    """Return a value that changes with the files. Never raises."""
    found = []
    with contextlib.suppress(OSError):
        for name in _list_file_names(place):
            status = os.stat(f"{place.directory}/{name}")
            found.append((name, status.st_ino, status.st_size, status.st_mtime_ns))
    return found


def read_intact_files(kind: Kind, place: Place) -> Files:
    """Return the intact files, as they were at one moment. The firmware and swtpm recover from that as from a power loss."""
    before = _read_once(place)
    for _ in range(READS_MOST):
        found = _read_once(place)
        if found == before:
            return {name: data for name, data in found.items() if kind.intact(name, data)}
        before = found
    raise OSError(errno.EAGAIN, "it changes all the time", place.path)


def _read_once(place: Place) -> Files:
    found = {}
    room = BYTES_MOST
    for name in _list_file_names(place):
        with contextlib.suppress(FileNotFoundError):
            found[name], _ = files.read_limited(Path(place.directory, name), room, follow=False)
            room -= len(found[name])
    return found


def sync_to_disk(place: Place) -> None:
    """Write the files to the disk, which QEMU and swtpm do not. After a power loss, they must not be older than their copy."""
    for name in _list_file_names(place):
        with contextlib.suppress(FileNotFoundError):
            files.sync_file_and_entry(Path(place.directory, name))


def write_files(place: Place, wanted: Files) -> None:
    """Replace these files, each at once. They get the directory's owner; libvirt sets the final one at the start."""
    directory = Path(place.directory)
    directory.parent.mkdir(mode=0o711, parents=True, exist_ok=True)
    directory.mkdir(mode=0o711 if place.file else 0o700, exist_ok=True)
    status = directory.stat()
    for name, data in wanted.items():
        files.write_atomically(
            directory / name, data, files.Owner(0o600, status.st_uid, status.st_gid), directory / f"{name}.new"
        )


def remove_all_except(place: Place, keep: Files) -> None:
    """Remove all files but those named in `keep`."""
    for name in _list_file_names(place):
        if name not in keep:
            Path(place.directory, name).unlink(missing_ok=True)


def discard_if_default_place(place: Place) -> None:
    """Remove the files if libvirt has chosen their place, and no user has linked or mounted it elsewhere."""
    plain = place.path.startswith(f"{LIBVIRT}/") and storage_probe.resolve_local_links(place.path) == place.path
    if not plain or storage_probe.mount_of(place.path) != storage_probe.mount_of(LIBVIRT):
        return
    remove_all_except(place, {})
    if not place.file:
        with contextlib.suppress(OSError):  # libvirt sets up a new TPM only in an empty directory
            Path(place.directory, ".lock").unlink(missing_ok=True)
            os.rmdir(place.directory)


def has_shared_tpm(belongings: Iterable[tuple[Kind, Place]]) -> bool:
    """Return whether the VM's TPM state is on a file system of the network."""
    return any(kind.need == TPM_STATE and mount_of(place.path).remote for kind, place in belongings)
