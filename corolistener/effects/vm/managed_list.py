"""Writes the list of managed VMs and disks. libvirt's hook (vmmgr_hooks/libvirt/qemu) reads the list even if no daemon runs. An
extra line is harmless: the hook only sends an unnecessary request to the daemon. A missing line lets a VM start without a
check."""

import json
from collections.abc import Iterable
from pathlib import Path

from corolistener.errors import EffectError
from corolistener.host.files import Owner, describe_error, write_atomically

NAME = "managed"
"""The file in the state directory. Each line is the name or UUID of a VM, or the location of a disk."""
STORAGES = "storages.json"
"""Beside it: `[vms] shared_storage`. The list cannot hold that, because an empty list allows every start."""


def write_managed_list(state: str, lines: Iterable[str]) -> None:
    """Replace the list with these lines, and sync it to disk. Blocks. Raises EffectError."""
    _replace_file(Path(state, NAME), "".join(f"{line}\n" for line in sorted(set(lines))))


def write_shared_storages(state: str, storages: Iterable[str]) -> None:
    """Name the storages on which the hook protects images. Blocks. Raises EffectError."""
    _replace_file(Path(state, STORAGES), json.dumps(list(storages)))


def _replace_file(path: Path, text: str) -> None:
    try:
        path.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
        write_atomically(path, text.encode(errors="surrogateescape"), Owner(0o644), path.with_name(f".{path.name}.new"))
    except OSError as error:
        raise EffectError("managed", describe_error(error, path)) from error
