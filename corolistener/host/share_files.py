"""Uses files on a share, which may squash root. As a program, it flushes the paths in its arguments (effects/vm/late_writes).

Every end of an instance, and so every migration, waits for that program. So it imports little.
"""

import contextlib
import errno
import mmap
import os
import pwd
import stat
import sys
from collections.abc import Callable, Iterator

TYPE_CHECKING = False
if TYPE_CHECKING:
    from typing import TypeVar

    T = TypeVar("T")

BLOCK = 4096
QEMU_USERS = ("libvirt-qemu", "qemu")
ANSWERED = (errno.EACCES, errno.EPERM, errno.EINVAL, errno.EAGAIN)
"""Errors of a storage that works: root is squashed, the file system has no O_DIRECT, or the file has a lease."""


def call_as_owner_if_denied(path: str, call: "Callable[[], T]") -> "T":
    """Make a call that uses `path`. If a share refuses it because root is squashed, repeat it as the file's owner, and then as
    QEMU's user. An open file keeps these rights. All threads change their user meanwhile, so the daemon must not call this."""
    try:
        return call()
    except PermissionError:
        for uid, gid in _candidate_owners(path) if os.geteuid() == 0 else ():
            with contextlib.suppress(PermissionError), act_as_user(uid, gid):
                return call()
        raise


def _candidate_owners(path: str) -> Iterator[tuple[int, int]]:
    while not os.path.exists(path) and path != os.path.dirname(path):  # root may be unable to enter the directory
        path = os.path.dirname(path)
    with contextlib.suppress(OSError):
        look = os.stat(path)
        yield look.st_uid, look.st_gid
    for name in QEMU_USERS:
        with contextlib.suppress(KeyError):
            user = pwd.getpwnam(name)
            yield user.pw_uid, user.pw_gid


@contextlib.contextmanager
def act_as_user(uid: int, gid: int) -> Iterator[None]:
    """Let this process, which is root's, use files as another user."""
    before = os.getegid()
    try:
        os.setegid(gid)
        os.seteuid(uid)
        yield
    finally:
        os.seteuid(0)
        os.setegid(before)


def open_on_share(path: str, flags: int) -> int:
    """Open a file on a share, as its owner if necessary. Raises OSError."""
    return call_as_owner_if_denied(path, lambda: os.open(path, flags))


def file_type(path: str) -> int:
    """Return the type of a file, or 0 if it does not exist. Raises OSError."""
    try:
        return stat.S_IFMT(os.stat(path).st_mode)
    except (FileNotFoundError, NotADirectoryError):
        return 0
    except PermissionError:
        return stat.S_IFREG


def stat_file_system(path: str) -> os.statvfs_result:
    """Ask the file system that has this path for its size. Raises OSError."""
    return call_as_owner_if_denied(path, lambda: os.statvfs(path))


def read_first_block(path: str) -> None:
    """Read the first block from the storage itself, because the page cache answers long after a failure. Raises OSError."""
    try:
        with open(open_on_share(path, os.O_RDONLY | os.O_DIRECT), "rb", buffering=0) as file, mmap.mmap(-1, BLOCK) as block:
            os.preadv(file.fileno(), [block], 0)
    except OSError as error:
        if error.errno not in ANSWERED:
            raise OSError(error.errno, error.strerror, path) from None


def flush_pending_writes(path: str) -> None:
    """Return when the writes that an ended process has left in the kernel for this file, device or directory are over.

    An error is an answer too: the kernel has given the writes up.
    """
    with contextlib.suppress(OSError):
        stat_file_system(path)  # NFS asks its server, even if the file cannot be opened
        if (kind := file_type(path)) not in (stat.S_IFREG, stat.S_IFBLK):
            return
        with open(open_on_share(path, os.O_RDONLY), "rb", buffering=0) as file:
            os.fsync(file)
            if kind == stat.S_IFREG:
                file.read(1)  # on NFS, a buffered read waits for all direct writes to the file
        read_first_block(path)


if __name__ == "__main__":
    for argument in sys.argv[1:]:
        flush_pending_writes(argument)
