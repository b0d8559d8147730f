"""Gives an image back to the QEMU that writes to it (safety rule 8). It runs in `probe`, because a share may hang.

If a hot-plug or a block job on any host fails, libvirt gives its image to root, although a guest on this host may use it.
An NFS server then refuses the guest's writes. libvirt calls no hook for these operations, so the guest's own host undoes that.
"""

import contextlib
import ctypes
import errno
import os
import re
import stat
import struct
from pathlib import Path

from corolistener.effects.vm.drivers import leftovers
from corolistener.host import kernel

AT_FDCWD = -100
FORCE_SYNC = 0x2000
UID_AND_GID = 0x18
STATX = struct.Struct("=20xII228x")
ROOT = (0, 0)
IDS = re.compile(r"^Uid:\t(\d+)\t.*\nGid:\t(\d+)", re.MULTILINE)


def give_images_back(images: dict[str, list[str]]) -> list[tuple[str, str]]:
    """Undo the loss of these images, which are listed by the UUID of their VM. Return each UUID and path that was mended."""
    mended = []
    for uuid, paths in images.items():
        for path in paths:
            with contextlib.suppress(OSError, KeyError):  # the instance may have ended, or the server may squash root
                if _read_owner(path) == ROOT and _give_image_back(leftovers.qemu_pids_by_uuid()[uuid], path):
                    mended.append((uuid, path))
    return mended


def _read_owner(path: str) -> tuple[int, ...]:
    """Ask the file's server for its uid and gid. stat would answer from a cache, and make NFS write the file's cache back."""
    found = ctypes.create_string_buffer(STATX.size)
    kernel.system_call("statx", AT_FDCWD, os.fsencode(path), FORCE_SYNC, UID_AND_GID, found)
    return STATX.unpack(found.raw)


def _give_image_back(pid: int, path: str) -> bool:
    """Change the owner only if the process has the file open for writing, and could not open it again."""
    ((uid, gid),) = IDS.findall(Path(f"/proc/{pid}/status").read_text(errors="replace"))
    descriptor = _find_writing_descriptor(pid, os.path.realpath(path))
    if descriptor is None or not _is_denied(path, int(uid), int(gid)):
        return False
    os.chown(descriptor, int(uid), int(gid))  # not by its path, which another user of the share could replace with a link
    return True


def _find_writing_descriptor(pid: int, real: str) -> Path | None:
    for descriptor in Path(f"/proc/{pid}/fd").iterdir():
        with contextlib.suppress(FileNotFoundError):
            if os.readlink(descriptor) == real and descriptor.lstat().st_mode & stat.S_IWUSR:
                return descriptor
    return None


def _is_denied(path: str, uid: int, gid: int) -> bool:
    """Return whether this user may not write to the file. The kernel is asked, because an ACL may allow it."""
    kernel.system_call("setfsgid", gid)  # both only for this thread
    kernel.system_call("setfsuid", uid)
    try:
        os.close(os.open(path, os.O_RDWR | os.O_NONBLOCK))
    except OSError as error:
        return error.errno == errno.EACCES
    finally:
        kernel.system_call("setfsuid", 0)
        kernel.system_call("setfsgid", 0)
    return False
