"""Types and constants of the event store, shared by the daemon, the writer and the readers. Imports no database library,
because the event loop uses this module."""

import json
from datetime import UTC, datetime
from math import inf
from typing import Any, NamedTuple
from urllib.parse import parse_qs, urlsplit

from corolistener.core.model.view import NO_RING, RingId
from corolistener.errors import ConfigError

HEAD = "0002"
"""The newest version of the schema in `migrations`. Versions are compared as strings."""
LOCK_S = 10.0
"""How long to wait for another process to unlock the SQLite file."""
CLUSTER_STATE = "cluster-state"
NODE_STATE = "node-state"
VM_STATE = "vm-state"
LOSS = "incident-loss"
INCIDENT_VM = "incident-vm"
OVER = "incident-over"
LAST_WORDS = "last-words"
FAILURE = "incident-failure"
MANAGER = "incident-manager"
CRASH = "incident-crash"
CRASH_OVER = "incident-crash-over"
"""Codes of the events that are evaluated by programs, not only shown to users. See logs/catalogue."""
INTERNAL = (
    *("phase", "ring", "ring-moves", "view", "role", "settings", "adopted", "watchdog", "watchdog-accepted", "emptying"),
    *("corosync-connected", "hypervisor-connected", "quorum-gained", "lease-gained", "ledger-open", "node-awaited"),
    *("lock-taken", "lock-released", "address-dropped", "database-taken", "hook-ran", "notify-ran", "notification-sent"),
    *("config-offered", "config-stored", "poison-sent", "poison-answered", "mirror-step", "volume-set", "keeper-replaced"),
    *("eligible", "ineligible", "admitted", "disallowed", "farewell", "shutdown-asked", "shutdown-agreed", "node-dismissed"),
    *("arbiter-free", "ledger-alone", "node-in-sync", "node-armed", "node-disarmed", "disks-freed", "nfs-locks-ended"),
    *("vm-stopped", "vm-moves", "vm-not-ours", "vm-leftover-cleared", "vm-autostart-off", "vm-state-kept", "vms-wait"),
)
"""The codes of steps within a change, and of reminders. The plain history leaves them out."""
POSTGRESQL: dict[str, str | int] = {
    "connect_timeout": 5,
    "keepalives_idle": 10,
    "keepalives_interval": 5,
    "keepalives_count": 3,
    "tcp_user_timeout": 20_000,
    "options": "-c lock_timeout=10s -c statement_timeout=60s",
    "application_name": "corolistener",
}


class Moment(NamedTuple):
    """The timestamps and the ring id of an event.

    - `wall`: the seconds since 1970.
    - `boot_ms`: the milliseconds since this machine booted.
    - `ring`: the id of this node's ring, or None if the event is unrelated to the ring.
    """

    wall: float
    boot_ms: int
    ring: RingId | None = None


class Record(NamedTuple):
    """A log entry for the store. `nodes` lists the ids of the nodes that the entry's fields mention."""

    moment: Moment
    severity: str
    code: str
    fields: tuple[tuple[str, str], ...]
    nodes: tuple[str, ...] = ()

    @property
    def ring(self) -> str | None:
        return str(self.moment.ring) if self.moment.ring not in (None, NO_RING) else None


class Place(NamedTuple):
    """The locations where events are stored.

    - `local`: the path of the SQLite file.
    - `remote`: the URL of a PostgreSQL database, or "". If set, the SQLite file contains only the events that have not been
      moved to PostgreSQL yet.
    """

    local: str
    remote: str = ""


class Limits(NamedTuple):
    """The retention limits of the store. The oldest events are deleted first.

    - `days`: the maximum age of an event.
    - `events`: the maximum number of events.
    - `mib`: the maximum size of an SQLite file.
    """

    days: int
    events: int
    mib: int = 1024


def parse_epoch(text: str) -> tuple[int, ...]:
    """Convert an epoch or an incident id, such as `12.0`, to a tuple of numbers for comparison. Raises ValueError."""
    return tuple(map(int, text.split(".")))


def incident_sort_key(incident: str) -> tuple[float, ...]:
    """Return a key that sorts the ids of failures by time. The loss `12.0` ends the epoch in which `12.0.1` happened."""
    return (*parse_epoch(incident), inf)


def escape_for_database(text: str) -> str:
    """Escape NUL characters and invalid UTF-8 bytes, so that every database can store the text."""
    return text.replace("\0", "\\x00").encode("utf-8", "backslashreplace").decode("utf-8")


def to_sqlite_value(value: object) -> object:
    """Return a value as SQLite stores it. A time in UTC becomes the text that SQLAlchemy would write."""
    return value.isoformat(" ", "microseconds")[:26] if isinstance(value, datetime) else value


def parse_sqlite_event(event: dict[str, Any]) -> dict[str, Any]:
    """Convert the time and the fields of an event from text to Python values. SQLite has no types for times or JSON."""
    return event | {"time": datetime.fromisoformat(event["time"]).replace(tzinfo=UTC), "fields": json.loads(event["fields"])}


def require_known_schema(version: str, place: str) -> None:
    """Raise ConfigError if a newer corolistener has written the store. `version` is the store's schema version."""
    if version > HEAD:
        why = f"a newer corolistener has written this store (schema {version}, this one knows {HEAD}): upgrade corolistener"
        raise ConfigError(place, 0, why)


def default_connect_options(url: str) -> dict[str, str | int]:
    """Return our defaults for the PostgreSQL connection options that the URL does not set. They ensure that calls to a dead
    server time out."""
    given = parse_qs(urlsplit(url).query)
    return {name: value for name, value in POSTGRESQL.items() if name not in given}
