"""Refuses an incoming migration whose QEMU could not write to its disks (safety rule 54).

QEMU opens its images for writing only at the resume, when the source can no longer take the guest back. libvirt calls the hook
with `started` after it has labelled the disks, and before the source sends a page. A failure then costs nothing.

Only a definite answer refuses. If the check fails or hangs, the migration goes on.

A false refusal would block a drain. The kernel is asked, because rules about owners would miss ACLs and an NFS server. The
check misses denials by SELinux or AppArmor, and later faults. They cost the guest its memory.
Xen has no such check.
"""

import errno
import itertools
import json
import os
import re
import select
import signal
import stat
import syslog
from collections.abc import Iterator
from pathlib import Path
from shlex import quote
from typing import NamedTuple, NoReturn
from xml.etree import ElementTree
from xml.etree.ElementTree import Element

from corolistener.host import drbd_kernel
from corolistener.host.mounts import tables
from corolistener.integrations.libvirt_hook import refusals
from corolistener.integrations.libvirt_hook.sources import (
    firmware_variable_sources,
    is_writable_disk,
    paths_of_source,
    top_layer_sources,
)

STATUS = "/run/libvirt/qemu"
LIMIT_S = 5
"""libvirt answers no question about the VM while its hook runs."""
DRBD_MAJOR = 147
QEMU = "{http://libvirt.org/schemas/domain/qemu/1.0}"
FILE = re.compile(r"(?:^|,)file=(/(?:[^,]|,,)*)")
UNWRITTEN = re.compile(r"(?:^|,)(?:(?:auto-)?read-?only|snapshot|media=cdrom)")


class Qemu(NamedTuple):
    """A process, and the ids with which it opens files."""

    pid: int
    uid: int
    gid: int
    groups: list[int]


def refuse_unwritable_arrival(domain: Element, libvirt: str) -> None:
    """Exit if the instance is the target of a migration, and cannot write to a disk or to its firmware's variables."""
    name = domain.findtext("name", "")
    try:
        qemu = _find_receiving_qemu(name)
        why = "" if qemu is None else _find_obstacle_in_child(qemu, _paths_opened_for_writing(domain, libvirt))
    except (OSError, LookupError, ValueError, ElementTree.ParseError) as error:
        refusals.log_to_syslog(syslog.LOG_WARNING, f"{name} arrives without a check of its disks: {error}")
        return
    if why:
        refusals.exit_with_refusal(f"{name} does not migrate to {os.uname().nodename}: {why}")


def _find_receiving_qemu(name: str) -> Qemu | None:
    """Return the VM's QEMU if it waits for a migration. libvirt saves the status file just before it calls the hook."""
    status = ElementTree.parse(f"{STATUS}/{name}.xml").getroot()
    if status.find("job[@async='migration in']") is None:
        return None
    pid = int(status.attrib["pid"])
    lines = Path(f"/proc/{pid}/status").read_text(errors="replace").split("\n")
    fields = {key: values.split() for key, _, values in (line.partition(":") for line in lines)}
    return Qemu(pid, int(fields["Uid"][-1]), int(fields["Gid"][-1]), list(map(int, fields["Groups"])))


def _paths_opened_for_writing(domain: Element, libvirt: str) -> list[str]:
    """Return the paths that QEMU opens for writing. With an `fdgroup`, it gets descriptors, and the path is only a name."""
    sources = [
        source for disk in filter(is_writable_disk, domain.iterfind("devices/disk")) for source in top_layer_sources(disk)
    ]
    sources += firmware_variable_sources(domain)
    paths = [path for source in sources if "fdgroup" not in source.attrib for path in paths_of_source(source, libvirt)]
    paths += [each.text for each in domain.iterfind("os/loader[@type='pflash'][@readonly='no']") if each.text]
    return [*paths, *_command_line_drive_files(domain)]


def _command_line_drive_files(domain: Element) -> Iterator[str]:
    """Yield the file of each `-drive` in <qemu:commandline> that is certainly written."""
    words = [each.get("value", "") for each in domain.iterfind(f"{QEMU}commandline/{QEMU}arg")]
    if "-snapshot" in words:
        return
    for word, text in itertools.pairwise(words):
        if word != "-drive" or UNWRITTEN.search(text):
            continue
        if found := FILE.search(text):
            yield found[1].replace(",,", ",")


