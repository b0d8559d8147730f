"""Gives real-time priority to the threads that must run on time to renew the lease.

Behind ordinary processes, a takeover takes tens of milliseconds instead of two. Without permission, the daemon is slower but as
safe. The unit has no `CPUSchedulingPolicy=`, because systemd would then not start it. A preempted worker that holds the
interpreter lock still delays the event loop.

`WatchdogSec=` ends a loop that is stuck. Nothing ends a loop that never pauses, but the kernel reserves 5 % of the processor
for other processes. `LimitRTTIME=` would end both, and must allow more than the longest step.
"""

import posix  # not `os`, because cli/restart_priority needs this module before any slow import

PRIORITY = 1
"""The real-time scheduling priority: above all ordinary processes, but far below corosync (99)."""
KEEPER_PRIORITY = PRIORITY + 1
"""For the keeper and the holder. At the priority of a daemon that imports, each step of a feed would wait for a time slice."""


def try_set_priority(pid: int, priority: int) -> None:
    """Give a process, or with 0 this thread, a priority that its new threads and children inherit, if that is permitted."""
    try:
        posix.sched_setscheduler(pid, posix.SCHED_RR, posix.sched_param(priority))
    except OSError:
        pass  # the daemon fails in the same way, and logs that


def raise_thread_priority() -> None:
    """Give this thread real-time priority. Child threads and processes do not inherit the priority. Raises OSError."""
    posix.sched_setscheduler(0, posix.SCHED_RR | posix.SCHED_RESET_ON_FORK, posix.sched_param(PRIORITY))


def let_new_threads_inherit() -> bool:
    """If this thread has the priority, let new threads inherit it until the next `raise_thread_priority`. Return whether they
    do."""
    if posix.sched_getscheduler(0) != posix.SCHED_RR | posix.SCHED_RESET_ON_FORK:
        return False
    try:
        posix.sched_setscheduler(0, posix.SCHED_RR, posix.sched_param(PRIORITY))
    except OSError:  # needs CAP_SYS_NICE, even if RLIMIT_RTPRIO allows the priority
        return False
    return True
