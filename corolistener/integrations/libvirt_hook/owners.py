"""Keeps the disks of a VM open to QEMU's user (safety rule 8; design.md#owners-of-images).

When an instance ends, libvirt gives its images to root, although the VM may run on another node. An NFS server then refuses
that guest's writes. libvirt does it between the hook's calls `stopped` and `release`, and passes over a read-only file. So each
shared image of a managed VM is mounted read-only over itself for that moment. A local file must not be: libvirt counts its
users in an extended attribute, and with SELinux, a count that it could not lower refuses the next start.

Arguments: the hook's operation, the list of managed VMs, the record of this VM's mounts, the directory of qemu.conf, and
that of the mirrors' marks. An installed hook of an earlier release omits the last.
"""

import contextlib
import os
import stat
import subprocess
import sys
import syslog
from collections.abc import Iterator
from xml.etree import ElementTree
from xml.etree.ElementTree import Element

from corolistener.host.hypervisor import libvirt_conf
from corolistener.integrations.libvirt_hook import formats, refusals, sharing
from corolistener.integrations.libvirt_hook.sources import ids_of, label_of, paths_of


def main(operation: str, managed: str, record: str, libvirt: str, marks: str = "") -> None:
    if operation == "release":
        unprotect(record)
        return
    domain = ElementTree.parse(sys.stdin.buffer).getroot()
    if operation == "start" and marks:
        formats.refuse_harmful(domain, libvirt, marks)
    dynamic = libvirt_conf.changes_owners(f"{libvirt}/qemu.conf")
    if operation == "start" and not dynamic:
        give_devices(domain, libvirt)
    elif operation == "stopped" and dynamic and _is_managed(domain, managed):
        shared = sharing.directories(managed, libvirt)
        for path, label in dict(_images(domain, libvirt)).items():
            with _reported(path):
                if sharing.is_shared(path, shared):
                    protect(path, label, record)


def give_devices(domain: Element, libvirt: str) -> None:
    """Give the block devices to QEMU's user, for a host with `dynamic_ownership = 0`. udev makes each anew for root."""
    for source in domain.iterfind("devices/disk//source"):
        label = label_of(domain, source)
        if not label or "file" in source.attrib:
            continue
        for path in paths_of(source, libvirt):
            with _reported(path):
                if stat.S_ISBLK(os.stat(path).st_mode):
                    os.chown(path, ids_of(label)[0], -1)


def protect(path: str, label: str, record: str) -> None:
    """Make an image read-only on this node. Raises OSError, LookupError, CalledProcessError."""
    look = os.stat(path)
    if not stat.S_ISREG(look.st_mode):
        return  # a device node is local to its host
    if look.st_uid == 0:  # libvirt has undone the labels of a start that failed while it set them
        with contextlib.suppress(PermissionError):
            os.chown(path, *ids_of(label))
    real = os.path.realpath(path)
    os.makedirs(os.path.dirname(record), exist_ok=True)
    with open(record, "ab") as mounts:
        subprocess.run(["mount", "--no-mtab", "--bind", "--read-only", real, real], check=True)
        mounts.write(os.fsencode(real) + b"\0")


def unprotect(record: str) -> None:
    """Undo `protect` for all images in the record."""
    with contextlib.suppress(FileNotFoundError), open(record, "rb") as mounts:
        for path in mounts.read().split(b"\0")[:-1]:
            subprocess.run(["umount", "--lazy", "--internal-only", "--no-canonicalize", path], check=False)
        os.unlink(record)


def _images(domain: Element, libvirt: str) -> Iterator[tuple[str, str]]:
    """Yield each path that libvirt would give to root, with its label. libvirt leaves backing files alone."""
    written = filter(_is_given_back, domain.iterfind("devices/disk"))
    sources = [source for disk in written for place in ("source", "source/dataStore/source") for source in disk.iterfind(place)]
    for nvram in domain.iterfind("os/nvram"):
        sources += nvram.findall("source") or [Element("source", file=nvram.text or "")]
    sources += [Element("source", file=each.get("path", "")) for each in domain.iterfind("os/varstore")]
    for source in sources:
        if label := label_of(domain, source):
            for path in paths_of(source, libvirt):
                yield path, label


def _is_given_back(disk: Element) -> bool:
    """libvirt deletes the overlay of a transient disk instead. A mount would prevent that, and so the next start."""
    if disk.find("transient") is not None and any(".TRANSIENT" in each.get("file", "") for each in disk.iterfind("source")):
        return False
    return disk.find("readonly") is None and disk.find("shareable") is None


def _is_managed(domain: Element, managed: str) -> bool:
    """Return whether the VM may run on another node. The label counts too, because the list lags behind an arrival."""
    if domain.find("metadata/{urn:corolistener:copy:1}*") is not None:
        return True
    try:
        with open(managed, encoding="utf-8", errors="surrogateescape") as file:
            listed = set(file.read().split("\n"))
    except OSError:
        return True
    files = (source.get("file") for source in domain.iterfind("devices/disk/source"))
    return not listed.isdisjoint([domain.findtext("name"), domain.findtext("uuid"), *files])


@contextlib.contextmanager
def _reported(path: str) -> Iterator[None]:
    """Log a failure, and go on with the next disk. libvirt discards what a hook says about a stop."""
    try:
        yield
    except (FileNotFoundError, PermissionError):
        pass  # libvirt cannot change that file either
    except (OSError, LookupError, subprocess.CalledProcessError) as error:
        refusals.log(syslog.LOG_ERR, f"QEMU's user may lose access to {path!r}: {error}")
