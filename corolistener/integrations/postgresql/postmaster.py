"""Starts, stops and kills the local server. Nothing here needs a server that answers."""

import os
import re
import signal
from contextlib import suppress
from typing import NamedTuple

from corolistener.integrations.postgresql import programs
from corolistener.integrations.postgresql.contract import LATER, Failure, Unfit, until
from corolistener.integrations.postgresql.directory import Directory, read

START_S = 45
CHECKPOINT_S = 300
QUIT_S, KILL_S = 0.5, 1.0
SENDING_S = 3.0
"""How long a primary may send its last checkpoint to its standbys. It would wait a minute for one that is cut off."""
LOG_TAIL = 1 << 15
DAMAGE = re.compile(r"PANIC:|startup process \(PID \d+\) (exited|was terminated)|control file|pg_control")


class Damaged(Unfit):
    """The server does not start because of its data, not because of its settings or its machine."""


class Running(NamedTuple):
    """What postmaster.pid says. `status`: starting, ready, standby (without hot standby) or stopping."""

    pid: int
    port: str
    socket: str
    status: str


def running(data: Directory) -> Running | None:
    """Return the server's main process. After a power loss, its pid may belong to another program."""
    lines = [line.strip() for line in read(data.inside("postmaster.pid")).splitlines()] + [""] * 8
    if not lines[0].isdigit() or not _belongs(data, lines[0]):
        return None
    return Running(int(lines[0]), lines[3] or data.port, lines[4] or "/var/run/postgresql", lines[7] or "starting")


def _belongs(data: Directory, pid: str) -> bool:
    try:
        return os.path.samefile(f"/proc/{pid}/cwd", data.path) and read(f"/proc/{pid}/comm") in ("postgres\n", "postmaster\n")
    except OSError:
        return False


def _processes(data: Directory) -> list[int]:
    return [int(name) for name in os.listdir("/proc") if name.isdigit() and _belongs(data, name)]


def writable(data: Directory) -> bool:
    """Return whether the server accepts writes, or soon will."""
    return running(data) is not None and (data.marked("promoting") or not os.path.exists(data.inside("standby.signal")))


def lacks_wal(data: Directory) -> bool:
    """Return whether a starting server has replayed all the WAL that it has, and needs more before it can answer."""
    return any("startup waiting for" in read(f"/proc/{pid}/cmdline") for pid in _processes(data))


def tell(pid: int, number: int) -> None:
    with suppress(ProcessLookupError):
        os.kill(pid, number)


def reload(data: Directory) -> None:
    """Make the server read its settings. A standby that waits for its next attempt to connect also tries at once."""
    if server := running(data):
        tell(server.pid, signal.SIGHUP)


def start(data: Directory, within_s: int = START_S) -> None:
    """Start the server as a standby unless it runs, and wait until it accepts connections. Raises Failure."""
    if data.marked("rewinding"):
        raise Damaged("pg_rewind has not finished, or a copy has not: the data needs a new copy from a primary")
    log, said = _log(data), ""
    offset = os.path.getsize(log) if os.path.exists(log) else 0
    if running(data) is None:
        said = _launch(data, within_s)
    else:
        until(lambda: not _starting(data), within_s)
    if running(data) is not None:
        data.unmark("failed")
        if _starting(data):
            raise Failure("the server is replaying its WAL, and does not accept connections yet", LATER)
        return
    with suppress(OSError):
        data.mark("failed")
    raise _failure(_tail(log, offset), said or f"see {log}")


def _failure(lines: list[str], otherwise: str) -> Failure:
    """Return why the server has not started, given what it has logged."""
    errors = [line for line in lines if re.search("FATAL:|PANIC:", line) and "the database system is" not in line]
    detail = [line for line in lines if "is a lower setting than on the primary" in line]
    why = f"the server does not start: {next(iter(detail or errors), otherwise)}"
    damaged = not detail and not any("No space left" in line for line in lines) and any(map(DAMAGE.search, lines))
    return Damaged(why) if damaged else Failure(why)


def _starting(data: Directory) -> bool:
    server = running(data)
    return server is not None and server.status == "starting"


def _launch(data: Directory, within_s: int) -> str:
    """Start the processes. Returns what the starting program said if it failed."""
    _end(data)  # the children of a killed server would block the shared memory
    if not os.path.exists(data.inside("standby.signal")):
        data.write(data.inside("standby.signal"))
    with suppress(FileNotFoundError):
        os.unlink(data.inside("promote"))  # a request that the last server has left
    data.unmark("promoting")
    if not data.unit:
        if not data.marked("log"):
            data.mark("log")
        options = ("-o", f"-c config_file='{data.config()}'", "-l", data.beside("log"), "-t", str(within_s))
        ended = programs.postgresql(data, "pg_ctl", "start", "-D", data.path, "-s", "-w", *options)
    elif programs.systemctl("is-system-running").out.strip() == "stopping":
        raise Failure("the machine is shutting down", LATER)
    else:
        programs.systemctl("reset-failed", data.unit)
        # `start` would do nothing if systemd has not noticed the end of the last server yet.
        ended = programs.systemctl("restart", data.unit, within_s=within_s)
        until(lambda: running(data), 0 if ended.code else 1)
        until(lambda: not _starting(data), 0 if ended.code else within_s)
    return ended.why if ended.code else ""


def _log(data: Directory) -> str:
    debian = data.debian() if data.unit else ""
    if not debian:
        return data.beside("log")
    return "/var/log/postgresql/postgresql-{}-{}.log".format(*debian.split("/")[-2:])


def _tail(log: str, offset: int) -> list[str]:
    try:
        with open(log, "rb") as file:
            file.seek(max(offset, os.path.getsize(log) - LOG_TAIL))
            return file.read().decode(errors="replace").splitlines()
    except OSError:
        return []


def stop(data: Directory) -> None:
    """Shut the server down cleanly. A primary first sends all its WAL to the standbys that are connected."""
    if server := running(data):
        _stop_unit(data)
        tell(server.pid, signal.SIGINT)
        # The last checkpoint may take long. But a server that has not even begun its shutdown hangs.
        if until(lambda: (now := running(data)) is None or now.status == "stopping", SENDING_S):
            until(lambda: running(data) is None or data.shut_down(), CHECKPOINT_S)
            until(lambda: running(data) is None, SENDING_S)
    _end(data)


def kill(data: Directory) -> None:
    """End all processes of the server at once, also if they hang."""
    _end(data)
    _stop_unit(data)


def _stop_unit(data: Directory) -> None:
    """Keep systemd from restarting the server. During a shutdown, the job may have to wait for our own unit."""
    if data.unit:
        programs.systemctl("stop", "--no-block", data.unit, within_s=1)


def _end(data: Directory) -> None:
    def ended(number: int) -> bool:
        left = _processes(data)
        for pid in left:
            tell(pid, number)
        return not left

    if not until(lambda: ended(signal.SIGQUIT), QUIT_S) and not until(lambda: ended(signal.SIGKILL), KILL_S):
        raise Failure("the server was killed and still runs", LATER)
