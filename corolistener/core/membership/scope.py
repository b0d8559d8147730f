"""The data that the package `membership` owns, and the data that it may read."""

from dataclasses import dataclass, field

from corolistener.core.membership import inputs
from corolistener.core.membership.group import Group
from corolistener.core.membership.lease import Lease, Recount
from corolistener.core.membership.links import Connectivity, Uplink
from corolistener.core.membership.processes import Processes
from corolistener.core.membership.standing import Standing
from corolistener.core.model.arming import Arming
from corolistener.core.model.config import Config, NodeEntry
from corolistener.core.model.hold.local_hold import OwnHold
from corolistener.core.model.lifecycle import Mode
from corolistener.core.model.priorities import sort_by_priority
from corolistener.core.model.quorum import Quorum
from corolistener.core.model.view import View
from corolistener.core.model.xapi import Guard
from corolistener.core.protocol.log_codes import NoteCode
from corolistener.core.protocol.outbox import Out
from corolistener.core.protocol.reasons import Reason
from corolistener.ids import Instant, NodeId

FREE_PASSES = 12
"""The number of passes that may follow each other at once. A single start or stop needs fewer, so it never waits."""


@dataclass(slots=True)
class Pace:
    """The timing of the core's steps: the time of the last step, and the deadlines for the next step."""

    last_step: Instant = Instant(0)
    deadline: Instant | None = None
    """Latest time of the next step if no event arrives."""
    due: Instant | None = None
    """Latest time of the next full reconciliation pass if no event arrives. Heartbeats and watchdog feeding need no pass."""
    last_pass_was_idle: bool = False
    """True if the last reconciliation pass left no work. The next pass is then needed only after a new event."""
    allowed_at: Instant = Instant(0)
    """The earliest time of a pass for an event that can wait (core/pass_gate)."""

    def record_pass(self, interval_ms: int, now: Instant) -> None:
        """Limit the following passes to one for each `interval_ms`, as a leaky bucket of FREE_PASSES."""
        filled = max(self.allowed_at, now - FREE_PASSES * interval_ms)
        self.allowed_at = Instant(min(filled, now) + interval_ms)

    def postpone_pass(self) -> None:
        """Leave the work of an event to the next pass that is allowed."""
        self.due = min(self.due or self.allowed_at, self.allowed_at)
        self.last_pass_was_idle = False


@dataclass(slots=True, kw_only=True)
class MembershipScope:
    """The data that every package of the core may read: the settings, membership's data, and inputs from higher packages."""

    config: Config
    out: Out = field(default_factory=Out)
    pace: Pace = field(default_factory=Pace)
    mode: Mode = Mode.ADOPTING
    why_not: Reason = Reason.NOT_MASTER
    """Why this node is not acting as master, or why it last stopped acting as master."""
    adopt_until: Instant | None = None
    """Until this time, a new daemon does not change the duties and VMs that it inherited from the previous process."""

    group: Group
    processes: Processes
    quorum: Quorum = field(default_factory=Quorum)
    recount: Recount = field(default_factory=Recount)
    lease: Lease
    standing: Standing = field(default_factory=Standing)
    connectivity: Connectivity = field(default_factory=Connectivity)
    uplink: Uplink = field(default_factory=Uplink)
    bad: dict[NodeId, int] = field(default_factory=dict)
    """How many invalid messages each node has sent."""
    guard: Guard = field(default_factory=Guard)
    """What xapi mode asks of the lower rooms. Only core/xapi changes it."""
    arming: Arming = field(default_factory=Arming)
    """How far this node has stood down after `disarm`. Only core/recovery changes it."""
    hold: OwnHold = field(default_factory=OwnHold)
    """Whether the VMs that run here need a lease, and the keeper's report. Only core/hold changes it."""

    replica: inputs.ReplicaInput
    in_force: inputs.InForceInput
    local_file: inputs.LocalFileInput
    arbiter: inputs.ArbiterInput
    instances: inputs.InstancesInput
    watchdog: inputs.WatchdogInput
    storages: inputs.StoragesInput
    departure: inputs.DepartureInput
    elected: inputs.ElectedInput
    holders: inputs.HoldersInput
    role: inputs.RoleInput
    duties: inputs.DutiesInput

    @property
    def me(self) -> NodeId:
        return self.config.me

    @property
    def matched(self) -> bool:
        """Return whether corosync's last quorum report is about the current ring, and does not wait for the arbiter."""
        return self.quorum.ring == self.group.ring and self.group.joined and not self.quorum.deciding

    @property
    def has_disk(self) -> bool:
        """Return whether the cluster has a heartbeat disk. xapi's state file may have no room for the configured one."""
        return self.config.disk is not None and not self.guard.diskless

    @property
    def arbitrated(self) -> bool:
        """Return whether the heartbeat disk is the quorum device: in this node's file, or still in its corosync."""
        return self.local_file.cluster.arbiter or self.arbiter.registered

    @property
    def quorate(self) -> bool:
        """Return whether the current ring is quorate. A quorum report about a different ring does not count."""
        return self.matched and self.quorum.quorate

    def nodelist_entry(self, node: NodeId) -> NodeEntry | None:
        return next((entry for entry in self.in_force.nodes if entry.id == node), None)

    def address_of(self, node: NodeId) -> str:
        """Return the node's address on the first ring link that works; '' if the node is not in the nodelist."""
        entry = self.nodelist_entry(node)
        return "" if entry is None else dict(self.connectivity.ring_links.detours).get(node, entry.address)

    def current_view(self) -> View:
        """Return the view that every member of this ring agrees on."""
        present = set(self.group.present)
        ranked = tuple(entry.id for entry in sort_by_priority(e for e in self.in_force.nodes if e.id in present))
        return View(self.group.ring, self.quorate, ranked, self.in_force.nodes)

    def log_if_changed(self, key: str, code: NoteCode, **fields: object) -> None:
        """Write a log entry, unless it repeats the previous entry with the same key. Each rule needs a key of its own."""
        text = ",".join([code.value, *(f"{name}={value}" for name, value in fields.items())])
        if self.out.told.get(key) != text:
            self.out.told[key] = text
            self.out.log(code, **fields)