def _find_obstacle_in_child(qemu: Qemu, paths: list[str]) -> str:
    """Return the first obstacle, or ''. A child looks for it, because a share can hang. Raises OSError, ValueError."""
    reading, writing = os.pipe()
    child = os.fork()
    if child == 0:
        _check_as_qemu_and_exit(qemu, paths, writing)
    os.close(writing)
    with open(reading, "rb") as pipe:
        if not select.select([pipe], [], [], LIMIT_S)[0]:
            os.kill(child, signal.SIGKILL)
            raise TimeoutError(f"its storage has not answered within {LIMIT_S} s")
        answer = json.loads(pipe.readline())
    if "error" in answer:
        raise OSError(answer["error"])
    return str(answer["obstacle"])


def _check_as_qemu_and_exit(qemu: Qemu, paths: list[str], pipe: int) -> NoReturn:
    """Be the child: try the paths as QEMU, write one line of JSON, and exit."""
    try:
        os.closerange(1, 3)  # libvirt waits until no process has the hook's output open
        try:
            mounts = tables.read_mountinfo(f"/proc/{qemu.pid}/mountinfo")
            _take_qemu_identity(qemu)
            answer = {"obstacle": next(filter(None, (_why_unwritable(path, qemu, mounts) for path in paths)), "")}
        except OSError as error:
            answer = {"error": str(error)}
        os.write(pipe, f"{json.dumps(answer)}\n".encode())
    finally:
        os._exit(0)


def _take_qemu_identity(qemu: Qemu) -> None:
    """Take QEMU's mounts and ids. It has a /dev of its own, and libvirt gives it only the device nodes there."""
    os.chroot(f"/proc/{qemu.pid}/root")
    os.chdir("/")
    os.setgroups(qemu.groups)
    os.setgid(qemu.gid)
    os.setuid(qemu.uid)


def _why_unwritable(path: str, qemu: Qemu, mounts: list[tables.Mount]) -> str:
    """Return why QEMU cannot write to this path, with the remedy, or ''."""
    if not os.access(path, os.R_OK):
        return ""  # QEMU has opened all its disks for reading, so it does not use this path
    try:
        look = os.stat(path)
        if stat.S_ISBLK(look.st_mode):
            why = _why_device_is_unwritable(path, look.st_rdev, qemu)
        elif stat.S_ISREG(look.st_mode):
            why = _why_file_is_unwritable(path, qemu, mounts)
        else:
            why = ""
    except OSError:
        return ""  # the next path may give a definite answer
    return f"QEMU cannot write to {path} there: {why}" if why else ""


def _why_device_is_unwritable(path: str, number: int, qemu: Qemu) -> str:
    """A device is never opened: a frozen mirror could hang, and udev renews a device after a writer has closed it."""
    if not os.access(path, os.W_OK):
        return f"its user {qemu.uid} lacks the permission; correct the device's owner and mode"
    if os.major(number) == DRBD_MAJOR and drbd_kernel.is_drbd_9_loaded():
        return ""  # DRBD 9 can promote a secondary at the moment when it is opened for writing
    if Path(f"/sys/dev/block/{os.major(number)}:{os.minor(number)}/ro").read_text().strip() == "1":
        return f"the device is read-only; make its volume or LUN writable, or run `blockdev --setrw {quote(path)}`"
    return ""


def _why_file_is_unwritable(path: str, qemu: Qemu, mounts: list[tables.Mount]) -> str:
    """Open the file as the resume will. access() would miss the attribute append-only, and NFS answers it from a cache."""
    try:
        os.close(os.open(path, os.O_RDWR | os.O_NONBLOCK))
    except OSError as error:
        real = os.path.realpath(path)
        return _explain_open_error(error.errno, real, qemu, tables.mount_containing(mounts, real))
    return ""


def _explain_open_error(code: int | None, real: str, qemu: Qemu, mount: tables.Mount) -> str:
    """Return the cause and the remedy for an error of `open`, or '' if that error may pass."""
    point = mount.point or "/"
    denied = f"its user {qemu.uid} lacks the permission; correct the file's owner and mode"
    match code:
        case errno.EROFS if point == real:
            return f"the file has a read-only mount over it; run `umount {quote(real)}`"
        case errno.EROFS:
            return f"{point} is read-only; mount and export it for writing"
        case errno.EACCES | errno.EPERM if mount.remote:
            return f"{denied} on the server, and export {point} for writing"
        case errno.EACCES:
            return denied
        case errno.EPERM:
            return f"the file is protected against changes; run `chattr -ia {quote(real)}`"
        case _:
            return ""
