"""The keeper's process. It waits for the deadline that the daemon renews, and then ends the service. It decides nothing.

The process runs in an interpreter of its own, with few modules, so that it stays below 10 MB. A child process does the work, so
that a hook that hangs cannot stop the keeper. The child first kills the service, which must not wait for slow imports. Then it
runs `let-go`, which verifies the kill and releases the cloud IP and the locks.
"""

import _signal  # type: ignore[import-not-found]
import fcntl
import os
import sys
import time

from corolistener.effects.keeper import files
from corolistener.effects.service import processes
from corolistener.host import kernel, realtime

TOP = os.path.abspath(__file__).rpartition("/corolistener/")[0]
PYTHON = (sys.executable, "-I", "-S")
NAME = "corokeeper"
LOOK_MS, IDLE_MS = 200, 1000
"""The longest time between two looks with a deadline, and without one. A new deadline ends the second wait at once."""
RETRY_FIRST_MS, RETRY_MOST_MS = 250, 30_000
KILL_S, LET_GO_S = 2.0, 30.0


def command(run: str, daemon: int = 0) -> list[str]:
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
        self.deadline, self.held = 0, b""
        self.met = files.read(run, files.REPORT)
        self.child = self.attempted = self.retry_at = 0
        self.pause_ms = RETRY_FIRST_MS

    @property
    def armed(self) -> bool:
        return self.deadline not in (0, self.met)

    def look(self) -> int:
        """Do what is due, and return the ms until the next look."""
        self._reap()
        now = files.now()  # before the deadline is read: a deadline that was renewed in time is never taken for expired
        deadline = files.read(self.run, files.DEADLINE)
        if deadline not in (None, self.deadline):
            self.deadline, self.retry_at, self.pause_ms = deadline or 0, 0, RETRY_FIRST_MS
        if not self.armed or self.child:
            return LOOK_MS
        self.held = files.content(self.run, files.HELD) or self.held
        if self.held.endswith(b"}") and b'"kills"' not in self.held:
            say("a daemon of an earlier release has taken over, and will not renew the deadline")
            self.met = self.deadline
            self._report(self.met)
            return LOOK_MS
        if (left_ms := max(self.deadline, self.retry_at) - now) > 0:
            return min(left_ms, LOOK_MS)
        say(f"the daemon's deadline passed {now - self.deadline} ms ago: ending the service")
        self.attempted, self.child = self.deadline, os.fork()
        if not self.child:
            _child(self.run, self.held, self.deadline)
        return LOOK_MS

    def _reap(self) -> None:
        pid, status = os.waitpid(self.child, os.WNOHANG) if self.child else (0, 0)
        if not pid:
            return
        self.child = 0
        if status == 0:
            self.met = self.attempted
        elif self.attempted == self.deadline:
            self.retry_at, self.pause_ms = files.now() + self.pause_ms, min(2 * self.pause_ms, RETRY_MOST_MS)
        self._report(-files.now() if status else self.attempted)

    def _report(self, number: int) -> None:
        try:
            files.write(self.run, files.REPORT, number)
        except OSError as error:
            say(f"cannot write {files.REPORT}: {error.strerror}")


def main(run: str, daemon: int) -> None:
    """Keep the deadline in the directory `run` until this keeper is no longer needed."""
    _prepare()
    watch, notified = Watch(run), _follow(run)
    while True:
        try:
            files.store(0, files.now())
            _signal.sigtimedwait((_signal.SIGIO,), 0)  # this write is no news
            pause_ms = watch.look()
        except OSError as error:  # such as a fork without free memory
            say(str(error))
            pause_ms = LOOK_MS
        if not watch.child and _needless(watch, daemon):
            return
        _feed_systemd()
        if notified and not watch.armed and not watch.child:
            _signal.sigtimedwait((_signal.SIGIO,), IDLE_MS / 1000)
        else:
            time.sleep(pause_ms / 1000)


def _follow(run: str) -> bool:
    """Ask for SIGIO, blocked, after each change in the run directory. Return False if the kernel has no dnotify."""
    _signal.pthread_sigmask(_signal.SIG_BLOCK, (_signal.SIGIO,))
    try:
        changes = fcntl.DN_MODIFY | fcntl.DN_CREATE | fcntl.DN_DELETE | fcntl.DN_MULTISHOT
        fcntl.fcntl(os.open(run, os.O_RDONLY | os.O_DIRECTORY), fcntl.F_NOTIFY, changes)
    except OSError:
        return False
    return True


def _needless(watch: Watch, daemon: int) -> bool:
    """Return whether this keeper may exit. systemd starts its keeper again, with a new run directory if that was removed."""
    if os.fstat(0).st_nlink == 0:
        return not watch.armed or watch.attempted == watch.deadline
    return bool(daemon) and (files.alive(watch.run, files.SUPERVISED) or (not watch.armed and os.getppid() != daemon))


def _prepare() -> None:
    """Name the process, and take a real-time priority that the kill inherits, so that it is on time on a busy host."""
    try:
        with open("/proc/self/comm", "wb") as name:
            name.write(NAME.encode())
        os.sched_setscheduler(0, os.SCHED_RR, os.sched_param(realtime.PRIORITY))
    except OSError:
        pass  # the daemon fails in the same way, and logs that


def _feed_systemd() -> None:
    """Feed systemd's watchdog (sd_notify(3)), so that a keeper that hangs is replaced."""
    if address := os.environ.get("NOTIFY_SOCKET"):
        import _socket  # `socket` takes 1 MB more

        sender = _socket.socket(_socket.AF_UNIX, _socket.SOCK_DGRAM)
        try:
            sender.sendto(b"WATCHDOG=1", _socket.MSG_DONTWAIT, "\0" + address[1:] if address[0] == "@" else address)
        except OSError:
            pass  # systemd is busy or is being replaced
        finally:
            sender.close()


def _child(run: str, held: bytes, deadline: int) -> None:
    """End the service and exit, with status 0 if this node holds nothing any more."""
    status = 1
    try:
        os.dup2(os.open(os.devnull, os.O_RDONLY), 0)  # only the keeper itself may hold its lock
        _signal.pthread_sigmask(_signal.SIG_UNBLOCK, (_signal.SIGIO,))
        processes.kill(run, KILL_S / 8)
        status = _release(held, deadline)
    except Exception as error:  # noqa: BLE001 - the child must never return into the keeper's loop
        say(f"not released: {error!r}")
    finally:
        os._exit(status)


def _release(held: bytes, deadline: int) -> int:
    """Run the hooks' `kill`, and then `let-go`. Return its exit status."""
    import json
    import subprocess

    plan, hooks = json.loads(held), []
    for kill in plan.get("kills", ()):
        try:
            text = kernel.memory_file("input")
            os.pwrite(text, kill["input"].encode(), 0)
            hooks.append(subprocess.Popen(kill["command"], env=kill["environment"], stdin=text, cwd="/"))
        except OSError as error:
            say(f"{kill['command'][0]}: {error.strerror}")
    end = time.monotonic() + KILL_S
    for hook in hooks:
        try:
            hook.wait(end - time.monotonic())
        except subprocess.TimeoutExpired:
            hook.kill()
    words = [*PYTHON, f"{TOP}/corolistener/__main__.py", "let-go", "--overdue", str(deadline)]
    return subprocess.run(words, input=held, timeout=plan["orderly_ms"] / 1000 + LET_GO_S, check=False).returncode


def say(text: str) -> None:
    """Write a line to standard error, which may be a pipe without a reader."""
    try:
        os.write(2, f"keeper: {text}\n".encode())
    except OSError:
        pass
