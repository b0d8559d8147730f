"""Finds and kills the service's processes on this node. An environment variable (the mark) identifies these processes.

Every program that this daemon starts for the service gets the mark. Child processes inherit the mark, and keep it even if they
start a new session or their parent ends. Children of a marked process also belong to the service, whatever their environment
is. If a hook starts processes through systemd (in a unit or a scope), those processes have no mark. The hook's `kill_marked`
command terminates them.

The keeper imports this module, so it must stay light.
"""

import _signal  # type: ignore[import-not-found]
import os
import time

from corolistener.host import kernel

MARK = "COROLISTENER_SERVICE_OF"
"""The environment variable that marks a process. Its value is the daemon's run directory, because several
daemons may share a machine."""
AGAIN_S = 0.02


class _Process:
    def __init__(self, parent: int, started: int) -> None:
        self.parent = parent
        # `started` counts clock ticks since the boot
        self.started = started


def kill_marked(mark: str, within_s: float) -> tuple[int, ...]:
    """Kill processes with this mark until all are gone. Returns the pids that still exist after `within_s`."""
    end = time.monotonic() + within_s
    while found := find_marked(mark):
        if time.monotonic() >= end:
            return tuple(sorted(found))
        for pid, started in sorted(found.items()):
            _kill_unless_pid_reused(pid, started)
        time.sleep(AGAIN_S)
    return ()


def find_marked(mark: str) -> dict[int, int]:
    """Return the start time of each marked process and of each descendant, by pid. Skips this process and zombies."""
    wanted = f"{MARK}={mark}".encode()
    me = os.getpid()
    processes = dict[int, _Process]()
    found = set[int]()
    for pid in map(int, filter(str.isdigit, os.listdir("/proc"))):
        process = _read_process_stat(pid)
        if process is None or pid == me:
            continue
        processes[pid] = process
        if wanted in _read_environment(pid):
            found.add(pid)
    more = True
    while more:
        descended = {pid for pid, process in processes.items() if process.parent in found} - found
        more = bool(descended)
        found |= descended
    return {pid: processes[pid].started for pid in found}


def _read_environment(pid: int) -> list[bytes]:
    try:
        with open(f"/proc/{pid}/environ", "rb") as environment:
            return environment.read().split(b"\0")
    except OSError:
        return []


def _read_process_stat(pid: int) -> _Process | None:
    """Return the parent and start time of a process; None if the process has ended, even if it is still a zombie."""
    try:
        with open(f"/proc/{pid}/stat", "rb") as stat:
            state, parent, *_, started = stat.read().rpartition(b")")[2].split()[:20]  # fields 3 to 22 of proc(5)
    except (OSError, ValueError):
        return None
    return None if state in (b"Z", b"X") else _Process(int(parent), int(started))


def _kill_unless_pid_reused(pid: int, started: int) -> None:
    """Kill the process with this pid and start time. A later process that has reused the pid gets no signal."""
    try:
        with kernel.Process(pid) as found:
            if (process := _read_process_stat(pid)) is not None and process.started == started:
                found.send_signal(_signal.SIGKILL)
    except OSError:
        pass  # the process has just ended
