"""Checks that a daemon restart does not affect other nodes, VMs or the service (safety rule 22).

A restart is checked only if the cluster was stable and stays stable: the ring is unchanged and quorate, the other members'
daemons keep running, and the new process starts within `restart_ms`. The checker reads these conditions from the simulator's
state, not from the cores under test.
"""

from dataclasses import dataclass
from typing import NamedTuple

from corolistener.core.model.config import ConfigId
from corolistener.core.model.lifecycle import Mode, Phase
from corolistener.core.protocol.actions import StopService, SuspendVm
from corolistener.core.protocol.reasons import Reason
from corolistener.core.state import State
from corolistener.ids import NodeId
from corolistener.sim.checkers.rule import Records, Rule
from corolistener.sim.corosync.rings import Ring
from corolistener.sim.machine.shared_disk import Path
from corolistener.sim.world import accounts
from corolistener.sim.world.nodes import Daemon

WATCHED_MS = 15_000
EARLY_MS = 500
"""The margin in ms that a restarted daemon needs to join the group. The daemon must start at least this long before
`restart_ms` expires."""
NOTICED = frozenset({Reason.QUORUM_LOST, Reason.LEASE_ENDED, Reason.NOT_MASTER, Reason.SUPERSEDED_MASTER, Reason.DISALLOWED})
"""Reasons for suspending a VM or stopping the service. In a stable cluster, these reasons arise only from a daemon restart."""


@dataclass(slots=True)
class Restart:
    """A daemon restart that is being checked.

    - `others`: the daemons of the ring's other members.
    - `files`: the id of the corosync.conf on each member's disk.
    - `next`: the new daemon process, or None if it has not started yet.
    """

    since: int
    ring: Ring
    others: dict[NodeId, "Daemon"]
    master: NodeId | None
    agreed: ConfigId
    files: tuple[ConfigId, ...]
    next: Daemon | None = None


class Rest(NamedTuple):
    """The state of a stable cluster before a restart. `daemons`: the daemons of all nodes in the ring."""

    ring: Ring
    daemons: dict[NodeId, Daemon]
    master: NodeId | None
    agreed: ConfigId
    files: tuple[ConfigId, ...]

    def to_restart(self, node: NodeId, now: int) -> Restart:
        """Return a `Restart` record for this node, whose daemon has just exited."""
        others = {other: daemon for other, daemon in self.daemons.items() if other != node}
        return Restart(now, self.ring, others, self.master, self.agreed, self.files)


