"""The program that examines the files and connections of QEMU processes. It imports little, and never writes to a file.

Standard input is a socket, and all messages are JSON. A request has a number and the arguments of `Examination`. Each request
gets a thread, because it may hang with a storage. An answer has that number, whether it is the last, and the findings: for
each disk a `Verdict` and a text. An answer before the last states what is true if no further answer comes.

A request with OWNERS as its third item is for `owners.give_images_back`. Its findings have the VM's UUID for each path.
"""

import contextlib
import ctypes
import errno
import json
import mmap
import os
import stat
import struct
import sys
import threading
import time
from collections.abc import Callable
from enum import StrEnum
from functools import lru_cache
from typing import Any, NamedTuple

if __name__ == "__main__":
    sys.path.append(__file__.rpartition("/corolistener/")[0])

from corolistener.effects.vm.devices import owners
from corolistener.host import kernel

BLOCK = 4096
CACHED = 2 << 20
OFFSETS = (0, 128 << 10)
"""An open file is dead only if the reads at all these offsets fail. One failure may be a bad sector."""
DEAD = (errno.EIO, errno.ESTALE, errno.ENOTCONN, errno.ECONNABORTED, errno.ESHUTDOWN, errno.ENXIO, errno.ENODEV)
ANSWERED = (errno.EACCES, errno.EPERM, errno.EINVAL, errno.EAGAIN)
"""Errors of a storage that works: root is squashed, the file system has no O_DIRECT, or the file has a lease."""
AT_FDCWD = -100
DONT_SYNC = 0x4000
TYPE_AND_INODE = 0x101
STATX = struct.Struct("=28xH2xQ88xQQ112x")
"""struct statx: the mode, the inode, the number of a device node, and the number of the file system."""
DRBD = "/dev/drbd"
DEVICES = "devices"
OWNERS = "owners"
ESTABLISHED = "01"
CONNECTING = "02"
RESENT_MOST = 3

Findings = dict[str, tuple[str, str]]


class Verdict(StrEnum):
    DEAD = "dead"
    """The open file fails, and the VM's paths work. So only a new process can write again."""
    HANGS = "hangs"
    """The same, but the open file does not answer."""
    DOUBTFUL = "doubtful"
    """Something is wrong, but the VM may still write, or a restart may not help."""


class Identity(NamedTuple):
    """A file by its file system and inode, or a block device by its number alone: QEMU has device nodes of its own."""

    device: int
    inode: int | None


Opened = dict[int, Identity | None]
"""The identities of open files, by descriptor. None if not even the identity can be read."""


def file_identity(path: str) -> Identity | None:
    """Return what a path leads to; None if that is neither a file nor a block device. Raises OSError.

    Unlike stat, this does not ask the file's server, and does not make NFS write the file's cache back.
    """
    found = ctypes.create_string_buffer(STATX.size)
    kernel.system_call("statx", AT_FDCWD, os.fsencode(path), DONT_SYNC, TYPE_AND_INODE, found)
    mode, inode, node, system = STATX.unpack(found.raw)
    if stat.S_ISBLK(mode):
        return Identity(node, None)
    return Identity(system, inode) if stat.S_ISREG(mode) else None


def _read_block(descriptor: int, offset: int) -> int:
    with mmap.mmap(-1, BLOCK) as block:
        return os.preadv(descriptor, [block], offset)


def _close_quietly(descriptor: int) -> None:
    with contextlib.suppress(OSError):  # a dead file reports its error here too
        os.close(descriptor)


def is_path_readable(path: str) -> bool:
    """Return whether the storage answers a process that opens this path now."""
    try:
        with open(os.open(path, os.O_RDONLY | os.O_DIRECT), "rb", buffering=0) as file:
            return _read_block(file.fileno(), 0) > 0
    except OSError as error:
        return error.errno in ANSWERED


def why_open_file_is_dead(pid: int, number: int, block: bool) -> str:
    """Return why a file that a process has open cannot be read, or ''. Raises OSError if the file cannot be borrowed.

    The read uses the process's own open file, because NFS refuses only the owner of a lost lock.
    """
    with contextlib.ExitStack() as stack:
        descriptor = stack.enter_context(kernel.Process(pid)).copy_descriptor(number)
        stack.callback(_close_quietly, descriptor)
        os.posix_fadvise(descriptor, 0, CACHED, os.POSIX_FADV_DONTNEED)  # the page cache answers long after a failure
        why = ""
        for offset in OFFSETS:
            try:
                if _read_block(descriptor, offset) or not block:
                    return ""
                why = "the device is gone"
            except OSError as error:
                if error.errno not in DEAD:
                    return ""
                why = os.strerror(error.errno)
        return why


@lru_cache(maxsize=1)
def _read_tcp_table(_second: int) -> dict[str, tuple[int, str, int]]:
    """Return the remote port, the state and the number of retransmissions of each TCP socket, by its name in /proc/PID/fd."""
    rows: list[list[str]] = []
    for table in ("/proc/net/tcp", "/proc/net/tcp6"):
        with contextlib.suppress(FileNotFoundError), open(table) as file:
            rows += [line.split() for line in file][1:]
    return {f"socket:[{row[9]}]": (int(row[2].rpartition(":")[2], 16), row[3], int(row[6], 16)) for row in rows}


