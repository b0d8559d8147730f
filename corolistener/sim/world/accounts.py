"""Calculates vote majorities. The simulator uses this module instead of the core's code, whose bugs it would otherwise miss."""

from collections.abc import Collection, Set
from functools import lru_cache
from statistics import mode
from typing import NamedTuple

from corolistener.core.ledger import sync
from corolistener.core.model.levels import OLDEST_MEMBER, REFUSES_SINCE
from corolistener.core.model.rows import Ledger, Proven
from corolistener.ids import NodeId
from corolistener.sim.corosync.votequorum import QuorumOptions
from corolistener.sim.machine.conffile import cluster_of
from corolistener.sim.world.nodes import Nodes


class Voters(NamedTuple):
    """A nodelist and its votes.

    - `unequal`: (node, votes) for each node that does not have exactly one vote.
    - `device`: the votes of the quorum device.
    """

    nodes: frozenset[NodeId]
    unequal: frozenset[tuple[NodeId, int]]
    device: int

    def votes(self, nodes: Collection[NodeId]) -> int:
        """Return the total votes of these nodes."""
        return len(nodes) + sum(votes - 1 for node, votes in self.unequal if node in nodes) if self.unequal else len(nodes)

    def voting(self, nodes: Collection[NodeId]) -> set[NodeId]:
        """Return those of these nodes that have a vote."""
        return {node for node in nodes if (node, 0) not in self.unequal}

    def majority(self, nodes: Collection[NodeId], among: Set[NodeId]) -> bool:
        """Return whether `nodes` have more than half of the votes of `among`. The quorum device does not count."""
        return 2 * self.votes(among & set(nodes)) > self.votes(among)


def voters(world: Nodes) -> Voters:
    """Return the nodes and votes of the newest corosync.conf on any disk."""
    texts = tuple(machine.disk.text for machine in world.machines.values())
    return _newest(texts, tuple(world.machines), world.options.quorum)


@lru_cache(maxsize=512)
def _newest(texts: tuple[bytes, ...], machines: tuple[NodeId, ...], initial: QuorumOptions) -> Voters:
    version = max(cluster_of(text).id.version for text in texts)
    newest = [_listed(text, initial) for text in texts if cluster_of(text).id.version == version]
    nodes = frozenset(machines) & frozenset[NodeId]().union(*(each.nodes for each in set(newest)))
    return mode(newest)._replace(nodes=nodes)  # if files of this version differ, use the most common vote counts


@lru_cache(maxsize=512)
def _listed(text: bytes, initial: QuorumOptions) -> Voters:
    """Return the nodes and votes of a corosync.conf. An unlisted node gets the votes that it had when the run began."""
    listed = {entry.id: entry.votes for entry in cluster_of(text).nodes}
    every = {NodeId(node): votes for node, votes in enumerate(initial.votes, 1)} | listed
    return Voters(frozenset(listed), frozenset((node, votes) for node, votes in every.items() if votes != 1), initial.device)


@lru_cache(maxsize=512)
def _valid(newest: Voters, own: Voters) -> Voters:
    """Return the vote counts to use for a node whose corosync.conf has the votes `own`.

    If `own` and `newest` differ by at most one vote, their majorities overlap, and `own` is returned. Otherwise the result has
    the nodes of `own` with the vote counts of `newest`.
    """
    apart = sum(abs(newest.votes([node]) - own.votes([node])) for node in newest.nodes)
    return own if apart <= 1 else own._replace(unequal=newest.unequal)


def two_node(world: Nodes) -> bool:
    """Return whether the cluster began with two_node, or a corosync has it now, because a removal has left two nodes."""
    return world.options.two_node or any(each.file.two_node for each in world.totem.nodes.values())


def kept(world: Nodes, nodes: Collection[NodeId]) -> bool:
    """Return whether these nodes have more than half of all nodes' votes."""
    every = voters(world)
    return every.majority(nodes, every.nodes)


def confirm_hold(world: Nodes, nodes: Set[NodeId], held: NodeId) -> bool:
    """Return whether `nodes` are a majority, or all nodes in sync, by the files on the disk of the node `held`."""
    machine = world.machines[held]
    own = _listed(machine.disk.text, world.options.quorum)
    if own.majority(nodes, own.nodes):
        return True
    behind = sync.nodes_in_state(machine.memory.ledger, sync.OUT, sync.RETURNING)
    return bool(behind) and own.voting(own.nodes - behind) <= nodes


