"""Finds a shared storage that lies on a local DRBD device (storage.md#drbd). It reads only /dev, /proc and /sys."""

import os
import re
from collections.abc import Iterator
from pathlib import Path

from corolistener.cli.checks.findings import WARNING, Finding
from corolistener.host import storage_probe

BLOCK = Path("/sys/class/block")
NAME = re.compile(r"drbd[0-9]+")
TEXT = (
    "DRBD is no shared storage: each node has its own copy, and a VM that fails over to a stale copy loses acknowledged writes."
    " Use NFS, iSCSI, Ceph, or `corolistener mirror`"
)


def findings(path: str) -> Iterator[Finding]:
    """Warn about a device, a directory of devices or a file system on DRBD."""
    if path.startswith("/dev/drbd") or any(_is_on_drbd(Path(os.path.realpath(each)).name) for each in _devices(path)):
        yield Finding(WARNING, "vms", TEXT, path)


def _devices(path: str) -> list[Path]:
    if storage_probe.names_devices(path):
        return [Path(path), *Path(path).glob("*")]
    source = storage_probe.mount_of(path).source
    return [Path(source)] if storage_probe.names_devices(source) else []


def _is_on_drbd(device: str) -> bool:
    return bool(NAME.fullmatch(device)) or any(_is_on_drbd(each.name) for each in (BLOCK / device).glob("slaves/*"))
