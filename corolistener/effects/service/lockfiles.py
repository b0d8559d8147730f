"""The effect of lane `lock`: manages the lock files that allow VMmanager to start here or mark VMmanager as relocated.

The directory is /tmp by default, so any user can create a file with the name of a lock before we do. A valid lock file is a
regular file that our user owns. It contains one line of JSON with this node's id and the current boot id. This node's lock
files from earlier boots are removed. Any other file with a lock's name is renamed to `NAME.aside-N`, because an administrator
may want to inspect it. Such a file is never opened or removed, and links are not followed.

Nothing is synced to the disk, because a lock is valid only in this boot and must not survive a crash.

The calls run in a separate thread, one after the other. So a hanging disk cannot block the daemon, and a delayed call cannot
undo a newer call.
"""

import asyncio
import errno
import json
import os
import stat
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from typing import TypeVar

from corolistener.core.protocol.actions import Lock, ReleaseLock, TakeLock
from corolistener.core.protocol.events import Outcome, Result
from corolistener.errors import EffectError
from corolistener.host import kernel

T = TypeVar("T")
PREFIX = ".lock.vmmgr."
ATTEMPTS = 100
LONGEST = 512
AT_FDCWD = -100
RENAME_EXCHANGE = 2
CREATE = os.O_WRONLY | os.O_CREAT | os.O_EXCL | os.O_NOFOLLOW | os.O_CLOEXEC
LOOK = os.O_RDONLY | os.O_NOFOLLOW | os.O_NONBLOCK | os.O_CLOEXEC
REMEDIES = {
    errno.ENOENT: "create it, or change the setting [locks] directory",
    errno.ENOTDIR: "create it, or change the setting [locks] directory",
    errno.EROFS: "remount it writable, or change the setting [locks] directory",
    errno.ENOSPC: "free some inodes, or change the setting [locks] directory",
}

Facts = tuple[tuple[str, str], ...]


class LockFiles:
    """Manages this node's lock files. `cleared` lists the stale files that `open` removed, as fields for a log entry."""

    def __init__(self, directory: str, node: int, boot: str) -> None:
        self._directory = directory
        self._node = node
        self._boot = boot
        self._thread = ThreadPoolExecutor(1, "locks")
        self.cleared: Facts = ()

    async def open(self) -> None:
        """Remove lock files that earlier boots or other programs have left. If that fails, the daemon still starts."""
        try:
            self.cleared = await self.clear_stale()
        except EffectError as error:
            self.cleared = (("failed", error.why),)

    async def close(self) -> None:
        """Stop the thread. The files stay."""
        self._thread.shutdown(wait=False, cancel_futures=True)

    async def perform(self, action: TakeLock | ReleaseLock) -> Outcome:
        """Carry out one action of lane `lock`. Raises EffectError, whose message suggests a fix."""
        path = self._lock_path(action.lock)
        match action:
            case TakeLock():
                facts = await self._run_in_thread("TakeLock", lambda: self._take_lock(path, action.until.ring.seq))
            case ReleaseLock():
                facts = await self._run_in_thread("ReleaseLock", lambda: self._remove_or_set_aside(path))
        return Outcome(Result.DONE, facts=facts)

    async def find_own_locks(self) -> tuple[Lock, ...]:
        """Return the locks that an earlier daemon process took since the last boot."""

        def read_own_locks() -> tuple[Lock, ...]:
            return tuple(lock for lock in Lock if _read_lock_owner(self._lock_path(lock)) == (self._node, self._boot))

        return await self._run_in_thread("found", read_own_locks)

    async def clear_stale(self) -> Facts:
        """Clear stale files from the lock paths: remove this node's locks from earlier boots, and rename foreign files."""

        def clear_stale_files() -> Facts:
            stale = [lock for lock in Lock if _read_lock_owner(self._lock_path(lock)) != (self._node, self._boot)]
            return tuple(
                fact for lock in stale for fact in self._remove_or_set_aside(self._lock_path(lock)) if fact[0] != "absent"
            )

        return await self._run_in_thread("clear_stale", clear_stale_files)

    def _lock_path(self, lock: Lock) -> str:
        return os.path.join(self._directory, PREFIX + lock.value)

    async def _run_in_thread(self, action: str, work: Callable[[], T]) -> T:
        try:
            return await asyncio.get_running_loop().run_in_executor(self._thread, work)
        except OSError as error:
            words = f"lock directory {self._directory}: {error.strerror}"
            remedy = REMEDIES.get(error.errno or 0)
            raise EffectError(action, f"{words}: {remedy}" if remedy else words) from error

    # -- from here on, everything runs in the thread

    def _take_lock(self, path: str, generation: int) -> Facts:
        if _read_lock_owner(path) == (self._node, self._boot):
            return (("kept", "yes"),)
        content = json.dumps({"node": self._node, "boot": self._boot, "generation": generation}).encode() + b"\n"
        facts: Facts = ()
        for _ in range(ATTEMPTS):
            try:
                return facts + _create_lock_file(path, content)
            except FileExistsError:
                facts = (("aside", _new_aside_path(path)),)
            if (written := _swap_in_new_lock(path, facts[0][1], content)) is not None:
                return facts + written
        raise OSError(errno.EBUSY, f"another process creates {os.path.basename(path)} again and again")

    def _remove_or_set_aside(self, path: str) -> Facts:
        owner = _read_lock_owner(path)
        try:
            if owner and owner[0] == self._node:
                os.unlink(path)
                return (("removed", path),)
            aside = _new_aside_path(path)
            os.rename(path, aside)
            return (("aside", aside),)
        except (FileNotFoundError, NotADirectoryError):
            return (("absent", "yes"),)