class RestartChecker(Rule):
    """Checks restarts of daemons. `rested`: the nodes whose daemon was in a stable state at the last check."""

    def __init__(self, records: Records) -> None:
        super().__init__(records)
        self.rested: dict[NodeId, Rest] = {}
        self.watched: dict[NodeId, Restart] = {}
        self.heard = 0

    def check_cluster(self, able: dict[NodeId, State]) -> str | None:
        for node, rest in list(self.rested.items()):
            if self.world.daemons.get(node) is not rest.daemons[node]:
                if not rest.daemons[node].poisoned:  # a broken core must hand its duties over (safety rule 10)
                    self.watched[node] = rest.to_restart(node, self.world.heap.now)
                del self.rested[node]
        for node in [node for node, each in self.watched.items() if not self._keep_watching(node, each)]:
            del self.watched[node]
        self._record_stable_daemons(able)
        return self._check_restart_stopped_nothing() or next(
            (why for node in self.watched if (why := self._check_restart_unnoticed(node, able)) is not None), None
        )

    def _keep_watching(self, node: NodeId, each: Restart) -> bool:
        """Return whether the restart can still be checked: it is recent, and no other fault or change has occurred since."""
        world = self.world
        daemon = world.daemons.get(node)
        past = world.heap.now - each.since
        if not self._is_cluster_stable(node, each) or self._is_disk_vote_hindered(node, each):
            return False
        if accounts.is_refused(world, node):
            return False
        if each.next is None and world.machines[node].barred:
            return False  # the daemon cannot start, so cli/let_go may have stopped the service
        if world.machines[node].status_lies:
            return False  # a new daemon checks the service at startup, and a false result makes it stop the service
        if each.next is None and daemon is not None and past < world.options.timing.restart_ms - EARLY_MS:
            each.next = daemon
        if each.next is None:
            return daemon is None and past < world.options.timing.restart_ms - EARLY_MS
        going = each.next is daemon and not _is_daemon_disturbed(daemon)
        return going and self._conf_ids_in_ring(each.ring) == each.files and past < WATCHED_MS

    def _is_disk_vote_hindered(self, node: NodeId, each: Restart) -> bool:
        """Return whether the new daemon needs the heartbeat disk's vote, and a fault of the disk has hindered it."""
        world = self.world
        lane = self.world.shared_disk
        half = world.options.quorum.arbiter and not accounts.have_majority(world, each.ring.nodes)
        return half and lane is not None and (lane.paths[node] != Path() or lane.hindered.get(node, -1) >= each.since)

    def _is_cluster_stable(self, node: NodeId, each: Restart) -> bool:
        """Return whether the node's ring is unchanged and quorate, and no fault affects its machines or other daemons."""
        world = self.world
        corosync = self.world.totem.nodes.get(node)
        if corosync is None or corosync.ring is not each.ring or not world.totem.is_quorate(node):
            return False
        if each.ring.limit is not None or each.ring.held:
            return False  # the ring delivers no messages
        if any(world.daemons.get(other) is not was or _is_daemon_disturbed(was) for other, was in each.others.items()):
            return False
        if any(
            world.machines[other].ailments.unplugged or world.machines[other].ailments.prevent_duties
            for other in each.ring.nodes
        ):
            return False  # the master may hand over
        # A problem on a node may cause a change of master, because a new daemon checks at once whether it can run the service.
        return not any(
            world.machines[other].reasons_unfit_for_master(world.options.cloud is not None) for other in each.ring.nodes
        )

    def _record_stable_daemons(self, able: dict[NodeId, State]) -> None:
        """Record the daemons in stable rings: quorate, with a settled view and a master. Only these daemons' restarts count."""
        world = self.world
        self.rested.clear()
        for ring in {id(each.ring): each.ring for each in world.totem.nodes.values()}.values():
            states = [able[node] for node in ring.nodes if node in able]
            if len(states) < len(ring.nodes) or not all(self._is_at_rest(s, ring) for s in states):
                continue
            daemons = {node: world.daemons[node] for node in ring.nodes}
            files = self._conf_ids_in_ring(ring)
            for s in states:
                self.rested[s.me] = Rest(ring, daemons, s.elected.master, s.in_force.file, files)

    def _is_at_rest(self, s: State, ring: Ring) -> bool:
        group = s.group
        whole = group.ring == ring.id and group.settled and group.present == ring.nodes and not group.pending
        master = s.elected.master
        clear = s.quorate and s.mode is Mode.RUNNING and not s.out.hello and master is not None and s.lease.ends is not None
        return (
            whole
            and clear
            and self._has_settled_role(s)
            and not any(peer.disallowed or peer.unable for peer in group.peers.values())
        )

    def _has_settled_role(self, s: State) -> bool:
        """Return whether a node has its role. A master that retries a duty is settled too, but its service may not run yet."""
        if s.elected.master != s.me:
            return s.role.phase is Phase.IDLE
        return s.role.phase is Phase.SETTLED and self.world.machines[s.me].service

    def _check_restart_stopped_nothing(self) -> str | None:
        """Return a violation if the new process suspended a VM or stopped the service only because of the restart."""
        told = self.world.told[self.heard :]
        self.heard = len(self.world.told)
        for _, node, what in told:
            watched = self.watched.get(node)
            if watched is None or watched.next is None or not isinstance(what, SuspendVm | StopService):
                continue
            if what.reason in NOTICED and (isinstance(what, SuspendVm) or watched.master == node):
                return f"the daemon restart on node {node} caused {type(what).__name__}: {what.reason.value}"
        return None

    def _check_restart_unnoticed(self, node: NodeId, able: dict[NodeId, State]) -> str | None:
        each = self.watched[node]
        for other in each.ring.nodes:
            s = able.get(other)
            if s is None or s.group.ring != each.ring.id:
                continue
            peer = s.group.peers.get(node)
            if peer is not None and peer.disallowed:
                return f"node {other} has quarantined node {node} only because of a daemon restart"
            master = s.elected.master
            same = s.in_force.file == each.agreed
            if s.group.settled and same and master != each.master and self._are_files_unchanged(each):
                return f"a daemon restart on node {node} changed the master from node {each.master} to node {master}"
        return None

    def _are_files_unchanged(self, each: Restart) -> bool:
        """Return whether corosync.conf is unchanged on all members. A changed file could lead to a different master."""
        return all(file == each.agreed for file in self._conf_ids_in_ring(each.ring))

    def _conf_ids_in_ring(self, ring: Ring) -> tuple[ConfigId, ...]:
        return tuple(self.world.machines[node].disk.load()[0].id for node in ring.nodes)


def _is_daemon_disturbed(daemon: Daemon) -> bool:
    """Return whether the daemon is paused, was asked to leave, or was made to fail."""
    return daemon.paused or bool(daemon.asked) or daemon.poisoned
