"""Asks systemd whether a SIGTERM belongs to a restart of the unit, or to a stop."""

import os
import subprocess

UNIT = "corolistener.service"


def restart_job() -> bool:
    """Return whether systemd is restarting this unit. In that case, the next process starts at once and takes over.

    Returns False if systemd did not start this process (no INVOCATION_ID), or if systemd does not answer.
    """
    if not os.environ.get("INVOCATION_ID"):
        return False
    try:
        listed = subprocess.run(
            ["systemctl", "list-jobs", "--no-legend", "--plain"], capture_output=True, text=True, timeout=2, check=False
        )
    except (OSError, subprocess.TimeoutExpired):
        return False
    return any(words[1:3] == [UNIT, "restart"] for words in map(str.split, listed.stdout.splitlines()))
