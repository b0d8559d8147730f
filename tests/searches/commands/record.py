"""All that the judge sees of a case: the steps, their answers, and the machines. It has nothing that a daemon believes."""

from dataclasses import dataclass, field
from typing import NamedTuple

from corolistener.sim.machine.executions import End

from .cases import VM, Cluster

RUNS = "running"
ASLEEP = "asleep"
PAUSED = "paused"
OFF = "off"


class Guest(NamedTuple):
    """An instance. `booted_at` identifies the guest across migrations, and is 0 before it has run."""

    name: str
    host: int
    condition: str
    booted_at: int
    shuts_down: bool


class Machines(NamedTuple):
    """`on`: the hosts with power. `attended`: those with a daemon and a network."""

    guests: tuple[Guest, ...]
    on: frozenset[int]
    attended: frozenset[int]

    def guest(self, name: str = VM) -> Guest | None:
        """Return the VM's instance. Of two, the one that executes counts, and then the older."""
        found = [each for each in self.guests if each.name == name]
        return min(found, key=lambda each: (each.condition == PAUSED, not each.booted_at, each.booted_at), default=None)

    def condition(self, name: str = VM) -> str:
        guest = self.guest(name)
        return guest.condition if guest else OFF


class Reply(NamedTuple):
    at: int
    final: bool
    code: str
    fields: dict[str, str]


@dataclass
class Step:
    """A command or an event, and the machines just before it."""

    name: str
    at: int
    before: Machines
    replies: list[Reply] = field(default_factory=list)

    @property
    def accepted(self) -> bool:
        return bool(self.replies) and self.replies[0].code == "ok"

    @property
    def refused(self) -> bool:
        """A timeout is no refusal: it leaves the result open."""
        return bool(self.replies) and self.replies[0].code not in ("ok", "timeout")

    @property
    def result(self) -> Reply | None:
        return next((each for each in self.replies if each.final), None)

    @property
    def succeeded(self) -> bool:
        return self.result is not None and self.result.code == "ok" and not {"pending", "late"} & self.result.fields.keys()

    @property
    def failed(self) -> bool:
        return self.result is not None and self.result.code != "ok"


@dataclass
class Record:
    """`history` has each change of the machines. `resets` has the time and the host of each power loss by the cluster."""

    cluster: Cluster
    ends: list[End]
    shutdown_ms: int = 60_000
    steps: list[Step] = field(default_factory=list)
    history: list[tuple[int, Machines]] = field(default_factory=list)
    resets: list[tuple[int, int]] = field(default_factory=list)
    twice: set[str] = field(default_factory=set)
    errors: set[str] = field(default_factory=set)
    wrong_advice: list[str] = field(default_factory=list)
    lost_writes: str | None = None
    unfinished: str | None = None
    """What the checker of mirrors has found, and what a mirror still lacks."""

    @property
    def last(self) -> Machines:
        return self.history[-1][1]

    @property
    def guest_crashed(self) -> bool:
        """True if the guest was dead before the commands. The cluster then restarts it unasked."""
        return bool(self.named("panics", "guest-watchdog"))

    def during(self, since: int, until: float) -> list[Machines]:
        """Return the states that the machines had in this time."""
        earlier = [machines for at, machines in self.history if at < since]
        return earlier[-1:] + [machines for at, machines in self.history if since <= at <= until]

    def named(self, *names: str, until: float = float("inf")) -> list[Step]:
        """Return the steps of these names that were not refused."""
        return [each for each in self.steps if each.name in names and each.at <= until and not each.refused]
