"""The program that tests one shared storage for effects/vm/storage_watch. It imports little, and never writes.

Standard input is a socket. A request is JSON: the storage's path, some disks of VMs on it, each with whether its VM writes to
it, and the last known mount point. The answer is why the storage has failed (or ""), the mount point, and the free
share of its space. Before it, PROGRESS is sent after each answer of the storage.
For Ceph, the request has the storage's name, and the monitors instead of disks. For mirrors, it has BACKING and their volumes.

With paths as arguments, the program flushes them instead (host/share_files).

| storage | test | has failed if |
|---|---|---|
| a directory | `statfs`; except on NFS, a direct read of one image | an error or a hang; read-only although a VM writes to it |
| | the table of mounts | its mount is gone or missing; it is empty although VMs have disks in it |
| block devices | a direct read of the device, or of up to 32 devices of VMs | a read fails or hangs; no such device exists |
| `rbd` | a TCP connection to the monitors that the VMs name | no monitor accepts it. That counts as a hang |
| a group with `activation` | a direct read of the active volumes, or else a list of the volumes | a read fails or hangs |
"""

import contextlib
import errno
import json
import os
import re
import select
import socket
import stat
import sys
import time
from collections.abc import Callable
from typing import TypeVar

if __name__ == "__main__":
    sys.path.append(__file__.rsplit("/", 3)[0])  # the interpreter runs without site-packages

from corolistener.host.mounts import tables, units
from corolistener.host.share_files import file_type, flush_pending_writes, read_first_block, stat_file_system

T = TypeVar("T")
PLENTY = 100 << 30
"""With this number of free bytes, a storage of any size counts as empty."""
FSTAB = "/etc/fstab"
MOUNTS = tables.OWN_MOUNTINFO
UNITS = "/etc/systemd/system/*.*/*mount"
"""The mount and automount units that are enabled."""
NOT_MOUNTED = " is not mounted"
PROGRESS = b"."
NFS = ("nfs", "nfs4")
NO_SERVER = "no monitor answers"
CONNECT_S = 5.0
NO_DEVICE = "there is no such device"
BACKING = "backing"
MAPPED = re.compile(r"/dev/mapper/((?:[^-/]|--)++)-((?:[^-/]|--)+)")


class Failed(Exception):
    """The storage has failed, for the reason given."""


def canonical_volume_path(path: str) -> str:
    """Return /dev/GROUP/VOLUME for a logical volume's name in /dev/mapper. Any other path is returned unchanged."""
    found = MAPPED.fullmatch(path)
    return "/".join(["/dev", *(each.replace("--", "-") for each in found.groups())]) if found else path


def _deepest_mount_point(points: list[str], path: str) -> str:
    """Return the mount point that contains the path."""
    return max((each.rstrip("/") for each in points if tables.contains_path(each, path)), key=len, default="")


def is_device_path(path: str) -> bool:
    """Return whether a storage's path is a block device or a directory of such devices, by its name alone."""
    return path.startswith("/dev/") and not path.startswith("/dev/shm")


def resolve_local_links(path: str) -> str:
    """Follow the links in a path, but stop at the first remote file system. So this returns even if a share hangs."""
    return tables.resolve_links(tables.read_mountinfo(MOUNTS), path)


def mount_of(path: str) -> tables.Mount:
    """Return the mount that contains a path. Only local links are followed: the storage may hang."""
    mounts = tables.read_mountinfo(MOUNTS)
    return tables.mount_containing(mounts, tables.resolve_links(mounts, path))


def resolve_and_automount(path: str) -> str:
    """Return a path without links, and have an idle automount on it mounted. Blocks while the share hangs."""
    real = os.path.realpath(path)
    if mount_of(real).idle:
        with contextlib.suppress(OSError):
            os.stat(f"{real}/.")  # a stat of the mount point itself mounts nothing
    return real


def configured_mount_point(path: str) -> str:
    """Return the mount point that contains a path by /etc/fstab or by a unit; '' for the root."""
    mounts = tables.read_mountinfo(MOUNTS)
    points = [tables.resolve_links(mounts, each.point) for each in tables.read_fstab(FSTAB) if tables.is_automatic(each)]
    return _deepest_mount_point([*points, *units.read_mount_points(UNITS)], path)


def missing_mount_point(path: str, mounted_at: str = "") -> str:
    """Return the point above a path without links that lacks its mount, or ''. `mounted_at`: where a mount was before."""
    mount = mount_of(path)
    listed = configured_mount_point(path)
    expected = _deepest_mount_point([listed, mounted_at], path)
    if len(expected) > len(mount.point):
        return expected
    return listed if mount.idle and listed == mount.point else ""


def is_in_fstab(point: str) -> bool:
    """Return whether /etc/fstab describes this mount point."""
    return any(resolve_local_links(each.point) == point for each in tables.read_fstab(FSTAB))


