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
from corolistener.sim.machine.conffile import parse_cluster
from corolistener.sim.world.nodes import Nodes


class Voters(NamedTuple):
    """A nodelist and its votes.

    - `unequal`: (node, votes) for each node that does not have exactly one vote.
    - `device`: the votes of the quorum device.
    """

    nodes: frozenset[NodeId]
    unequal: frozenset[tuple[NodeId, int]]
    device: int

    def total_votes_of(self, nodes: Collection[NodeId]) -> int:
        """Return the total votes of these nodes."""
        return len(nodes) + sum(votes - 1 for node, votes in self.unequal if node in nodes) if self.unequal else len(nodes)

    def nodes_with_vote(self, nodes: Collection[NodeId]) -> set[NodeId]:
        """Return those of these nodes that have a vote."""
        return {node for node in nodes if (node, 0) not in self.unequal}

    def is_majority(self, nodes: Collection[NodeId], among: Set[NodeId]) -> bool:
        """Return whether `nodes` have more than half of the votes of `among`. The quorum device does not count."""
        return 2 * self.total_votes_of(among & set(nodes)) > self.total_votes_of(among)


def current_voters(world: Nodes) -> Voters:
    """Return the nodes and votes of the newest corosync.conf on any disk."""
    texts = tuple(machine.disk.text for machine in world.machines.values())
    return _voters_of_newest_conf(texts, tuple(world.machines), world.options.quorum)


@lru_cache(maxsize=512)
def _voters_of_newest_conf(texts: tuple[bytes, ...], machines: tuple[NodeId, ...], initial: QuorumOptions) -> Voters:
    version = max(parse_cluster(text).id.version for text in texts)
    newest = [_voters_of_conf(text, initial) for text in texts if parse_cluster(text).id.version == version]
    nodes = frozenset(machines) & frozenset[NodeId]().union(*(each.nodes for each in set(newest)))
    return mode(newest)._replace(nodes=nodes)  # if files of this version differ, use the most common vote counts


@lru_cache(maxsize=512)
def _voters_of_conf(text: bytes, initial: QuorumOptions) -> Voters:
    """Return the nodes and votes of a corosync.conf. An unlisted node gets the votes that it had when the run began."""
    listed = {entry.id: entry.votes for entry in parse_cluster(text).nodes}
    every = {NodeId(node): votes for node, votes in enumerate(initial.votes, 1)} | listed
    return Voters(frozenset(listed), frozenset((node, votes) for node, votes in every.items() if votes != 1), initial.device)


@lru_cache(maxsize=512)
def _valid_voters(newest: Voters, own: Voters) -> Voters:
    """Return the vote counts to use for a node whose corosync.conf has the votes `own`.

    If `own` and `newest` differ by at most one vote, their majorities overlap, and `own` is returned. Otherwise the result has
    the nodes of `own` with the vote counts of `newest`.
    """
    apart = sum(abs(newest.total_votes_of([node]) - own.total_votes_of([node])) for node in newest.nodes)
    return own if apart <= 1 else own._replace(unequal=newest.unequal)


def uses_two_node(world: Nodes) -> bool:
    """Return whether the cluster began with two_node, or a corosync has it now, because a removal has left two nodes."""
    return world.options.two_node or any(each.file.two_node for each in world.totem.nodes.values())


def have_majority(world: Nodes, nodes: Collection[NodeId]) -> bool:
    """Return whether these nodes have more than half of all nodes' votes."""
    every = current_voters(world)
    return every.is_majority(nodes, every.nodes)


def can_confirm_hold(world: Nodes, nodes: Set[NodeId], held: NodeId) -> bool:
    """Return whether `nodes` are a majority, or all nodes in sync, by the files on the disk of the node `held`."""
    machine = world.machines[held]
    own = _voters_of_conf(machine.disk.text, world.options.quorum)
    if own.is_majority(nodes, own.nodes):
        return True
    behind = sync.nodes_in_state(machine.memory.ledger, sync.OUT, sync.RETURNING)
    return bool(behind) and own.nodes_with_vote(own.nodes - behind) <= nodes