def _create_lock_file(path: str, content: bytes) -> Facts:
    """Create a new lock file. On a full disk the file stays empty, which is enough for readers that only test its existence."""
    descriptor = os.open(path, CREATE, 0o600)
    try:
        os.write(descriptor, content)
    except OSError as error:
        return (("empty", error.strerror or ""),)
    finally:
        os.close(descriptor)
    return ()


def _read_lock_owner(path: str) -> tuple[int, str] | None:
    """Return the node id and boot id from a lock file. Returns None if the file is missing or was not written by us."""
    try:
        if not _is_own_regular_file(os.lstat(path)):  # check before opening: opening a device node can already have an effect
            return None
        descriptor = os.open(path, LOOK)
    except OSError:
        return None
    try:
        if not _is_own_regular_file(os.fstat(descriptor)):
            return None
        content = json.loads(os.read(descriptor, LONGEST))
        return content["node"], content["boot"]
    except (OSError, ValueError, LookupError, TypeError, RecursionError):
        return None
    finally:
        os.close(descriptor)


def _is_own_regular_file(found: os.stat_result) -> bool:
    return stat.S_ISREG(found.st_mode) and found.st_uid == os.geteuid()


def _new_aside_path(path: str) -> str:
    """Return a new name for a file that is set aside. The name is hard to predict, so other users cannot take it first."""
    return f"{path}.aside-{time.time_ns()}"


def _swap_in_new_lock(path: str, aside: str, content: bytes) -> Facts | None:
    """Create a file at `aside` and atomically swap it with `path`, so that no other process can create `path` in between.

    Returns None if the swap failed, because `path` no longer exists or because the file system cannot swap names (NFS, old
    ZFS). On such a file system, `path` is renamed to `aside` instead.
    """
    facts = _create_lock_file(aside, content)
    code = _exchange_paths(aside, path)
    if code == 0:
        return facts
    os.unlink(aside)
    if code not in (errno.ENOENT, errno.EINVAL, errno.ENOSYS):
        raise OSError(code, os.strerror(code))
    try:
        os.rename(path, aside)
    except FileNotFoundError:
        pass
    return None


def _exchange_paths(one: str, other: str) -> int:
    """Call renameat2(2) with RENAME_EXCHANGE, which Python does not offer. Returns 0 or the error number."""
    try:
        return kernel.system_call("renameat2", AT_FDCWD, os.fsencode(one), AT_FDCWD, os.fsencode(other), RENAME_EXCHANGE)
    except OSError as error:
        return error.errno or errno.EIO
