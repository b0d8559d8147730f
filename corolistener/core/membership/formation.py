"""View formation decides which daemons share one view, and how that view changes.

Safety rule 22, a restart changes nothing: A daemon that restarts in time changes nothing for the other nodes. Its node is not
quarantined for the restart, and does not escape a quarantine by it.

CPG does not report node priorities. So every daemon sends a Hello whenever a daemon may have joined, and the view is computed
from these Hellos alone. All members receive the same Hellos in the same order and compute the same view. If a view only loses
members, no new exchange of Hellos (a round) is needed. During a round, the previous view stays in force without its lost nodes.

A node that was really lost is not listed in the others' Hellos, because all members learn of a loss at the same point in the
message order. A new process compares its instances with the committed ledger before it resumes any. If one is outdated and no
managed VM runs there, its next Hello asks for the quarantine, unless the node is master by then. The time until an eviction
runs on through that restart.

A daemon that ends for a restart leaves the CPG group explicitly, and corosync reports any other end as a dead process. So the
announcement needs no message. It only delays fence agents and poison requests, so no proof depends on it.

A *primary view* is one that may decide for the cluster. A node's *epoch* is the last primary view that it was part of. A
replicated counter would need a round of messages before every takeover, and could die with the only node that knows it. With
two_node, a view is primary only if no unreachable node might run the service, or if it has committed a term. So the waiting
side does not count as newer after a split. If /var/lib/corosync is deleted while all other nodes are down, a ring sequence may
be used again. That only changes the master, because the possible holders of the service do not depend on epochs.
"""

from dataclasses import dataclass

from corolistener.core.membership import stale_replicas
from corolistener.core.model.config import ConfigId, NodeEntry
from corolistener.core.model.health import Health, needs_behind_devices
from corolistener.core.model.levels import PROTOCOL
from corolistener.core.model.reports import NO_INVENTORY, Inventory
from corolistener.core.model.rows import Known, Version
from corolistener.core.model.view import Arrival, Epoch, RingId
from corolistener.core.model.vm import Capacity, Network
from corolistener.core.protocol.messages import Committed, Hello
from corolistener.ids import NodeId


@dataclass(frozen=True, slots=True)
class Peer:
    """The data about one member of the view, from its Hello and its later messages. This node has a `Peer` too."""

    boot: str
    incarnation: str
    file: ConfigId
    running: int = 0
    disallowed: bool = False
    holding: bool = False
    ledger: Version = Version()
    doubt: str = ""
    """Why the member's ledger may lack committed changes (core/ledger/witnesses); '' if the ledger is trusted."""
    owner: str = ""
    """The cluster that the member's ledger belongs to."""
    owned: bool = False
    known: Known | None = None
    capacity: Capacity | None = None
    relied_on: tuple[tuple[str, str], ...] = ()
    hypervisor: bool = True
    unable: str = ""
    """Why the member cannot take the duties of a master; '' if it can."""
    unfenced: tuple[tuple[NodeId, str], ...] = ()
    """The lost nodes that the member's fence agents could not switch off, with the error messages of the agents."""
    inventory: Inventory = NO_INVENTORY
    protocol: int = PROTOCOL
    """The highest protocol level that the member supports."""
    arrival: Arrival = Arrival()
    fences: tuple[NodeId, ...] | None = None
    agents_by_name: tuple[NodeId, ...] = ()
    health: Health = Health()
    leaving: bool = False
    without: tuple[tuple[NodeId, ...], ...] = ()
    abstains: bool = False

    @property
    def networks(self) -> tuple[Network, ...]:
        return self.capacity.networks if self.capacity is not None else ()

    @property
    def cut_off(self) -> dict[str, str]:
        """The needs of VMs that do not reach the network on this member, each with the failed device."""
        return needs_behind_devices(dict(self.health.uplinks), self.networks)


NOWHERE = Epoch()
"""The epoch of a process that was never part of a primary view."""


