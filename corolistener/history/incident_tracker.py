"""Decides when an incident begins and ends, from the core's typed facts, and records that.

An outage begins when a node or this node's lease is lost, a duty of the master fails, the master hands over, or all nodes went
down. It ends when the manager serves and the affected VMs run. Failed links are an incident of their own, because they can last
for days while everything runs.

All members choose the same id for a failure without exchanging messages. The id of a loss is the epoch of the last primary view
before it, which both sides of a partition know. Other failures have the current epoch and a serial number: the members count
the same reports in the same order.
"""

from collections.abc import Callable, Collection
from dataclasses import astuple, dataclass
from typing import Protocol

from corolistener.core.model.lifecycle import Mode
from corolistener.core.model.view import Epoch, RingId
from corolistener.core.protocol.log_codes import LeaseLost, NodeLost
from corolistener.core.questions import Questions
from corolistener.core.status.situation import Failing, Failure, Situation
from corolistener.history.incidents import NODES, POWER
from corolistener.history.memory import Loss, Memory, Open
from corolistener.ids import Instant, NodeId

LINKS = (Failing.UPLINK, Failing.RING_LINK, Failing.STORAGE)
"""The failures that are an incident of their own. The path to a storage counts as a link."""
BRIEF_MS = 2000
"""A link that is down for a shorter time is no incident. The links of a node that dies or boots do not change all at once."""
BOOTING_MS = 10_000
"""The time in which a node of the ring can show, by its daemon or its hold, that it has kept its power."""


class Write(Protocol):
    """A callback that writes a history entry. It receives the entry's time `instant` (ms since boot) and the ring id."""

    def __call__(self, code: str, instant: int, ring: RingId, /, **fields: object) -> None: ...


@dataclass(frozen=True, slots=True)
class Reported:
    """A failure with its id, and the time at which this node learned of it."""

    id: str
    at: int
    failure: Failure


@dataclass(frozen=True, slots=True)
class Serving:
    """The manager on `node` has begun or ceased to serve."""

    at: int
    node: NodeId
    serves: bool


