"""Finds which shared storage contains a disk, which storages have locks between nodes, and for how long."""

import glob
import os
from collections.abc import Collection, Mapping
from pathlib import Path
from typing import NamedTuple
from xml.etree import ElementTree

from corolistener.core.model import mirrors
from corolistener.core.model.config import UNTIL_BOOT
from corolistener.effects.vm.settings import Kind
from corolistener.host.hypervisor import libvirt_conf
from corolistener.host.nfs.stats import MOUNT_STATS, read_nfs4_fields
from corolistener.host.storage_probe import canonical_volume_path, is_device_path, mount_of, resolve_local_links

LINKS_MOST = 8
POOL = "pool:"
NAMED = ("rbd", "iscsi", "volume")
LVMLOCKD = "/run/lvm/lvmlockd.socket"
LOCAL_LOCKS = frozenset({"nolock", "local_lock=all", "local_lock=posix"})
"""The options of an NFS mount that keep QEMU's locks on this host (nfs(5))."""
LOCKING_FILE_SYSTEMS = frozenset({"nfs", "nfs4", "ceph", "ext4", "xfs", "btrfs", "tmpfs", "overlay"})
"""Those whose locks hold for everybody who has the file. Only nodes on one kernel can share a local one."""
LEASE_MS = 90_000
WATCH_MS = 30_000
"""The default lease of Linux's NFS server, and Ceph's default osd_client_watch_timeout."""


class Disk(NamedTuple):
    """The location of a disk.

    - `target`: the disk's name in the VM.
    - `kind`: libvirt's disk type (file, block, dir, volume), or a network protocol (rbd, iscsi).
    - `place`: a path, POOL/IMAGE for rbd, or the pool name for a volume.
    - `volume`: the name of a volume in its pool.
    """

    target: str
    kind: str
    place: str
    volume: str = ""

    def __str__(self) -> str:
        return " ".join(each for each in (f"{self.target}:", self.kind if self.kind in NAMED else "", self.place) if each)


def find_shared_storage(disk: Disk, declared: Collection[str], pools: Mapping[str, str]) -> str | None:
    """Return the most specific shared storage that contains a disk, or None for a local disk. `pools` maps pools to paths."""
    found = [each for each in declared if _storage_contains_disk(each, disk, pools)]
    if not found and disk.kind == "volume" and (directory := pools.get(POOL + disk.place)):
        return find_shared_storage(Disk(disk.target, "dir", directory), declared, pools)
    if not found:
        paths = ((each, pools.get(each, each)) for each in declared)
        found = [each for each, path in paths if path.startswith("/") and _is_on_path_through_links(disk, path)]
    return max(found, key=lambda each: (len(pools.get(each, each)), each)) if found else None


def mirror_name_of(disk: Disk, pools: Mapping[str, str]) -> str:
    """Return the name of the mirror that a disk is, or ''. No link is followed, because only a primary has the mirror's."""
    if disk.kind == "volume":
        path = os.path.join(pools.get(POOL + disk.place, ""), disk.volume)
    elif disk.kind in ("file", "block"):
        path = disk.place
    else:
        return ""
    directory, name = os.path.split(os.path.normpath(path))
    return name if directory == mirrors.DIRECTORY and mirrors.NAME.fullmatch(name) else ""


def _is_on_path_through_links(disk: Disk, path: str) -> bool:
    if disk.kind == "block":
        return _is_device_of_storage(disk.place, path)
    return disk.kind in ("file", "dir") and _is_path_within(resolve_local_links(disk.place), resolve_local_links(path))


def _storage_contains_disk(storage: str, disk: Disk, pools: Mapping[str, str]) -> bool:
    if storage.startswith(POOL):
        name = storage.removeprefix(POOL)
        return disk.place == name if disk.kind == "volume" else _is_disk_in_directory(disk, pools.get(storage, ""))
    if storage.startswith("/"):
        return _is_disk_in_directory(disk, storage)
    network, _, pool = storage.partition(":")
    return disk.kind == network and (not pool or disk.place.partition("/")[0] == pool)


def _is_disk_in_directory(disk: Disk, directory: str) -> bool:
    return bool(directory) and disk.kind in ("file", "block", "dir") and _is_path_within(disk.place, directory)


def _is_path_within(place: str, directory: str) -> bool:
    path = os.path.normpath(place)
    top = os.path.normpath(directory)
    return path == top or path.startswith(top.rstrip("/") + "/")


