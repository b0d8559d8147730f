"""Starts, stops and kills the local server. Nothing here needs a server that answers."""

import os
import re
import signal
from contextlib import suppress
from typing import NamedTuple

from corolistener.integrations.postgresql import programs
from corolistener.integrations.postgresql.contract import LATER, Failure, Unfit, wait_until
from corolistener.integrations.postgresql.directory import Directory, read_text_or_empty

START_S = 45
CHECKPOINT_S = 300
QUIT_S = 0.5
KILL_S = 1.0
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


def find_running_server(data: Directory) -> Running | None:
    """Return the server's main process. After a power loss, its pid may belong to another program."""
    lines = [line.strip() for line in read_text_or_empty(data.path_inside("postmaster.pid")).splitlines()] + [""] * 8
    if not lines[0].isdigit() or not _is_server_process(data, lines[0]):
        return None
    return Running(int(lines[0]), lines[3] or data.port, lines[4] or "/var/run/postgresql", lines[7] or "starting")


def _is_server_process(data: Directory, pid: str) -> bool:
    try:
        return os.path.samefile(f"/proc/{pid}/cwd", data.path) and read_text_or_empty(f"/proc/{pid}/comm") in (
            "postgres\n",
            "postmaster\n",
        )
    except OSError:
        return False


def _server_pids(data: Directory) -> list[int]:
    return [int(name) for name in os.listdir("/proc") if name.isdigit() and _is_server_process(data, name)]


def accepts_writes(data: Directory) -> bool:
    """Return whether the server accepts writes, or soon will."""
    return find_running_server(data) is not None and (
        data.has_marker("promoting") or not os.path.exists(data.path_inside("standby.signal"))
    )


def lacks_wal(data: Directory) -> bool:
    """Return whether a starting server has replayed all the WAL that it has, and needs more before it can answer."""
    return any("startup waiting for" in read_text_or_empty(f"/proc/{pid}/cmdline") for pid in _server_pids(data))


def send_signal(pid: int, number: int) -> None:
    with suppress(ProcessLookupError):
        os.kill(pid, number)


def reload_settings(data: Directory) -> None:
    """Make the server read its settings. A standby that waits for its next attempt to connect also tries at once."""
    if server := find_running_server(data):
        send_signal(server.pid, signal.SIGHUP)


def start_as_standby(data: Directory, within_s: int = START_S) -> None:
    """Start the server as a standby unless it runs, and wait until it accepts connections. Raises Failure."""
    if data.has_marker("rewinding"):
        raise Damaged("pg_rewind has not finished, or a copy has not: the data needs a new copy from a primary")
    log = _log_file_path(data)
    said = ""
    offset = os.path.getsize(log) if os.path.exists(log) else 0
    if find_running_server(data) is None:
        try:
            said = _launch_server(data, within_s)
        except OSError as error:  # a full disk
            said = str(error)
    else:
        wait_until(lambda: not _is_starting(data), within_s)
    if find_running_server(data) is not None:
        data.remove_marker("failed")
        if _is_starting(data):
            raise Failure("the server is replaying its WAL, and does not accept connections yet", LATER)
        return
    with suppress(OSError):
        data.write_marker("failed")
    raise _diagnose_start_failure(_read_log_tail(log, offset), said or f"see {log}")


def _diagnose_start_failure(lines: list[str], otherwise: str) -> Failure:
    """Return why the server has not started, given what it has logged."""
    errors = [line for line in lines if re.search("FATAL:|PANIC:", line) and "the database system is" not in line]
    detail = [line for line in lines if "is a lower setting than on the primary" in line]
    why = f"the server does not start: {next(iter(detail or errors), otherwise)}"
    damaged = not detail and not any("No space left" in line for line in lines) and any(map(DAMAGE.search, lines))
    return Damaged(why) if damaged else Failure(why)


def _is_starting(data: Directory) -> bool:
    server = find_running_server(data)
    return server is not None and server.status == "starting"


def _launch_server(data: Directory, within_s: int) -> str:
    """Start the processes. Returns what the starting program said if it failed."""
    _terminate_processes(data)  # the children of a killed server would block the shared memory
    if not os.path.exists(data.path_inside("standby.signal")):
        # A former primary must stream only when `follow` has compared the histories. A later promotion may have got the same
        # timeline number, and its WAL would overwrite the commits that only this server has.
        data.update_auto_conf(primary_conninfo="")
        data.write_atomically(data.path_inside("standby.signal"))
    with suppress(FileNotFoundError):
        os.unlink(data.path_inside("promote"))  # a request that the last server has left
    data.remove_marker("promoting")
    if not data.unit:
        if not data.has_marker("log"):
            data.write_marker("log")
        options = ("-o", f"-c config_file='{data.config_file_path()}'", "-l", data.path_beside("log"), "-t", str(within_s))
        ended = programs.run_postgresql_program(data, "pg_ctl", "start", "-D", data.path, "-s", "-w", *options)
    elif programs.run_systemctl("is-system-running").out.strip() == "stopping":
        raise Failure("the machine is shutting down", LATER)
    else:
        programs.run_systemctl("reset-failed", data.unit)
        # `start` would do nothing if systemd has not noticed the end of the last server yet.
        ended = programs.run_systemctl("restart", data.unit, within_s=within_s)
        wait_until(lambda: find_running_server(data), 0 if ended.code else 1)
        wait_until(lambda: not _is_starting(data), 0 if ended.code else within_s)
    return ended.why if ended.code else ""


def _log_file_path(data: Directory) -> str:
    debian = data.debian_config_directory() if data.unit else ""
    if not debian:
        return data.path_beside("log")
    return "/var/log/postgresql/postgresql-{}-{}.log".format(*debian.split("/")[-2:])


def _read_log_tail(log: str, offset: int) -> list[str]:
    try:
        with open(log, "rb") as file:
            file.seek(max(offset, os.path.getsize(log) - LOG_TAIL))
            return file.read().decode(errors="replace").splitlines()
    except OSError:
        return []


def stop(data: Directory) -> None:
    """Shut the server down cleanly. A primary first sends all its WAL to the standbys that are connected."""
    if server := find_running_server(data):
        _stop_unit(data)
        send_signal(server.pid, signal.SIGINT)
        # The last checkpoint may take long. But a server that has not even begun its shutdown hangs.
        if wait_until(lambda: (now := find_running_server(data)) is None or now.status == "stopping", SENDING_S):
            wait_until(lambda: find_running_server(data) is None or data.is_cleanly_shut_down(), CHECKPOINT_S)
            wait_until(lambda: find_running_server(data) is None, SENDING_S)
    _terminate_processes(data)


def kill(data: Directory) -> None:
    """End all processes of the server at once, also if they hang."""
    _terminate_processes(data)
    _stop_unit(data)


def _stop_unit(data: Directory) -> None:
    """Keep systemd from restarting the server. During a shutdown, the job may have to wait for our own unit."""
    if data.unit:
        programs.run_systemctl("stop", "--no-block", data.unit, within_s=1)


def _terminate_processes(data: Directory) -> None:
    def signal_and_check_gone(number: int) -> bool:
        left = _server_pids(data)
        for pid in left:
            send_signal(pid, number)
        return not left

    if not wait_until(lambda: signal_and_check_gone(signal.SIGQUIT), QUIT_S) and not wait_until(
        lambda: signal_and_check_gone(signal.SIGKILL), KILL_S
    ):
        raise Failure("the server was killed and still runs", LATER)
