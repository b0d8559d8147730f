"""Reads the mount points of systemd's mount and automount units (systemd.syntax(7), systemd.mount(5))."""

import contextlib
import glob
import os
import re
from collections.abc import Iterator

BOM = b"\xef\xbb\xbf"


def read_mount_points(pattern: str) -> Iterator[str]:
    """Yield the mount point of each unit that matches the pattern, unless its file is gone or empty."""
    for unit in glob.glob(pattern):
        with contextlib.suppress(OSError), open(unit, "rb") as file:
            if text := file.read():
                yield os.path.normpath(os.fsdecode(_parse_where(text) or _path_from_unit_name(unit)))


def _parse_where(text: bytes) -> bytes:
    """Return the unit's Where=, or nothing if that is no plain absolute path."""
    section = b""
    where = b""
    for line in _logical_lines(text):
        key, _, value = line.partition(b"=")
        if line.startswith(b"["):
            section = line
        elif section in (b"[Mount]", b"[Automount]") and key.strip() == b"Where":
            where = value.strip()
    has_specifier = b"%" in where.replace(b"%%", b"")
    if has_specifier or not where.startswith(b"/"):
        return b""
    return b"/" + where.lstrip(b"/").replace(b"%%", b"%")


def _logical_lines(text: bytes) -> Iterator[bytes]:
    """Yield the lines without comments. An odd number of backslashes at the end continues a line."""
    begun = b""
    for line in text.removeprefix(BOM).splitlines():
        if line.lstrip().startswith((b"#", b";")):
            continue
        backslashes = len(line) - len(line.rstrip(b"\\"))
        if backslashes % 2:
            begun += line[:-1] + b" "
        else:
            yield (begun + line).strip()
            begun = b""
    yield begun.strip()


def _path_from_unit_name(unit: str) -> bytes:
    """Return the path after which a unit is named. systemd accepts no other Where=, also from a specifier or a drop-in."""
    name = os.fsencode(os.path.basename(unit)).rpartition(b".")[0]
    path = b"/" + name.strip(b"-").replace(b"-", b"/")
    return re.sub(rb"\\x([0-9a-fA-F]{2})", lambda found: bytes([int(found[1], 16)]), path)
