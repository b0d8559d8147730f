"""Freezes QEMU through its cgroup. All functions block, and raise OSError.

SIGSTOP would not stop the guest's processors while QEMU's main thread waits for NFS.
"""

import contextlib
import glob
import os
import re
import stat
from collections.abc import Collection, Iterator
from pathlib import Path

from corolistener.core.model import mirrors
from corolistener.effects.vm.drivers import leftovers
from corolistener.host import storage_probe
from corolistener.host.mounts.tables import escape_unprintable

CGROUPS = Path("/sys/fs/cgroup")
OF_A_VM = re.compile(r"^0::/(?P<group>.*(machine-qemu[^/]*\.scope(/libvirt)?|\.libvirt-qemu))(/emulator)?$", re.MULTILINE)
"""With and without systemd. The guest's processors are in this group, or beside `emulator` below it."""
GONE = (FileNotFoundError, ProcessLookupError)


def qemu_pids(uuids: Collection[str]) -> list[int]:
    """Return the processes of those VMs that have one."""
    return [pid for uuid, pid in leftovers.qemu_pids_by_uuid().items() if uuid in uuids]


def _freeze_file_of(pid: int) -> Path | None:
    """Return the freezer of the cgroup that libvirt has made for all threads of a process; None if there is no such group."""
    found = OF_A_VM.search(Path(f"/proc/{pid}/cgroup").read_text())
    if found is None:
        return None
    switch = CGROUPS / found["group"] / "cgroup.freeze"
    return switch if switch.exists() else None


def freeze(pid: int, dry_run: bool = False) -> None:
    with contextlib.suppress(*GONE):
        if (switch := _freeze_file_of(pid)) is None:
            raise OSError(f"QEMU (pid {pid}) has no cgroup of its own: see cgroup_controllers in qemu.conf")
        if not dry_run:
            switch.write_text("1")


def thaw(pid: int) -> None:
    with contextlib.suppress(*GONE):
        if (switch := _freeze_file_of(pid)) is not None:
            switch.write_text("0")


def has_no_running_thread(pid: int) -> bool:
    """Return whether no thread executes. One that waits in the kernel freezes before it returns, but the group does not count
    as frozen until then."""
    with contextlib.suppress(*GONE):
        return not any(_is_thread_running(pid, thread) for thread in os.listdir(f"/proc/{pid}/task"))
    return True


def _is_thread_running(pid: int, thread: str) -> bool:
    with contextlib.suppress(*GONE):
        return Path(f"/proc/{pid}/task/{thread}/stat").read_bytes().rpartition(b") ")[2].startswith(b"R")
    return False


def refuse_other_writes(pid: int, addresses: Collection[str]) -> None:
    """Raise OSError if the process writes to a device or to another server, for example through a link on the share."""
    for path in set(_paths_open_for_writing(pid)) - _mirror_devices():
        mount = storage_probe.mount_of(path)
        blocked = mount.kind in storage_probe.NFS and any(f"addr={each}" in mount.options for each in addresses)
        if (mount.remote and not blocked) or (storage_probe.is_device_path(path) and Path(path).is_block_device()):
            raise OSError(f"QEMU (pid {pid}) writes to {escape_unprintable(path)}, which cannot be blocked")


def _mirror_devices() -> set[str]:
    """Return the devices of the mirrors that a VM can have open. Their writes need no block (safety rule 52)."""
    devices = map(os.path.realpath, glob.glob(f"{mirrors.DIRECTORY}/*"))
    return {each for each in devices if each.startswith("/dev/drbd")}


def _paths_open_for_writing(pid: int) -> Iterator[str]:
    with contextlib.suppress(*GONE):
        for number in os.listdir(f"/proc/{pid}/fd"):
            link = f"/proc/{pid}/fd/{number}"
            with contextlib.suppress(*GONE):
                if (path := os.readlink(link)).startswith("/") and os.lstat(link).st_mode & stat.S_IWUSR:
                    yield path
