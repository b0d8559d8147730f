"""Writes the list of managed VMs and disks. libvirt's hook (vmmgr_hooks/libvirt/qemu) reads the list even if no daemon runs. An
extra line is harmless: the hook only sends an unnecessary request to the daemon. A missing line lets a VM start without a
check."""

from collections.abc import Iterable
from pathlib import Path

from corolistener.errors import EffectError
from corolistener.host.files import Owner, put, words

NAME = "managed"
"""The file in the state directory. Each line is the name or UUID of a VM, or the location of a disk."""


def keep(state: str, lines: Iterable[str]) -> None:
    """Replace the list with these lines, and sync it to disk. Blocks. Raises EffectError."""
    path = Path(state, NAME)
    text = "".join(f"{line}\n" for line in sorted(set(lines)))
    try:
        path.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
        put(path, text.encode(errors="surrogateescape"), Owner(0o644), path.with_name(f".{NAME}.new"))
    except OSError as error:
        raise EffectError("managed", words(error, path)) from error
