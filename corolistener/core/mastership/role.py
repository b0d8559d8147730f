"""Mastership state: the elected master, the nodes that may still run the service, and this node's role."""

from dataclasses import dataclass, field

from corolistener.core.model.config import Timing
from corolistener.core.model.findings import Findings
from corolistener.core.model.lifecycle import Phase
from corolistener.core.model.view import Epoch
from corolistener.core.protocol.events import Outcome, Result
from corolistener.core.protocol.messages import Able
from corolistener.ids import Instant, NodeId, Ticket, VmName

FOLLOWS_MS = 60_000
"""The interval (ms) at which a slave compares its database with the master's database."""


@dataclass(slots=True)
class Elected:
    """The election result, identical on all members of a view. `database` is True if a database fails over with the master."""

    database: bool
    master: NodeId | None = None
    starting: bool = False
    """True during cluster startup, when the elected master does not take over from a previous master."""
    first: NodeId = NodeId(0)
    """The master that was elected when the cluster started; 0 once a different node has become master."""


@dataclass(slots=True)
class Holders:
    """Possible holders: nodes where the service may still run (core/mastership/possible_holders)."""

    possible: set[NodeId] = field(default_factory=set)
    """The members that hold duties or are elected, and the nodes outside the view that may have held duties."""
    unattended: set[NodeId] = field(default_factory=set)
    """The possible holders outside the view for which the master needs a proof, because a timeout is not enough."""
    named_unattended: set[NodeId] = field(default_factory=set)
    """The nodes that a member's Hello has named as unattended, until they are in the view again."""
    left: set[NodeId] = field(default_factory=set)
    """The nodes outside the view that have reported, during this node's lease, that they hold nothing."""
    leased_since: Instant | None = None
    """The time since which this node has had a lease without a gap."""
    sole: bool = False
    """True if this master has had the right to run the service, and has renewed its deadline in time ever since."""
    former: NodeId | None = None
    """The last node that is known to have run the service."""
    remembering: frozenset[NodeId] = frozenset()
    """The members that were in a primary view before the current view."""


@dataclass(slots=True)
class Keeper:
    """The keeper's deadline (0 if there is no deadline), and why no keeper would enforce it (core/mastership/keeper)."""

    deadline: Instant = Instant(0)
    problem: str = ""


@dataclass(slots=True)
class Problem:
    """A local problem that makes this node unable to be master if it lasts.

    - `found`: the result of the latest observation; '' if there was no problem.
    - `since`: when the problem was first found, or first no longer found.
    - `why`: the problem that currently makes this node unable.
    """

    looked: bool = False
    found: str = ""
    since: Instant = Instant(0)
    why: str = ""

    def record_observation(self, found: str, now: Instant) -> None:
        """Record an observation. A problem in the first observation takes effect without delay. Otherwise a daemon restart
        would make a faulty node eligible as master for a while."""
        if not self.looked or bool(found) is not bool(self.found):
            self.since = now
        if found and (self.why or not self.looked):
            self.why = found
        self.looked = True
        self.found = found


@dataclass(slots=True)
class Ability:
    """Whether this node can be master.

    - `uplink`: the problem of the cloud IP's device. `uplinks`: all devices that do not reach the network, with the reasons.
    - `wired`, `cardless`: the bridges that lead to a card, and the others.
    - `gave_up`: why this node gave up its duty `duty`; cleared at `barred_until`.
    - `fencing`: why this node is about to be fenced (core/vms/self_fencing), or ''.
    - `settings`: why this node's settings are outdated (core/configuration/shared_settings), or ''.
    - `handovers`: how often another node has taken over for that reason.
    """

    machine: Problem = field(default_factory=Problem)
    uplink: Problem = field(default_factory=Problem)
    uplinks: tuple[tuple[str, str], ...] = ()
    wired: tuple[str, ...] = ()
    cardless: tuple[str, ...] = ()
    gave_up: str = ""
    duty: str = ""
    barred_until: Instant = Instant(0)
    handovers: int = 0
    fencing: str = ""
    settings: str = ""
    findings: Findings | None = None
    told: tuple[Epoch, Able] | None = None

    @property
    def unable(self) -> str:
        """Why this node cannot be master; '' if it can."""
        return "; ".join(filter(None, (self.machine.why, self.uplink.why, self.gave_up, self.fencing, self.settings)))


