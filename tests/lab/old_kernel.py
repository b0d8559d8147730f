"""Makes this kernel look like Linux 4.19, the kernel of xapi's hosts: every newer system call fails with ENOSYS.

`python old_kernel.py COMMAND...` runs a command in that way, with the same pid. All its descendants inherit the filter.
Newer flags of old calls and newer files in /proc and /sys are not hidden. This file needs only the standard library.
"""

import _signal  # `signal` takes longer to import
import ctypes
import errno
import os
import struct
import sys

NEWEST = {"x86_64": 334, "aarch64": 293}
"""The number of rseq, the newest system call of Linux 4.19."""
LOAD_NUMBER, JUMP_IF_EQUAL, JUMP_IF_ABOVE, RETURN = 0x20, 0x15, 0x25, 0x06
FAIL, ALLOW = 0x0005_0000, 0x7FFF_0000
PR_SET_SECCOMP, PR_SET_NO_NEW_PRIVS, MODE_FILTER = 22, 38, 2


def confine(error: int = errno.ENOSYS, also: int = 0xFFFF) -> None:
    """Filter the calls of this thread and of all its later threads and children, for good. `also`: an older call to refuse."""
    steps = (
        (LOAD_NUMBER, 0, 0, 0),
        (JUMP_IF_EQUAL, 1, 0, also),
        (JUMP_IF_ABOVE, 0, 1, NEWEST[os.uname().machine]),
        (RETURN, 0, 0, FAIL | error),
        (RETURN, 0, 0, ALLOW),
    )
    code = ctypes.create_string_buffer(b"".join(struct.pack("HBBI", *step) for step in steps))
    program = struct.pack("HP", len(steps), ctypes.addressof(code))
    prctl = ctypes.CDLL(None, use_errno=True).prctl
    if prctl(PR_SET_SECCOMP, MODE_FILTER, program, 0, 0):  # without CAP_SYS_ADMIN, a filter needs no_new_privs
        prctl(PR_SET_NO_NEW_PRIVS, *map(ctypes.c_ulong, (1, 0, 0, 0)))
        if prctl(PR_SET_SECCOMP, MODE_FILTER, program, 0, 0):
            raise OSError(ctypes.get_errno(), "no seccomp filter can be installed")


def command(*words: str) -> list[str]:
    """Return a command line that runs these words under the filter."""
    return [sys.executable, "-I", "-S", os.path.abspath(__file__), *words]


if __name__ == "__main__":
    confine()
    for number in (_signal.SIGPIPE, _signal.SIGXFSZ):  # Python ignores these, and the command would inherit that
        _signal.signal(number, _signal.SIG_DFL)
    os.execvp(sys.argv[1], sys.argv[1:])
