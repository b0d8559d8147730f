"""Sabotages of the rules that watch the duties of a living master."""

from typing import Any

from corolistener.core.mastership import ability, health
from corolistener.core.model.backoff import Backoff

_judge = health._judge

DUTIES: dict[str, list[tuple[Any, str, Any]]] = {
    "a dead service is not noticed": [(health, "checked", lambda s, event, now: None)],
    "a dead database is not repaired": [
        (health, "_judge", lambda s, duty, hook, now: None if duty is s.duties.database else _judge(s, duty, hook, now))
    ],
    "a master never gives up": [(ability, "give_up", lambda s, duty, why, now: None)],
    "a master without an uplink stays": [(ability, "uplinks_changed", lambda s, event, now: None)],
    "a node that gave up is soon master again": [(ability, "BARRED", Backoff(5000, 5000))],
    "a slow service gets no time to start": [(health, "_started_by", lambda s, watch, hook: watch.since)],
}