@dataclass(slots=True)
class Standby:
    """Tracks the actions that keep this node's database a standby of the master's database.

    - `primary`: the master that the latest `FollowDatabase` action referred to.
    - `again_at`: the time of the next check.
    """

    primary: NodeId | None = None
    ticket: Ticket | None = None
    failures: int = 0
    again_at: Instant = Instant(0)
    doubted_at: Instant = Instant(0)
    """The earliest time of the next check after a successful one."""

    def is_check_due(self, primary: NodeId, now: Instant) -> bool:
        """Return whether an action must start now, because the master has changed or the last check is too old."""
        return self.ticket is None and (primary != self.primary or now >= self.again_at)

    def begin_check(self, primary: NodeId, ticket: Ticket) -> Ticket:
        if primary != self.primary:
            self.failures = 0
        self.primary = primary
        self.ticket = ticket
        return ticket

    def record_outcome(self, outcome: Outcome, now: Instant, timing: Timing) -> None:
        """Record the outcome. A failed action is retried with exponential back-off."""
        self.ticket = None
        if outcome.result is Result.DONE:
            self.failures = 0
            self.again_at = Instant(now + FOLLOWS_MS)
            self.doubted_at = Instant(now + timing.retry_delay_ms(4))
        elif outcome.result is Result.SUPERSEDED:
            self.again_at = now
        else:
            self.failures += 1
            self.again_at = Instant(now + timing.retry_delay_ms(self.failures))

    def check_at_once(self, now: Instant) -> None:
        """Check at once, because there is a new primary."""
        self.failures = 0
        self.again_at = now

    def check_sooner(self) -> None:
        """Shorten the time after a successful check, because the server does not stream well. A back-off stays."""
        self.again_at = min(self.again_at, self.doubted_at) if not self.failures else self.again_at

    def next_deadline(self) -> Instant | None:
        return self.again_at if self.ticket is None else None


@dataclass(slots=True)
class Role:
    """This node's state as master or slave. `acting`: the node acts as master now."""

    serves_ms: int
    """How long the service may run here after the end of the lease, in ms. The other nodes wait this long."""
    acting: bool = False
    phase: Phase = Phase.IDLE
    kill_at: Instant | None = None
    """Deadline for a clean stop of the service. After it, the service is killed."""
    released: Epoch | None = None
    farewell_at: Instant | None = None
    verdicts: set[NodeId] = field(default_factory=set)

    def on_farewell_delivered(self, now: Instant) -> None:
        """Record that the other members have received this node's `Farewell`."""
        self.farewell_at = now

    def stop_acting(self) -> None:
        """Stop acting as master, because an invariant is violated."""
        self.acting = False


@dataclass(slots=True)
class Locations:
    """The state of the calls to the hook `placed`.

    - `known`: the UUID and the node of each VM, as the manager has confirmed them or is being told by the call in flight.
    """

    ticket: Ticket | None = None
    known: dict[VmName, tuple[str, NodeId]] = field(default_factory=dict)
    failures: int = 0
    again_at: Instant = Instant(0)
    refresh_at: Instant = Instant(0)

    def forget_known(self) -> None:
        """Make the next call pass all VMs."""
        self.known = {}
        self.refresh_at = Instant(0)


@dataclass(slots=True)
class Delegation:
    """The state of the calls to the hook `relocate`.

    - `reported`: the name and generation of each VM that was passed to the hook and is not relocated yet.
    - `calls`: the number of calls that have finished since a VM was last added to `reported`.
    - `held_until`: the latest time at which the manager is started although proofs are missing; None if it does not wait.
    """

    ticket: Ticket | None = None
    reported: frozenset[tuple[VmName, int]] = frozenset()
    calls: int = 0
    again_at: Instant = Instant(0)
    held_until: Instant | None = None
    locations: Locations = field(default_factory=Locations)
