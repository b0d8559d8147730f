"""Keeps the disks of a VM open to QEMU's user (safety rule 8).

When an instance ends, libvirt gives its images to root, although the VM may run on another node. An NFS server then refuses
that guest's writes. libvirt does it between the hook's calls `stopped` and `release`, and passes over a read-only file. So each
shared image is mounted read-only over itself for that moment. That holds for unmanaged VMs too, because one may name another
guest's image by mistake. A local file must not be mounted: libvirt counts its users in an extended attribute, and with
SELinux, a count that it could not lower refuses the next start.

That needs no daemon, and changes no definition. `dynamic_ownership = 0` would break every command that creates a file.
`relabel='no'` on a disk misses the overlays of its snapshots, and the instances that ran before their adoption.

The hook removes only the mounts of the VM that it is called for, because another VM may be ending. If libvirtd dies before
`release`, the VM's next `prepare` on that host removes them. The overlay of a `<transient/>` disk is exempt, because libvirt
must delete it.
"""

import contextlib
import os
import stat
import syslog
from collections.abc import Iterator
from xml.etree.ElementTree import Element

from corolistener.integrations.libvirt_hook import protection, refusals
from corolistener.integrations.libvirt_hook.sources import (
    dac_owner_label,
    firmware_variable_sources,
    is_writable_disk,
    parse_uid_and_gid,
    paths_of_source,
    top_layer_sources,
)


def give_devices(domain: Element, libvirt: str) -> None:
    """Give the block devices to QEMU's user, for a host with `dynamic_ownership = 0`. udev makes each anew for root."""
    if _libvirt_changes_owners(libvirt):
        return
    for source in domain.iterfind("devices/disk//source"):
        label = dac_owner_label(domain, source)
        if not label or "file" in source.attrib:
            continue
        for path in paths_of_source(source, libvirt):
            with _log_failure_and_continue(path):
                if stat.S_ISBLK(os.stat(path).st_mode):
                    os.chown(path, parse_uid_and_gid(label)[0], -1)


def protect_images(domain: Element, managed: str, libvirt: str) -> None:
    """Make the shared images of a VM read-only on this node."""
    if not _libvirt_changes_owners(libvirt):
        return
    from corolistener.integrations.libvirt_hook import sharing

    shared = sharing.read_shared_directories(managed, libvirt)
    for path, label in dict(_images_given_to_root(domain, libvirt)).items():
        with _log_failure_and_continue(path):
            if sharing.is_shared(path, shared):
                _protect_image(path, label)


def release_images(domain: Element, libvirt: str) -> None:
    """Undo `protect_images`. An image that was left protected may have become a backing file since."""
    sources = [source for disk in filter(is_writable_disk, domain.iterfind("devices/disk")) for source in disk.iter("source")]
    sources += firmware_variable_sources(domain)
    protection.unmount_own_mounts(path for source in sources for path in paths_of_source(source, libvirt))


def _libvirt_changes_owners(libvirt: str) -> bool:
    from corolistener.host.hypervisor import libvirt_conf

    return libvirt_conf.has_dynamic_ownership(f"{libvirt}/qemu.conf")


def _protect_image(path: str, label: str) -> None:
    """Mount a regular file read-only over itself, unless it is read-only already. Raises OSError, LookupError."""
    look = os.stat(path)
    if not stat.S_ISREG(look.st_mode):
        return  # a device node is local to its host
    real = os.path.realpath(path)
    if protection.is_read_only(real):
        return
    if look.st_uid == 0:  # libvirt has undone the labels of a start that failed while it set them
        with contextlib.suppress(PermissionError):
            os.chown(path, *parse_uid_and_gid(label))
    protection.mount_read_only(real)


def _images_given_to_root(domain: Element, libvirt: str) -> Iterator[tuple[str, str]]:
    """Yield each path that libvirt would give to root, with its label. libvirt leaves backing files alone."""
    sources = [
        source for disk in filter(_is_given_back_to_root, domain.iterfind("devices/disk")) for source in top_layer_sources(disk)
    ]
    for source in (*sources, *firmware_variable_sources(domain)):
        if label := dac_owner_label(domain, source):
            for path in paths_of_source(source, libvirt):
                yield path, label


def _is_given_back_to_root(disk: Element) -> bool:
    """Return whether libvirt gives this disk's image to root when the instance ends. libvirt deletes the overlay of a transient
    disk instead. A mount would prevent that, and so the next start."""
    if disk.find("transient") is not None and any(".TRANSIENT" in each.get("file", "") for each in disk.iterfind("source")):
        return False
    return is_writable_disk(disk) and disk.find("shareable") is None


def is_managed(domain: Element, managed: str) -> bool:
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
def _log_failure_and_continue(path: str) -> Iterator[None]:
    """Log a failure, and go on with the next disk. libvirt discards what a hook says about a stop."""
    try:
        yield
    except (FileNotFoundError, PermissionError):
        pass  # libvirt cannot change that file either
    except (OSError, LookupError) as error:
        refusals.log_to_syslog(syslog.LOG_ERR, f"QEMU's user may lose access to {path!r}: {error}")
