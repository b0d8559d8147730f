"""How the hook refuses, and logs. `virsh migrate --p2p` can hide a refusal from the user, so syslog gets it too."""

import sys
import syslog
from typing import NoReturn

from corolistener.host.mounts.tables import escape_unprintable

REFUSED = 3
"""The hook fails only for this exit status, so that a broken Python prevents no start."""


def log_to_syslog(priority: int, text: str) -> None:
    """Write one line to syslog, under the name that `journalctl -t corolistener` finds."""
    syslog.openlog("corolistener", facility=syslog.LOG_DAEMON)
    syslog.syslog(priority, escape_unprintable(text))


def exit_with_refusal(text: str) -> NoReturn:
    """Exit, so that libvirt's operation fails with this line."""
    print(f"corolistener: {escape_unprintable(text)}", file=sys.stderr)
    log_to_syslog(syslog.LOG_WARNING, text)
    sys.exit(REFUSED)