class Tracker:
    """Tracks the incidents of one daemon. `on_loss` and `observe_situation` run in a step of the core, and only collect facts.

    `memory` is the state that the previous daemon process has left. The tracker keeps it up to date. `over` is
    called with each incident that ends.
    """

    def __init__(
        self, core: Questions, now: Callable[[], int], write: Write, memory: Memory, over: Callable[[Open], None]
    ) -> None:
        self._core = core
        self._now = now
        self._write = write
        self.memory = memory
        self._ended = over
        self._seen = Situation()
        self._serial = self._newest_ring = 0
        self._serving: NodeId | None = None
        self._news: list[Loss | Reported | Serving] = []
        self._links: list[Reported] = []
        """The failed links that are not recorded yet, because they may come back within BRIEF_MS."""
        self._handled: set[Failure] = set()
        """The lost uplinks of the cloud IP that are the cause of an outage."""

    def on_loss(self, fact: NodeLost | LeaseLost, now: int, heard: Callable[[NodeId], int]) -> None:
        """Collect a loss. `heard` returns the time of a node's last message."""
        if not self._seen.epoch.seq:
            return
        loss = next((each for each in self._news if isinstance(each, Loss)), None)
        if loss is None:
            self._news.append(loss := Loss(str(self._seen.epoch), now, now, leased=self._seen.leased))
        node = fact.node if isinstance(fact, NodeLost) else self._core.me
        loss.heard = min(loss.heard, heard(node))
        for name in self._core.vms_lost_with(node):
            loss.vms[name] = node, self._core.boot_id_of(node)
        if isinstance(fact, NodeLost):
            loss.nodes.add(node)
            loss.master = node if fact.master else loss.master
        else:
            loss.leased = False

    def observe_situation(self, now: int) -> None:
        """Compare the core's situation with the previous one, and collect the changes."""
        old = self._seen
        new = self._core.incident_facts(Instant(now))
        self._seen = new
        memory = self.memory
        self._newest_ring = max(self._newest_ring, new.newest_ring)
        if not new.epoch.seq:
            return
        if not old.epoch.seq:
            self._on_first_primary_view(new, now)
        else:
            self._collect_new_failures(old, new, now)
            self._update_failed_links(new)
            if new.left_behind != old.left_behind:
                self._mark_open_incidents_missed()
        self._settle_blackout(new, now)
        self._collect_serving_changes(new, now)
        memory.left = self._core.mode is Mode.LEFT
        if new.leased or memory.epoch != astuple(new.epoch):
            memory.epoch = astuple(new.epoch)
            memory.members = new.members
            memory.master = new.master
            memory.boots = tuple((node, self._core.boot_id_of(node)) for node in new.members)

    def _mark_open_incidents_missed(self) -> None:
        for incident in filter(None, (self.memory.outage, self.memory.network)):
            incident.missed = True

    def _on_first_primary_view(self, new: Situation, now: int) -> None:
        """Handle this daemon's first primary view. If the machine went down and no node has continued, all may have."""
        memory = self.memory
        down_at, memory.down_at = memory.down_at, None
        if new.left_behind or self._newest_ring > memory.epoch[0]:
            self._mark_open_incidents_missed()
            memory.blackout = None
        elif down_at is not None:
            vms = {str(name): (node, "") for node in memory.members for name in self._core.vms_lost_with(node)}
            name = str(Epoch(*memory.epoch))
            memory.blackout = Loss(name, now, down_at, set(memory.members), False, memory.master, vms, power=True)
            memory.blackout.boots = memory.boots

    def _settle_blackout(self, new: Situation, now: int) -> None:
        """Collect the loss of power, without the nodes that are known to have stayed up. It must precede a later failure."""
        loss = self.memory.blackout
        if loss is None:
            return
        loss.nodes -= new.held - {self._core.me}
        is_last = all(isinstance(each, Serving) for each in self._news)
        if is_last and loss.nodes & new.unattended and now < loss.at + BOOTING_MS:
            return
        loss.nodes -= {node for node in new.members if (node, self._core.boot_id_of(node)) in loss.boots}
        loss.vms = {name: (node, boot) for name, (node, boot) in loss.vms.items() if node in loss.nodes}
        self._news.insert(0, loss)
        self.memory.blackout = None

    def _collect_new_failures(self, old: Situation, new: Situation, now: int) -> None:
        """Collect the failures that are new. A daemon that joins cannot count earlier reports, so each epoch counts anew."""
        found = _new_failures(old, new)
        same = new.epoch == old.epoch
        self._serial = self._serial if same else 0
        for of_links, kept in ((False, self._news), (True, self._links)):
            if some := [each for each in found if (each.kind in LINKS) is of_links]:
                self._serial += same
                if new.leased and old.leased:
                    kept.extend(Reported(f"{new.epoch}.{self._serial}", now, each) for each in some)

    def _update_failed_links(self, new: Situation) -> None:
        """Forget the links that are back. Note the uplinks whose loss has made the master's cloud IP fail."""
        self._links = [each for each in self._links if new.leased and each.failure in new.failures]
        cut_off = {each.node for each in new.failures if (each.kind, each.what) == (Failing.DUTY, "address")}
        self._handled = {
            each for each in new.failures if each in self._handled or (each.kind is Failing.UPLINK and each.node in cut_off)
        }

    def _collect_serving_changes(self, new: Situation, now: int) -> None:
        """Collect when the manager begins to serve, and when it ceases on this node. Only the master knows the exact times."""
        serving = new.master if new.serves and new.duties else None
        if serving == self._serving:
            return
        if self._serving == self._core.me:
            self._news.append(Serving(now, self._core.me, False))
        if serving is not None:
            self._news.append(Serving(new.unchecked_since or now, serving, True))
        self._serving = serving

    def has_due_failure(self, now: int) -> bool:
        """Return True if a failure has waited for long enough to be recorded."""
        blackout = self.memory.blackout
        return self._is_link_due(now) or (blackout is not None and now >= blackout.at + BOOTING_MS)

    def _is_link_due(self, now: int) -> bool:
        return bool(self._links) and now >= self._links[0].at + BRIEF_MS

    def flush(self) -> None:
        """Write the collected facts."""
        news, self._news, ring = self._news, [], self._core.ring
        for each in news:
            if isinstance(each, Loss):
                self._write_loss(each)
            elif isinstance(each, Reported):
                self.memory.outage = self._write_failure(self.memory.outage, each)
            else:
                self._write("incident-manager", each.at, ring, node=each.node, serves=each.serves)
        harmful = self._harmful_link_failures() if self._is_link_due(self._now()) else ()
        while self._is_link_due(self._now()):
            if (link := self._links.pop(0)).failure in harmful:
                self.memory.network = self._write_failure(self.memory.network, link)

    def _harmful_link_failures(self) -> set[Failure]:
        """Return the failed links that make an incident of their own."""
        return {
            each
            for each, vms in self._core.harmful_link_failures(self._seen.failures).items()
            if vms or each not in self._handled
        }

    def _write_loss(self, loss: Loss) -> None:
        leased = loss.leased and self._core.incident_facts(Instant(self._now())).leased
        ring = self._core.ring
        incident = self.memory.outage = _extend_or_open_incident(self.memory.outage, loss.id, loss.heard)
        incident.vms |= loss.vms
        incident.quorum_kept &= leased
        incident.add_failure(POWER if loss.power else NODES, sorted(loss.nodes))
        facts = {"lost": ",".join(map(str, sorted(loss.nodes))), "former": loss.master or "", "silent_ms": loss.at - loss.heard}
        more = {"ms": loss.at - incident.began, "duties": ",".join(self._seen.duties), "power": loss.power}
        self._write("incident-loss", loss.at, ring, incident=loss.id, first=incident.first, leased=leased, **facts, **more)
        for name, (node, _) in loss.vms.items() if leased or loss.power else ():
            self._write("incident-vm", loss.heard, ring, vm=name, node=node, state="lost")

    def _write_failure(self, known: Open | None, reported: Reported) -> Open:
        incident = _extend_or_open_incident(known, reported.id, reported.at)
        it = reported.failure
        incident.add_failure(it.kind.value, [node for node in (it.node, it.other) if node], it.what)
        facts = {"kind": it.kind.value, "node": it.node, "what": it.what, "other": it.other or "", "why": it.why}
        more = {"ms": reported.at - incident.began, "duties": ",".join(self._seen.duties)}
        self._write(
            "incident-failure", reported.at, self._core.ring, incident=reported.id, first=incident.first, **facts, **more
        )
        return incident

    def on_vm_recovered(self, name: str, node: NodeId | None, state: str) -> None:
        """Record that a VM runs, or no longer needs to run. If this node was left behind, the time of that is unknown."""
        incident = self.memory.outage
        if incident is not None and name in incident.vms and self._seen.leased:
            before = incident.vms.pop(name)
            if not incident.missed:
                same_boot = node is not None and before == (node, self._core.boot_id_of(node))
                self._write_entry("incident-vm", vm=name, node=node or "", state=state, same_boot=same_boot)

    def close_finished_incidents(self, vms: Collection[object]) -> None:
        """End the incidents that are over. `vms` contains the names of all managed VMs."""
        seen = self._seen
        memory = self.memory
        if not seen.leased or self._news or memory.blackout is not None:
            return
        if (outage := memory.outage) is not None:
            for name in sorted(name for name in outage.vms if name not in vms):
                self.on_vm_recovered(name, None, "forgotten")
            if seen.serves and not outage.vms:
                self._record_incident_end(outage)
                memory.outage = None
        if memory.network is not None and seen.complete and not self._harmful_link_failures():
            self._record_incident_end(memory.network)
            memory.network = None

    def _record_incident_end(self, incident: Open) -> None:
        facts = {"epoch": self._seen.epoch, "master": self._seen.master or 0, "ms": self._now() - incident.began}
        self._write_entry("incident-over", incident=incident.last, certain=True, **facts)
        self._ended(incident)

    def _write_entry(self, code: str, **fields: object) -> None:
        self._write(code, self._now(), self._core.ring, **fields)


def _new_failures(old: Situation, new: Situation) -> list[Failure]:
    found = [each for each in dict.fromkeys(new.failures) if each not in old.failures]
    if old.master is not None and old.master != new.master and (why := dict(new.unable).get(old.master)):
        found.append(Failure(Failing.HANDOVER, old.master, "", new.master, why))
    return found


def _extend_or_open_incident(incident: Open | None, failure: str, began: int) -> Open:
    """Return the open incident with one more failure. Begin a new incident if the other nodes may have ended the open one."""
    if incident is None or (incident.missed and incident.last != failure):
        return Open(failure, failure, began)
    incident.last = failure
    return incident
