"""The holder's process: it keeps the watchdog open until the watchdog is disarmed, and never writes to it.

Its end could be the last close, which feeds the device. So it belongs to no unit, ignores signals, has a name that a `pkill`
for corolistener or Python does not match, and needs no file after its start. This file imports only the standard library.
"""

import contextlib
import ctypes
import errno
import os
import signal
import socket
import sys

NAME = "watchdog-holder"
GIVE = b"g"
END = b"x"
ANSWER_S = 5.0
LOOK_S = 0.5
"""The time between two looks at the device's state. A daemon tries for a second to open a device that is busy."""
LOCK_USED_PAGES = 7
"""For mlockall(2): MCL_CURRENT | MCL_FUTURE | MCL_ONFAULT."""
PRIORITY = 2
"""Copied from KEEPER_PRIORITY of host/realtime."""
ROOT_CGROUPS = ("/sys/fs/cgroup", "/sys/fs/cgroup/unified", "/sys/fs/cgroup/systemd")
"""The hierarchies in which systemd tracks processes, with cgroup v2, with both versions, and with v1."""


def may_have_listener(path: str) -> bool:
    """For other processes: return False if it is certain that no holder has this socket."""
    with socket.socket(socket.AF_UNIX) as line:
        line.setblocking(False)
        return line.connect_ex(path) not in (errno.ENOENT, errno.ECONNREFUSED)


def main(listening: socket.socket, descriptor: int, state: str) -> None:
    """Hold the descriptor in a child. The parent's exit shows that the child is protected. `state`: the file in sysfs."""
    _protect_from_kills()
    if os.fork():
        os._exit(0)
    _lock_memory_and_go_realtime()
    listening.settimeout(LOOK_S)
    while _read_file_or_empty(state) != b"inactive":  # a daemon may die after it has disarmed, before it sends END
        with contextlib.suppress(OSError), listening.accept()[0] as line:
            line.settimeout(ANSWER_S)
            request = line.recv(1)
            if request == END:
                os.close(descriptor)
                return
            if request == GIVE:
                socket.send_fds(line, [b"."], [descriptor])


def _protect_from_kills() -> None:
    signal.pthread_sigmask(signal.SIG_BLOCK, signal.valid_signals())
    _try_write_file("/proc/self/comm", NAME)
    _try_write_file("/proc/self/oom_score_adj", "-1000")
    # `systemctl kill` reaches every process in the unit's cgroup
    if b"/corolistener" in _read_file_or_empty("/proc/self/cgroup"):
        for root in ROOT_CGROUPS:
            _try_write_file(f"{root}/cgroup.procs", str(os.getpid()))


def _lock_memory_and_go_realtime() -> None:
    """The keeper borrows the descriptor for each feed, also on a host that is busy or short of memory."""
    ctypes.CDLL(None).mlockall(LOCK_USED_PAGES)
    with contextlib.suppress(OSError):
        os.sched_setscheduler(0, os.SCHED_RR, os.sched_param(PRIORITY))


def _read_file_or_empty(path: str) -> bytes:
    with contextlib.suppress(OSError), open(path, "rb") as file:
        return file.read().strip()
    return b""


def _try_write_file(path: str, text: str) -> None:
    with contextlib.suppress(OSError), open(path, "r+b", buffering=0) as file:
        file.write(text.encode())


if __name__ == "__main__":
    main(socket.socket(fileno=int(sys.argv[1])), int(sys.argv[2]), sys.argv[3])
