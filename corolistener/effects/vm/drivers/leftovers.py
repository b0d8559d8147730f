"""Finds and terminates orphaned QEMU processes. libvirt loses track of QEMU if the libvirt state directory is lost.

An orphaned VM keeps running, but no daemon can suspend it. Starting the VM again would create a second instance, so the
orphaned process must be terminated first.
"""

import contextlib
import os
import signal
from collections.abc import Callable
from pathlib import Path

from corolistener.host import kernel

PROC = Path("/proc")
TERM_MS = 5000
KILL_MS = 5000
"""Timeouts in ms: for QEMU to close its disk images after SIGTERM, and for the process to disappear after SIGKILL."""


def qemu_pids_by_uuid() -> dict[str, int]:
    """Map each VM's UUID to its QEMU pid. Processes in other PID namespaces belong to another libvirt and are skipped."""
    here = os.readlink(PROC / "self/ns/pid")
    found = {}
    for process in PROC.glob("[0-9]*"):
        try:
            uuid = _read_vm_uuid(int(process.name))
            if uuid and os.readlink(process / "ns/pid") == here:
                found[uuid] = int(process.name)
        except OSError:  # the process has ended
            continue
    return found


def _read_vm_uuid(pid: int) -> str:
    """The UUID on the command line of a QEMU process that libvirt has started, "" for other processes. Raises OSError."""
    words = (PROC / str(pid) / "cmdline").read_bytes().split(b"\0")
    # Check the arguments, because the program name varies: on Debian it can also be /usr/bin/kvm.
    if b"-uuid" not in words[:-1] or not any(word.startswith(b"guest=") for word in words):
        return ""
    return words[words.index(b"-uuid") + 1].decode(errors="replace")


def terminate_qemu(pid: int, uuid: str) -> bool:
    """Terminate a QEMU process and wait for it to exit. Returns False if the process was already gone or does not exit."""
    process = _open_process_of_vm(pid, uuid)
    if process is None:
        return False
    with process:
        return _signal_and_wait(process)


def kill_at_once(uuid: str, probe: Callable[[], bool] = lambda: False) -> bool:
    """End a VM's process, if it has one, before QEMU can touch its disks again. Blocks for at most KILL_MS.

    Returns what `probe` finds just after the signal, when libvirt has seldom cleaned up yet. Returns False without a process.
    """
    found = False
    pid = qemu_pids_by_uuid().get(uuid)
    process = None if pid is None else _open_process_of_vm(pid, uuid)
    if process is not None:
        with process, contextlib.suppress(OSError):
            process.send_signal(signal.SIGKILL)
            found = probe()
            process.wait_for_exit(KILL_MS / 1000)
    return found


def _open_process_of_vm(pid: int, uuid: str) -> kernel.Process | None:
    """Return a reference to the VM's process, or None if that process is gone."""
    try:
        process = kernel.Process(pid)
    except OSError:
        return None
    with contextlib.suppress(OSError):
        if _read_vm_uuid(pid) == uuid:  # otherwise the pid belongs to another process now
            return process
    process.close()
    return None


def _signal_and_wait(process: kernel.Process, force: bool = True) -> bool:
    """Send SIGTERM, then SIGKILL if `force` is True. Return whether all threads of the process have exited."""
    for number, limit_ms in ((signal.SIGTERM, TERM_MS), (signal.SIGKILL if force else signal.SIGTERM, KILL_MS)):
        with contextlib.suppress(OSError):
            process.send_signal(number)
        if process.wait_for_exit(limit_ms / 1000):
            return True
    return False


class Killer:
    """Ends the processes of VMs whose storage has failed. It remembers each, because a dying process has no command line."""

    def __init__(self) -> None:
        self._dying: dict[str, kernel.Process] = {}

    def ensure_qemu_ended(self, uuid: str, force: bool) -> bool:
        """Return True if the VM has no QEMU process, or no longer has one. Blocks for at most TERM_MS + KILL_MS.

        After SIGTERM, QEMU waits for its writes. SIGKILL leaves them to the kernel, where no flush finds them once the share
        is unmounted. So `force` must be False while the storage has failed.
        """
        process = self._dying.pop(uuid, None)
        if process is None and (pid := qemu_pids_by_uuid().get(uuid)) is not None:
            process = _open_process_of_vm(pid, uuid)
        if process is None:
            return True
        if not _signal_and_wait(process, force):
            self._dying[uuid] = process
            return False
        process.close()
        return True