def irreplaceable(world: Nodes, nodes: Collection[NodeId]) -> bool:
    """Return whether the cluster cannot continue without `nodes`, because they have a majority of the votes. The total includes
    every node that is recorded in any ledger."""
    known = {node for machine in world.machines.values() for node in machine.memory.ledger.known}
    return voters(world).majority(nodes, known)


def durable(world: Nodes, disks: Collection[NodeId], asked: NodeId) -> bool:
    """Return whether data stored on the nodes `disks` is durable: every possible majority includes one of these nodes.

    `disks` must have a majority of the votes in both of the following sets:
    - the nodes recorded in the newest ledger on `disks`;
    - the same nodes plus the nodelist of one corosync.conf, which can be the file of `asked` or of any node in `disks`.

    The vote counts come from that corosync.conf, unless they differ from the newest corosync.conf by more than one vote. In
    that case, the newest counts are used. A stricter rule would report false violations while the nodelist or the votes change.

    If that ledger has taken nodes out of sync, all the other nodes are enough too.
    """
    if not disks:
        return False
    ledger = max((world.machines[node].memory for node in disks), key=lambda memory: memory.version).ledger
    known, every, behind = set(ledger.known), voters(world), sync.nodes_in_state(ledger, sync.OUT, sync.RETURNING)
    files = {_valid(every, _listed(world.machines[node].disk.text, world.options.quorum)) for node in (asked, *disks)}
    if behind and any(set() < file.voting(known - behind) <= set(disks) for file in files):
        return True
    return any(file.majority(disks, known) and file.majority(disks, known | file.nodes) for file in files)


def can_commit(world: Nodes, disks: Collection[NodeId]) -> bool:
    """Return whether these nodes can commit a change without a proof about another node (safety rule 25).

    This is more than `durable`. A node that is out of sync does not count, and a returning node that is absent may have
    stored that it is in sync again.
    """
    if not disks or not durable(world, disks, next(iter(disks))):
        return False
    ledger = max((world.machines[node].memory for node in disks), key=lambda memory: memory.version).ledger
    out, behind = sync.nodes_in_state(ledger, sync.OUT), sync.nodes_in_state(ledger, sync.OUT, sync.RETURNING)
    voting = voters(world).voting(ledger.known)
    needed = (voting - behind, voting - out) if behind else ()
    return all(nodes <= set(disks) or kept(world, nodes & set(disks)) for nodes in needed)


@lru_cache(maxsize=512)
def most(nodes: tuple[NodeId, ...], device: bool, every: Voters) -> bool:
    """Return whether `nodes` have a majority of all votes. `device` is True if the quorum device votes for `nodes`."""
    return 2 * (every.votes(every.nodes & set(nodes)) + every.device * device) > every.votes(every.nodes) + every.device


def in_most(world: Nodes, node: NodeId, every: Voters) -> bool:
    """Return whether this node's ring is intact, and has the votes."""
    return node in world.totem.nodes and world.totem.lives(world.totem.nodes[node].ring) and has_votes(world, node, every)


def has_votes(world: Nodes, node: NodeId, every: Voters) -> bool:
    """Return whether this node is in a ring that has more than half of all votes.

    The total includes the votes of the nodes in `every` and of all nodes that are recorded in this node's ledger.
    """
    corosync = world.totem.nodes.get(node)
    if corosync is None:
        return False
    machine, device = world.machines[node], world.totem.arbiter.votes_for(corosync.ring)
    known = frozenset(machine.memory.ledger.known)
    own = _listed(machine.disk.text, world.options.quorum)
    nodes = corosync.ring.nodes
    return _in_most(nodes, device, every, own, known) or any(recovered(world, nodes, each) for each in nodes)


def overruled(world: Nodes, nodes: Collection[NodeId]) -> bool:
    """Return whether a recovery has gone on without all of these nodes, and none of them has stored it yet."""
    last = {node: machine.memory.version.recovery for node, machine in world.machines.items()} if world.named else {}
    return bool(last) and max(last[node] for node in nodes) < max(last.values())


