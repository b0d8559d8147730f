"""Stores VM definitions on this node as DIRECTORY/VM/SHA256.xml. Only root can read them, because they may hold secrets.

Each file is written atomically and named after the checksum of its content, so definitions cannot be mixed up. Only
`SweepDefinitions` deletes files. Calls of lane `store` run in a separate thread. The method `text` blocks, so the hypervisor
effect calls it in a thread.
"""

import asyncio
import contextlib
import hashlib
import os
from collections.abc import Collection
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from urllib.parse import quote, unquote

from corolistener.core.ledger.definitions import TEXT_MOST
from corolistener.core.model.vm import Key
from corolistener.core.protocol.actions import KeepDefinitions, ReadDefinition, SweepDefinitions
from corolistener.core.protocol.events import DefinitionsListed, Outcome, Result
from corolistener.effects import retention
from corolistener.errors import EffectError
from corolistener.host import files
from corolistener.ids import VmName

KEPT = 10
"""How many definitions of a VM stay for its user, beside those that the core needs."""
SUFFIX = ".xml"
LONG = 240
"""Maximum length of a directory name in bytes; file systems allow 255. Percent-encoding can expand one character of a VM's name
to 12 bytes."""
NAME = "name"
PREFIX = "vm-"
"""Prefix of a VM's directory, so that a VM's name cannot be a special name such as `..`."""


def checksum(text: bytes) -> str:
    """Return the SHA-256 of a definition's text in hex. This checksum identifies the definition."""
    return hashlib.sha256(text).hexdigest()


class Definitions:
    """The definition store in `directory`. The directory is created when the first definition is stored."""

    def __init__(self, directory: Path) -> None:
        self._directory = directory
        self._thread = ThreadPoolExecutor(1, "definitions")

    async def list_intact(self) -> DefinitionsListed:
        """The intact definitions in the store. Raises EffectError if the directory cannot be read."""
        return await asyncio.get_running_loop().run_in_executor(self._thread, self._scan_directory)

    async def perform(self, action: KeepDefinitions | ReadDefinition | SweepDefinitions) -> Outcome:
        """Carry out one action. Raises EffectError with the system's error message."""
        return await asyncio.get_running_loop().run_in_executor(self._thread, self._perform_blocking, action)

    async def close(self) -> None:
        """Stop accepting calls. Pending writes are still completed."""
        self._thread.shutdown(wait=False)

    def read_definition(self, name: VmName, definition: str) -> bytes:
        """Return the text of a definition. Raises EffectError if the definition is missing or damaged."""
        path = self._definition_path(name, definition)
        try:
            text, _ = files.read_limited(path, TEXT_MOST, follow=False)
        except OSError as error:
            raise EffectError("definition", files.describe_error(error, path)) from None
        if checksum(text) != definition:
            raise EffectError("definition", f"{path}: damaged")
        return text

    def store_definition(self, name: VmName, text: bytes) -> None:
        """Store a definition that the hypervisor is about to replace. Blocks. Raises EffectError."""
        self._verify_and_write(name, checksum(text), text)

    def _scan_directory(self) -> DefinitionsListed:
        found = []
        try:
            for vm in sorted(self._directory.iterdir()) if self._directory.exists() else ():
                if vm.name.startswith(PREFIX) and vm.is_dir():
                    name = _vm_name_of_directory(vm)
                    found += [(name, each.stem) for each in sorted(vm.iterdir()) if each.suffix == SUFFIX]
        except OSError as error:
            raise EffectError("definitions", files.describe_error(error, self._directory)) from None
        return DefinitionsListed(tuple(key for key in found if self._is_intact(key)))

    def _is_intact(self, key: Key) -> bool:
        try:
            self.read_definition(*key)
        except EffectError:
            return False
        return True

    def _perform_blocking(self, action: KeepDefinitions | ReadDefinition | SweepDefinitions) -> Outcome:
        match action:
            case KeepDefinitions(texts=texts):
                for each in texts:
                    self._verify_and_write(each.name, each.definition, each.text)
                return Outcome(Result.DONE)
            case ReadDefinition(name=name, definition=definition):
                return Outcome(Result.DONE, text=self.read_definition(name, definition))
            case SweepDefinitions(needed=needed):
                self._delete_unneeded(needed)
                return Outcome(Result.DONE, facts=tuple(key for key in needed if not self._is_intact(key)))

    def _verify_and_write(self, name: VmName, definition: str, text: bytes) -> None:
        if checksum(text) != definition:
            raise EffectError("definition", f"the checksum of the definition of {name} does not match the expected value")
        path = self._definition_path(name, definition)
        try:
            new = [each for each in (path.parent, *path.parents) if not each.exists()]
            path.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
            for directory in new:
                files.sync_directory(directory.parent)
            if path.parent.name != PREFIX + quote(name, safe=""):
                files.write_atomically(path.parent / NAME, name.encode(), files.Owner(0o600), path.parent / f"{NAME}.new")
            retention.mark_in_use(path.parent)
            files.write_atomically(path, text, files.Owner(0o600), path.with_suffix(".new"))
        except OSError as error:
            raise EffectError("definition", files.describe_error(error, path)) from None

    def _delete_unneeded(self, needed: Collection[Key]) -> None:
        """Delete all but the KEPT newest definitions of each VM that are not `needed`, and the folders of long-forgotten
        VMs."""
        paths = {self._definition_path(*key) for key in needed}
        used = {path.parent for path in paths}
        for folder in self._directory.glob(f"{PREFIX}*"):
            with contextlib.suppress(OSError):  # the next sweep tries again
                others = set(folder.glob(f"*{SUFFIX}")) - paths
                for old in sorted(others, key=os.path.getmtime, reverse=True)[KEPT:]:
                    old.unlink()
                if folder in used:
                    retention.mark_in_use(folder)
                else:
                    retention.mark_unused_or_remove(folder)

    def _definition_path(self, name: VmName, definition: str) -> Path:
        return self._directory / _directory_name_for_vm(name) / (quote(definition, safe="") + SUFFIX)


def _directory_name_for_vm(name: VmName) -> str:
    """Return the directory name for a VM. A long name is truncated, and a checksum is appended to keep the result unique."""
    whole = PREFIX + quote(name, safe="")
    return whole if len(whole) <= LONG else f"{whole[: LONG - 65]}~{checksum(name.encode())}"


def _vm_name_of_directory(directory: Path) -> VmName:
    """Return the name of the VM that owns a directory. If the directory name was truncated, read the file NAME inside it."""
    if "~" in directory.name and (directory / NAME).exists():
        return VmName((directory / NAME).read_text(encoding="utf-8"))
    return VmName(unquote(directory.name.removeprefix(PREFIX)))
