"""The FUSE layer of lab.disk: `disk_server.py FILE MOUNTPOINT`, with Debian's Python, in a mount namespace of its own.

Every name below the mount point is one node's path to FILE. Each line of the standard input is `NAME ORDER`, and is answered
with the number of that path's calls that hang and of its writes that have not landed. The end of the input ends the server.
"""

import errno
import os
import stat
import sys
import threading
import time
from collections import Counter, defaultdict

import fusepy

TORN_AT, SLOW_S = 48, 0.6


class Paths(fusepy.Operations):
    use_ns = True

    def __init__(self, file):
        self.file = os.open(file, os.O_RDWR)
        self.changed = threading.Condition()
        self.manner = defaultdict(lambda: "works")
        self.late = defaultdict(list)
        self.hanging = Counter()

    def init(self, path):
        threading.Thread(target=self.obey, daemon=True).start()

    def obey(self):
        print("ready", flush=True)
        for line in sys.stdin:
            name, order = line.split()
            with self.changed:
                if order == "land":
                    for data, offset in self.late.pop(name, ()):
                        os.pwrite(self.file, data, offset)
                elif order != "count":
                    self.manner[name] = order
                self.changed.notify_all()
                print(self.hanging[name], len(self.late[name]), flush=True)
        os._exit(0)

    def outlast(self, name, *manners):
        """Wait while the path has one of these manners. Return its manner after that."""
        with self.changed:
            self.hanging[name] += 1
            self.changed.wait_for(lambda: self.manner[name] not in manners)
            self.hanging[name] -= 1
            return self.manner[name]

    def getattr(self, path, fh=None):
        mode = stat.S_IFDIR if path == "/" else stat.S_IFREG
        return {"st_mode": mode | 0o777, "st_nlink": 1, "st_size": os.fstat(self.file).st_size}

    def read(self, path, size, offset, fh):
        manner = self.outlast(path[1:], "hangs")
        if manner == "fails":
            raise fusepy.FuseOSError(errno.EIO)
        if manner == "slow":
            time.sleep(SLOW_S)
        return os.pread(self.file, size, offset)

    def write(self, path, data, offset, fh):
        manner = self.outlast(path[1:], "hangs", "writes-hang")
        if manner == "late":
            self.late[path[1:]].append((data, offset))
        if manner in ("fails", "late"):
            raise fusepy.FuseOSError(errno.EIO)
        os.pwrite(self.file, data[:TORN_AT] + b"?" if manner == "tears" else data, offset)
        return len(data)


fusepy.FUSE(Paths(sys.argv[1]), sys.argv[2], foreground=True, direct_io=True, big_writes=True, allow_other=True)
