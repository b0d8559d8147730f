"""Checks that the service executes on one node only, even if its stop, its hook or its daemon fails.

One double execution is allowed, because it is a documented limit (safety.md, rule 4). It has three conditions. No member of the
other node's ring can reach this node. This node's daemon was running when these members lost contact. The daemon has failed
since then, or has only just returned.
"""

from collections.abc import Collection
from dataclasses import dataclass, field
from typing import TYPE_CHECKING

from corolistener.core.membership.formation import NOWHERE
from corolistener.core.model.edits import SetPriorities
from corolistener.core.protocol.actions import PrepareConfig, TicketedAction
from corolistener.ids import NodeId

if TYPE_CHECKING:
    from corolistener.sim.world import Daemon, World

KILLED_MS = 500
"""The time within which a daemon must kill the service after the daemon was paused and continues."""
FORMED_MS = 1000
"""The time until a new ring has formed after a machine was frozen together with its clock. Only then does the machine learn
that time has passed. The time for an orderly stop of the service begins then, because by that clock the lease was still
valid."""
SEEN_MS = 500
"""The time until all daemons of a ring know of an event in that ring."""
UNABLE_MOST_MS = 30_000


@dataclass(slots=True)
class Away:
    """A daemon that does not act. `dead`: the process has ended; otherwise it is paused. `known`: the daemons that know of this
    absence."""

    since: int
    dead: bool
    known: "set[Daemon]" = field(default_factory=set)


@dataclass(slots=True)
class Back:
    """A daemon that acts again. `dead`: it is a new process. `stood`: its whole machine was frozen, perhaps with its clock."""

    since: int
    dead: bool
    stood: bool = False


