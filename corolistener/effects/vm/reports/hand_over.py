"""Notices early that the target has confirmed a migration of the cluster's (safety rule 54).

The guest is paused until then. libvirt's event and the end of its call come only after the clean-up, most of a second later.
The job's statistics show completion too early. So does the phase `confirm3`: libvirt still resumes the guest if it cannot parse
the target's answer. The line in the domain's log is the first sign that the instance will never run again.
"""

import time

from corolistener.effects.vm import jobs
from corolistener.host.hypervisor import domain_log
from corolistener.ids import VmName

LOOK_S = 0.001
LOOK_MOST_S = 0.5
SLOWDOWN = 50
"""The looks get rarer as the pause lasts, so that they lengthen it by at most this fraction."""


def wait_for_hand_over(name: VmName) -> bool:
    """Return True as soon as the paused instance is handed over, or False when its job ends first. Blocks."""
    job = jobs.outgoing_migration(name)
    if job is None or not job.paused:
        return False
    began = time.monotonic()
    while jobs.outgoing_migration(name) == job:
        if jobs.outgoing_phase(name) == jobs.CONFIRMED and domain_log.has_migrated(name):
            return True
        time.sleep(min(LOOK_MOST_S, LOOK_S + (time.monotonic() - began) / SLOWDOWN))
    return False