def are_irreplaceable(world: Nodes, nodes: Collection[NodeId]) -> bool:
    """Return whether the cluster cannot continue without `nodes`, because they have a majority of the votes. The total includes
    every node that is recorded in any ledger."""
    known = {node for machine in world.machines.values() for node in machine.memory.ledger.known}
    return current_voters(world).is_majority(nodes, known)


def is_durable(world: Nodes, disks: Collection[NodeId], asked: NodeId) -> bool:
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
    known = set(ledger.known)
    every = current_voters(world)
    behind = sync.nodes_in_state(ledger, sync.OUT, sync.RETURNING)
    files = {
        _valid_voters(every, _voters_of_conf(world.machines[node].disk.text, world.options.quorum)) for node in (asked, *disks)
    }
    if behind and any(set() < file.nodes_with_vote(known - behind) <= set(disks) for file in files):
        return True
    return any(file.is_majority(disks, known) and file.is_majority(disks, known | file.nodes) for file in files)


def can_commit(world: Nodes, disks: Collection[NodeId]) -> bool:
    """Return whether these nodes can commit a change without a proof about another node (safety rule 25).

    This is more than `is_durable`. A node that is out of sync does not count, and a returning node that is absent may have
    stored that it is in sync again.
    """
    if not disks or not is_durable(world, disks, next(iter(disks))):
        return False
    ledger = max((world.machines[node].memory for node in disks), key=lambda memory: memory.version).ledger
    out = sync.nodes_in_state(ledger, sync.OUT)
    behind = sync.nodes_in_state(ledger, sync.OUT, sync.RETURNING)
    voting = current_voters(world).nodes_with_vote(ledger.known)
    needed = (voting - behind, voting - out) if behind else ()
    return all(nodes <= set(disks) or have_majority(world, nodes & set(disks)) for nodes in needed)


@lru_cache(maxsize=512)
def have_majority_with_device(nodes: tuple[NodeId, ...], device: bool, every: Voters) -> bool:
    """Return whether `nodes` have a majority of all votes. `device` is True if the quorum device votes for `nodes`."""
    return (
        2 * (every.total_votes_of(every.nodes & set(nodes)) + every.device * device)
        > every.total_votes_of(every.nodes) + every.device
    )


def is_in_intact_majority_ring(world: Nodes, node: NodeId, every: Voters) -> bool:
    """Return whether this node's ring is intact, and has the votes."""
    return (
        node in world.totem.nodes
        and world.totem.is_ring_intact(world.totem.nodes[node].ring)
        and is_in_majority_ring(world, node, every)
    )


def is_in_majority_ring(world: Nodes, node: NodeId, every: Voters) -> bool:
    """Return whether this node is in a ring that has more than half of all votes.

    The total includes the votes of the nodes in `every` and of all nodes that are recorded in this node's ledger.
    """
    corosync = world.totem.nodes.get(node)
    if corosync is None:
        return False
    machine = world.machines[node]
    device = world.totem.arbiter.votes_for(corosync.ring)
    known = frozenset(machine.memory.ledger.known)
    own = _voters_of_conf(machine.disk.text, world.options.quorum)
    nodes = corosync.ring.nodes
    return _is_majority_by_any_conf(nodes, device, every, own, known) or any(
        include_all_nodes_in_sync(world, nodes, each) for each in nodes
    )


def are_overruled_by_recovery(world: Nodes, nodes: Collection[NodeId]) -> bool:
    """Return whether a recovery has gone on without all of these nodes, and none of them has stored it yet."""
    last = {node: machine.memory.version.recovery for node, machine in world.machines.items()} if world.named else {}
    return bool(last) and max(last[node] for node in nodes) < max(last.values())