def peer_from_hello(node: NodeId, hello: Hello, disallowed: bool, doubt: str = "", behind: bool = False) -> Peer:
    """Return the `Peer` that a Hello describes. `behind` is True if the cluster has continued without the node."""
    announced = hello.boot, hello.lease_ms, hello.grace_ms, hello.watchdog_ms, hello.weak, hello.stop_ms
    known = Known(node, *announced, hello.later) if hello.lease_ms else None
    return Peer(
        boot=hello.boot,
        incarnation=hello.incarnation,
        file=hello.file,
        running=hello.running,
        disallowed=disallowed,
        holding=hello.holding,
        ledger=hello.ledger,
        doubt=doubt,
        owner=hello.owner,
        owned=hello.owned,
        known=known,
        capacity=hello.capacity,
        relied_on=hello.relied_on,
        hypervisor=hello.hypervisor,
        unable=hello.unable,
        health=hello.health,
        leaving=hello.leaving,
        without=hello.without,
        abstains=hello.abstains,
        fences=hello.fences,
        agents_by_name=hello.agents_by_name,
        inventory=hello.inventory,
        protocol=hello.protocol,
        arrival=Arrival(hello.ring.seq, hello.ring_wall_s) if behind or hello.arrival is None else hello.arrival,
    )


@dataclass(frozen=True, slots=True)
class Formed:
    """The result of a state exchange: the new view, which is identical on all members."""

    peers: dict[NodeId, Peer]
    agreed: ConfigId
    nodes: tuple[NodeEntry, ...]
    database: bool
    epoch: Epoch
    holders: frozenset[NodeId]
    unattended: frozenset[NodeId]
    pending: frozenset[NodeId]
    master: NodeId | None
    remembering: frozenset[NodeId]
    left_behind: frozenset[NodeId]
    starting: bool
    """True during cluster startup: no member has yet seen a master that was able to act."""
    first: NodeId
    met: frozenset[NodeId] = frozenset()
    recovery: int = 0
    """The number of the last `recover --without` that a member's trusted ledger has."""


def form_view(hellos: dict[NodeId, Hello], ring: RingId, committed: Committed | None = None) -> Formed:
    """Compute the view from the Hellos of a round and the configuration that was committed meanwhile. A pure function.

    The newest epoch wins, and a node with an older epoch counts as left behind. There are two exceptions: only the node's
    daemon restarted (the other members list it as `pending`), or the node never left the view (`_nodes_that_never_left`). A
    node that was left behind and held master duties or VMs is quarantined (`disallowed`) until the master readmits it. If all
    nodes would be quarantined, the nodes with the newest epoch are exempt, unless another node's daemon is restarting.
    Missing a recovery quarantines a node, whatever its epoch.
    """
    doubtful = stale_replicas.find_untrusted_ledgers(hellos)
    recovery = _last_recovery(hellos, doubtful)
    overruled = _nodes_missing_recovery(hellos, recovery)
    current, pending, behind = _group_by_epoch({node: hello for node, hello in hellos.items() if node not in overruled})
    behind |= overruled
    first = hellos[min(current, key=lambda node: (-hellos[node].agreed.version, node))]
    force = committed if committed is not None and committed.config.version > first.agreed.version else None
    shut_out = _nodes_to_quarantine(hellos, current, behind, overruled)
    holders, unattended = _possible_holders(hellos, current)
    return Formed(
        peers={
            n: peer_from_hello(n, hello, n in shut_out, doubtful.get(n, ""), n in behind) for n, hello in sorted(hellos.items())
        },
        agreed=force.config if force is not None else first.agreed,
        nodes=force.nodes if force is not None else first.nodes,
        database=any(hellos[node].database for node in current),
        epoch=_next_epoch(hellos, ring),
        holders=holders,
        unattended=unattended,
        pending=pending - set(hellos),
        master=first.master or None,
        remembering=frozenset(n for n, hello in hellos.items() if hello.epoch != NOWHERE),
        left_behind=behind,
        starting=all(hello.epoch == NOWHERE or hello.starting for hello in hellos.values()),
        first=first.first,
        met=frozenset(hellos).union(*(hello.met for hello in hellos.values())),
        recovery=recovery,
    )


