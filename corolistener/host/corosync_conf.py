"""Reads and replaces corosync.conf on this node's disk, and keeps earlier versions in the same directory.

Replacement is atomic: after a crash, the file has either the complete old content or the complete new content. Every file is
written under a temporary name in the same directory, synced and renamed. Then the directory is synced. The old file is first
copied to `corosync.conf.VERSION`, so the file is never absent. The last ten copies are kept. A writer locks the directory, so
the daemon and `config pull` never write at the same time. Any temporary file that the lock holder finds is left over from a
crash, and may be removed.

Two more files may belong to a version: `.VERSION.edited` is a manual edit that was overwritten, and `.VERSION.undone` records
why the version was rolled back.
"""

import contextlib
import errno
import fcntl
import hashlib
import os
import re
import time
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

import msgspec

from corolistener.confchange.reading import config_id, parse_cluster
from corolistener.core.model.config import Cluster, ConfigId
from corolistener.coroconf.successor import validate_successor
from corolistener.errors import ConfigError, EffectError, MissingError
from corolistener.host import files
from corolistener.ids import NodeId
from corolistener.wire.codec import Codec
from corolistener.wire.pull import TEXT_MOST

KEPT_MOST = 10
FILE_MODE = 0o644
LOCK_S = 2.0
"""Timeout for acquiring the directory lock. The timeout is short, because the lock holder only writes two small files."""
LOCK_RETRY_S = 0.02
VERSION = re.compile("0|[1-9][0-9]{0,19}", re.ASCII)
UNREADABLE = "unreadable"
"""The suffix for a saved corosync.conf that cannot be parsed. Other saved copies have their version number as suffix."""
EDITED = "edited"
UNDONE = "undone"


@dataclass(frozen=True, slots=True)
class Undone:
    """The record of a rollback of corosync.conf.

    - `version`: the version that was rolled back.
    - `to`: the version whose content was restored.
    - `lost`: the nodes whose loss caused the rollback. Empty if the cause was the loss of quorum.
    - `at`: the wall-clock time of the rollback, in seconds.
    """

    version: int
    to: int
    lost: tuple[NodeId, ...]
    at: float
    format: int = 1

    @property
    def ms_ago(self) -> int:
        return max(0, int((time.time() - self.at) * 1000))


_UNDONE = Codec(Undone, msgspec.json, {Undone: "version to lost at format"})


@dataclass(frozen=True, slots=True)
class Version:
    """A version of corosync.conf on this disk.

    - `modified`: the wall-clock time of the last modification, in seconds.
    - `current`: True for the file in use, False for a saved copy.
    """

    id: ConfigId
    path: Path
    modified: float
    current: bool


