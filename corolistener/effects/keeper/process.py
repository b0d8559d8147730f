"""The keeper's process. It ends the service at the deadline that the daemon renews. Other threads hold the VMs.

The process runs in an interpreter of its own, with few modules, so that it stays near 20 MB. It imports them all at its start,
because an update may break them later.
"""

import _signal  # type: ignore[import-not-found]
import fcntl
import importlib
import os
import socket
import sys
import time
from collections.abc import Callable

from corolistener.effects.keeper import ending, files
from corolistener.effects.keeper.ending import PYTHON, TOP
from corolistener.effects.keeper.output import log_line
from corolistener.host import realtime

NAME = "corokeeper"
LOOK_MS = 200
IDLE_MS = 1000
"""The longest time between two looks with a deadline, and without one. A new deadline ends the second wait at once."""
RETRY_FIRST_MS = 250
RETRY_MOST_MS = 30_000


def keeper_command(run: str, daemon: int = 0) -> list[str]:
    """Return the keeper's command line. Its standard input must be its locked file. `daemon`: the pid of a daemon that starts
    the keeper, or 0 if systemd does."""
    code = f"import sys; sys.path.append(sys.argv[1]); from {__name__} import main; main(sys.argv[2], int(sys.argv[3]))"
    return [*PYTHON, "-c", code, TOP, run, str(daemon)]


class Watch:
    """Follows the deadline, and makes attempts to end the service until one succeeds or the deadline changes.

    `deadline` and `held` keep their last values if the run directory is removed.
    """

    def __init__(self, run: str) -> None:
        self.run = run
        self.deadline = 0
        self.held = b""
        self.met = files.read_number(run, files.REPORT)
        self.child = self.attempted = self.retry_at = 0
        self.pause_ms = RETRY_FIRST_MS

    @property
    def armed(self) -> bool:
        return self.deadline not in (0, self.met)

    def enforce_deadline(self) -> int:
        """Do what is due, and return the ms until the next look."""
        self._reap_child()
        now = files.now_ms()  # before the deadline is read: a deadline that was renewed in time is never taken for expired
        deadline = files.read_number(self.run, files.DEADLINE)
        if deadline not in (None, self.deadline):
            self.deadline = deadline or 0
            self.retry_at = 0
            self.pause_ms = RETRY_FIRST_MS
        if not self.armed or self.child:
            return LOOK_MS
        self.held = files.read_content(self.run, files.HELD) or self.held
        if self.held.endswith(b"}") and b'"kills"' not in self.held:
            log_line("a daemon that is too old has taken over, and will not renew the deadline")
            self.met = self.deadline
            self._write_report(self.met)
            return LOOK_MS
        if (left_ms := max(self.deadline, self.retry_at) - now) > 0:
            return min(left_ms, LOOK_MS)
        what = "giving up the master's role" if b'"serves":false' in self.held else "ending the service"
        log_line(f"the daemon's deadline passed {now - self.deadline} ms ago: {what}")
        self.child = os.fork()
        self.attempted = self.deadline
        if not self.child:
            ending.end_service_and_exit(self.run, self.held, self.deadline)
        return LOOK_MS

    def _reap_child(self) -> None:
        pid, status = os.waitpid(self.child, os.WNOHANG) if self.child else (0, 0)
        if not pid:
            return
        self.child = 0
        if status == 0:
            self.met = self.attempted
        elif self.attempted == self.deadline:
            self.retry_at = files.now_ms() + self.pause_ms
            self.pause_ms = min(2 * self.pause_ms, RETRY_MOST_MS)
        self._write_report(-files.now_ms() if status else self.attempted)

    def _write_report(self, number: int) -> None:
        ending.write_number_or_log(self.run, files.REPORT, number)

    def may_service_run(self) -> bool:
        """For the thread that holds: return whether the service may run here."""
        deadline = files.read_number(self.run, files.DEADLINE)
        if deadline is None:
            deadline = self.deadline
        return deadline not in (0, self.met) and deadline != files.read_number(self.run, files.KILLED)


