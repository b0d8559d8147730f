"""Writes the settings that a machine has copied from a member: the node's own file, and the shared settings. Blocks."""

import contextlib
from pathlib import Path

from corolistener.errors import EffectError
from corolistener.host import files


def shared_settings_path(own: Path) -> Path:
    """Return the path of the shared settings that belong to this settings file."""
    return own.with_name(f"{own.name.removesuffix('.toml')}.shared.toml")


def install_own_and_shared(own: Path, text: bytes, shared: bytes) -> tuple[Path, ...]:
    """Write both files, and return the paths of those that have changed. Raises EffectError.

    Existing files are kept as `.old`. Without `text`, the own file stays. Without `shared`, the shared settings are put aside,
    because they may belong to another cluster.
    """
    wanted = {own: text, shared_settings_path(own): shared} if text else {shared_settings_path(own): shared}
    return tuple(path for path, content in wanted.items() if _replace_with_backup(path, content))


def write_private_file(path: Path, text: bytes) -> None:
    """Write a file that only root may read, because settings contain passwords. Raises OSError."""
    files.write_atomically(path, text, files.Owner(0o600), path.with_name(f".{path.name}.new"))


def _replace_with_backup(path: Path, text: bytes) -> bool:
    """Write `text`, or remove the file if `text` is empty. Return whether new content was written."""
    try:
        with contextlib.suppress(FileNotFoundError):
            if (before := path.read_bytes()) == text:
                return False
            write_private_file(path.with_name(f"{path.name}.old"), before)
        if text:
            path.parent.mkdir(mode=0o755, parents=True, exist_ok=True)
            write_private_file(path, text)
        else:
            path.unlink(missing_ok=True)
    except OSError as error:
        raise EffectError("settings", files.describe_error(error, path)) from None
    return bool(text)
