"""Mounts a directory so that libvirt takes it for a share: `share_server.py DIRECTORY MOUNTPOINT`, with Debian's Python.

libvirt knows a share by the type of its file system, and one such type is a name that any FUSE server may choose. The program
returns when the directory is mounted. Locks stay on the node.
"""

import os
import sys

import fusepy

STATUS = ("st_mode", "st_nlink", "st_uid", "st_gid", "st_size")
ROOM = ("f_bsize", "f_frsize", "f_blocks", "f_bfree", "f_bavail", "f_namemax")


class Share(fusepy.Operations):
    use_ns = True
    chmod, chown, rmdir, unlink = map(staticmethod, (os.chmod, os.chown, os.rmdir, os.unlink))

    def __init__(self, top):
        self.top = top

    def __call__(self, operation, path, *args):
        return super().__call__(operation, self.top + path, *args)

    def getattr(self, path, fh=None):
        status = os.lstat(path)
        return {key: getattr(status, key) for key in STATUS}

    def statfs(self, path):
        room = os.statvfs(path)
        return {key: getattr(room, key) for key in ROOM}

    def readdir(self, path, fh):
        return [".", "..", *os.listdir(path)]

    def mkdir(self, path, mode):
        os.mkdir(path, mode)
        os.chown(path, *fusepy.fuse_get_context()[:2])

    def create(self, path, mode):
        os.mknod(path, mode)
        os.chown(path, *fusepy.fuse_get_context()[:2])
        return 0

    def rename(self, path, new):
        os.rename(path, self.top + new)

    def truncate(self, path, length, fh=None):
        os.truncate(path, length)

    def read(self, path, size, offset, fh):
        with open(path, "rb") as file:
            return os.pread(file.fileno(), size, offset)

    def write(self, path, data, offset, fh):
        with open(path, "r+b") as file:
            return os.pwrite(file.fileno(), data, offset)


UNCACHED = {"direct_io": True, "attr_timeout": 0, "entry_timeout": 0}
fusepy.FUSE(Share(sys.argv[1]), sys.argv[2], subtype="glusterfs", allow_other=True, hard_remove=True, **UNCACHED)
