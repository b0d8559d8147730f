"""Nodes, votes and quorum in the form that cman reported them. Data only, without formatting."""

from dataclasses import dataclass
from enum import Enum

from corolistener.core.fencing import eviction
from corolistener.core.model import arming, config
from corolistener.core.model.config import ConfigId, EvictionPolicy, NodeEntry, OnShutdown
from corolistener.core.model.lifecycle import Mode
from corolistener.core.model.view import Arrival
from corolistener.core.status.node import master_if_quorate
from corolistener.core.status.scope import StatusScope
from corolistener.ids import NodeId, VmName


class Presence(Enum):
    """A node's membership state. JOINING: its corosync is in the ring, but its daemon is not in the view."""

    JOINING = "joining"
    MEMBER = "member"
    LEAVING = "leaving"
    DISALLOWED = "disallowed"
    DEAD = "dead"


@dataclass(frozen=True, slots=True)
class Seat:
    """One node in the roster.

    - `gone`: why the node left the view, as observed by this daemon, or ''.
    - `awaits`: for a DISALLOWED node, the event that will end this state; otherwise ''.
    """

    entry: NodeEntry
    presence: Presence
    arrival: Arrival = Arrival()
    gone: str = ""
    awaits: str = ""

    @property
    def member(self) -> bool:
        return self.presence in (Presence.MEMBER, Presence.LEAVING)


@dataclass(frozen=True, slots=True)
class Roster:
    """All nodes by id, and the votes.

    - `expected`, `needed`: the expected votes, and the votes needed for quorum. Each value is the maximum of votequorum's value
      and the value that the majority rule requires (safety rule 3).
    - `device`: the number of votes that the quorum device has.
    - `cast`: the number of votes that the quorum device casts for this partition.
    - `in_step`: True if every member runs the corosync.conf in force and has the whole ledger on its disk.
    - `generation`: the sequence number of the ring.
    """

    me: NodeId
    seats: dict[NodeId, Seat]
    config: ConfigId
    quorate: bool
    expected: int
    needed: int
    device: int = 0
    cast: int = 0
    two_node: bool = False
    in_step: bool = True
    generation: int = 0
    cluster: str = ""
    master: NodeId | None = None
    panic: bool = False

    @property
    def present(self) -> int:
        """The votes in the ring, including the votes of the quorum device."""
        return self.cast + sum(seat.entry.votes for seat in self.seats.values() if seat.presence is not Presence.DEAD)

    @property
    def votes(self) -> dict[NodeId, int]:
        return {node: seat.entry.votes for node, seat in self.seats.items()}

    def node_name(self, node: NodeId) -> str:
        """Return a node's name for operators."""
        return config.node_display_name((seat.entry for seat in self.seats.values()), node)

    def nodes_in_state(self, presence: Presence) -> list[NodeId]:
        """Return the nodes in this state."""
        return [node for node, seat in self.seats.items() if seat.presence is presence]


def build_roster(s: StatusScope) -> Roster:
    """Return the nodes of the current nodelist, plus any nodes that are in the ring but not in the nodelist."""
    entries = {node: NodeEntry(node, "", "", 0, None, 0) for node in (s.me, *s.group.ring_nodes)}
    entries |= {entry.id: entry for entry in s.in_force.nodes}
    quorum = s.quorum
    device = max(quorum.offered, s.local_file.cluster.device)
    expected = max(quorum.expected, device + sum(entry.votes for entry in entries.values()))
    needed = max(quorum.needed, expected // 2 + 1 if quorum.exclusive else 1)
    if quorum.without:
        needed = min(needed, sum(entry.votes for node, entry in entries.items() if node not in quorum.without[-1]))
    return Roster(
        me=s.me,
        seats={node: _build_seat(s, entries[node]) for node in sorted(entries)},
        config=s.in_force.file,
        quorate=quorum.quorate,
        expected=expected,
        needed=needed,
        device=device,
        cast=quorum.device if s.group.ring_nodes else 0,
        two_node=quorum.two_node,
        generation=s.group.ring.seq,
        cluster=s.local_file.cluster.name,
        master=master_if_quorate(s),
        panic=s.replica.ledger.panic is not None,
        in_step=s.group.settled and s.replica.open and all(_has_current_config_and_ledger(s, node) for node in s.group.present),
    )


def _has_current_config_and_ledger(s: StatusScope, node: NodeId) -> bool:
    peer = s.group.peers[node]
    file = s.in_force.file
    return peer.file == file and peer.running == file.version and s.replica.acks.get(node) == s.replica.version


def _build_seat(s: StatusScope, entry: NodeEntry) -> Seat:
    node = entry.id
    if node not in s.group.present:
        return Seat(entry, Presence.JOINING if node in s.group.ring_nodes else Presence.DEAD, gone=s.group.gone.get(node, ""))
    peer = s.group.peers[node]
    maintenance = s.replica.ledger.maintenance.get(node)
    if peer.disallowed:
        return Seat(entry, Presence.DISALLOWED, peer.arrival, awaits=_what_ends_quarantine(s, node))
    leaves = (maintenance is not None and maintenance.incarnation == peer.incarnation) or (node == s.me and is_node_leaving(s))
    return Seat(entry, Presence.LEAVING if leaves else Presence.MEMBER, peer.arrival)


def _what_ends_quarantine(s: StatusScope, node: NodeId) -> str:
    if not s.quorum.quorate:
        return "quorum"
    if arming.is_ordinary_panic(s.replica.ledger.panic):
        return "recover"
    if not eviction.outdated_instances(s, node):
        return "verdict"
    if s.replica.ledger.panic is not None:
        return "arm"
    evicted = s.config.vms.disallowed is EvictionPolicy.KILL and eviction.may_be_evicted(s, node)
    return "eviction" if evicted else "operator"


def is_node_leaving(s: StatusScope) -> bool:
    """Return whether this node was asked to leave."""
    return s.departure.emptying is not None or s.mode in (Mode.LEAVING, Mode.LEFT)


def vms_blocking_shutdown(s: StatusScope, drain: bool) -> list[VmName]:
    """Return the managed VMs that block a shutdown of this node.

    `drain` is True if there is time to move VMs to other nodes.
    """
    movable = s.quorum.quorate and s.replica.ledger.panic is None and s.config.vms.on_shutdown is not OnShutdown.REFUSE
    if drain and movable:
        return []
    here = {name for name, each in s.instances.vms.items() if each.state is not None and not (each.foreign or each.rogue)}
    return sorted(here | {row.vm.name for row in s.replica.ledger.placements_on(s.me) if row.on})
