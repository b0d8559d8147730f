"""Sabotages of the engine's rule about messages: none is dropped, and no heartbeat waits behind bulk data."""

from typing import Any

from corolistener.confchange import apply
from corolistener.engine import transport

ENDLESS = 1 << 20


MESSAGES: dict[str, list[tuple[Any, str, Any]]] = {
    "long messages go in one piece": [(transport, name, ENDLESS) for name in ("SHORT_MOST", "BULK_MOST", "PACKET_MOST")],
    "a pushed version rises by any step": [(apply, "STEP_MOST", 2**64)],
}
