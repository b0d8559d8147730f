"""Reads mountinfo and fstab as findmnt does, but without a process, and without touching a share that may hang.

Both are bytes: a name may have any encoding, and any white space that the format does not escape.
"""

import contextlib
import os
import re
from collections.abc import Iterable, Iterator
from typing import NamedTuple

OWN_MOUNTINFO = "/proc/self/mountinfo"
STEPS_MOST = 2048
REMOTE = re.compile(r"nfs4?|cifs|smb3|ceph|gfs2|ocfs2|9p|virtiofs|autofs|fuse(\..*)?")
ROW = re.compile(rb"(\d+) (\d+) [^ ]+ [^ ]+ ([^ ]+) ([^ ]++).*? - ([^ ]+) ([^ ]*) (.*)")
"""A line of mountinfo (proc(5)). The source may be empty."""
ESCAPE = re.compile(rb"\\([0-7]{3})")
OPTION = re.compile(rb'(?:"[^"]*"|[^,])+')
AUTOMOUNT = frozenset({"x-systemd.automount", "comment=systemd.automount"})


class Mount(NamedTuple):
    """A row of a table. `point` is '' for the root. Only the kernel's rows have a `number`, and that of their `parent`.

    The kernel's `options` are those of the file system, and `flags` those of this one mount.
    """

    number: str = ""
    point: str = ""
    kind: str = ""
    options: tuple[str, ...] = ()
    source: str = ""
    parent: str = ""
    flags: tuple[str, ...] = ()

    @property
    def remote(self) -> bool:
        """True if a call can hang for as long as another machine is away."""
        return bool(REMOTE.fullmatch(self.kind))

    @property
    def idle(self) -> bool:
        """True for the placeholder of an automount, which shows neither the kind nor the options of the file system."""
        return self.kind == "autofs"


def read_mountinfo(mountinfo: str) -> list[Mount]:
    """Return the kernel's mounts, also the covered ones."""
    found = []
    for row in filter(None, map(ROW.fullmatch, _read_lines(mountinfo))):
        number, parent, point, flags, kind, source, options = row.groups()
        found.append(
            Mount(
                _decode_field(number),
                _decode_mount_point(point),
                _decode_field(kind),
                _decode_options(options),
                _decode_field(source),
                _decode_field(parent),
                _decode_options(flags),
            )
        )
    return found


def read_fstab(fstab: str) -> Iterator[Mount]:
    """Yield the lines of fstab that have a mount point. Bad text after the options is ignored, as by systemd."""
    for line in _read_lines(fstab):
        fields = re.findall(rb"[^ \t]+", line.removesuffix(b"\r"))
        if len(fields) < 3 or fields[0].startswith(b"#"):
            continue
        source, point, kind, options, *_ = [*fields, b""]
        if point.startswith(b"/") and kind != b"swap":
            yield Mount(
                point=_decode_mount_point(point),
                kind=_decode_field(kind),
                options=_decode_options(options),
                source=_decode_field(source),
            )


def is_automatic(line: Mount) -> bool:
    """Return whether systemd mounts this line of fstab by itself: at boot, or at the first access."""
    if AUTOMOUNT.intersection(line.options):
        return True
    switches = [each for each in line.options if each in ("auto", "noauto")]
    return not switches or switches[-1] == "auto"


def contains_path(directory: str, path: str) -> bool:
    """Return whether a path is the directory or lies in it, by their normalized names."""
    return f"{path}/".startswith(directory.rstrip("/") + "/")


def mount_containing(mounts: Iterable[Mount], path: str) -> Mount:
    """Return the mount to which a path without links leads. A mount covers those that were below its point before."""
    found = Mount()
    on_the_way = {}
    for mount in mounts:
        if not mount.point:
            found = mount
        elif contains_path(mount.point, path):
            on_the_way[mount.number] = mount
    children = [each for each in on_the_way.values() if each.parent not in on_the_way]
    while children:
        found = min(reversed(children), key=lambda each: len(each.point))
        children = [each for each in on_the_way.values() if each.parent == found.number]
    return found


def resolve_links(mounts: list[Mount], path: str) -> str:
    """Follow the links in a path, but stop at the first remote one of these mounts, which may hang."""
    remote = {each.point for each in mounts if each.remote}
    found = "/"
    parts = path.split("/")
    for _ in range(STEPS_MOST):
        if not parts:
            break
        found = os.path.normpath(os.path.join(found, parts.pop(0)))
        if found in remote and mount_containing(mounts, found).remote:
            break
        with contextlib.suppress(OSError):
            link = os.readlink(found)
            found = "/" if link.startswith("/") else os.path.dirname(found)
            parts = [*link.split("/"), *parts]
    return os.path.normpath(os.path.join(found, *parts))


def escape_unprintable(text: str) -> str:
    """Return a text with paths as one line of valid UTF-8, for messages."""
    decoded = text.encode(errors="surrogateescape").decode(errors="backslashreplace")
    return "".join(each if each.isprintable() else ascii(each)[1:-1] for each in decoded)


def _read_lines(path: str) -> list[bytes]:
    try:
        with open(path, "rb") as file:
            return file.read().split(b"\n")
    except (FileNotFoundError, PermissionError):
        return []


def _decode_field(field: bytes) -> str:
    unescaped = ESCAPE.sub(lambda found: bytes([int(found[1], 8) & 0xFF]), field)
    return os.fsdecode(unescaped.partition(b"\0")[0])


def _decode_mount_point(field: bytes) -> str:
    return _decode_field(field).rstrip("/")


def _decode_options(field: bytes) -> tuple[str, ...]:
    return tuple(map(_decode_field, OPTION.findall(field)))