def main(run: str, daemon: int) -> None:
    """Keep the deadline in the directory `run` until this keeper is no longer needed."""
    _set_name_and_priority()
    watch = Watch(run)
    notified = _watch_run_directory(run)
    if files.read_number(run, files.KILLED) is None:
        ending.write_number_or_log(run, files.KILLED, 0)  # there may be no free space later
    holds = _start_holding(watch)
    _lock_memory()
    while True:
        try:
            files.overwrite_number(0, files.now_ms())
            _signal.sigtimedwait((_signal.SIGIO,), 0)  # this write is no news
            pause_ms = watch.enforce_deadline()
        except OSError as error:  # such as a fork without free memory
            log_line(str(error))
            pause_ms = LOOK_MS
        if not watch.child and _may_exit(watch, daemon, holds()):
            os._exit(0)  # an orderly exit would free what the other threads use
        _feed_systemd_watchdog()
        if notified and not watch.armed and not watch.child:
            _signal.sigtimedwait((_signal.SIGIO,), IDLE_MS / 1000)
        else:
            time.sleep(pause_ms / 1000)


def load() -> None:
    """Import what the hold needs. Raises whatever a broken installation raises.

    The name must stay: the daemon of another release may call it (`LOAD` in daemon/node/keeper_renewal).
    """
    if TOP.startswith("/usr/lib/"):  # installed as a Debian package, so cffi is one too
        sys.path.append("/usr/lib/python3/dist-packages")
    try:
        importlib.import_module("_cffi_backend")
    except ImportError:
        importlib.import_module("site").main()  # the daemon's search path; it costs memory, and runs the code of .pth files
    for name in (".holding", ".memory", ".resets", "array"):  # socket.recv_fds needs `array`, and may import it late
        importlib.import_module(name, __package__)


def _start_holding(watch: Watch) -> Callable[[], bool]:
    """Start the threads of the hold. The returned function tells whether a hold or a coming reset needs this keeper."""
    try:
        load()
        from corolistener.effects.keeper import resets
        from corolistener.effects.keeper.holding import Holding

        holding = Holding(watch.run, watch.may_service_run)
        holding.start_threads()
        resets.Announcer(watch.run).start()
    except Exception as error:  # noqa: BLE001 - nothing may keep the keeper from ending the service
        log_line(f"cannot hold the VMs, and only keeps the service's deadline: {error!r}")
        return lambda: False
    return lambda: files.now_ms() < holding.needed_until or resets.reset_may_come(watch.run)


def _lock_memory() -> None:
    try:
        from corolistener.effects.keeper import memory

        memory.lock_used_pages()
    except Exception as error:  # noqa: BLE001 - as above
        log_line(f"cannot lock its memory: {error!r}")


def _watch_run_directory(run: str) -> bool:
    """Ask for SIGIO, blocked, after each change in the run directory. Return False if the kernel has no dnotify."""
    _signal.pthread_sigmask(_signal.SIG_BLOCK, (_signal.SIGIO,))
    try:
        changes = fcntl.DN_MODIFY | fcntl.DN_CREATE | fcntl.DN_DELETE | fcntl.DN_MULTISHOT
        fcntl.fcntl(os.open(run, os.O_RDONLY | os.O_DIRECTORY), fcntl.F_NOTIFY, changes)
    except OSError:
        return False
    return True


def _may_exit(watch: Watch, daemon: int, holds: bool) -> bool:
    """Return whether this keeper may exit. systemd starts its keeper again, with a new run directory if that was removed."""
    if os.fstat(0).st_nlink == 0:
        return not watch.armed or watch.attempted == watch.deadline
    if not daemon:
        return False
    needed = watch.armed or holds or os.getppid() == daemon
    return not needed or files.is_keeper_alive(watch.run, files.SUPERVISED)


def _set_name_and_priority() -> None:
    """Name the process, and take the real-time priority that its threads inherit."""
    realtime.try_set_priority(0, realtime.KEEPER_PRIORITY)
    try:
        with open("/proc/self/comm", "wb") as name:
            name.write(NAME.encode())
    except OSError:
        pass


def _feed_systemd_watchdog() -> None:
    """Feed systemd's watchdog (sd_notify(3)), so that a keeper that hangs is replaced."""
    if address := os.environ.get("NOTIFY_SOCKET"):
        sender = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM)
        try:
            sender.sendto(b"WATCHDOG=1", socket.MSG_DONTWAIT, "\0" + address[1:] if address[0] == "@" else address)
        except OSError:
            pass  # systemd is busy or is being replaced
        finally:
            sender.close()
