"""Checks that the service runs on only one node, even if a service stop, the service's hook or the daemon fails.

The only exception is a machine that was frozen as a whole, because its keeper was frozen too (safety rule 4).
"""

from collections.abc import Collection

from corolistener.core.membership.formation import NOWHERE
from corolistener.core.model.edits import SetPriorities
from corolistener.core.protocol.actions import PrepareConfig, StartService, TicketedAction
from corolistener.core.state import State
from corolistener.ids import NodeId
from corolistener.sim.allowances import LIMIT_MS, Allowance
from corolistener.sim.checkers.rule import Records, Rule
from corolistener.sim.machine.machines import Machine
from corolistener.sim.world.nodes import Daemon

FORMED_MS = 1000
"""The time that a new ring needs to form after a frozen machine resumes.

If the machine's clock was frozen too, its lease still appears valid, and the daemon detects the pause only when the new ring
forms. So the grace period for stopping the service is counted from the formation of that ring.
"""
SEEN_MS = 500
"""The time in ms within which all daemons of a ring learn of an event in that ring."""
UNABLE_MOST_MS = 30_000
SWAP_MS = LIMIT_MS[Allowance.ELECTED_AGAIN]
"""The time within which a new master of a working majority swaps the priorities."""


class ServiceChecker(Rule):
    """Checks that the service runs on only one node, and that the cluster chooses its master correctly, also at startup."""

    def __init__(self, records: Records) -> None:
        super().__init__(records)
        self.frozen: dict[NodeId, int] = {}
        """The last time at which each machine was frozen."""
        self.standing: set[NodeId] = set()
        """The machines that were frozen at the last check."""
        self.acting: dict[NodeId, int] = {}
        """The masters, each with the time since which it acts."""
        self.deposed: set[NodeId] = set()
        """Nodes that have lost mastership while their daemon was running, and have not been master for SWAP_MS since."""
        self.masters: dict[Daemon, set[NodeId]] = {}
        """For each daemon, the nodes that have acted as master in any ring that the daemon was in."""
        self.changed: dict[object, tuple[object, int]] = {}
        """The daemons in each ring, and the time at which that set last changed."""
        self.lined: dict[Daemon, int] = {}
        """For each daemon, the time since which it has been in a quorate view."""
        self.together: dict[tuple[Daemon, NodeId], int] = {}
        """The time at which a node entered a daemon's ring, keyed by (daemon, node). The entry is removed when the daemon first
        sees a master."""
        self.unable: dict[NodeId, tuple[object, int]] = {}

    def check_cluster(self, able: dict[NodeId, State]) -> str | None:
        rings = self._daemons_by_ring()
        self._update_records(rings)
        wrong = (
            self._check_service_runs_once(None)
            or self._check_one_primary()
            or self._check_first_master_waited(rings)
            or self._check_unfit_master_hands_over(rings)
        )
        for daemons in rings.values():
            self._share_known_masters(daemons)
        return wrong

    # Where the service is running

    def nodes_running_service(self) -> list[NodeId]:
        """Return the nodes on which the service is currently running."""
        machines = self.world.machines.items()
        return [node for node, machine in machines if machine.powered and machine.service and not machine.frozen]

    def _check_service_runs_once(self, starts: NodeId | None) -> str | None:
        """Return a violation if the service runs on two nodes. The node `starts`, if given, is about to start the service and
        is counted as running it."""
        running = sorted(
            {*(node for node in self.nodes_running_service() if not self._has_just_thawed(node)), *filter(None, [starts])}
        )
        return f"the service runs on two nodes: {running[:2]}" if len(running) > 1 else None

    def _check_one_primary(self) -> str | None:
        """Return a violation if two nodes have a primary database."""
        found = [node for node, machine in self.world.machines.items() if machine.primary]
        return f"several nodes have a primary database: {found}" if len(found) > 1 else None

    def check_action_issued(self, machine: Machine, action: TicketedAction) -> str | None:
        if isinstance(action, StartService) and not machine.keeper:
            return f"node {machine.id} starts the service without a keeper"
        return self.check_before_effect(machine, action) or self._check_priority_swap(machine.id, action)

    def check_before_effect(self, machine: Machine, action: TicketedAction) -> str | None:
        """Return a violation if the service would run on two nodes once this node starts the service."""
        return self._check_service_runs_once(machine.id) if isinstance(action, StartService) else None

    def _has_just_thawed(self, node: NodeId) -> bool:
        """Return whether this machine has only just resumed after it was frozen."""
        if node not in self.frozen:
            return False
        machine = self.world.machines[node]
        timing = self.world.options.timing
        late_ms = max(FORMED_MS, timing.lease_ms) + timing.grace_ms if machine.suspended else 0  # its clock stood still too
        return self.world.heap.now - self.frozen[node] <= late_ms + machine.unkillable_ms + LIMIT_MS[Allowance.THAWED_SERVICE]

    def _masters_known_in_ring(self, node: NodeId) -> set[NodeId]:
        """Return the current and former masters that the daemons in this node's ring know."""
        corosync = self.world.totem.nodes.get(node)
        ring = corosync.ring.nodes if corosync is not None else ()
        there = [daemon for each in {node, *ring} if (daemon := self.world.daemons.get(each)) is not None]
        return set[NodeId]().union(*(self.masters.get(daemon, set()) for daemon in there))

    # Tracking which masters each daemon has seen

    def _daemons_by_ring(self) -> dict[object, list[Daemon]]:
        """Return all rings, each with its connected daemons."""
        rings = dict[object, list[Daemon]]()
        for node, corosync in sorted(self.world.totem.nodes.items()):
            daemon = self.world.daemons.get(node)
            members = rings.setdefault(corosync.ring.id, [])
            if daemon is not None and daemon.connected:
                members.append(daemon)
        return rings

    def _update_records(self, rings: dict[object, list[Daemon]]) -> None:
        now = self.world.heap.now
        self._track_freezes(now)
        self._track_masters()
        for ring, daemons in rings.items():
            if self.changed.get(ring, (None, 0))[0] != tuple(map(id, daemons)):
                self.changed[ring] = tuple(map(id, daemons)), now
        self.changed = {ring: kept for ring, kept in self.changed.items() if ring in rings}
        for daemon in self.world.daemons.values():
            if daemon.pump.core.state.standing.epoch != NOWHERE:
                self.lined.setdefault(daemon, now)
        alone = [(ring, daemon) for ring, own in rings.items() for daemon in own if daemon not in self.masters]
        pairs = [(daemon, node) for ring, daemon in alone for node in self._nodes_of_ring(ring)]
        self.together = {pair: self.together.get(pair, now) for pair in pairs}

    def _track_masters(self) -> None:
        """Record in `acting` and `deposed` which nodes are master, and which have lost mastership."""
        health = self.records.health
        acting = {node for node, daemon in self.world.daemons.items() if daemon.pump.core.state.role.acting}
        self.deposed |= (self.acting.keys() - acting) & self.world.daemons.keys()
        now = self.world.heap.now
        self.acting = {node: self.acting.get(node, now) for node in acting}
        if self.deposed and health.steady_ms() > SWAP_MS:
            self.deposed -= {node for node, since in self.acting.items() if now > since + SWAP_MS}

    def _track_freezes(self, now: int) -> None:
        frozen = {node for node, machine in self.world.machines.items() if machine.frozen}
        self.frozen |= dict.fromkeys(frozen | self.standing, now)
        self.standing = frozen

    def _share_known_masters(self, daemons: list[Daemon]) -> None:
        """Record which current and former masters the daemons of one ring know. These daemons share their knowledge."""
        acting = {daemon.machine.id for daemon in daemons if daemon.pump.core.state.role.acting}
        for daemon in daemons if acting else ():
            self.masters.setdefault(daemon, set()).update(acting)
        for daemon in daemons:
            s = daemon.pump.core.state
            if s.elected.master is not None and s.quorate and s.lease.ever_held:
                self.masters.setdefault(daemon, set()).add(s.elected.master)
        each = [self.masters.get(daemon, set()) for daemon in daemons]
        if any(known != each[0] for known in each):  # daemons in one ring exchange which masters they have seen
            told = set[NodeId]().union(*each)
            for daemon in daemons:
                self.masters.setdefault(daemon, set()).update(told)

    # Start of a cluster

    def _nodes_of_ring(self, ring: object) -> Collection[NodeId]:
        return next(each.ring.nodes for each in self.world.totem.nodes.values() if each.ring.id == ring)

    def _check_first_master_waited(self, rings: dict[object, list[Daemon]]) -> str | None:
        """Check that the cluster's first master did not act before the daemons of all nodes in the ring had time to start. Time
        that the daemons spent waiting in an earlier ring counts too."""
        now = self.world.heap.now
        wait_ms = self.world.options.timing.hello_ms * 9 // 10
        for ring, daemons in rings.items():
            acting = [daemon for daemon in daemons if daemon.pump.core.state.role.acting]
            if not acting or any(daemon in self.masters for daemon in daemons):
                continue
            young = all(now - self.lined.get(daemon, now) <= SEEN_MS for daemon in daemons)
            if young and now - self.changed[ring][1] < wait_ms:
                late = self._nodes_still_awaited(ring, daemons, acting[0], wait_ms)
                if late:
                    return f"the first master, node {acting[0].machine.id}, did not wait for the daemon of node {late[0]}"
        return None

    def _nodes_still_awaited(self, ring: object, daemons: list[Daemon], master: Daemon, wait_ms: int) -> list[NodeId]:
        """Return the ring's nodes whose daemon the master must still wait for. The wait for each node ends after `wait_ms`."""
        now = self.world.heap.now
        spoken = set(master.pump.core.state.group.peers)
        there = spoken | {daemon.machine.id for daemon in daemons}
        out = [node for node in self._nodes_of_ring(ring) if node not in there and not self.world.machines[node].barred]
        since = {node: min(self.together.get((daemon, node), now) for daemon in daemons) for node in out}
        return [node for node in out if now - since[node] < wait_ms]

    def _check_priority_swap(self, node: NodeId, action: TicketedAction) -> str | None:
        """Check that a master swaps node priorities in corosync.conf only after a takeover from another master."""
        if not isinstance(action, PrepareConfig) or not isinstance(action.change, SetPriorities):
            return None
        again = node in self.deposed  # only the first election after a start must not swap
        if again or self._masters_known_in_ring(node) - {node}:
            return None
        return f"node {node} swaps priorities, although no other node was master before"

    # Ability to be master

    def _check_unfit_master_hands_over(self, rings: dict[object, list[Daemon]]) -> str | None:
        """Check that a master with a local problem hands its role over to a node that has no such problem."""
        now = self.world.heap.now
        for ring, daemons in rings.items():
            acting = next((daemon for daemon in daemons if daemon.pump.core.state.role.acting), None)
            fit = self._possible_successors(daemons, acting) if acting is not None else []
            if acting is None or not fit:
                for each in daemons if self.unable else ():
                    self.unable.pop(each.machine.id, None)
                continue
            node = acting.machine.id
            key = (ring, id(acting), self.changed[ring][1])
            if self.unable.get(node, (None, 0))[0] != key:
                self.unable[node] = key, now
            elif now - self.unable[node][1] > UNABLE_MOST_MS:
                return f"master {node} cannot run the service and has not handed over to node {fit[0].machine.id} in time"
        return None

    def _possible_successors(self, daemons: list[Daemon], acting: Daemon) -> list[Daemon]:
        """Return the daemons that could replace the master; an empty list if the master needs no replacement."""
        addressed = self.world.options.cloud is not None
        if not acting.machine.reasons_unfit_for_master(addressed):
            return []
        able = [daemon for daemon in daemons if not daemon.machine.reasons_unfit_for_master(addressed)]
        return [daemon for daemon in able if daemon.responsive and _could_be_master(daemon, acting)]


def _could_be_master(daemon: Daemon, acting: Daemon) -> bool:
    """Return whether `daemon` could replace the master `acting`.

    The daemon must have the same corosync.conf as the master and must not be quarantined. The daemon's node must have been able
    to run the service for long enough that all nodes know this.
    """
    if daemon is acting:
        return False
    world = daemon.world
    same = daemon.machine.disk.load()[0].id == acting.machine.disk.load()[0].id
    peer = acting.pump.core.state.group.peers.get(daemon.machine.id)
    entry = daemon.machine.disk.load()[0].find_node(daemon.machine.id)
    replica = not world.options.database or (entry is not None and entry.replication is not False)
    return same and replica and peer is not None and not peer.disallowed and world.heap.now - daemon.machine.able_since > 60_000


# -- Checks that no promotion loses a commit that a standby has confirmed, unless an operator has accepted that.


class CommitChecker(Rule):
    """Judges by the data of the servers (sim/world/databases)."""

    def check_cluster(self, able: dict[NodeId, State]) -> str | None:
        found = self.world.databases
        if found is not None and found.sync and found.lost:
            return f"a promotion has lost {found.lost} confirmed commits under synchronous replication"
        return None
