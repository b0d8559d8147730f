"""Sabotages of the rules about cluster starts, restored old ledgers, and suspended machines: safety rules 7, 16 and 19."""

from typing import Any

from corolistener.core.fencing import evidence, schedule
from corolistener.core.fencing.kinds import BySuspension, ByWatchdog
from corolistener.core.ledger import witnesses
from corolistener.core.membership import stale_replicas

SABOTAGES: dict[str, list[tuple[Any, str, Any]]] = {
    "fence agents do not wait at a start": [(schedule, "poison_at", lambda s, node, now: schedule.spared_until(s, node))],
    "a ledger that went back is a witness": [(stale_replicas, "doubted", lambda hellos: {})],
    "a watchdog that stands still with its node is a proof": [
        (kind, "needs_clock", False) for kind in (ByWatchdog, BySuspension)
    ],
    "an operator is believed at once": [(evidence, "believed_at", lambda seen, loss: loss.since)],
    "what others announced is not remembered": [(witnesses, "heard", lambda s: ())],
}
