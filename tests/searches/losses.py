"""Turns a run into its twin, which stops at a random moment and then loses nodes (sim/checkers/twins/forecast).

A world cannot be copied, so the twin plays the run's faults again up to that moment. The run itself stays as it is.
"""

from dataclasses import replace
from random import Random

from corolistener.sim.faults.registry import Entry
from corolistener.sim.runs.seeds import Plan

VISIBLE = frozenset(
    {
        *("read-only", "memory-full", "hook-missing", "device-gone", "uplink-lost", "ring-link-down", "device-lost"),
        *("hypervisor-stopped", "storage-hangs", "storage-fails", "storage-unmounted", "disk-cut", "disk-hangs"),
        *("panic", "operator-drains", "watching-paused", "server-broken", "server-cut"),
    }
)
"""The faults that daemons can know of. They stay. All others end: no plan can foresee that a start or an agent will fail."""
ABSENCES = frozenset({"power-off", "cut", "port-down", "host-shuts-down", "corosync-stopped", "daemon-stopped"})
"""These stay in half of the clusters with more than three nodes. A smaller cluster would promise nothing after them."""
LATE_MS = 15_000
"""The longest duration of another fault that waits for a condition, and so may begin just before the moment."""


def twin(plan: Plan) -> Plan:
    """Return the twin of a run. Its moment is soon after one of the faults."""
    dice = Random(f"twin {plan.seed}")
    staying = VISIBLE | ABSENCES if len(plan.priorities) > 3 and dice.random() < 0.5 else VISIBLE
    visible = [each for each in plan.entries if each.fault in staying]
    after = dice.choice(visible if visible and dice.random() < 0.7 else plan.entries).at if plan.entries else plan.ends
    moment = max(after, *(when for when, _ in plan.boots)) + dice.choice((1, 1000, 5000))
    entries = tuple(_until(each, moment, each.fault in staying) for each in plan.entries if each.at < moment)
    return replace(plan, entries=entries, ends=moment, absent=(), outage="", loses=True)


def _until(entry: Entry, moment: int, stays: bool) -> Entry:
    left = moment - entry.at
    if stays:
        return entry if entry.lasts is not None and entry.lasts < left else replace(entry, lasts=None)
    lasts = min(entry.lasts or left, left)
    return replace(entry, lasts=min(lasts, LATE_MS) if entry.when else lasts)
