"""Checks the arbiter on the heartbeat disk: only one half gets a lease, and a half that can win does (safety rule 29)."""

from corolistener.core.ledger import sync
from corolistener.core.state import State
from corolistener.ids import NodeId
from corolistener.sim.allowances import Allowance
from corolistener.sim.checkers.health import has_booted_with_nodes_out
from corolistener.sim.checkers.progress import LOOK_MS, TASK_MS
from corolistener.sim.checkers.rule import Records, Rule
from corolistener.sim.corosync.rings import Ring
from corolistener.sim.world import accounts
from corolistener.sim.world.nodes import Daemon


class ArbiterChecker(Rule):
    """Follows the rings and the leases, and reads the disk.

    - `whole`: True while a majority of the nodes is in one ring. `whole_at`: the time by which that has last ended.
    - `winner`: the half in which a lease was renewed since then. Not even its death lets another half go on.
    - `able`: for each ring whose daemons all work and reach the disk, these daemons and since when that is so.
    """

    def __init__(self, records: Records) -> None:
        super().__init__(records)
        self.whole = False
        self.whole_at = self.next_at = 0
        self.winner: tuple[NodeId, ...] = ()
        self.able: dict[Ring, tuple[list[Daemon], int]] = {}

    def check_cluster(self, able: dict[NodeId, State]) -> str | None:
        world = self.world
        now = self.world.heap.now
        if not world.options.quorum.arbiter or world.shared_disk is None:
            return None
        rings = [
            ring for ring in dict.fromkeys(each.ring for each in world.totem.nodes.values()) if world.totem.is_ring_intact(ring)
        ]
        was, self.whole = self.whole, any(accounts.have_majority(world, ring.nodes) for ring in rings)
        if was or self.whole:
            self.whole_at = now
            self.winner = ()
        if why := self._check_only_winner_has_lease():
            return why
        if now < self.next_at:
            return None
        self.next_at = now + LOOK_MS
        self._track_able_rings(rings)
        return next(
            filter(None, (self._find_overdue_task(ring) for ring, (_, since) in self.able.items() if now > since + TASK_MS)),
            None,
        )

    def _check_only_winner_has_lease(self) -> str | None:
        for node, daemon in self.world.daemons.items():
            s = daemon.pump.core.state
            until = self.world.simulated_time_of(node, s.lease.ends) if s.lease.ends is not None else 0
            if until <= max(self.world.heap.now, self.whole_at + LOOK_MS + s.lease.duration_ms):
                continue
            if sync.nodes_named_in_recovery(s.replica.ledger):  # an operator has overruled the disk
                if Allowance.UNSTORED_RECOVERY.covers(s.replica.stored.recovery < s.replica.version.recovery):
                    continue
                self.winner = s.group.ring_nodes
            if self.winner and node not in self.winner:
                return f"node {node} has a new lease, although the nodes {list(self.winner)} have had one without it"
            self.winner = self.winner or s.group.ring_nodes
        return None

    def _track_able_rings(self, rings: list[Ring]) -> None:
        world = self.world
        health = self.records.health
        before = self.able
        assert world.shared_disk is not None
        disk = world.options.disk
        self.able = {}
        for ring in rings if not world.totem.deaf else ():
            daemons = [world.daemons[node] for node in ring.nodes if health.takes_part_in_ring(node, ring)]
            if disk is not None and len(daemons) == len(ring.nodes) and all(each in health.on_disk for each in daemons):
                known, since = before.get(ring, ([], 0))
                failed = [world.shared_disk.hindered.get(node, 0) + disk.stale_ms for node in ring.nodes]
                recovered = [health.recovered_at(each) for each in daemons]
                self.able[ring] = daemons, max(since if known == daemons else world.heap.now, *failed, *recovered)

    def _is_half_held_back(self, ring: Ring) -> bool:
        """Return whether this half is out of sync, listens after a boot, or doubts its network (safety rules 30 and 41)."""
        (daemons, since) = self.able[ring]
        health = self.records.health
        heard_at = (
            health.listening_ends_at(ring.nodes, since)
            if all(has_booted_with_nodes_out(each.machine) for each in daemons)
            else since
        )
        free_at = max(heard_at, health.network_doubt_ends_at(ring.nodes))
        return accounts.have_too_few_in_sync(self.world, ring.nodes) or self.world.heap.now <= free_at + TASK_MS

    def _all_are_members(self, ring: Ring) -> bool:
        """Return whether the ring can commit, and none of its daemons has stepped aside. A node of the ring may have left the
        view in order to be fenced (safety rule 31)."""
        daemons, _ = self.able[ring]
        return self.records.health.can_commit() and not any(each.pump.core.state.standing.aside for each in daemons)

    def _find_overdue_task(self, ring: Ring) -> str | None:
        """Return what the daemons of this ring have failed to do."""
        world = self.world
        every = accounts.current_voters(self.world)
        assert world.shared_disk is not None
        claims = [cell and cell.claim for cell in map(world.shared_disk.content.newest_cell, sorted(every.nodes))]
        free = all(claim and not claim.mark for claim in claims)
        if set(ring.nodes) == every.nodes:
            stuck = not free and self._all_are_members(ring)
            return "all nodes are members, but the disk would not let every half win" if stuck else None
        entitled = ring.nodes == self.winner or (
            free and 2 * every.total_votes_of(ring.nodes) == every.total_votes_of(every.nodes)
        )
        if (
            entitled
            and not self._is_half_held_back(ring)
            and any(each.pump.core.state.lease.ends is None for each in self.able[ring][0])
        ):
            return f"the nodes {list(ring.nodes)} have no lease, although no other half has won"
        return None
