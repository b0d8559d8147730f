"""The data that the package `mirrors` owns, and the data that it may read."""

from dataclasses import dataclass, field

from corolistener.core.ledger.scope import LedgerScope
from corolistener.core.model.mirrors import CopyState, Mirror, MirrorHost
from corolistener.core.model.rows import Placed, Version
from corolistener.core.model.upkeep import Upkeep
from corolistener.core.protocol.mirrors import ChangeMirror, CopyReport, MirrorReport, MirrorStep, ScrubReport, SourceCheck
from corolistener.ids import Instant, NodeId


@dataclass(frozen=True, slots=True)
class StepAttempt:
    """The last of `count` attempts at one step, and its error."""

    count: int
    again_at: Instant
    why: str


@dataclass(slots=True)
class Breaks:
    """How many resyncs from this host have broken in a row, since the upkeep has had these `retries`.

    `fed_since`: when the present resync has begun. `until`: the end of the present pause.
    `parted_at`: when two current copies have last lost their connection, unless a resync has followed.
    """

    retries: int = 0
    count: int = 0
    fed_since: Instant | None = None
    until: Instant | None = None
    was_whole: bool = False
    parted_at: Instant | None = None


@dataclass(slots=True)
class Scrubbing:
    """A scrub that this host runs. `offset`: the first byte that is not compared yet."""

    report: ScrubReport
    began: Instant
    offset: int = 0


@dataclass(slots=True)
class Tending:
    """What this process remembers about its copy of one mirror.

    - `asked`: the action in flight, by lane.
    - `forbidden`: True if the last listing was begun after the last permit had gone.
    - `spent`: the number of the row that this host has handed back. A new daemon needs no such memory: it acts in a later
      term, in which the reports of this one do not count.
    - `attached`: serial and repairs at the last attach. A disk that has failed since then stays detached.
    - `done`: the step that has ended this host's part in the row's stage.
    """

    asked: dict[str, ChangeMirror] = field(default_factory=dict)
    attempts: dict[MirrorStep, StepAttempt] = field(default_factory=dict)
    forbidden: bool = False
    spent: str = ""
    attached: tuple[int, int] | None = None
    done: MirrorStep | None = None
    breaks: Breaks = field(default_factory=Breaks)
    source: SourceCheck | None = None
    scrub: Scrubbing | None = None

    def is_doing(self, *steps: MirrorStep) -> bool:
        return any(each.step in steps for each in self.asked.values())


@dataclass(slots=True)
class Mirrors:
    """The mirrors as this node knows them.

    - `rows`, `users`: the ledger's mirrors, and the VMs that name them, by name.
    - `upkeep`: the ledger's rows about their upkeep, by id.
    - `changed`: for each row, a version that is not older than its last change.
    - `host`, `copies`: the last listing. `copies` and `tending` are keyed by id.
    - `hosts`, `reports`: what the members have reported in this view, which began at `formed_at`.
    """

    rows: dict[str, Mirror] = field(default_factory=dict)
    users: dict[str, list[Placed]] = field(default_factory=dict)
    upkeep: dict[str, Upkeep] = field(default_factory=dict)
    changed: dict[str, Version] = field(default_factory=dict)
    host: MirrorHost | None = None
    copies: dict[str, CopyState] = field(default_factory=dict)
    tending: dict[str, Tending] = field(default_factory=dict)
    hosts: dict[NodeId, MirrorHost | None] = field(default_factory=dict)
    reports: dict[NodeId, dict[str, CopyReport]] = field(default_factory=dict)
    formed_at: Instant = Instant(0)
    told: MirrorReport | None = None


@dataclass(slots=True, kw_only=True)
class MirrorsScope(LedgerScope):
    """The data that `mirrors` and `placement` can access: `LedgerScope`, plus the mirrors."""

    mirrors: Mirrors = field(default_factory=Mirrors)
