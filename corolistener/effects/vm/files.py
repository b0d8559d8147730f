"""Watches the files in which libvirt keeps definitions, because libvirt sends no event for some changes.

`virsh snapshot-create-as --disk-only` adds an overlay file to a disk and sends no event at all (libvirt 9.0). A change that
affects only the definition (`setvcpus --config`, `attach-disk --config`) sends no event either. But libvirt writes the
definition to a file each time, and checking the modification times of those files every second is cheap. The same check detects
snapshots (libvirt keeps a directory per VM), `virsh autostart` (which creates a link) and `virsh managedsave-remove`.
inotify only ends the wait for the next check early, because the VM may be started on another node right after an edit.
"""

import asyncio
import contextlib
import ctypes
import os

from corolistener.host.hypervisor import domain_log
from corolistener.ids import VmName

DIRECTORIES = (
    *("/etc/libvirt/qemu", "/etc/libvirt/qemu/autostart", "/var/lib/libvirt/qemu/snapshot", "/var/lib/libvirt/qemu/save"),
    *("/etc/libvirt/libxl", "/etc/libvirt/libxl/autostart"),
)
EVERY_S = 1.0
LEAST_S = 0.05
"""The shortest interval between checks, so that a burst of writes causes few checks."""
WRITTEN = 0x8 | 0x80 | 0x100 | 0x200
"""IN_CLOSE_WRITE, IN_MOVED_TO, IN_CREATE and IN_DELETE."""
MODIFIED = 0x2
LIBC = ctypes.CDLL(None)
SUFFIXES = (".xml", ".save")

Stamp = tuple[int, int, int]


class DefinitionFiles:
    """Finds the definitions that libvirt has written since the last check."""

    def __init__(self, directories: tuple[str, ...] = DIRECTORIES) -> None:
        self._directories = directories
        self._seen: dict[tuple[str, VmName], Stamp] = {}
        self._inotify = -1

    async def wait_until_check_due(self) -> None:
        """Wait until a check is due: after EVERY_S, or sooner if a file was written."""
        loop = asyncio.get_running_loop()
        written = asyncio.Event()
        await asyncio.sleep(LEAST_S)
        if self._inotify < 0:
            self._inotify = LIBC.inotify_init1(os.O_NONBLOCK | os.O_CLOEXEC)
        if (descriptor := self._inotify) < 0:
            await asyncio.sleep(EVERY_S)
            return
        loop.add_reader(descriptor, written.set)
        try:
            with contextlib.suppress(TimeoutError, BlockingIOError):
                async with asyncio.timeout(EVERY_S):
                    await written.wait()
                os.read(descriptor, 1 << 16)
        finally:
            loop.remove_reader(descriptor)

    def close(self) -> None:
        """Stop watching. No call of `wait_until_check_due` may be in progress."""
        descriptor, self._inotify = self._inotify, -1
        if descriptor >= 0:
            os.close(descriptor)

    def poll_changed_vms(self) -> frozenset[VmName]:
        """Return the VMs whose files were written, created or removed since the last call. Blocks: call it in a thread.

        Never raises. An unreadable directory counts as empty. This is acceptable because the daemon also rereads all running
        VMs every minute.
        """
        found: dict[tuple[str, VmName], Stamp] = {}
        LIBC.inotify_add_watch(self._inotify, os.fsencode(domain_log.LOGS), MODIFIED)  # a migration begins with a line there
        for directory in self._directories:
            LIBC.inotify_add_watch(self._inotify, os.fsencode(directory), WRITTEN)  # the directory may be new, or missing
            try:
                with os.scandir(directory) as entries:
                    for entry in entries:
                        name, suffix = os.path.splitext(entry.name)
                        if suffix in SUFFIXES or entry.is_dir(follow_symlinks=False):
                            status = entry.stat(follow_symlinks=False)
                            stamp = status.st_mtime_ns, status.st_ino, status.st_size
                            found[directory, VmName(name if suffix in SUFFIXES else entry.name)] = stamp
            except OSError:
                continue
        before, self._seen = self._seen, found
        return frozenset(key[1] for key in found.keys() | before.keys() if found.get(key) != before.get(key))
