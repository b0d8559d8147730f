"""A stand-in for LVM with the group vg0. A volume is a file, and free extents keep their old data."""

import errno
import os
import struct
from dataclasses import dataclass, field

from corolistener.effects.mirror.tools import mirror_error
from corolistener.host import files

OLD = b"o"


def value(words, option):
    return words[words.index(option) + 1]


@dataclass
class Volume:
    tags: list = field(default_factory=list)
    origin: str = ""
    active_at_boot: bool = True


class Lvm:
    """`freed`: the data of removed volumes. `held`: the volumes that DRBD has open. `unflushed`: zeros in the disk's cache."""

    def __init__(self, root):
        self.directory = root / "dev/vg0"
        self.directory.mkdir(parents=True)
        self.volumes = {}
        self.free = 1 << 30
        self.freed = {}
        self.held = set()
        self.unflushed = []
        self.looks = 0

    def data(self, name="mirror-web"):
        return (self.directory / name).read_bytes()

    def size(self, name):
        return (self.directory / name).stat().st_size

    def write(self, data, name="mirror-web"):
        (self.directory / name).write_bytes(data)

    def add(self, name, origin=""):
        """Make a volume of the user's."""
        self.volumes[name] = Volume(origin=origin)
        self.write(OLD, name)

    def run(self, verb, *words):
        names = [each.removeprefix("vg0/") for each in words if each.startswith("vg0/")]
        return "" if verb == "lvmconfig" else getattr(self, verb)(words, *names) or ""

    def vgs(self, words):
        self.looks += 1
        return f"disk|uuid|{self.looks}|{self.free}|1048576|0" if "vg_free" in value(words, "-o") else "uuid|"

    def lvs(self, words, name=None):
        if name:
            return f"disk:{name}"
        return "\n".join(f"{key}|{self.size(key)}|{each.origin}|{','.join(each.tags)}" for key, each in self.volumes.items())

    def lvcreate(self, words):
        name = value(words, "--name")
        if name in self.volumes:
            raise mirror_error("lvcreate: it already exists")
        size = int(value(words, "--size").removesuffix("b"))
        if size <= 0:
            raise mirror_error("lvcreate: the size is invalid")
        skipped = "--setactivationskip y" in " ".join(words)
        self.volumes[name] = Volume([value(words, "--addtag")], active_at_boot=not skipped)
        self.write(OLD * size, name)

    def lvchange(self, words, name):
        self.volumes[name].tags.append(value(words, "--addtag"))

    def lvextend(self, words, name):
        size = value(words, "--size").removesuffix("b")
        more = int(size) if size.startswith("+") else int(size) - self.size(name)
        self.write(self.data(name) + self.freed.pop(words[-1], OLD * more)[:more], name)

    def lvremove(self, words, *names):
        if self.held.intersection(names):
            raise mirror_error("lvremove: it is in use")
        snapshots = [name for name, each in self.volumes.items() if each.origin in names]
        for name in (*names, *snapshots):
            if "issue_discards=0" in value(words, "--config"):
                self.freed[f"disk:{name}"] = self.data(name)
            del self.volumes[name]
            (self.directory / name).unlink()

    # -- the volumes as block devices

    def opened(self, path, flags):
        if path.name in self.held and flags & os.O_EXCL:
            raise OSError(errno.EBUSY, "it is busy")
        return files.open_descriptor(path, flags)

    def ioctl(self, descriptor, request, span):
        assert request == 0x127F, "only BLKZEROOUT promises zeros"
        self.unflushed.append(struct.unpack("QQ", span))

    def fsync(self, descriptor):
        while self.unflushed:
            start, length = self.unflushed.pop()
            os.pwrite(descriptor, bytes(length), start)
