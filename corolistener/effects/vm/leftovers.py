"""Finds and terminates orphaned QEMU processes. libvirt loses track of QEMU if the libvirt state directory is lost.

An orphaned VM keeps running, but no daemon can suspend it. Starting the VM again would create a second instance, so the
orphaned process must be terminated first.
"""

import os
import select
import signal
from pathlib import Path

PROC = Path("/proc")
TERM_MS, KILL_MS = 5000, 5000
"""Timeouts in ms: for QEMU to close its disk images after SIGTERM, and for the process to disappear after SIGKILL."""


def processes() -> dict[str, int]:
    """Map each VM's UUID to its QEMU pid. Processes in other PID namespaces belong to another libvirt and are skipped."""
    here, found = os.readlink(PROC / "self/ns/pid"), {}
    for process in PROC.glob("[0-9]*"):
        try:
            uuid = _uuid(int(process.name))
            if uuid and os.readlink(process / "ns/pid") == here:
                found[uuid] = int(process.name)
        except OSError:  # the process has ended
            continue
    return found


def _uuid(pid: int) -> str:
    """The UUID on the command line of a QEMU process that libvirt has started, "" for other processes. Raises OSError."""
    words = (PROC / str(pid) / "cmdline").read_bytes().split(b"\0")
    # Check the arguments, because the program name varies: on Debian it can also be /usr/bin/kvm.
    if b"-uuid" not in words[:-1] or not any(word.startswith(b"guest=") for word in words):
        return ""
    return words[words.index(b"-uuid") + 1].decode(errors="replace")


def end(pid: int, uuid: str) -> bool:
    """Terminate a QEMU process and wait for it to exit. Returns False if the process was already gone or does not exit."""
    try:
        process = os.pidfd_open(pid)
    except OSError:
        return False
    try:
        if _uuid(pid) != uuid:  # the pid belongs to another process now
            return False
        waiting = select.poll()
        waiting.register(process, select.POLLIN)
        for number, limit_ms in ((signal.SIGTERM, TERM_MS), (signal.SIGKILL, KILL_MS)):
            signal.pidfd_send_signal(process, number)
            if waiting.poll(limit_ms):
                return True
    except OSError:
        return False
    finally:
        os.close(process)
    return False