def include_all_nodes_in_sync(world: Nodes, nodes: Collection[NodeId], asked: NodeId) -> bool:
    """Return whether only such nodes are missing that are out of sync in `asked`'s ledger."""
    daemon = world.daemons.get(asked)
    if daemon is None or not daemon.pump.core.state.replica.ledger.extras:
        return False
    out = sync.nodes_in_state(daemon.pump.core.state.replica.ledger, sync.OUT)
    every = current_voters(world)
    return bool(out) and asked not in out and every.nodes_with_vote(every.nodes - out) <= set(nodes)


def have_too_few_in_sync(world: Nodes, nodes: Collection[NodeId]) -> bool:
    """Return whether these nodes are no quorum by the newest ledger among them, because too few of them are in sync.

    After a boot, less than half of the votes is too few, unless an operator has recovered it (safety rule 30).
    """
    replicas = [world.daemons[node].pump.core.state.replica for node in nodes if node in world.daemons]
    if not any(replica.ledger.extras for replica in replicas):
        return False
    ledger = max(replicas, key=lambda replica: replica.version).ledger
    behind = sync.nodes_in_state(ledger, sync.OUT, sync.RETURNING)
    every = current_voters(world)
    in_sync = every.nodes_with_vote(every.nodes - behind)
    minority = 2 * every.total_votes_of(nodes) < every.total_votes_of(every.nodes)
    if (
        behind
        and minority
        and not sync.nodes_named_in_recovery(ledger)
        and all(_has_booted(world, ledger, node) for node in in_sync)
    ):
        return True
    here = tuple(sorted(in_sync & set(nodes)))
    if not behind or in_sync <= set(nodes) or 2 * every.total_votes_of(here) >= every.total_votes_of(every.nodes):
        return False
    corosync = world.totem.nodes.get(here[0]) if here else None
    return corosync is None or not have_majority_with_device(here, world.totem.arbiter.votes_for(corosync.ring), every)


def _has_booted(world: Nodes, ledger: Ledger, node: NodeId) -> bool:
    daemon = world.daemons.get(node)
    return daemon is not None and node in ledger.known and ledger.known[node].boot != daemon.pump.core.state.config.boot


@lru_cache(maxsize=512)
def _is_majority_by_any_conf(
    nodes: tuple[NodeId, ...], device: bool, every: Voters, own: Voters, known: frozenset[NodeId]
) -> bool:
    # While one node or vote is added or removed, the old and new corosync.conf are both valid, because their majorities
    # overlap.
    lists = (every, _valid_voters(every, own)) if len(every.nodes ^ own.nodes) <= 1 else (every,)
    return any(have_majority_with_device(nodes, device, each._replace(nodes=each.nodes | known)) for each in lists)


def current_proof(ledger: Ledger, node: NodeId) -> Proven | None:
    """Return the ledger's proof that a node runs nothing. Returns None if there is no proof, or if it is for another boot."""
    found = ledger.proofs.get(node)
    return None if found is None or (node in ledger.known and ledger.known[node].boot != found.boot) else found


def cannot_store(world: Nodes, node: NodeId) -> bool:
    """Return whether the node's state disk refuses writes."""
    machine = world.machines[node]
    return machine.memory.full or machine.read_only


def can_view_commit(world: Nodes, node: NodeId) -> bool:
    """Return whether the node's view has a master, and all members of the view can commit ledger changes."""
    master = False
    members = world.daemons[node].pump.core.state.group.present if node in world.daemons else ()
    for member in members:
        daemon = world.daemons.get(member)
        if daemon is None or not daemon.responsive or cannot_store(world, member) or not world.totem.can_reach(node, member):
            return False
        s = daemon.pump.core.state
        if not s.lease.is_valid(world.clock(member)) or not s.replica.open:
            return False
        master = master or s.role.acting
    return master and is_durable(world, members, node)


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
