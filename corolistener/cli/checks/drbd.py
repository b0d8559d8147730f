"""Finds a shared storage on a local DRBD device, and a VM that bypasses a mirror.

It reads only /dev, /proc and /sys.
"""

import os
import re
from collections.abc import Iterable, Iterator
from pathlib import Path

from corolistener.answers.mirrors import MirroredDisk
from corolistener.cli.checks.findings import WARNING, Finding
from corolistener.core.model.mirrors import DIRECTORY
from corolistener.effects.mirror import names
from corolistener.host import storage_probe

BLOCK = Path("/sys/class/block")
NAME = re.compile(r"drbd[0-9]+")
TEXT = (
    "DRBD is no shared storage: each node has its own copy, and a VM that fails over to a stale copy loses acknowledged writes."
    " Use NFS, iSCSI, Ceph, or `corolistener mirror create NAME 20G`"
)


def check_shared_storage(path: str) -> Iterator[Finding]:
    """Warn about a device, a directory of devices or a file system on DRBD."""
    if path.startswith("/dev/drbd") or any(_is_on_drbd(Path(os.path.realpath(each)).name) for each in _devices_behind(path)):
        yield Finding(WARNING, "vms", TEXT, path)


def check_mirror_bypasses(disks: Iterable[tuple[str, str]], mirrors: Iterable[MirroredDisk], group: str) -> Iterator[Finding]:
    """Warn about each of these disks, as (VM, path), that is a part of a mirror under another name."""
    parts = {}
    for mirror in mirrors:
        parts[names.device(mirror["slot"])] = mirror, "so it does not fail over"
        for volume in (names.volume_path(group, mirror["name"]), names.meta_path(group, mirror["name"])):
            parts[os.path.realpath(volume)] = mirror, "so its writes make the copies differ unnoticed"
    for vm, path in disks:
        if os.path.dirname(os.path.normpath(path)) != DIRECTORY and (part := parts.get(os.path.realpath(path))):
            mirror, harm = part
            text = f"{vm} bypasses the mirror {mirror['name']}, {harm}: stop the VM, and name {mirror['path']} in `virsh edit`"
            yield Finding(WARNING, "mirrors", text, path)


def _devices_behind(path: str) -> list[Path]:
    if storage_probe.is_device_path(path):
        return [Path(path), *Path(path).glob("*")]
    source = storage_probe.mount_of(path).source
    return [Path(source)] if storage_probe.is_device_path(source) else []


def _is_on_drbd(device: str) -> bool:
    return bool(NAME.fullmatch(device)) or any(_is_on_drbd(each.name) for each in (BLOCK / device).glob("slaves/*"))
