"""Offers the features of Linux that an old host lacks, with fallbacks. No other module uses these features directly.

xapi's hosts have Linux 4.19 and glibc 2.17. A feature can be missing in three places: the kernel answers ENOSYS (or a container
EPERM), the C library has no such function, or Python was built without it.

The keeper imports this module, so anything that is not built into the interpreter is imported where it is used.
"""

import _signal  # type: ignore[import-not-found]
import errno
import os
import time

TYPE_CHECKING = False
if TYPE_CHECKING:
    from asyncio import AbstractEventLoop, TimerHandle
    from collections.abc import Callable

NUMBERS = {
    "x86_64": {"renameat2": 316, "memfd_create": 319, "statx": 332},
    "aarch64": {"renameat2": 276, "memfd_create": 279, "statx": 291},
}
"""The system calls that Linux 4.19 has, but for which glibc 2.17 has no function."""
EVERYWHERE = {"pidfd_open": 434, "pidfd_getfd": 438}
"""The system calls with the same number on all architectures but Alpha and MIPS."""
REFUSED = (errno.ENOSYS, errno.EPERM)
MFD_CLOEXEC = 1
F_GET_SEALS = 1034
FIRST_S = 0.002
MOST_S = 0.05
"""Without a pidfd, a process is polled. The pause doubles from FIRST_S to MOST_S, because most programs end soon."""


def system_call(name: str, *arguments: object) -> int:
    """Make a system call that Python may not offer, and return its result. Raises OSError."""
    import ctypes

    libc = ctypes.CDLL(None, use_errno=True)
    numbers = EVERYWHERE | NUMBERS.get(os.uname().machine, {})
    if hasattr(libc, name):
        result: int = getattr(libc, name)(*arguments)
    elif name in numbers:
        result = libc.syscall(numbers[name], *arguments)
    else:
        raise OSError(errno.ENOSYS, os.strerror(errno.ENOSYS))
    if result < 0:
        raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()))
    return result


def create_memory_file(name: str) -> int:
    """Return the descriptor of a new file in memory that has no path. `name` only appears in /proc. Raises OSError."""
    try:
        return os.memfd_create(name) if hasattr(os, "memfd_create") else system_call("memfd_create", name.encode(), MFD_CLOEXEC)
    except OSError as error:
        if error.errno not in REFUSED:
            raise
    return os.open("/dev/shm", os.O_TMPFILE | os.O_RDWR, 0o600)  # the last choice, because any user can fill /dev/shm


class Process:
    """A reference to the process that has this pid now. The constructor raises OSError if there is no such process.

    The reference is a pidfd, or else the open file /proc/PID/stat. Neither ever refers to a later process with the same pid.
    """

    def __init__(self, pid: int) -> None:
        self._pid = pid
        self._loop: AbstractEventLoop | None = None
        self._timer: TimerHandle | None = None
        try:
            self._descriptor = os.pidfd_open(pid)
            self._polled = False
        except (AttributeError, OSError):
            self._descriptor = os.open(f"/proc/{pid}/stat", os.O_RDONLY)
            self._polled = True

    def __enter__(self) -> "Process":
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def close(self) -> None:
        """Drop the reference, and cancel `call_on_exit`."""
        self._cancel_exit_watch()
        os.close(self._descriptor)

    def send_signal(self, number: int) -> None:
        """Send a signal, unless the process has ended. Raises OSError if that is not permitted.

        Without a pidfd, the check and the signal are two calls. The signal reaches another process only if, between these
        calls, the process ends and is reaped, and the kernel gives out its pid again.
        """
        try:
            if not self._try_signal_by_pidfd(number) and not self.wait_for_exit(0):
                os.kill(self._pid, number)
        except ProcessLookupError:
            pass

    def _try_signal_by_pidfd(self, number: int) -> bool:
        if self._polled or not hasattr(_signal, "pidfd_send_signal"):
            return False
        try:
            _signal.pidfd_send_signal(self._descriptor, number)
        except OSError as error:
            if error.errno not in REFUSED:
                raise
            return False
        return True

    def wait_for_exit(self, limit_s: float) -> bool:
        """Block for at most `limit_s`. Return whether all threads of the process have exited. The process is not reaped."""
        if not self._polled:
            import select

            waiting = select.poll()
            waiting.register(self._descriptor, select.POLLIN)
            return bool(waiting.poll(1000 * limit_s))
        end = time.monotonic() + limit_s
        pause_s = FIRST_S
        while not self._has_exited():
            if (left_s := end - time.monotonic()) <= 0:
                return False
            time.sleep(min(pause_s, left_s))
            pause_s = min(2 * pause_s, MOST_S)
        return True

    def _has_exited(self) -> bool:
        try:
            fields = os.pread(self._descriptor, 4096, 0).rpartition(b")")[2].split()
        except OSError as error:
            return error.errno == errno.ESRCH  # any other error, such as a lack of memory, proves nothing
        # fields 3 and 20 of proc(5)
        state = fields[0]
        threads = int(fields[17])
        return state in (b"Z", b"X") and threads <= 1  # a process is shown as a zombie once its first thread has exited

    def call_on_exit(self, loop: "AbstractEventLoop", ended: "Callable[[], object]") -> None:
        """Let the loop call `ended` once, when `wait_for_exit` would return True."""

        def report_exit() -> None:
            self._cancel_exit_watch()
            ended()

        def poll_for_exit(pause_s: float) -> None:
            if self._has_exited():
                report_exit()
            else:
                self._timer = loop.call_later(pause_s, poll_for_exit, min(2 * pause_s, MOST_S))

        if self._polled:
            self._timer = loop.call_later(FIRST_S, poll_for_exit, FIRST_S)
        else:
            self._loop = loop
            loop.add_reader(self._descriptor, report_exit)

    def _cancel_exit_watch(self) -> None:
        if self._timer is not None:
            self._timer.cancel()
        if self._loop is not None:
            self._loop.remove_reader(self._descriptor)
        self._loop = self._timer = None

    def copy_descriptor(self, number: int) -> int:
        """Return a new descriptor for a file that the process has open. Raises OSError.

        This needs Linux 5.6, and has no fallback: opening /proc/PID/fd/N would give another open file, with other locks.
        """
        if not self._polled:
            return system_call("pidfd_getfd", self._descriptor, number, 0)
        pidfd = system_call("pidfd_open", self._pid, 0)  # the kernel may have what Python lacks
        try:
            if self._has_exited():  # then the pid may be another process's
                raise ProcessLookupError(errno.ESRCH, os.strerror(errno.ESRCH))
            return system_call("pidfd_getfd", pidfd, number, 0)
        finally:
            os.close(pidfd)
