"""Keeps the keeper in memory, so that neither a lack of memory nor a hanging system disk stalls it."""

import ctypes
import os

from corolistener.effects.fencing.holder_program import LOCK_USED_PAGES
from corolistener.host import kernel

USED = ("python", "libc.", "libc-", "libpthread", "ld-", "cpg", "libqb", "libffi")
"""Parts of the names of the files whose code the keeper runs. Python and libqb link several MB of other libraries."""
MADV_DONTNEED = 4


def lock_used_pages() -> None:
    """Lock the code that the keeper runs, and every other page from its next use on. Raises OSError."""
    for start, length in _executable_mappings(used=False):
        kernel.system_call("madvise", start, length, MADV_DONTNEED)
    kernel.system_call("mlockall", LOCK_USED_PAGES)
    for start, length in _executable_mappings(used=True):
        kernel.system_call("mlock", start, length)


def _executable_mappings(used: bool) -> list[tuple[ctypes.c_void_p, ctypes.c_size_t]]:
    """Return the executable mappings of the files that match USED, or of the other files."""
    found = []
    with open("/proc/self/maps", "rb") as maps:
        for line in maps:
            addresses, rights, rest = os.fsdecode(line).split(maxsplit=2)
            matches = any(part in os.path.basename(rest) for part in USED)
            if rights == "r-xp" and "/" in rest and matches == used:
                start, end = (int(each, 16) for each in addresses.split("-"))
                found.append((ctypes.c_void_p(start), ctypes.c_size_t(end - start)))
    return found
