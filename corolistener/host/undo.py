"""Undoes the file changes of a failed command. Blocks."""

from collections.abc import Callable
from pathlib import Path

from corolistener.errors import EffectError
from corolistener.host import files

MOST = 1 << 20
"""Maximum size in bytes of a file that can be restored."""


def save_for_restore(path: Path) -> Callable[[], None]:
    """Save a file's current state (or its absence), and return a function that restores this state.

    The returned function also removes new copies of the file (NAME.old, NAME.1) and new empty parent directories.
    Saving and restoring can both raise EffectError.
    """
    try:
        before = files.read_limited(path, MOST)
    except FileNotFoundError:
        before = None
    except OSError as error:
        raise EffectError("read", files.describe_error(error, path)) from None
    copies = _files_with_name_prefix(path)
    missing = [each for each in path.parents if not each.exists()]

    def restore() -> None:
        try:
            for copy in _files_with_name_prefix(path) - copies - {path}:
                copy.unlink()
            if before is None:
                path.unlink(missing_ok=True)
            elif files.read_limited(path, MOST)[0] != before[0]:
                data, look = before
                files.write_atomically(path, data, files.owner_of(look, keep_time=True), path.with_name(f".{path.name}.undo"))
            for directory in missing:
                if directory.exists() and not any(directory.iterdir()):
                    directory.rmdir()
        except OSError as error:
            raise EffectError("undo", files.describe_error(error, path)) from None

    return restore


def _files_with_name_prefix(path: Path) -> set[Path]:
    return {each for each in path.parent.iterdir() if each.name.startswith(path.name)} if path.parent.is_dir() else set()
