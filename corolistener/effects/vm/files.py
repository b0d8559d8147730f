"""Watches the files in which libvirt keeps definitions, because libvirt sends no event for some changes.

`virsh snapshot-create-as --disk-only` adds an overlay file to a disk and sends no event at all (libvirt 9.0). A change that
affects only the definition (`setvcpus --config`, `attach-disk --config`) sends no event either. But libvirt writes the
definition to a file each time, and checking the modification times of those files every second is cheap. The same check detects
snapshots (libvirt keeps a directory per VM), `virsh autostart` (which creates a link) and `virsh managedsave-remove`.
"""

import os

from corolistener.ids import VmName

DIRECTORIES = (
    *("/etc/libvirt/qemu", "/etc/libvirt/qemu/autostart", "/var/lib/libvirt/qemu/snapshot", "/var/lib/libvirt/qemu/save"),
    *("/etc/libvirt/libxl", "/etc/libvirt/libxl/autostart"),
)
EVERY_S = 1.0
SUFFIXES = (".xml", ".save")

Stamp = tuple[int, int, int]


class DefinitionFiles:
    """Finds the definitions that libvirt has written since the last check. Blocks: call it in a thread."""

    def __init__(self, directories: tuple[str, ...] = DIRECTORIES) -> None:
        self._directories = directories
        self._seen: dict[tuple[str, VmName], Stamp] = {}

    def changed(self) -> frozenset[VmName]:
        """Return the VMs whose files were written, created or removed since the last call.

        Never raises. An unreadable directory counts as empty. This is acceptable because the daemon also rereads all running
        VMs every minute.
        """
        found: dict[tuple[str, VmName], Stamp] = {}
        for directory in self._directories:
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
