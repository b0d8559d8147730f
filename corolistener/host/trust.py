"""Checks whether only root, or the user that runs this program, can change a file or directory.

The daemon reads settings and runs hooks and agents as root, so a user who can change or replace one of them can become root. A
path is trusted if all its components are trusted: every directory starting at /, every symbolic link, and the file itself.

Programs are checked only when the settings are loaded or reloaded, not before each call. This is sufficient, because only root
can change a trusted path later. A check before each call would also be harmful: after an accidental chmod, the daemon could no
longer stop the service.
"""

import errno
import grp
import os
import pwd
import stat
from collections import deque
from collections.abc import Iterable
from pathlib import Path
from shlex import quote

from corolistener.errors import ConfigError
from corolistener.host import files

LINKS_MOST = 40
"""The number of symbolic links that the kernel follows in one path."""
OTHERS_WRITE = stat.S_IWGRP | stat.S_IWOTH
SHEBANG_MOST = 256
"""The maximum length of a shebang line that the kernel reads, in bytes."""


def why_untrusted(path: str | Path) -> str | None:
    """Explain why `path` is not trusted, and how to fix that. Returns None if it is trusted or does not exist. Blocks.

    A missing file in a trusted directory is trusted, because only root can create it.
    """
    try:
        return _why_path_untrusted(os.path.join(os.getcwd(), path))
    except (FileNotFoundError, NotADirectoryError):
        return None
    except OSError as error:
        return f"cannot be examined: {error.strerror or error}"


def require_trusted(path: str | Path) -> None:
    """Raises ConfigError unless `path` is trusted."""
    if (why := why_untrusted(path)) is not None:
        raise ConfigError(str(path), 0, why)


def read_trusted(path: str | Path, most: int) -> bytes:
    """Read a trusted file of at most `most` bytes. /dev/null counts as an empty file. Blocks. Raises ConfigError, OSError."""
    require_trusted(path)
    look = os.stat(path)
    if stat.S_ISDIR(look.st_mode):
        raise IsADirectoryError(errno.EISDIR, os.strerror(errno.EISDIR))
    return b"" if is_dev_null(look) else files.read_limited(Path(path), most)[0]


def why_not_executable(program: str) -> str:
    """Return why there is no executable file at this path, or ''. Blocks."""
    if not os.path.isfile(program):
        return "no program exists at this path"
    if not os.access(program, os.X_OK):
        return "the file is not executable: run chmod +x"
    return ""


def untrusted_program_errors(programs: Iterable[str]) -> list[ConfigError]:
    """Report an error for each program that is untrusted, or whose shebang names an untrusted interpreter. Blocks."""
    found = []
    for program in dict.fromkeys(programs):
        why = why_untrusted(program)
        if (
            why is None
            and (interpreter := _read_shebang_interpreter(program))
            and (why := why_untrusted(interpreter)) is not None
        ):
            why = f"its interpreter {interpreter}: {why}"
        if why is not None:
            found.append(ConfigError(program, 0, why))
    return found


def _why_path_untrusted(path: str) -> str | None:
    """Check every component of a path, and of the targets of its links, in the order in which the kernel follows them."""
    left = deque(path.split("/"))
    place = "/"
    links = 0
    around = os.lstat(place)
    if why := _why_component_untrusted(place, around, around):
        return why
    while left:
        name = left.popleft()
        if name in ("", "."):
            continue
        if name == "..":
            place = os.path.dirname(place)
            around = os.lstat(place)
            continue
        entry = os.path.join(place, name)
        look = os.lstat(entry)
        if why := _why_component_untrusted(entry, look, around):
            return why
        if stat.S_ISLNK(look.st_mode):
            links += 1
            if links > LINKS_MOST:
                raise OSError(errno.ELOOP, os.strerror(errno.ELOOP))
            target = os.readlink(entry)
            left.extendleft(reversed(target.split("/")))
            if target.startswith("/"):
                place = "/"
                around = os.lstat(place)
        else:
            place = entry
            around = look
    return None


def _why_component_untrusted(path: str, look: os.stat_result, around: os.stat_result) -> str | None:
    """Return why one path component is not trusted, or None. `around` is the directory that contains it.

    In a sticky directory that others may write, such as /tmp, other users can rename only their own files. But they can plant a
    hard link to an unrelated root-owned file, so hard-linked files in such a directory are rejected.
    """
    if look.st_uid not in (0, os.geteuid()):
        if stat.S_ISLNK(look.st_mode):
            return (
                f"the symbolic link {path} belongs to {describe_user(look.st_uid)}: remove it, or chown -h root {quote(path)}"
            )
        what = "the directory " if stat.S_ISDIR(look.st_mode) else ""
        return f"{what}{path} belongs to {describe_user(look.st_uid)}, who can change it: chown root {quote(path)}"
    mode = stat.S_IMODE(look.st_mode)
    if is_dev_null(look):
        return None
    if stat.S_ISLNK(look.st_mode) or not mode & OTHERS_WRITE:
        return _why_hard_link_untrusted(path, look, around)
    if stat.S_ISDIR(look.st_mode):
        if mode & stat.S_ISVTX:
            return None
        return (
            f"{_describe_writers(look)} can replace what is in the directory {path} (mode {mode:04o}): chmod go-w {quote(path)}"
        )
    return f"{_describe_writers(look)} can write {path} (mode {mode:04o}): chmod go-w {quote(path)}"


def is_dev_null(look: os.stat_result) -> bool:
    """Whether the file is /dev/null. Anyone may write to /dev/null, but that is safe because it always stays empty."""
    return stat.S_ISCHR(look.st_mode) and look.st_rdev == os.makedev(1, 3)


def _why_hard_link_untrusted(path: str, look: os.stat_result, around: os.stat_result) -> str | None:
    if stat.S_ISREG(look.st_mode) and look.st_nlink > 1 and stat.S_IMODE(around.st_mode) & OTHERS_WRITE:
        return f"{path} is one of {look.st_nlink} hard links in a directory that others can write: move a copy elsewhere"
    return None


def _describe_writers(look: os.stat_result) -> str:
    """Describe who can write to the file besides its owner, for use in an error message."""
    if look.st_mode & stat.S_IWOTH:
        return "every user"
    try:
        return f"the group {grp.getgrgid(look.st_gid).gr_name}"
    except KeyError:
        return f"the group {look.st_gid}"


def describe_user(uid: int) -> str:
    """The name and uid of a user."""
    try:
        return f"{pwd.getpwuid(uid).pw_name} (uid {uid})"
    except KeyError:
        return f"uid {uid}"


def _read_shebang_interpreter(program: str) -> str | None:
    """Return the interpreter of a script, or None for any other file. O_NONBLOCK avoids hanging if the path is a pipe."""
    try:
        descriptor = os.open(program, os.O_RDONLY | os.O_NONBLOCK | os.O_CLOEXEC)
    except OSError:
        return None
    try:
        first = os.read(descriptor, SHEBANG_MOST) if stat.S_ISREG(os.fstat(descriptor).st_mode) else b""
    except OSError:
        return None
    finally:
        os.close(descriptor)
    line = first.partition(b"\n")[0]
    words = line.removeprefix(b"#!").split()
    return os.fsdecode(words[0]) if line.startswith(b"#!") and words else None
