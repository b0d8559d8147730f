"""Keeps the keeper in memory, so that neither a lack of memory nor a hanging system disk stalls it."""

import ctypes
import os

from corolistener.effects.fencing.holder_program import LOCK_USED_PAGES
from corolistener.host import kernel

USED = ("python", "libc.", "libc-", "ld-", "cpg", "libqb", "libffi")
"""Parts of the names of the files whose code the keeper runs. libqb also maps several MB of libraries that it never calls."""


def lock() -> None:
    """Lock each page from its first use on, and read the rest of the code now. Raises OSError."""
    kernel.call("mlockall", LOCK_USED_PAGES)
    with open("/proc/self/maps", "rb") as maps:
        mappings = [os.fsdecode(line).split() for line in maps]
    for addresses, rights, *_, path in mappings:
        if rights == "r-xp" and any(part in os.path.basename(path) for part in USED):
            start, end = (int(each, 16) for each in addresses.split("-"))
            kernel.call("mlock", ctypes.c_void_p(start), ctypes.c_size_t(end - start))
