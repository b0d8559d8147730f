"""The data that the package `xapi` owns, and the data that it may read."""

from dataclasses import dataclass, field, replace
from typing import Any

from corolistener.core.model.last_seen import LastSeen
from corolistener.core.model.xapi import Checkpoint, ExitCode, HostRow, HostSlot, Latency, Pool, StateFile, XapiCall
from corolistener.core.protocol.messages import HostReport
from corolistener.core.recovery.scope import RecoveryScope
from corolistener.ids import Instant, NodeId, Ticket


@dataclass(slots=True)
class FileAccess:
    """This start's use of the state file.

    - `writing`: the slot of the access in flight, which began at `began`. The next access is due `at`.
    - `found`: the last reading. `why`: why the last access has failed, or ''. `good`: the last reading of this generation.
    - `written`: True once this host's slot was read back.
    - `moved`: when each slot was last found changed.
    """

    ticket: Ticket | None = None
    writing: HostSlot | None = None
    began: Instant = Instant(0)
    at: Instant = Instant(0)
    found: StateFile | None = None
    why: str = ""
    good: StateFile | None = None
    written: bool = False
    moved: dict[NodeId, Instant] = field(default_factory=dict)
    latency: Latency = Latency()


@dataclass(slots=True)
class XapiHealth:
    """The checks of xapi. `restarts` counts the restarts since the last good check; `restart` is True if one is next.

    `unchecked`, `not_restarted`: why this host cannot run the check, or the restart that xapi needs; else ''.
    """

    ticket: Ticket | None = None
    began: Instant = Instant(0)
    at: Instant = Instant(0)
    checked: bool = False
    restart: bool = False
    restarts: int = 0
    error: str = ""
    unchecked: str = ""
    not_restarted: str = ""
    latency: Latency = Latency()


@dataclass(frozen=True, slots=True)
class OpenCall:
    """A call of xapi that waits for its answer."""

    request: int
    call: XapiCall
    since: Instant


@dataclass(slots=True)
class Stack:
    """The state of xapi mode on this host.

    - `own`: the current checkpoint. `stored`: the stored one; None until it was recalled. `storing`: the write in flight.
    - `recalled_at`, `joined_at`: when this process began, and when it found the row of the current start.
    - `wish`: True if the host should be bound. `failure`: why the last start has failed.
    - `shortening`: the action that shortens the watchdog's timeout. `short_ms`: the timeout that it has set, or 0.
    - `reports`: the last report of each member. `restarting`: since when it has reported restarts of xapi.
    - `heard`: when each node's last heartbeat came.
    """

    own: Checkpoint = Checkpoint()
    stored: Checkpoint | None = None
    storing: tuple[Ticket, Checkpoint] | None = None
    store_at: Instant = Instant(0)
    shown: LastSeen = field(default_factory=LastSeen)
    recalled_at: Instant = Instant(0)
    joined_at: Instant | None = None
    wish: bool = False
    failure: tuple[ExitCode, str] = (ExitCode.CANNOT_JOIN, "the start has ended")
    shortening: Ticket | None = None
    short_ms: int = 0
    declared: LastSeen = field(default_factory=LastSeen)
    calls: list[OpenCall] = field(default_factory=list)
    reports: dict[NodeId, HostReport] = field(default_factory=dict)
    reported: LastSeen = field(default_factory=LastSeen)
    restarting: dict[NodeId, Instant] = field(default_factory=dict)
    heard: dict[NodeId, Instant] = field(default_factory=dict)
    heartbeat: Latency = Latency()
    file: FileAccess = field(default_factory=FileAccess)
    health: XapiHealth = field(default_factory=XapiHealth)

    def change_checkpoint(self, **fields: Any) -> None:
        """Change the checkpoint."""
        self.own = replace(self.own, **fields)

    @property
    def pool(self) -> Pool:
        """The pool of the last start. Before the first, it has no generation and no hosts."""
        return self.own.pool or Pool("", ())

    def committed_row(self, node: NodeId) -> HostRow:
        """Return the committed row of a host. A host without a row is live, and has no session."""
        return next((row for each, row in self.own.rows if each == node), HostRow(""))


@dataclass(slots=True, kw_only=True)
class XapiScope(RecoveryScope):
    """The data that `xapi` can access: `RecoveryScope`, plus the state of xapi mode."""

    xapi: Stack = field(default_factory=Stack)

    @property
    def has_row(self) -> bool:
        """Return whether the committed ledger has the row of this host's current start."""
        return bool(self.xapi.own.session) and self.xapi.committed_row(self.me).session == self.xapi.own.session

    def pool_member_reports(self) -> dict[NodeId, HostReport]:
        """Return the reports of the members that are in this host's generation."""
        generation = self.xapi.pool.generation
        return {node: each for node, each in self.xapi.reports.items() if generation and each.generation == generation}
