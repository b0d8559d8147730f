"""Checks the paths that the daemon writes to: other users must not be able to write to them or replace them.

An attacker could otherwise put a symbolic link, a pipe or a hard link at such a path. The daemon, which runs as root, could
then overwrite another file, hang, or disclose secrets. Every path is therefore checked when a daemon starts, as slave or as
master, and by `corolistener check`.
"""

import os
import stat
from collections.abc import Iterator
from pathlib import Path
from shlex import quote

from corolistener.core.protocol.actions import Lock
from corolistener.effects.service.lockfiles import PREFIX
from corolistener.errors import ConfigError, MissingError
from corolistener.host import trust
from corolistener.host.files import describe_error

PRIVATE = 0o700
"""Mode of the state directory, which contains VM definitions with console passwords."""
KINDS = {
    stat.S_IFLNK: "a symbolic link",
    stat.S_IFIFO: "a pipe",
    stat.S_IFDIR: "a directory",
    stat.S_IFSOCK: "a socket",
    stat.S_IFCHR: "a device",
    stat.S_IFBLK: "a device",
}
LISTED = 5
"""Maximum number of problems reported for the state directory."""


def prepare_state_directory(directory: str) -> str | None:
    """Create the state directory, private to its owner. Returns a message if its mode was corrected. Blocks.

    If other users have only read access, the mode is corrected. If other users have write access, the directory is rejected,
    because they could have planted files in it. Raises ConfigError in that case, and MissingError if the directory cannot be
    created.
    """
    path = Path(directory)
    trust.require_trusted(path)
    try:
        path.mkdir(mode=PRIVATE, parents=True, exist_ok=True)
        mode = stat.S_IMODE(os.stat(path).st_mode)
        if mode & trust.OTHERS_WRITE:  # stricter than `trust`, which accepts writable sticky directories
            raise ConfigError(
                directory,
                0,
                f"others can write here (mode {mode:04o}): inspect its contents, then chmod 0700 {quote(str(path))}",
            )
        if mode & 0o077:
            path.chmod(PRIVATE)
            return f"its mode was {mode:04o}, and is now {PRIVATE:04o}"
    except FileExistsError:
        raise ConfigError(directory, 0, "this is not a directory: remove it, or change the setting [paths] state") from None
    except OSError as error:
        if not path.is_dir():
            raise MissingError(directory, 0, describe_error(error, path).removeprefix(f"{path}: ")) from None
    return None


def require_safe_run_directory(directory: str) -> None:
    """Raise ConfigError if other users could replace the daemon's sockets in the run directory. Blocks."""
    trust.require_trusted(directory)
    try:
        look = os.stat(directory)
    except OSError:
        return  # the daemon creates the directory when it starts to listen
    if look.st_mode & trust.OTHERS_WRITE:
        mode = stat.S_IMODE(look.st_mode)
        raise ConfigError(directory, 0, f"others can put sockets here (mode {mode:04o}): chmod 0755 {quote(directory)}")


def find_planted_files(state: str, locks: str) -> Iterator[tuple[str, str]]:
    """Yield (path, problem and remedy) for each state or lock file that another user may have planted. Blocks."""
    yield from _suspicious_entries(Path(state))
    if (why := trust.why_untrusted(locks)) is not None:
        yield locks, why
    for lock in Lock:
        path = Path(locks, PREFIX + lock.value)
        if (why := why_file_may_be_planted(path)) is not None:
            yield str(path), why


def _suspicious_entries(directory: Path) -> Iterator[tuple[str, str]]:
    """Check the entries of the state directory for problems. Subdirectories are checked, but not their contents."""
    told = 0
    try:
        entries = sorted(directory.iterdir())
    except OSError:
        return
    for path in entries:
        own = path.is_dir() and not path.is_symlink()
        why = trust.why_untrusted(path) if own else why_file_may_be_planted(path)
        if why is not None and told < LISTED:
            told += 1
            yield str(path), why


def why_file_may_be_planted(path: Path) -> str | None:
    """Check whether another user may have planted the file at `path`, and return the reason for suspicion. Blocks.

    Returns None if the file passes all checks or does not exist.
    """
    try:
        look = os.lstat(path)
    except OSError:
        return None
    return why_stat_is_suspicious(look, path)


def why_stat_is_suspicious(look: os.stat_result, path: Path) -> str | None:
    """Return why the file with this `lstat` result may be planted, or None. Hard links are suspect, because we create none."""
    if not stat.S_ISREG(look.st_mode):
        kind = KINDS.get(stat.S_IFMT(look.st_mode), "no file")
        return f"there is {kind} in its place, owned by {trust.describe_user(look.st_uid)}: remove {path}"
    if look.st_uid not in (0, os.geteuid()):
        return f"it belongs to {trust.describe_user(look.st_uid)}: remove {path}"
    if look.st_nlink > 1:
        return f"it has {look.st_nlink} names (hard links): remove {path}"
    if look.st_mode & trust.OTHERS_WRITE:
        return f"others can write it (mode {stat.S_IMODE(look.st_mode):04o}): chmod go-w {quote(str(path))}"
    return None
