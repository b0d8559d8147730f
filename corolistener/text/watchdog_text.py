"""Why a node feeds or starves its watchdog (watchdog.md#feed-or-starve)."""

from corolistener.answers.status import Watchdog
from corolistener.text.render import describe

STATE = {"idle": "not in use", "feed": "fed", "starve": "NOT fed"}
WHY = {
    "absent": "the node has none",
    "closed": "the daemon is leaving",
    "stopped": "it is stopped while the node is idle or disarmed",
    "drill": "a drill tests the reset",
    "isolation": "the node is isolated, and must discard the pending writes of its VMs",
    "disarmed": "the node is disarmed",
    "xapi": "the host has no lease in xapi mode, or must fence itself",
    "founding": "no other node relies on it yet",
    "service": "the node has no lease, and cannot confirm that its service has stopped",
    "poison": "the node has not given its VMs up in time",
    "lease": "the node has a lease",
    "hold": "the keepers hold the VMs that run here",
    "no-proof": "no other node takes its timeout as a proof",
    "harmless": "no VM runs here that other nodes may start",
    "vms": "the node has no lease, and cannot confirm that its VMs have stopped",
}


def status_line(watchdog: Watchdog) -> str:
    """Return the line of `status`."""
    return f"{describe(STATE, watchdog['state'])}: {describe(WHY, watchdog['why'])}"