class Versions:
    """A corosync.conf and its saved versions. The methods block, so do not call them from an event loop.

    If the path is a symbolic link, each call uses the file to which the link points at that time.
    """

    def __init__(self, path: Path | str) -> None:
        self.path = Path(path)
        self.in_force = b""
        """The content that corosync.conf had before any manual edits; empty if unknown. `install` and `restore_previous` update
        it."""

    def load(self) -> tuple[Cluster, bytes]:
        """Return the parsed configuration and the file's bytes. Raises ConfigError if the file is missing or unreadable."""
        text = self.read_bytes()
        return parse_cluster(text, str(self.path)), text

    def read_bytes(self) -> bytes:
        """The file's bytes. Raises ConfigError if the file cannot be read or is too long."""
        return _read_with_mtime(self.path)[0]

    def read_saved_version(self, version: int) -> bytes:
        """Return the saved copy of `version`. If the copy is missing, raises a ConfigError that lists the saved versions."""
        return _read_saved_copy(self._real_path(), version)

    def list_all(self) -> list[Version]:
        """Return the saved versions, oldest first, followed by the current file. Raises ConfigError if a file is unreadable."""
        here = self.read_current_version()
        return [version for version in self.list_saved() if version.id != here.id] + [here]

    def read_current_version(self) -> Version:
        """Return the version of the current file. Raises ConfigError if the file is unreadable, invalid or empty."""
        text, modified = _read_with_mtime(self.path)
        if not text.strip():
            raise ConfigError(str(self.path), 0, "empty")
        return Version(config_id(text, str(self.path)), self.path, modified, True)

    def list_saved(self) -> list[Version]:
        """Return the saved versions, oldest first. Raises ConfigError if a file is unreadable."""
        target = self._real_path()
        return [_describe_saved_copy(target, version) for version in _list_saved_versions(target)]

    def read_rollbacks(self) -> list[Undone]:
        """Return the rollback records of the saved versions, oldest first. Skips damaged records. Raises ConfigError."""
        target = self._real_path()
        found = []
        for version in _list_saved_versions(target):
            with contextlib.suppress(ConfigError, ValueError):
                found.append(_UNDONE.decode(_read_with_mtime(_saved_copy_path(target, f"{version}.{UNDONE}"))[0]))
        return found

    def record(self, undone: Undone) -> None:
        """Record a rollback on disk. The record is deleted together with the saved copy of the rolled-back version.

        Raises EffectError if the record cannot be written.
        """
        with self._lock_for_writing("record") as target:
            if _saved_copy_path(target, undone.version).exists():
                path = _saved_copy_path(target, f"{undone.version}.{UNDONE}")
                _write_atomically(target, path, _UNDONE.encode(undone) + b"\n", files.Owner(FILE_MODE))

    def save_unedited_copy(self) -> None:
        """If the file was edited manually, save the unedited content (`in_force`) under its version number.

        The copy is needed by `config diff` and for a rollback. Raises EffectError if the copy cannot be written.
        """
        with self._lock_for_writing("keep") as target:
            self._save_unedited_copy(target, _read_if_exists(target))

    def _save_unedited_copy(self, target: Path, current: bytes | None) -> int | None:
        """If the file's content `current` was edited by hand, save the unedited content and return its version, else None."""
        if not self.in_force or current == self.in_force:
            return None
        version = config_id(self.in_force).version
        if _read_if_exists(path := _saved_copy_path(target, version)) != self.in_force:
            # If the file is missing, its mode is unknown. Use 0600, because the text may contain the ring's key.
            _write_atomically(
                target, path, self.in_force, files.Owner(0o600) if current is None else files.owner_of(target.stat())
            )
        return version

    def install(self, config: ConfigId, text: bytes, me: NodeId, force: bool = False) -> tuple[tuple[str, str], ...]:
        """Validate `text` as the next corosync.conf of node `me`, and replace the file with it. `config` is the text's id.

        If the file already contains this text, the file is only synced. With `force`, the text may have a lower version or
        belong to another cluster. If the old file cannot be parsed, it is saved as `.unreadable` and replaced. Returns the
        fields for the log entry. If a manual edit was overwritten, the field EDITED is the path of its backup. Raises
        ConfigError if the text must not be installed, and EffectError if the file cannot be written.
        """
        if hashlib.sha256(text).hexdigest() != config.sha256:
            raise ConfigError(str(self.path), 0, f"the text received is not that of version {config}")
        with self._lock_for_writing("install") as target:
            current = _read_if_exists(target)
            edited = self._save_unedited_copy(target, current)
            if current == text:
                if edited is not None:  # save the manual edit, because withdrawing this version would overwrite it
                    _write_atomically(
                        target, _saved_copy_path(target, f"{edited}.{EDITED}"), text, files.owner_of(target.stat())
                    )
                self.in_force = text
                files.sync_file_and_entry(target)  # an earlier process may have died between renaming and syncing the file
                return (("version", str(config.version)), ("present", "already"))
            parsed = _try_parse_config_id(current)
            facts = validate_successor(None if force or parsed is None else current, text, me, str(self.path))
            if facts.config_version != config.version:
                raise ConfigError(str(self.path), 0, f"the text received has version {facts.config_version}")
            name = UNREADABLE if parsed is None else str(parsed.version)
            if parsed is not None and edited is not None and parsed.version <= edited:
                name = f"{edited}.{EDITED}"  # avoid a name clash with the saved copy of an unedited version
            kept = _back_up_and_replace(target, current, name, text)
            self.in_force = text
        told = {
            "version": str(config.version),
            "kept": kept,
            EDITED: "" if edited is None else kept and str(target.parent / kept),
        }
        return tuple((key, value) for key, value in told.items() if value)

    def restore_previous(self, config: ConfigId, previous: ConfigId) -> tuple[tuple[str, str], ...]:
        """Restore the saved version `previous` if the current file still has the id `config`; otherwise change nothing.

        Returns the fields for the log entry. Raises ConfigError if there is no saved copy of `previous`, and EffectError if the
        file cannot be written.
        """
        with self._lock_for_writing("withdraw") as target:
            found = _try_parse_config_id(_read_if_exists(target))
            if found != config:
                return (("found", str(found or UNREADABLE)),)
            text = _read_saved_copy(target, previous.version)
            if hashlib.sha256(text).hexdigest() != previous.sha256:
                path = str(_saved_copy_path(target, previous.version))
                raise ConfigError(path, 0, f"the kept file does not match the previous version, {previous}")
            _write_atomically(target, target, text, files.owner_of(target.stat()))
            self.in_force = text
        return (("restored", str(previous)),)

    def _real_path(self) -> Path:
        return Path(os.path.realpath(self.path))

    @contextlib.contextmanager
    def _lock_for_writing(self, action: str) -> Iterator[Path]:
        """Lock the file's directory and yield the file's path. An OSError becomes an EffectError with the system's message."""
        target = self._real_path()
        try:
            with files.open_descriptor(target.parent, os.O_RDONLY | os.O_DIRECTORY) as descriptor:
                _lock_directory(descriptor, target.parent)
                yield target
        except OSError as error:
            raise EffectError(action, files.describe_error(error, target)) from None