def _any_server_accepts(servers: list[str]) -> bool:
    """Return whether one of these servers, each "HOST PORT", accepts a connection. Raises OSError if no name resolves."""
    with contextlib.ExitStack() as stack:
        waiting = select.poll()
        deadline = time.monotonic() + CONNECT_S
        connections = dict[int, socket.socket]()
        unknown = list[OSError]()
        for host, _, port in (each.rpartition(" ") for each in servers):
            try:
                family, kind, _, _, address = socket.getaddrinfo(host, port, type=socket.SOCK_STREAM)[0]
            except OSError as error:
                unknown.append(OSError(error.errno, error.strerror, host))
                continue
            connection = stack.enter_context(socket.socket(family, kind | socket.SOCK_NONBLOCK))
            if connection.connect_ex(address) in (0, errno.EINPROGRESS):
                connections[connection.fileno()] = connection
                waiting.register(connection, select.POLLOUT)
        if len(unknown) == len(servers):
            raise unknown[0]
        while connections and (ready := waiting.poll(max(0, deadline - time.monotonic()) * 1000)):
            waiting.unregister(ready[0][0])
            if not connections.pop(ready[0][0]).getsockopt(socket.SOL_SOCKET, socket.SO_ERROR):
                return True
    return False


class Probe:
    """Tests a storage. `mounted_at`: its mount point when it last worked. `answered` is called after each request."""

    def __init__(self, mounted_at: str = "", answered: Callable[[], object] = lambda: None) -> None:
        self.mounted_at = mounted_at
        self._answered = answered
        self.free = 1.0

    def _call_and_report_progress(self, request: Callable[[str], T], path: str) -> T:
        answer = request(path)
        self._answered()
        return answer

    def find_failure(self, path: str, disks: list[tuple[str, bool]]) -> str:
        """Return why the storage has failed, or ''."""
        if path == BACKING:
            self._probe_backing_volumes([each for each, _ in disks])
            return ""
        try:
            if not path.startswith("/"):
                return "" if _any_server_accepts([each for each, _ in disks]) else NO_SERVER
            if is_device_path(path) or self._call_and_report_progress(file_type, path) == stat.S_IFBLK:
                self._probe_devices(path, [each for each, _ in disks])
            else:
                self._probe_directory(path, disks)
        except Failed as error:
            return str(error)
        except OSError as error:
            return (f"{error.filename}: " if error.filename not in (None, path) else "") + (error.strerror or str(error))
        return ""

    def _probe_backing_volumes(self, volumes: list[str]) -> None:
        """Read the first block of each backing volume of the mirrors. Only a hang counts: after an error, DRBD goes on with the
        other host's disk."""
        for each in volumes:
            with contextlib.suppress(OSError):
                read_first_block(each)
            self._answered()

    def _require_mount_point(self, path: str) -> str:
        """Return the mount point of a directory. Raises Failed if a mount below that point is missing."""
        real = self._call_and_report_progress(resolve_and_automount, path)
        if missing := missing_mount_point(real, self.mounted_at):
            raise Failed(missing + NOT_MOUNTED)
        return mount_of(real).point

    def _probe_directory(self, path: str, disks: list[tuple[str, bool]]) -> None:
        point = self._require_mount_point(path)
        room = self._call_and_report_progress(stat_file_system, path)  # NFS and FUSE ask their server, unlike for stat
        plenty = room.f_bavail * room.f_frsize >= PLENTY or not room.f_blocks
        self.free = 1.0 if plenty else room.f_bavail / room.f_blocks
        if room.f_flag & os.ST_RDONLY and any(written for _, written in disks):
            raise Failed("it is mounted read-only")
        if mount_of(point).kind not in NFS:  # there, a file may be delegated to a lost node, and block for the server's lease
            self._probe_files(path, disks)
        self.mounted_at = point

    def _probe_files(self, path: str, disks: list[tuple[str, bool]]) -> None:
        kinds = {each: self._call_and_report_progress(file_type, each) for each, _ in disks}
        if disks and not any(kinds.values()) and not os.listdir(path):
            raise Failed("it is empty, so it is probably not mounted")
        files = [each for each, kind in kinds.items() if kind == stat.S_IFREG]
        for each in (*files[:1], *(each for each, kind in kinds.items() if kind == stat.S_IFBLK)):
            self._call_and_report_progress(read_first_block, each)

    def _probe_devices(self, path: str, disks: list[str]) -> None:
        there = [each for each in dict.fromkeys((path, *disks)) if file_type(each) == stat.S_IFBLK]
        if not there and (disks or not os.path.isdir(path)):
            raise Failed(NO_DEVICE)
        for each in there:
            self._call_and_report_progress(read_first_block, each)


def main() -> None:
    """Answer requests until there are no more. The mount point travels with them, so that it outlives this process."""
    probe = Probe(answered=lambda: os.write(0, PROGRESS))
    while request := os.read(0, 1 << 18):
        path, disks, probe.mounted_at = json.loads(request)
        os.write(0, json.dumps([probe.find_failure(path, disks), probe.mounted_at, probe.free]).encode())


if __name__ == "__main__":
    if sys.argv[1:]:
        for argument in sys.argv[1:]:
            flush_pending_writes(argument)
    else:
        main()