class Examination:
    """Examines one process. All arguments are by the name of the disk in the VM.

    - `paths`: the disks that have a path. `guessed` names those whose path may be wrong.
    - `servers`: the ranges of TCP ports of the disks that QEMU reaches by itself.
    - `thorough`: True to read the open files even if the paths still lead to them.
    """

    def __init__(
        self, pid: int, paths: dict[str, str], guessed: list[str], servers: dict[str, list[list[int]]], thorough: bool
    ) -> None:
        self._pid = pid
        self._paths = paths
        self._guessed = guessed
        self._servers = servers
        self._thorough = thorough
        self._links: dict[int, str] = {}

    def examine_process(self, unless_answered: Callable[[Findings], None]) -> Findings:
        """Return the findings. Raises OSError if the process has ended."""
        for number in os.listdir(f"/proc/{self._pid}/fd"):
            with contextlib.suppress(FileNotFoundError):
                self._links[int(number)] = os.readlink(f"/proc/{self._pid}/fd/{number}")
        if not self._links:
            raise ProcessLookupError
        cut = {
            disk: (Verdict.DOUBTFUL.value, why)
            for disk, ports in self._servers.items()
            if (why := self._why_servers_unreachable(ports))
        }
        return cut | self._examine_disk_files(unless_answered)

    def _why_servers_unreachable(self, ports: list[list[int]]) -> str:
        """Return why QEMU does not reach a disk's servers, or ''. Its requests then wait, and none fails."""
        table = _read_tcp_table(int(time.monotonic()))
        own = [table[link] for link in self._links.values() if link in table]
        for port, state, resent in own:
            silent = state == CONNECTING or (state == ESTABLISHED and resent > RESENT_MOST)
            if silent and any(first <= port <= last for first, last in ports):
                return "its server does not answer"
        return "" if any(state == ESTABLISHED for _, state, _ in own) else "QEMU has no connection to its server"

    def _open_file_identities(self) -> Opened:
        """Return the open files and block devices."""
        found: Opened = {}
        for number in (number for number, link in self._links.items() if link.startswith("/")):
            try:
                if (known := file_identity(f"/proc/{self._pid}/fd/{number}")) is not None:
                    found[number] = known
            except OSError as error:
                if error.errno in DEAD:
                    found[number] = None
        return found

    def _identify_disk_paths(self) -> tuple[dict[str, Identity], Findings]:
        """Return what the paths lead to now, and the findings about paths that lead nowhere."""
        named: dict[str, Identity] = {}
        missing: Findings = {}
        for disk, path in self._paths.items():
            try:
                if (known := file_identity(path)) is not None:
                    named[disk] = known
            except OSError as error:
                if error.errno == errno.ENOENT and disk not in self._guessed:
                    missing[disk] = Verdict.DOUBTFUL, f"{path} no longer exists, so the VM could not start again"
        return named, missing

    def _is_open_for_writing(self, number: int) -> bool:
        try:
            with open(f"/proc/{self._pid}/fdinfo/{number}") as file:
                flags = next(int(line.split()[1], 8) for line in file if line.startswith("flags:"))
        except FileNotFoundError:
            return False
        return flags & os.O_ACCMODE == os.O_RDWR

    def _are_all_paths_readable(self) -> bool:
        return all(map(is_path_readable, self._paths.values()))

    def _examine_disk_files(self, unless_answered: Callable[[Findings], None]) -> Findings:
        named, missing = self._identify_disk_paths()
        opened = self._open_file_identities()
        replaced = [disk for disk, known in named.items() if known not in opened.values()]
        if missing or not named or not (replaced or self._thorough):
            return missing
        if replaced and self._are_all_paths_readable():
            unless_answered({replaced[0]: (Verdict.HANGS, "the VM has a stale file open, which hangs; its path works")})
        return self._dead_file_findings(named, opened, replaced) or self._replaced_file_findings(named, opened, replaced)

    def _dead_file_findings(self, named: dict[str, Identity], opened: Opened, replaced: list[str]) -> Findings:
        """Return the first disk whose open file is dead. A file to which no path leads belongs to a replaced disk."""
        disks = {known: disk for disk, known in named.items()}
        for number, known in opened.items():
            disk = disks[known] if known in disks else next(iter(replaced), "")
            if known not in disks and self._links[number].startswith(DRBD):
                continue  # it may be a frozen mirror
            if disk and (why := self._why_written_file_is_dead(number, known)) and self._are_all_paths_readable():
                return {disk: (Verdict.DEAD, f"the VM has a stale file open ({why}); its path works")}
        return {}

    def _replaced_file_findings(self, named: dict[str, Identity], opened: Opened, replaced: list[str]) -> Findings:
        """Return the disks whose path leads to another file. A second mount of the same share has the same inodes."""
        inodes = {known.inode for known in opened.values() if known is not None} - {None}
        others = [disk for disk in replaced if named[disk].inode not in inodes]
        return {disk: (Verdict.DOUBTFUL, f"{self._paths[disk]} was replaced; the VM uses the former one") for disk in others}

    def _why_written_file_is_dead(self, number: int, known: Identity | None) -> str:
        try:
            return (
                why_open_file_is_dead(self._pid, number, known is not None and known.inode is None)
                if self._is_open_for_writing(number)
                else ""
            )
        except OSError:  # that proves nothing; before Linux 5.6, it always happens
            return ""


def _examine_and_reply(number: int, arguments: list[Any], subject: str = DEVICES) -> None:
    def send_findings(last: bool, findings: Findings | None) -> None:
        os.write(0, json.dumps([number, last, findings]).encode())

    findings = None
    try:
        if subject == OWNERS:
            findings = {path: (OWNERS, uuid) for uuid, path in owners.give_images_back(*arguments)}
        else:
            findings = Examination(*arguments).examine_process(lambda early: send_findings(False, early))
    finally:
        send_findings(True, findings)


def main() -> None:
    """Answer requests until there are no more."""
    while request := os.read(0, 1 << 18):
        threading.Thread(target=_examine_and_reply, args=json.loads(request), daemon=True).start()


if __name__ == "__main__":
    main()