def _saved_copy_path(target: Path, version: int | str) -> Path:
    return target.with_name(f"{target.name}.{version}")


def _list_saved_versions(target: Path) -> list[int]:
    """Return the numbers of the saved versions in ascending order. Raises ConfigError if the directory cannot be read."""
    prefix = f"{target.name}."
    try:
        names = os.listdir(target.parent)
    except OSError as error:
        raise ConfigError(str(target.parent), 0, error.strerror or str(error)) from None
    tails = [name.removeprefix(prefix) for name in names if name.startswith(prefix)]
    return sorted(int(tail) for tail in tails if VERSION.fullmatch(tail))


def _read_saved_copy(target: Path, version: int) -> bytes:
    there = _list_saved_versions(target)
    path = _saved_copy_path(target, version)
    if version not in there:
        names = ", ".join(map(str, there)) or "none"
        raise ConfigError(str(path), 0, f"no such version is kept here; there are: {names}")
    return _read_with_mtime(path)[0]


def _describe_saved_copy(target: Path, version: int) -> Version:
    path = _saved_copy_path(target, version)
    text, modified = _read_with_mtime(path)
    return Version(ConfigId(version, hashlib.sha256(text).hexdigest()), path, modified, False)


def _read_if_exists(target: Path) -> bytes | None:
    """Return the content of the file, or None if it does not exist. Raises OSError."""
    try:
        return files.read_limited(target, TEXT_MOST)[0]
    except FileNotFoundError:
        return None


def _back_up_and_replace(target: Path, current: bytes | None, version: str, text: bytes) -> str:
    """Save the old content `current` as a copy, then write `text`. Returns the copy's name, or "" if no file existed."""
    if current is None:
        _write_atomically(target, target, text, files.Owner(FILE_MODE))
        return ""
    look = target.stat()
    kept = _saved_copy_path(target, version)
    _saved_copy_path(target, f"{version}.{UNDONE}").unlink(missing_ok=True)  # a stale record from an earlier cluster
    _write_atomically(target, kept, current, files.owner_of(look, keep_time=True))
    _write_atomically(target, target, text, files.owner_of(look))
    _prune_saved_copies(target, kept)
    return kept.name


def _write_atomically(target: Path, path: Path, text: bytes, owner: files.Owner) -> None:
    files.write_atomically(path, text, owner, temporary=target.with_name(f".{target.name}.new"))


def _prune_saved_copies(target: Path, newest: Path) -> None:
    """Remove all but the last ten saved copies. Errors are ignored, because the new file is already in place."""
    with contextlib.suppress(OSError, ConfigError):
        others = [path for version in _list_saved_versions(target) if (path := _saved_copy_path(target, version)) != newest]
        for path in others[: max(0, len(others) + 1 - KEPT_MOST)]:
            for suffix in (f".{EDITED}", f".{UNDONE}", ""):
                path.with_name(path.name + suffix).unlink(missing_ok=True)


def _try_parse_config_id(text: bytes | None) -> ConfigId | None:
    """Return the configuration id of a corosync.conf, or None if the file is missing or cannot be parsed."""
    if text is None:
        return None
    try:
        return config_id(text)
    except ConfigError:
        return None


def _read_with_mtime(path: Path) -> tuple[bytes, float]:
    """Return a file's content and modification time in seconds. Raises ConfigError (MissingError if the file is missing)."""
    try:
        text, look = files.read_limited(path, TEXT_MOST)
    except FileNotFoundError as error:
        raise MissingError(str(path), 0, error.strerror or str(error)) from None
    except OSError as error:
        raise ConfigError(str(path), 0, error.strerror or str(error)) from None
    return text, look.st_mtime


def _lock_directory(descriptor: int, path: Path) -> None:
    """Lock the directory until the descriptor is closed or the process ends. Raises OSError on timeout (LOCK_S)."""
    end = time.monotonic() + LOCK_S
    while True:
        try:
            return fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            if time.monotonic() >= end:
                raise OSError(errno.EAGAIN, "another process is writing to this directory", str(path)) from None
        time.sleep(LOCK_RETRY_S)
