"""Sabotages of the rules about cluster starts, restored old ledgers, and suspended machines: safety rules 7, 16 and 19."""

from typing import Any

from corolistener.core.fencing import evidence, start_grace
from corolistener.core.fencing.kinds import BySuspension, ByWatchdog
from corolistener.core.ledger import witnesses
from corolistener.core.membership import stale_replicas

SABOTAGES: dict[str, list[tuple[Any, str, Any]]] = {
    "fence agents do not wait at a start": [(start_grace, "over", lambda s, node, now: True)],
    "a ledger that went back is a witness": [(stale_replicas, "doubted", lambda hellos: {})],
    "a watchdog that stands still with its node is a proof": [
        (kind, "needs_clock", False) for kind in (ByWatchdog, BySuspension)
    ],
    "an operator is believed at once": [(evidence, "believed_at", lambda seen, known, fencing: fencing.gone[seen.node])],
    "what others announced is not remembered": [(witnesses, "heard", lambda s: ())],
}
