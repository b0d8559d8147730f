"""Finds the processes of the service on this node by a mark in their environment, and kills them.

Every program that this daemon starts for the service gets the mark, and its child processes inherit it, even if they start a
new session or their parent ends. Children of a marked process also belong to the service, whatever their environment is.
Processes that systemd starts for a hook (a unit, a manager's scope) have no mark; the hook's `kill` ends them.
"""

import os
import signal
import time
from collections.abc import Iterator

MARK = "COROLISTENER_SERVICE_OF"
"""The environment variable that marks a process. Its value is the daemon's run directory, because several
daemons may share a machine."""
AGAIN_S = 0.02


def kill(mark: str, within_s: float) -> tuple[int, ...]:
    """Kill processes with this mark until all are gone. Returns the pids that still exist after `within_s`."""
    end = time.monotonic() + within_s
    while found := sorted(belonging(mark)):
        if time.monotonic() >= end:
            return tuple(found)
        for pid in found:
            _kill(pid)
        time.sleep(AGAIN_S)
    return ()


def belonging(mark: str) -> set[int]:
    """Return the pids of all marked processes and their descendants, except this process and ended processes."""
    wanted, me = f"{MARK}={mark}".encode(), os.getpid()
    parents, found = dict[int, int](), set[int]()
    for pid in _pids():
        parent = _parent(pid)
        if parent is None or pid == me:
            continue
        parents[pid] = parent
        if wanted in _environment(pid):
            found.add(pid)
    more = True
    while more:
        descended = {pid for pid, parent in parents.items() if parent in found} - found
        more = bool(descended)
        found |= descended
    return found


def _pids() -> Iterator[int]:
    for name in os.listdir("/proc"):
        if name.isdigit():
            yield int(name)


def _environment(pid: int) -> list[bytes]:
    try:
        with open(f"/proc/{pid}/environ", "rb") as environment:
            return environment.read().split(b"\0")
    except OSError:
        return []


def _parent(pid: int) -> int | None:
    """The parent of a process; None if the process has ended, even if it is still a zombie."""
    try:
        with open(f"/proc/{pid}/stat", "rb") as stat:
            state, parent = stat.read().rpartition(b")")[2].split()[:2]
    except (OSError, ValueError):
        return None
    return None if state in (b"Z", b"X") else int(parent)


def _kill(pid: int) -> None:
    """Kill a process through a pidfd, so that reuse of the pid during this call cannot redirect the signal."""
    try:
        descriptor = os.pidfd_open(pid)
    except OSError:
        return
    try:
        if _parent(pid) is not None:
            signal.pidfd_send_signal(descriptor, signal.SIGKILL)
    except OSError:
        pass  # the process has just ended
    finally:
        os.close(descriptor)
