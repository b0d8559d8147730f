"""Stores the copies of belongings as DIRECTORY/UUID/SHA256.tar.gz, for root alone. All methods block, and raise OSError."""

import contextlib
import errno
import hashlib
import os
import threading
from collections.abc import Callable, Container
from pathlib import Path
from urllib.parse import quote

from corolistener.effects import retention
from corolistener.host import files
from corolistener.wire.pull import COPY_MOST

SUFFIX = ".tar.gz"
KEPT = 5
"""How many copies of a VM are kept beside the ledger's, and as many that were put aside."""
OWN = "own"
"""The name of the last copy that this node has made itself."""
ASIDE = "aside"
"""The directory for belongings that were replaced or removed, and that no copy had."""
RECEIPT = "receipt"


def checksum(copy: bytes) -> str:
    """Return the checksum that identifies a copy."""
    return hashlib.sha256(copy).hexdigest()


class CopyStore:
    """`current` returns the checksum that the ledger names for a UUID, or ''."""

    def __init__(self, directory: Path, current: Callable[[str], str]) -> None:
        self._directory = directory
        self._current = current
        self._writing = threading.Lock()

    def read_copy(self, uuid: str, sha256: str) -> bytes:
        """Return a copy."""
        path = self._copy_path(uuid, sha256)
        copy, _ = files.read_limited(path, COPY_MOST, follow=False)
        if checksum(copy) != sha256:
            raise OSError(errno.EIO, "the copy is damaged", str(path))
        return copy

    def verify_and_touch(self, uuid: str, sha256: str) -> bool:
        """Return whether this copy is stored and intact. It then counts as the newest."""
        try:
            self.read_copy(uuid, sha256)
        except OSError:
            return False
        with contextlib.suppress(OSError):
            os.utime(self._copy_path(uuid, sha256))
        return True

    def store_copy(self, uuid: str, copy: bytes) -> str:
        """Store a copy, and return its checksum."""
        sha256 = checksum(copy)
        if not self.verify_and_touch(uuid, sha256):
            self._write_and_prune(uuid, self._copy_path(uuid, sha256), copy)
        return sha256

    def read_own_copy(self, uuid: str) -> bytes:
        """Return the last copy that this node has made, or nothing."""
        try:
            return (self._vm_folder(uuid) / OWN).read_bytes()
        except FileNotFoundError:
            return b""

    def read_all_copies(self, uuid: str) -> list[bytes]:
        """Return all intact copies of a VM, and the last one that this node has made."""
        found = [self.read_own_copy(uuid)]
        for path in self._vm_folder(uuid).glob(f"*{SUFFIX}"):
            with contextlib.suppress(OSError):
                found.append(self.read_copy(uuid, path.name.removesuffix(SUFFIX)))
        return list(filter(None, found))

    def store_own_copy(self, uuid: str, copy: bytes) -> str:
        """Like `store_copy`, for a copy that this node has made."""
        if self.read_own_copy(uuid) != copy:
            self._write_and_prune(uuid, self._vm_folder(uuid) / OWN, copy)
        return self.store_copy(uuid, copy)

    def read_receipt_generation(self, uuid: str, series: str = "") -> int | None:
        """Return the generation of this series in which this node has received the VM's newest files, or None."""
        try:
            generation, _, found = (self._vm_folder(uuid) / RECEIPT).read_text(encoding="utf-8").partition(" ")
            return int(generation) if found == series else None
        except (FileNotFoundError, ValueError):
            return None

    def write_receipt(self, uuid: str, generation: int, series: str) -> None:
        self._write_and_prune(uuid, self._vm_folder(uuid) / RECEIPT, f"{generation} {series}".encode())

    def drop_receipt(self, uuid: str) -> None:
        path = self._vm_folder(uuid) / RECEIPT
        if path.exists():  # on a read-only disk, even the removal of a missing file fails
            path.unlink(missing_ok=True)
            files.sync_directory(path.parent)

    def store_as_backup(self, uuid: str, copy: bytes) -> Path:
        """Store belongings that are about to be replaced, and return the path."""
        path = self._vm_folder(uuid) / ASIDE / (checksum(copy) + SUFFIX)
        self._write_and_prune(uuid, path, copy)
        return path

    def expire_all_except(self, uuids: Container[str]) -> None:
        """Remove the copies of the VMs that have not been among `uuids` for a week."""
        for folder in self._directory.glob("*"):
            if folder.name in uuids:
                retention.mark_in_use(folder)
            else:
                retention.mark_unused_or_remove(folder)

    def _write_and_prune(self, uuid: str, path: Path, copy: bytes) -> None:
        with self._writing:
            for folder in (self._directory, self._vm_folder(uuid), path.parent):
                if not folder.exists():
                    folder.mkdir(mode=0o700)
                    files.sync_directory(folder.parent)
            files.write_atomically(path, copy, files.Owner(0o600), path.with_name("new"))
            others = set(path.parent.glob(f"*{SUFFIX}")) - {path, self._copy_path(uuid, self._current(uuid))}
            for old in sorted(others, key=os.path.getmtime, reverse=True)[KEPT - 1 :]:
                old.unlink()

    def _vm_folder(self, uuid: str) -> Path:
        return self._directory / quote(uuid, safe="").replace(".", "%2E")

    def _copy_path(self, uuid: str, sha256: str) -> Path:
        return self._vm_folder(uuid) / (quote(sha256, safe="") + SUFFIX)