def _is_device_of_storage(device: str, storage: str) -> bool:
    """Whether a block device belongs to a storage under another of its names."""
    names = [os.path.normpath(device)]
    while len(names) < LINKS_MOST and os.path.islink(names[-1]):
        names.append(os.path.normpath(os.path.join(os.path.dirname(names[-1]), os.readlink(names[-1]))))
    if any(
        _is_path_within(canonical_volume_path(name), canonical_volume_path(storage)) or _is_path_within(name, storage)
        for name in names
    ):
        return True
    if not storage.startswith("/dev/"):
        return False
    entries = glob.glob(f"{glob.escape(storage)}/*") or [storage]
    return os.path.realpath(device) in map(os.path.realpath, entries)


def exclusively_written_images(text: bytes, pools: Mapping[str, str]) -> list[str]:
    """Return the images that only this definition's VM writes: paths, and rbd:POOL/IMAGE."""
    found = []
    for disk in ElementTree.fromstring(text).iterfind("devices/disk[source]"):
        source = next(disk.iter("source")).attrib
        if disk.find("readonly") is not None or disk.find("shareable") is not None:
            continue
        if source.get("protocol") == "rbd":
            found.append(f"rbd:{source.get('name')}")
        elif directory := pools.get(POOL + source.get("pool", "")):
            found.append(f"{directory}/{source.get('volume')}")
        elif path := source.get("file") or source.get("dev"):
            found.append(path)
    return found


def is_known_to_lock(path: str) -> bool:
    """Return whether QEMU's lock on this image certainly keeps another node's QEMU out. Only local files are read."""
    if not path.startswith("/") or is_device_path(resolve_local_links(path)):
        return False
    mount = mount_of(path)
    return mount.kind in LOCKING_FILE_SYSTEMS and LOCAL_LOCKS.isdisjoint(mount.options)


def storages_without_locks(
    kind: Kind, declared: Collection[str], pools: Mapping[str, str], mirrored: bool = False
) -> frozenset[str]:
    """Return the declared storages without locks between nodes (core/vms/abandonment). In doubt, a storage locks.

    Only local files are read, so nothing hangs with a storage. `mirrored`: True if the cluster uses mirrors.
    """
    if _has_lock_manager(kind):
        return frozenset()
    places = {each: pools.get(each, each) for each in declared}
    return frozenset(
        each
        for each, place in places.items()
        if (mirrored and place == mirrors.DIRECTORY) or not _has_locks_between_nodes(kind, place)
    )


def _has_lock_manager(kind: Kind) -> bool:
    """Return whether libvirt takes locks of its own, through virtlockd or sanlock."""
    return libvirt_conf.read_string(kind.conf, "lock_manager") not in ("", "nop")


def _has_locks_between_nodes(kind: Kind, place: str) -> bool:
    if is_device_path(place):
        return Path(LVMLOCKD).exists()  # QEMU locks the device node, which is local
    if not kind.locks:
        return False
    if place.startswith("/"):
        return LOCAL_LOCKS.isdisjoint(mount_of(place).options)
    return place.startswith(POOL)  # its path is not known yet; the others are network protocols


def lock_lifetimes_ms(kind: Kind, declared: Collection[str], pools: Mapping[str, str]) -> tuple[tuple[str, int], ...]:
    """Return the declared storages that keep the locks of a dead node, each with for how long (ms). Only /proc is read."""
    free = storages_without_locks(kind, declared, pools)
    found = {each: _nfs_lock_lifetime_ms(pools.get(each, each)) for each in declared if each not in free}
    found |= {each: WATCH_MS for each in declared if each.partition(":")[0] == "rbd"}
    return tuple((each, ms) for each, ms in sorted(found.items()) if ms)


def _nfs_lock_lifetime_ms(place: str) -> int:
    mount = mount_of(place)
    if mount.kind not in ("nfs", "nfs4") or not LOCAL_LOCKS.isdisjoint(mount.options):
        return 0
    if mount.kind == "nfs4" or any(each.startswith("vers=4") for each in mount.options):
        return _nfs_lease_ms(mount.point)
    return UNTIL_BOOT


def _nfs_lease_ms(point: str) -> int:
    """Return the lease that the server of this mount has granted. Linux shows it since 5.6."""
    return int(read_nfs4_fields(MOUNT_STATS, point).get("lease_time", 0)) * 1000 or LEASE_MS