class ServiceChecker:
    """Checks where the service executes, which daemons know that another one is away, and how a cluster starts."""

    def __init__(self, world: "World") -> None:
        self.world = world
        self.away: dict[NodeId, Away] = {}
        self.back: dict[NodeId, Back] = {}
        self.excused: dict[NodeId, Away] = {}
        """For each node, the absence of its daemon that permits a double execution. It stays valid if the node returns to the
        ring without a daemon."""
        self.masters: dict[Daemon, set[NodeId]] = {}
        """The nodes that acted as master in a ring that a daemon was in, by daemon."""
        self.changed: dict[object, tuple[object, int]] = {}
        """The daemons in each ring, and since when the ring has had exactly these daemons."""
        self.lined: dict[Daemon, int] = {}
        """Since when each daemon has been in a quorate view."""
        self.together: dict[tuple[Daemon, NodeId], int] = {}
        """Since when a daemon that knows of no master has had a node in its ring."""
        self.unable: dict[NodeId, tuple[object, int]] = {}

    def look(self) -> str | None:
        """Return the first violation, or None."""
        rings = self._rings()
        self._keep_account(rings)
        wrong = self._twice(None) or self._primaries() or self._started_too_soon(rings) or self._master_is_able(rings)
        self._who_knows(rings)
        return wrong

    # Execution

    def executing(self) -> list[NodeId]:
        """Return the nodes on which the service executes now."""
        machines = self.world.machines.items()
        return [node for node, machine in machines if machine.powered and machine.service and not machine.frozen]

    def _twice(self, starts: NodeId | None) -> str | None:
        """Return why the service executes on two nodes, or is about to. `starts`: the node where it is being started."""
        running = sorted({*self.executing(), *([starts] if starts is not None else [])})
        for index, one in enumerate(running):
            for other in running[index + 1 :]:
                if not self._excused(one, other) and not self._excused(other, one):
                    return f"the service runs on {[one, other]}"
        return None

    def _primaries(self) -> str | None:
        """Return a violation if two databases accept writes. Frozen machines are included: they may resume and get clients."""
        found = [node for node, machine in self.world.machines.items() if machine.primary]
        return f"the database is a primary on {found}" if len(found) > 1 else None

    def before(self, node: NodeId) -> str | None:
        """Check a start of the service immediately before it."""
        return self._twice(node)

    def _excused(self, node: NodeId, other: NodeId) -> bool:
        """Return whether the service may still execute on `node`: `other` could not reach that node, and its daemon has failed
        since then or has just returned."""
        nodes = self.world.totem.nodes
        together = node in nodes and other in nodes and nodes[node].ring is nodes[other].ring
        away = self.away.get(node)
        if away is not None:
            if self.excused.get(node) is not away and not together and not self._known(away, other):
                self.excused[node] = away
            return self.excused.get(node) is away
        back, timing = self.back.get(node), self.world.options.timing
        if back is None or (back.dead and together and node not in self.excused):
            return False  # a paused daemon is back in the ring before it notices the pause
        noticed_ms = timing.restart_ms if back.dead else FORMED_MS
        most_ms = noticed_ms + timing.grace_ms if back.dead or back.stood else 0
        return self.world.heap.now - back.since <= most_ms + KILLED_MS

    def _known(self, away: Away, other: NodeId) -> bool:
        """Return whether a daemon in the ring of `other` knows of the absence `away`, seen while that node was in the ring."""
        nodes = self.world.totem.nodes
        ring = nodes[other].ring.nodes if other in nodes else ()
        return any(self.world.daemons.get(node) in away.known for node in ring)

    # Knowledge of the daemons

    def _rings(self) -> "dict[object, list[Daemon]]":
        """Return all rings, with the daemons that are connected in each."""
        rings = dict[object, "list[Daemon]"]()
        for node, corosync in sorted(self.world.totem.nodes.items()):
            daemon = self.world.daemons.get(node)
            members = rings.setdefault(corosync.ring.id, [])
            if daemon is not None and daemon.connected:
                members.append(daemon)
        return rings

    def _keep_account(self, rings: "dict[object, list[Daemon]]") -> None:
        now = self.world.heap.now
        for node, machine in self.world.machines.items():
            daemon = self.world.daemons.get(node)
            if daemon is not None and daemon.responsive:
                if (away := self.away.pop(node, None)) is not None:
                    self.back[node] = Back(now, away.dead)
            elif not machine.powered or machine.frozen:
                self.away.pop(node, None)
                if machine.frozen:
                    self.back[node] = Back(now, dead=False, stood=True)
            elif (away := self.away.get(node)) is None:
                self.away[node] = Away(now, daemon is None)
            elif daemon is None and not away.dead:
                self.away[node] = Away(now, dead=True, known=away.known)
        for ring, daemons in rings.items():
            if self.changed.get(ring, (None, 0))[0] != tuple(map(id, daemons)):
                self.changed[ring] = tuple(map(id, daemons)), now
        self.changed = {ring: kept for ring, kept in self.changed.items() if ring in rings}
        for daemon in self.world.daemons.values():
            if daemon.pump.core.state.standing.epoch != NOWHERE:
                self.lined.setdefault(daemon, now)
        alone = [(ring, daemon) for ring, own in rings.items() for daemon in own if daemon not in self.masters]
        pairs = [(daemon, node) for ring, daemon in alone for node in self._nodes(ring)]
        self.together = {pair: self.together.get(pair, now) for pair in pairs}

    def _who_knows(self, rings: "dict[object, list[Daemon]]") -> None:
        """Record the daemons that know of an absence: they noticed it in the node's ring, or met a daemon that knows."""
        now, timing = self.world.heap.now, self.world.options.timing
        for node, away in self.away.items():
            if not self.world.machines[node].service:
                continue
            corosync = self.world.totem.nodes.get(node)
            notice_ms = SEEN_MS + (timing.restart_ms if away.dead else timing.lease_ms + timing.hello_ms)
            for ring, daemons in rings.items():
                quiet_ms = now - self.changed[ring][1]
                there = corosync is not None and corosync.ring.id == ring and min(now - away.since, quiet_ms) >= notice_ms
                if there or (quiet_ms >= SEEN_MS and any(daemon in away.known for daemon in daemons)):
                    away.known |= {daemon for daemon in daemons if daemon.responsive and _settled(daemon)}
        for daemons in rings.values():
            acting = {daemon.machine.id for daemon in daemons if daemon.pump.core.state.role.acting}
            for daemon in daemons if acting else ():
                self.masters.setdefault(daemon, set()).update(acting)
            for daemon in daemons:
                s = daemon.pump.core.state
                if s.elected.master is not None and s.quorate and s.lease.ever_held:
                    self.masters.setdefault(daemon, set()).add(s.elected.master)
            each = [self.masters.get(daemon, set()) for daemon in daemons]
            if any(known != each[0] for known in each):  # the daemons of a ring share their knowledge of masters
                told = set[NodeId]().union(*each)
                for daemon in daemons:
                    self.masters.setdefault(daemon, set()).update(told)

    # Start of a cluster

    def _nodes(self, ring: object) -> Collection[NodeId]:
        return next(each.ring.nodes for each in self.world.totem.nodes.values() if each.ring.id == ring)

    def _started_too_soon(self, rings: "dict[object, list[Daemon]]") -> str | None:
        """The first master must wait for every daemon of the ring. A member may have waited in an earlier ring."""
        now, hello_ms = self.world.heap.now, self.world.options.timing.hello_ms
        for ring, daemons in rings.items():
            acting = [daemon for daemon in daemons if daemon.pump.core.state.role.acting]
            if not acting or any(daemon in self.masters for daemon in daemons):
                continue
            young = all(now - self.lined.get(daemon, now) <= SEEN_MS for daemon in daemons)
            if young and now - self.changed[ring][1] < hello_ms * 9 // 10:
                spoken = set(acting[0].pump.core.state.group.peers)
                there = spoken | {daemon.machine.id for daemon in daemons}
                out = [node for node in self._nodes(ring) if node not in there and not self.world.machines[node].barred]
                since = {node: min(self.together.get((daemon, node), now) for daemon in daemons) for node in out}
                late = [node for node in out if now - since[node] < hello_ms * 9 // 10]
                if late:
                    return f"node {acting[0].machine.id} acts at the start, and nobody waited for the daemon of node {late[0]}"
        return None

    def swaps(self, node: NodeId, action: TicketedAction) -> str | None:
        """Only a master that took over from another master may swap priorities."""
        if not isinstance(action, PrepareConfig) or not isinstance(action.change, SetPriorities):
            return None
        corosync = self.world.totem.nodes.get(node)
        ring = corosync.ring.nodes if corosync is not None else ()
        there = [daemon for each in {node, *ring} if (daemon := self.world.daemons.get(each)) is not None]
        seen = set[NodeId]().union(*(self.masters.get(daemon, set()) for daemon in there))
        return None if seen - {node} else f"node {node} swaps priorities, and nobody was master before it"

    # Ability to be master

    def _master_is_able(self, rings: "dict[object, list[Daemon]]") -> str | None:
        """A master that cannot perform its duties must give way to a node that can."""
        now = self.world.heap.now
        for ring, daemons in rings.items():
            acting = next((daemon for daemon in daemons if daemon.pump.core.state.role.acting), None)
            fit = self._better(daemons, acting) if acting is not None else []
            if acting is None or not fit:
                for each in daemons if self.unable else ():
                    self.unable.pop(each.machine.id, None)
                continue
            node, key = acting.machine.id, (ring, id(acting), self.changed[ring][1])
            if self.unable.get(node, (None, 0))[0] != key:
                self.unable[node] = key, now
            elif now - self.unable[node][1] > UNABLE_MOST_MS:
                return f"node {node} is master for {UNABLE_MOST_MS} ms and cannot serve; node {fit[0].machine.id} could"
        return None

    def _better(self, daemons: "list[Daemon]", acting: "Daemon") -> "list[Daemon]":
        """Return the daemons that could replace the master; an empty list if the master can perform its duties."""
        addressed = self.world.options.cloud is not None
        if not acting.machine.problems(addressed):
            return []
        able = [daemon for daemon in daemons if not daemon.machine.problems(addressed)]
        return [daemon for daemon in able if daemon.responsive and _could_be_master(daemon, acting)]


def _settled(daemon: "Daemon") -> bool:
    return daemon.pump.core.state.group.settled


def _could_be_master(daemon: "Daemon", acting: "Daemon") -> bool:
    """Return whether the daemon has the master's file, is admitted, and has been able to serve long enough for all nodes to
    know that."""
    if daemon is acting:
        return False
    world = daemon.world
    same = daemon.machine.disk.load()[0].id == acting.machine.disk.load()[0].id
    peer = acting.pump.core.state.group.peers.get(daemon.machine.id)
    replica = not world.options.database
    return same and replica and peer is not None and not peer.disallowed and world.heap.now - daemon.machine.able_since > 60_000
