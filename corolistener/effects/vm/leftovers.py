"""QEMU processes of VMs that libvirt does not know any more, because it was restarted without its state directory.

Such a VM executes, but no daemon can suspend it, and a new start would be a second instance. So its process must end first.
"""

import os
import select
import signal
from pathlib import Path

PROC = Path("/proc")
TERM_MS, KILL_MS = 5000, 5000
"""How long QEMU may take to close its images, and how long the kernel may take to remove a killed process."""


def processes() -> dict[str, int]:
    """The process of every VM in this PID namespace, by the VM's UUID. Another namespace belongs to another libvirt."""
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
    """End a process of `processes`. Blocks until it is gone. False if it was gone already, or does not end."""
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
