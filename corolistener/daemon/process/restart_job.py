"""Asks systemd whether another daemon process follows this one. Every restart waits for this module, so it imports little."""

import os
import subprocess
from collections.abc import Mapping

UNIT = "corolistener.service"
NEVER_AGAIN = ("2", "78")
"""Exit statuses after which systemd does not start the daemon again (RestartPreventExitStatus=)."""
BROKEN = str(os.EX_SOFTWARE)
"""The exit status of a broken core. A master that breaks again and again would restart its timeouts, and fail no VM over."""
ALIVE_S = 30.0
DEAD_S = 2.0
"""Timeouts for systemd's answer. A running daemon can wait for a busy systemd, and must: without an answer it would leave the
cluster and move its VMs. After the daemon's exit, the wait counts against restart_ms."""


def is_started_by_old_systemd() -> bool:
    """Return whether a systemd before 232 has started this process. It sets no INVOCATION_ID."""
    return "NOTIFY_SOCKET" in os.environ and "INVOCATION_ID" not in os.environ and os.path.isdir("/run/systemd/system")


def is_started_by_systemd() -> bool:
    """Return whether systemd has started this process."""
    return bool(os.environ.get("INVOCATION_ID")) or is_started_by_old_systemd()


def query_stop_jobs() -> dict[str, str]:
    """Return the jobs that tell why this unit is stopped; empty if systemd did not start this process, or does not answer."""
    return query_systemd_jobs(ALIVE_S) if is_started_by_systemd() else {}


def is_unit_restarting(waiting: Mapping[str, str]) -> bool:
    """Return whether systemd is restarting this unit. In that case, the next process starts at once and takes over."""
    return waiting.get(UNIT) == "restart"


def is_host_shutting_down(waiting: Mapping[str, str]) -> bool:
    """Return whether systemd is shutting the machine down."""
    return waiting.get("shutdown.target") == "start"


def is_host_rebooting(waiting: Mapping[str, str]) -> bool:
    """Return whether the machine starts again after that."""
    return any(waiting.get(f"{each}.target") == "start" for each in ("reboot", "soft-reboot", "kexec"))


def will_successor_take_over(took_over: str) -> bool:
    """Return whether a new daemon process will take over from the process that has just exited. For ExecStopPost=."""
    # A stop job is the worst case, so systemd is asked only if its answer can matter.
    return not has_ended_for_good(os.environ, {UNIT: "stop"}, took_over) or not has_ended_for_good(
        os.environ, query_systemd_jobs(DEAD_S), took_over
    )


def has_ended_for_good(environment: Mapping[str, str], waiting: Mapping[str, str], took_over: str) -> bool:
    """Return True if no new daemon process will take over. Uses systemd's variables (systemd.exec(5), "SERVICE_RESULT").

    - `waiting`: systemd's pending jobs, by unit.
    - `took_over`: the invocation id of the last daemon process that recorded its duties.

    A daemon process may exit before it has recorded its duties. If such a process failed, this counts as the second failure in
    a row, so the next start would probably fail too. If such a process was stopped, systemd starts no new process.

    An old systemd sets none of the variables. Only a stop job then ends the duties here, and the keeper covers the other cases.
    """
    job = waiting.get(UNIT, "")
    status = environment.get("EXIT_STATUS", "")
    clean = environment.get("SERVICE_RESULT") == "success"
    took = environment.get("INVOCATION_ID", "") == took_over
    if job == "restart" and (clean or took):
        return False
    if job == "stop" or environment.get("SERVICE_RESULT") == "start-limit-hit":
        return not (clean and took)
    if environment.get("EXIT_CODE") == "exited" and status in (*NEVER_AGAIN, BROKEN):
        return True
    return not (clean or took)


def query_systemd_jobs(timeout_s: float) -> dict[str, str]:
    """Return systemd's pending jobs by unit; empty if systemd does not answer."""
    words = ["systemctl", "list-jobs", "--no-legend", "--plain"]
    try:
        listed = subprocess.run(words, capture_output=True, text=True, timeout=timeout_s, check=False)
    except (OSError, subprocess.TimeoutExpired):
        return {}
    return {line[1]: line[2] for line in map(str.split, listed.stdout.splitlines()) if len(line) > 2}
