"""Gives real-time priority to the threads that must run on time to renew the lease."""

import posix  # not `os`, because cli/restart_priority needs this module before any slow import

PRIORITY = 1
"""The real-time scheduling priority: above all ordinary processes, but far below corosync (99)."""


def enter() -> None:
    """Give this thread real-time priority. Child threads and processes do not inherit the priority. Raises OSError."""
    posix.sched_setscheduler(0, posix.SCHED_RR | posix.SCHED_RESET_ON_FORK, posix.sched_param(PRIORITY))
