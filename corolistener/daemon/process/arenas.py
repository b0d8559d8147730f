"""Keeps the daemon's memory from growing with the threads that come and go.

glibc gives threads their own arenas of malloc, up to eight for each processor, and each keeps much of the memory that was freed
in it. With one arena, the loop can have to wait for a thread that was preempted while it allocated, in SQLite or libvirt. It
waits for the interpreter's lock in the same way, and far more often.
"""

import contextlib

from corolistener.host import kernel

M_ARENA_MAX = -8
"""A parameter of mallopt(3)."""


def limit_to_one_arena() -> None:
    """Let all later threads allocate from the first arena. Hooks would inherit the variable MALLOC_ARENA_MAX, but not this."""
    with contextlib.suppress(OSError):  # another C library
        kernel.system_call("mallopt", M_ARENA_MAX, 1)
