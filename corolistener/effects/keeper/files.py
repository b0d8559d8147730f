"""The files in the run directory through which the daemon and the keeper talk. Neither ever waits for the other.

Times are ms of CLOCK_BOOTTIME. The keeper imports this module, so it must stay light.
"""

import fcntl
import os
import time

DEADLINE = "deadline"
"""Written by the daemon: when the keeper must end the service; 0 if this node holds no duty."""
REPORT = "keeper.report"
"""Written by the keeper after each attempt: the deadline if the attempt succeeded, else the negated time of the attempt."""
KILLED = "keeper.killed"
"""Written by the keeper: the last deadline at which it has killed service and database, even if `let-go` failed then."""
HELD = "held.json"
"""Copied from effects/service/held, which is slow to import."""
SUPERVISED = "keeper.supervised"
SPAWNED = "keeper.spawned"
"""The time of the last sign of life of systemd's keeper, and of a keeper that the daemon started. Locked by that keeper."""
SILENT_MS = 5000
"""A keeper that gives no sign of life for this time hangs."""
FLAGS = os.O_NOFOLLOW | os.O_CLOEXEC | os.O_NONBLOCK

with open("/proc/sys/kernel/random/boot_id", "rb") as _file:
    BOOT = _file.read().strip()


def now_ms() -> int:
    """Return the time of the daemon's clock."""
    return time.clock_gettime_ns(time.CLOCK_BOOTTIME) // 1_000_000


def read_content(run: str, name: str) -> bytes:
    """Return the content of a file; b'' if it is missing, unreadable or belongs to another user."""
    try:
        descriptor = os.open(f"{run}/{name}", os.O_RDONLY | FLAGS)
    except OSError:
        return b""
    try:
        return os.read(descriptor, 1 << 16) if os.fstat(descriptor).st_uid == os.geteuid() else b""
    except OSError:
        return b""
    finally:
        os.close(descriptor)


def read_number(run: str, name: str) -> int | None:
    """Return the number in a file; None if the file is missing, damaged, from an earlier boot, or is just being written."""
    try:
        boot, number, again = read_content(run, name).split()
        return int(number) if boot == BOOT and number == again else None
    except ValueError:
        return None


def write_number(run: str, name: str, number: int) -> None:
    """Store a number. Raises OSError."""
    descriptor = os.open(f"{run}/{name}", os.O_WRONLY | os.O_CREAT | FLAGS, 0o600)
    try:
        if os.fstat(descriptor).st_size > overwrite_number(descriptor, number):
            os.ftruncate(descriptor, overwrite_number(descriptor, number))
    finally:
        os.close(descriptor)


def overwrite_number(descriptor: int, number: int) -> int:
    """Overwrite the number in place, which needs no free space. It stands twice, so that a reader notices a torn write."""
    return os.pwrite(descriptor, b"%s %020d %020d\n" % (BOOT, number, number), 0)


def try_lock(run: str, name: str) -> int | None:
    """Return the locked descriptor of a keeper's file; None if another process has the lock. Raises OSError."""
    descriptor = os.open(f"{run}/{name}", os.O_RDWR | os.O_CREAT | FLAGS, 0o600)
    try:
        fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
    except BlockingIOError:
        os.close(descriptor)
        return None
    return descriptor


def is_keeper_alive(run: str, name: str) -> bool:
    """Return whether the keeper with this file runs and does not hang."""
    pulse = read_number(run, name)
    if pulse is None or now_ms() > pulse + SILENT_MS:
        return False
    try:
        with open(f"{run}/{name}", "rb") as file:
            fcntl.flock(file, fcntl.LOCK_SH | fcntl.LOCK_NB)
    except OSError as error:
        return isinstance(error, BlockingIOError)
    return False


def sync_directory(directory: str) -> None:
    """Write a directory's entries to the disk. Raises OSError."""
    descriptor = os.open(directory, os.O_RDONLY | os.O_DIRECTORY)
    try:
        os.fsync(descriptor)
    finally:
        os.close(descriptor)
