"""Gives real-time priority to the threads that must run on time to renew the lease."""

import os

PRIORITY = 1
"""The real-time scheduling priority: above all ordinary processes, but far below corosync (99)."""


def enter() -> None:
    """Give this thread real-time priority. Child threads and processes do not inherit the priority. Raises OSError."""
    os.sched_setscheduler(0, os.SCHED_RR | os.SCHED_RESET_ON_FORK, os.sched_param(PRIORITY))
