"""Replaces whole files atomically: writes a temporary file, syncs it and renames it. Blocks."""

import contextlib
import errno
import os
import stat
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

from corolistener.errors import EffectError


@dataclass(frozen=True, slots=True)
class Owner:
    """The mode and owner of a new file. `modified_ns` is the file's modification time; None means the current time."""

    mode: int
    uid: int | None = None
    gid: int | None = None
    modified_ns: int | None = None


def owner_of(look: os.stat_result, keep_time: bool = False) -> Owner:
    """The mode and owner of an existing file."""
    return Owner(stat.S_IMODE(look.st_mode), look.st_uid, look.st_gid, look.st_mtime_ns if keep_time else None)


def read_limited(path: Path, most: int, follow: bool = True) -> tuple[bytes, os.stat_result]:
    """Read a regular file of at most `most` bytes. Raises OSError. Refuses a symbolic link unless `follow` is True.

    The file is opened with O_NONBLOCK, so that the caller does not hang if the path is a named pipe.
    """
    with (
        add_path_to_errors(path),
        open_descriptor(path, os.O_RDONLY | os.O_NONBLOCK | (0 if follow else os.O_NOFOLLOW)) as descriptor,
    ):
        look = os.fstat(descriptor)
        if not stat.S_ISREG(look.st_mode):
            raise OSError(errno.EINVAL, "not a regular file")
        with open(descriptor, "rb", closefd=False) as file:
            data = file.read(most + 1)
        if len(data) > most:
            raise OSError(errno.EFBIG, f"longer than {most} bytes")
    return data, look


def write_atomically(target: Path, data: bytes, owner: Owner, temporary: Path, replace: bool = True) -> None:
    """Atomically replace `target` with `data`. The new file is on disk when this function returns. Raises OSError.

    - `temporary`: a path in the same directory that no other program uses. An existing file at this path is removed.
    - `replace`: if False, an existing target raises FileExistsError.
    """
    with contextlib.suppress(FileNotFoundError):
        temporary.unlink()
    try:
        _create_and_sync(temporary, data, owner)
        if replace:
            os.rename(temporary, target)
        else:
            os.link(temporary, target)
            temporary.unlink()
    except BaseException:
        with contextlib.suppress(OSError):
            temporary.unlink()
        raise
    sync_directory(target.parent)


def sync_file_and_entry(path: Path) -> None:
    """Sync a file and its directory entry to disk. Raises OSError."""
    with add_path_to_errors(path), open_descriptor(path, os.O_RDONLY) as descriptor:
        os.fsync(descriptor)
    sync_directory(path.parent)


def sync_directory(path: Path) -> None:
    """Sync a directory, so that a rename in it is durable. Raises OSError."""
    with add_path_to_errors(path), open_descriptor(path, os.O_RDONLY | os.O_DIRECTORY) as descriptor:
        os.fsync(descriptor)


def _create_and_sync(path: Path, data: bytes, owner: Owner) -> None:
    flags = os.O_WRONLY | os.O_CREAT | os.O_EXCL | os.O_NOFOLLOW
    with add_path_to_errors(path), open_descriptor(path, flags) as descriptor:
        look = os.fstat(descriptor)
        if owner.uid is not None and owner.gid is not None and (owner.uid, owner.gid) != (look.st_uid, look.st_gid):
            os.fchown(descriptor, owner.uid, owner.gid)
        os.fchmod(descriptor, owner.mode)
        view = memoryview(data)
        while view:
            view = view[os.write(descriptor, view) :]
        if owner.modified_ns is not None:
            os.utime(descriptor, ns=(owner.modified_ns, owner.modified_ns))
        os.fsync(descriptor)


@contextlib.contextmanager
def open_descriptor(path: Path, flags: int) -> Iterator[int]:
    """Yield a descriptor and close it at the end. A newly created file is readable only by its owner. Raises OSError."""
    descriptor = os.open(path, flags | os.O_CLOEXEC, 0o600)
    try:
        yield descriptor
    finally:
        os.close(descriptor)


@contextlib.contextmanager
def add_path_to_errors(path: Path) -> Iterator[None]:
    """Add the path to an OSError, because errors from calls on a file descriptor contain no path."""
    try:
        yield
    except OSError as error:
        error.filename = error.filename or str(path)
        raise


def describe_error(error: OSError, path: Path) -> str:
    """Return an error message with the file name and the system's reason. Uses `path` if the error has no file name."""
    return f"{error.filename or path}: {error.strerror or error}"


def rewrite_conf(conf: Path, text: bytes, owner: Owner) -> None:
    """Replace another program's configuration file atomically. A symlink stays. Raises EffectError."""
    path = conf.resolve()
    try:
        write_atomically(path, text, owner, path.with_name(f".{path.name}.new"))
    except OSError as error:
        raise EffectError("write", describe_error(error, path)) from None
