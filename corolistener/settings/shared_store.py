"""The versions of the shared settings on one node's disk. Only root may read them. All methods block.

The version in use is beside the node's own file. The directory `settings` in the state directory has the versions that were in
use, as `N.toml`, and the offered versions, as `N.CHECKSUM.offered`.
"""

import contextlib
import itertools
from pathlib import Path

from corolistener.core.model.config import ConfigId
from corolistener.effects.peer.settings_files import shared_settings_path, write_private_file
from corolistener.host import files
from corolistener.settings import shared
from corolistener.settings.schema import PATH, Settings

KEPT = 20
"""How many versions a node keeps."""


class SharedStore:
    """The files of the node with these settings. The methods raise OSError, or ConfigError for an untrusted file."""

    def __init__(self, settings: Settings) -> None:
        self.path = shared_settings_path(Path(settings.path or PATH))
        self.directory = Path(settings.paths.state, "settings")

    def read_installed(self) -> bytes:
        """Return the version in use; b"" if this node has no shared settings."""
        return shared.read_installed(str(self.path))

    def read_version(self, version: int) -> bytes:
        """Return a version that this node has used; b"" if it is not kept."""
        if shared.version_and_checksum(text := self.read_installed()).version == version:
            return text
        return shared.read_installed(str(self.directory / f"{version}.toml"))

    def kept_versions(self) -> list[int]:
        """Return the numbers of the kept versions, in ascending order."""
        return sorted(int(path.stem) for path in self.directory.glob("*.toml") if path.stem.isdecimal())

    def find_by_checksum(self, sha256: str) -> bytes:
        """Return the text with this checksum, or for "" the version in use; b"" if this node does not have it."""
        paths = itertools.chain(self.directory.glob(f"*.{sha256}.offered"), [self.path], self.directory.glob("*.toml"))
        texts = (shared.read_installed(str(path)) for path in paths)
        return (
            next((text for text in texts if shared.version_and_checksum(text).sha256 == sha256), b"")
            if sha256
            else self.read_installed()
        )

    def stage_offer(self, text: bytes) -> None:
        """Store an offered version, so that it survives a loss of power."""
        self.directory.mkdir(mode=0o700, exist_ok=True)
        files.sync_directory(self.directory.parent)
        found = shared.version_and_checksum(text)
        write_private_file(self.directory / f"{found.version}.{found.sha256}.offered", text)

    def install(self, text: bytes) -> Path | None:
        """Put a version into use. If the present file was edited by hand, or differs under the same number, it is kept at the
        returned path."""
        self.directory.mkdir(mode=0o700, exist_ok=True)
        before = self.read_installed()
        aside = None
        new = shared.version_and_checksum(text)
        if before not in (b"", text):
            old = shared.version_and_checksum(before).version
            copy = self.directory / f"{old}.toml"
            if old in (0, new.version) or shared.read_installed(str(copy)) not in (b"", before):
                copy = aside = self.path.with_name(f"{self.path.name}.edited")
            write_private_file(copy, before)
        write_private_file(self.directory / f"{new.version}.toml", text)
        self.path.parent.mkdir(mode=0o755, parents=True, exist_ok=True)
        write_private_file(self.path, text)
        self._prune_old_files(new)
        return aside

    def _prune_old_files(self, used: ConfigId) -> None:
        """Delete the offers that can no longer win, and the oldest versions."""
        offers = {path: path.name.partition(".")[0] for path in self.directory.glob("*.offered")}
        lost = [path for path, version in offers.items() if version.isdecimal() and int(version) <= used.version]
        for path in (*lost, *(self.directory / f"{version}.toml" for version in self.kept_versions()[:-KEPT])):
            with contextlib.suppress(OSError):
                path.unlink()
