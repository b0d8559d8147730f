"""The cffi builders, one for each library of corosync. setup.py lists the builders, and only setuptools runs this module."""

from pathlib import Path

from cffi import FFI

DECLARATIONS = Path(__file__).resolve().parent / "decl"


def builder(library: str) -> FFI:
    """Return a cffi builder in API mode, in which the C compiler checks decl/*.h and callbacks need no executable memory."""
    ffi = FFI()
    for header in ("corotypes.h", f"{library}.h"):
        ffi.cdef((DECLARATIONS / header).read_text())
    ffi.set_source(
        f"corolistener.corosync._{library}",
        "".join(f"#include <{header}>\n" for header in ("sys/uio.h", "netinet/in.h", f"corosync/{library}.h")),
        libraries=[library],
    )
    return ffi


cpg = builder("cpg")
quorum = builder("quorum")
votequorum = builder("votequorum")
cmap = builder("cmap")
cfg = builder("cfg")