def _last_recovery(hellos: dict[NodeId, Hello], doubtful: dict[NodeId, str]) -> int:
    return max((hello.ledger.recovery for node, hello in hellos.items() if node not in doubtful), default=0)


def _nodes_missing_recovery(hellos: dict[NodeId, Hello], last: int) -> frozenset[NodeId]:
    """Return the nodes whose ledger is from before the last `recover --without` that a member knows (safety rule 30)."""
    return frozenset(node for node, hello in hellos.items() if hello.ledger != Version() and hello.ledger.recovery < last)


def _group_by_epoch(hellos: dict[NodeId, Hello]) -> tuple[list[NodeId], frozenset[NodeId], frozenset[NodeId]]:
    """Return three groups of nodes: those with the newest epoch (sorted), those that are restarting, and those left behind."""
    key = {node: (hello.epoch, not hello.lease_expired) for node, hello in hellos.items()}
    newest = max(key.values())
    current = sorted(node for node in hellos if key[node] == newest)
    pending = frozenset(n for node in current for n in hellos[node].pending)
    kept = pending | _nodes_that_never_left(hellos, current)
    behind = frozenset(node for node in hellos if key[node] != newest and node not in kept)
    return current, pending, behind


def _nodes_to_quarantine(
    hellos: dict[NodeId, Hello], current: list[NodeId], behind: frozenset[NodeId], overruled: frozenset[NodeId]
) -> set[NodeId]:
    """Return the nodes that must wait until the master readmits them."""
    shut_out = {
        node
        for node, hello in hellos.items()
        if hello.disallowed or node in overruled or (node in behind and (hello.held_resources or hello.holding))
    }
    restarting = any(other not in hellos for node in current for other in hellos[node].pending)
    if shut_out >= set(hellos) and not restarting:
        shut_out -= set(current)
    return shut_out


def _possible_holders(hellos: dict[NodeId, Hello], current: list[NodeId]) -> tuple[frozenset[NodeId], frozenset[NodeId]]:
    """Return two sets: the nodes that may still run the service, and those of them for which a proof is needed."""
    # Ignore the `claims` (nodes that may run the service) from nodes with an older epoch. They can name a node that is already
    # known to have stopped the service, and no member could prove that stop again.
    told = hellos.values() if hellos[current[0]].epoch == NOWHERE else [hellos[node] for node in current]
    claimed = {n for hello in told for n in hello.claims if n not in hellos}
    claimed |= {node for node, hello in hellos.items() if hello.holding}
    unattended = frozenset(n for hello in hellos.values() for n in hello.unattended if n not in hellos and n in claimed)
    return frozenset(claimed), unattended


def _next_epoch(hellos: dict[NodeId, Hello], ring: RingId) -> Epoch:
    """Return the epoch of the new view. Its step is one higher than the highest step that any member has had in this ring."""
    step = max((hello.epoch.step for hello in hellos.values() if hello.epoch.seq == ring.seq), default=-1)
    return Epoch(ring.seq, step + 1)


def _nodes_that_never_left(hellos: dict[NodeId, Hello], current: list[NodeId]) -> frozenset[NodeId]:
    """Return the nodes that never left the view: they kept their lease, and every node in `current` lists them in its Hello.

    The newest view cannot have continued without such a node, even if the node's Hello has an older `epoch`. An older epoch has
    two harmless causes. First, a restarted daemon has no epoch until it has received the vote counts. Second, the epoch can
    advance while a Hello is in flight.
    """
    views = [hellos[node].view for node in current]
    return frozenset(
        n for n, hello in hellos.items() if not hello.lease_expired and all(n in view for view in (hello.view, *views))
    )
