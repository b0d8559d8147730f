"""Checks that the cluster stays safe if corosync reports a quorum to several partitions, or to one without a majority.

The votes are taken from the corosync.conf files on the disks. The checkers compute majorities independently of the core.
"""

from itertools import combinations

from corolistener.core.model.config import ConfigId
from corolistener.core.protocol.actions import CastVote, InstallConfig, TicketedAction
from corolistener.core.state import State
from corolistener.ids import NodeId
from corolistener.sim.allowances import Allowance
from corolistener.sim.checkers.rule import Records, Rule
from corolistener.sim.corosync import votequorum
from corolistener.sim.corosync.rings import Ring
from corolistener.sim.machine.machines import Machine
from corolistener.sim.world import accounts
from corolistener.sim.world.nodes import Daemon

SLACK_MS = 50
RECOUNTED_MS = 6000
"""The time within which a running daemon must restore a quorum that was lost only because votequorum miscounted."""


class ClaimChecker(Rule):
    """Checks that only nodes in a majority partition act.

    - `most`: for each node, the last time at which it was in an intact ring with more than half of all votes.
    - `intact`: for each ring, the last time at which it was intact. A quorum device may vote for it after that.
    - `casting`: for each node, the last vote that its daemon has cast for the disk. corosync learns of it a little later.
    - `both`: for each pair of nodes that both act as master, the time at which the overlap began.
    - `had`: for each node, its daemon and the ring in which that daemon was last quorate.
    - `stuck`: for each node, the time at which votequorum began to require too many votes. Set only if the node's ring was
      quorate before.
    """

    def __init__(self, records: Records) -> None:
        super().__init__(records)
        self.most: dict[NodeId, int] = {}
        self.intact: dict[Ring, int] = {}
        self.casting: dict[NodeId, tuple[Daemon, CastVote]] = {}
        self.both: dict[tuple[NodeId, NodeId], int] = {}
        self.had: dict[NodeId, tuple[Daemon, Ring]] = {}
        self.stuck: dict[NodeId, int] = {}

    def check_cluster(self, able: dict[NodeId, State]) -> str | None:
        return self._check_lease_needs_majority(able) or self._check_master_overlap(able) or self._check_miscount_is_repaired()

    def check_action_issued(self, machine: Machine, action: TicketedAction) -> str | None:
        if isinstance(action, CastVote):
            self.casting[machine.id] = self.world.daemons[machine.id], action
        return None

    def _has_won_disk_vote(self, node: NodeId) -> bool:
        """Return whether the node's daemon votes for its ring. sim/checkers/arbiter checks that only one half does."""
        daemon, vote = self.casting.get(node, (None, None))
        corosync = self.world.totem.nodes.get(node)
        return (
            daemon is self.world.daemons[node]
            and vote is not None
            and corosync is not None
            and vote.votes_for_ring(corosync.ring.nodes)
        )

    def check_after_conf_change(self, machine: Machine, action: TicketedAction, before: ConfigId) -> str | None:
        """Check that the first node to install a new corosync.conf does not take the quorum from its working majority."""
        world = self.world
        health = self.records.health
        corosync = self.world.totem.nodes.get(machine.id)
        if corosync is None or corosync.ring is not health.ring or health.steady_ms() < RECOUNTED_MS // 2:
            return None
        if not isinstance(action, InstallConfig) or accounts.uses_two_node(world) or world.options.quorum.device:
            return None
        first = all(other is machine or other.disk.text != machine.disk.text for other in world.machines.values())
        votes = {entry.id: entry.votes for entry in machine.disk.load()[0].nodes}
        here = sum(votes.get(node, 0) for node in corosync.ring.nodes)
        every = sum(votes.values())
        if first and 2 * here <= every and not accounts.include_all_nodes_in_sync(world, corosync.ring.nodes, machine.id):
            return f"node {machine.id} installs a file in which its ring has {here} of {every} votes"
        return None

    def _check_miscount_is_repaired(self) -> str | None:
        """Check that a daemon restores a quorum that was lost only because votequorum miscounted.

        votequorum miscounts if announcements of expected votes race during a reload. The rule applies to daemons that were
        quorate before and are still in the same ring.
        """
        now = self.world.heap.now
        totem = self.world.totem
        for node, daemon in self.world.daemons.items():
            corosync = totem.nodes.get(node)
            if (
                corosync is None
                or not daemon.connected
                or not daemon.responsive
                or daemon.asked
                or not totem.is_ring_intact(corosync.ring)
            ):
                self.had.pop(node, None)
                wrong = False
            elif totem.is_quorate(node):
                self.had[node] = daemon, corosync.ring
                wrong = False
            else:
                wrong = self.had.get(node) == (daemon, corosync.ring) and _is_quorum_miscounted(corosync.ring.votes, node)
            if not wrong:
                self.stuck.pop(node, None)
            elif now > self.stuck.setdefault(node, now) + RECOUNTED_MS:
                return f"node {node} has had no quorum since {self.stuck[node]} ms, only because votequorum miscounted"
        return None

    def _check_lease_needs_majority(self, able: dict[NodeId, State]) -> str | None:
        """Check that a node's lease is not renewed without a majority of all votes, even if corosync reports a quorum.

        Clusters with two_node are exempt, because that option makes a single node quorate. In such clusters a timeout does not
        count as proof that the peer has stopped, so a node does not take over merely because the peer is silent.
        """
        now = self.world.heap.now
        every = accounts.current_voters(self.world)
        two_node = accounts.uses_two_node(self.world)
        rings = {each.ring for each in self.world.totem.nodes.values()}
        self.intact = {ring: now if self.world.totem.is_ring_intact(ring) else self.intact.get(ring, 0) for ring in rings}
        for node, daemon in self.world.daemons.items():
            if Allowance.CLOCK_STOOD.covers(self.world.machines[node].suspended) or Allowance.TWO_NODE.covers(two_node):
                self.most[node] = now
            elif accounts.is_in_majority_ring(self.world, node, every) or self._has_won_disk_vote(node):
                self.most[node] = max(self.most.get(node, 0), self.intact.get(self.world.totem.nodes[node].ring, 0))
            lease_ms = daemon.pump.core.state.lease.duration_ms
            ends = daemon.pump.core.state.lease.ends
            if node in self.world.totem.strangers and daemon.pump.core.state.role.acting and daemon.connected:
                return f"node {node} acts as master, although its corosync belongs to another cluster"
            until = self.world.simulated_time_of(node, ends) if ends is not None else now
            if until > max(now, self.most.get(node, 0) + lease_ms + SLACK_MS):
                return f"node {node} lost its majority at {self.most.get(node, 0)} ms, but still has a lease until {until} ms"
        return None

    def _check_master_overlap(self, able: dict[NodeId, State]) -> str | None:
        """Check that two nodes act as master at the same time only briefly. The limit is grace_ms plus the longer lease."""
        now = self.world.heap.now
        timing = self.world.options.timing
        acting = [n for n, s in sorted(able.items()) if s.role.acting and not self.world.machines[n].suspended]
        pairs = set(combinations(acting, 2))
        self.both = {pair: self.both.get(pair, now) for pair in sorted(pairs)}
        for pair, since in self.both.items():
            longest = max(timing.lease_ms, *(able[node].lease.duration_ms for node in pair))
            if now > since + longest + timing.grace_ms:
                return f"nodes {pair[0]} and {pair[1]} have both been master since {since} ms"
        return None


def _is_quorum_miscounted(votes: votequorum.Members, node: NodeId) -> bool:
    """Return whether a simple majority of the expected votes is present, but votequorum requires more."""
    there = votequorum.total_votes(votes)
    fair = votequorum.smallest_majority(max(votes[node].expected, there))
    return not votes[node].waits and fair <= there and fair < votequorum.votes_needed(votes, node)
