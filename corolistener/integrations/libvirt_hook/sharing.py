"""Decides whether another node can have a file open, without the daemon and without libvirt."""

import json
import os

from corolistener.host.mounts import tables
from corolistener.integrations.libvirt_hook.sources import read_pool_definition

STORAGES = "storages.json"
"""The file beside the list of managed VMs in which the daemon names the shared storages (effects/vm/managed_list)."""
PRIVATE = "/var/lib/libvirt/qemu"
"""libvirt keeps UEFI variables here. If the shared storages are unknown, a file in any other place may be shared."""


def read_shared_directories(managed: str, libvirt: str) -> list[str] | None:
    """Return the paths of the shared storages, or None if they are unknown."""
    try:
        with open(os.path.join(os.path.dirname(managed), STORAGES), "rb") as file:
            storages = json.load(file)
    except (OSError, ValueError):
        return None
    paths = (_storage_path(each, libvirt) for each in storages)
    return [each for each in paths if each.startswith("/")]


def is_shared(path: str, shared: list[str] | None) -> bool:
    """Return whether a file lies in one of these directories, or on a file system of the network."""
    mounts = tables.read_mountinfo(tables.OWN_MOUNTINFO)
    real = tables.resolve_links(mounts, path)
    if tables.mount_containing(mounts, real).remote:
        return True
    if shared is None:
        return not tables.contains_path(PRIVATE, real)
    return any(
        tables.contains_path(each, os.path.normpath(path)) or tables.contains_path(tables.resolve_links(mounts, each), real)
        for each in shared
    )


def _storage_path(storage: str, libvirt: str) -> str:
    if not storage.startswith("pool:"):
        return storage
    pool = read_pool_definition(storage.removeprefix("pool:"), libvirt)
    return "" if pool is None else pool.findtext("target/path", "")