def recovered(world: Nodes, nodes: Collection[NodeId], asked: NodeId) -> bool:
    """Return whether only such nodes are missing that are out of sync in `asked`'s ledger."""
    daemon = world.daemons.get(asked)
    if daemon is None or not daemon.pump.core.state.replica.ledger.extras:
        return False
    out = sync.nodes_in_state(daemon.pump.core.state.replica.ledger, sync.OUT)
    every = voters(world)
    return bool(out) and asked not in out and every.voting(every.nodes - out) <= set(nodes)


def outvoted(world: Nodes, nodes: Collection[NodeId]) -> bool:
    """Return whether these nodes are no quorum by the newest ledger among them, because too few of them are in sync.

    After a boot, less than half of the votes is too few, unless an operator has recovered it (safety rule 30).
    """
    replicas = [world.daemons[node].pump.core.state.replica for node in nodes if node in world.daemons]
    if not any(replica.ledger.extras for replica in replicas):
        return False
    ledger = max(replicas, key=lambda replica: replica.version).ledger
    behind = sync.nodes_in_state(ledger, sync.OUT, sync.RETURNING)
    every = voters(world)
    in_sync = every.voting(every.nodes - behind)
    minority = 2 * every.votes(nodes) < every.votes(every.nodes)
    if (
        behind
        and minority
        and not sync.nodes_named_in_recovery(ledger)
        and all(_has_booted(world, ledger, node) for node in in_sync)
    ):
        return True
    here = tuple(sorted(in_sync & set(nodes)))
    if not behind or in_sync <= set(nodes) or 2 * every.votes(here) >= every.votes(every.nodes):
        return False
    corosync = world.totem.nodes.get(here[0]) if here else None
    return corosync is None or not most(here, world.totem.arbiter.votes_for(corosync.ring), every)


def _has_booted(world: Nodes, ledger: Ledger, node: NodeId) -> bool:
    daemon = world.daemons.get(node)
    return daemon is not None and node in ledger.known and ledger.known[node].boot != daemon.pump.core.state.config.boot


@lru_cache(maxsize=512)
def _in_most(nodes: tuple[NodeId, ...], device: bool, every: Voters, own: Voters, known: frozenset[NodeId]) -> bool:
    # While one node or vote is added or removed, the old and new corosync.conf are both valid, because their majorities
    # overlap.
    lists = (every, _valid(every, own)) if len(every.nodes ^ own.nodes) <= 1 else (every,)
    return any(most(nodes, device, each._replace(nodes=each.nodes | known)) for each in lists)


def proof(ledger: Ledger, node: NodeId) -> Proven | None:
    """Return the ledger's proof that a node runs nothing. Returns None if there is no proof, or if it is for another boot."""
    found = ledger.proofs.get(node)
    return None if found is None or (node in ledger.known and ledger.known[node].boot != found.boot) else found


def cannot_store(world: Nodes, node: NodeId) -> bool:
    """Return whether the node's state disk refuses writes."""
    machine = world.machines[node]
    return machine.memory.full or machine.read_only


def view_records(world: Nodes, node: NodeId) -> bool:
    """Return whether the node's view has a master, and all members of the view can commit ledger changes."""
    master = False
    members = world.daemons[node].pump.core.state.group.present if node in world.daemons else ()
    for member in members:
        daemon = world.daemons.get(member)
        if daemon is None or not daemon.responsive or cannot_store(world, member) or not world.totem.hears(node, member):
            return False
        s = daemon.pump.core.state
        if not s.lease.is_valid(world.clock(member)) or not s.replica.open:
            return False
        master = master or s.role.acting
    return master and durable(world, members, node)


def is_refused(world: Nodes, node: NodeId) -> bool:
    """Return whether a node's daemon is too old to be a member, or accepts such a daemon in its ring (safety rule 57)."""
    level = world.machines[node].protocol
    if level >= REFUSES_SINCE:
        return False
    corosync = world.totem.nodes.get(node)
    beside = corosync.ring.nodes if corosync is not None else ()
    return level < OLDEST_MEMBER or any(
        each in world.daemons and world.machines[each].protocol < OLDEST_MEMBER for each in beside
    )
