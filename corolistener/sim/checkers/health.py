"""Determines whether the cluster has a working majority, and which proofs that majority can get about the other nodes.

The answers come from the simulated machines and their disks. They do not depend on what a core believes.

A proof is available if the lost node has an armed watchdog or a working fence agent, or can answer on the heartbeat disk. It
may come a minute after an announced restart, and up to five times `start_grace_s` later if no member has seen the node since
the cluster started or its quorum returned. Nodes without a majority also get the time in which they listen after a boot, or
doubt their network. No proof is available while the node holds.
"""

from collections.abc import Collection

from corolistener.core.fencing.proofs import RESTART_MS
from corolistener.core.ledger import sync
from corolistener.core.model import arming
from corolistener.core.model.config import ProofKind
from corolistener.core.model.rows import Ledger, Version
from corolistener.ids import NodeId
from corolistener.sim.checkers.holds import HoldEnds
from corolistener.sim.corosync import votequorum
from corolistener.sim.corosync.rings import Ring
from corolistener.sim.machine.agents import AGENT_MS, Manner
from corolistener.sim.machine.machines import Machine
from corolistener.sim.machine.shared_disk import Path
from corolistener.sim.world import accounts
from corolistener.sim.world.nodes import Daemon
from corolistener.sim.world.options import STORAGE, VmOptions
from corolistener.sim.world.world import World

MET_MS = 3000
"""The time after which the daemons of a working majority have exchanged and stored their state."""
RECOVERY_MS = 95_000
AGENT_RECOVERY_MS = 150_000
"""How long a fault may still delay a daemon after the fault has ended: the timeout of an action that hangs, and a back-off."""
START_GRACES = 5
"""A node that no member has seen is fenced after at most this many times `start_grace_ms` (safety rule 16)."""
OUTAGE_MS = 1000
NOTICED_MS = 500
"""A quorum that is away for this long ends the memory of who was seen (safety rule 41); and the tolerance for that time."""


def can_serve_unhindered(world: World, machine: Machine) -> bool:
    """Return whether no fault of this machine hinders the master's duties, or writing a file."""
    slow = machine.hung or machine.stop_ms or machine.status_lies or machine.reload_refused
    full = machine.disk.full or machine.disk.refused or machine.memory.full
    return not (slow or full or machine.reasons_unfit_for_master(world.options.cloud is not None))


def controls_vms(world: World, node: NodeId) -> bool:
    """Return whether the hypervisor of this node reports to a daemon and carries out its calls."""
    assert world.vm_world is not None
    hypervisor = world.vm_world.nodes[node].hypervisor
    return hypervisor.listener is not None and not hypervisor.frozen and not world.machines[node].hung


def has_booted_with_nodes_out(machine: Machine) -> bool:
    """Return whether this machine has booted since the ledger on its disk recorded it, and that ledger leaves nodes out."""
    ledger = machine.memory.ledger
    known = ledger.known.get(machine.id)
    recorded = known is not None and known.boot == f"boot-{machine.id}-{machine.boot}"
    return not recorded and bool(sync.nodes_in_state(ledger, sync.OUT, sync.RETURNING))


def _watchdog_counts_as_proof(options: VmOptions, ledger: Ledger, node: NodeId) -> bool:
    """Return whether the deadline of an armed watchdog proves that the node runs nothing (safety rules 1 and 19)."""
    return (
        ProofKind.WATCHDOG in options.proofs
        and (options.weak_watchdogs or not options.weak)
        and _are_all_vms_labelled(ledger, node)
    )


def _are_all_vms_labelled(ledger: Ledger, node: NodeId) -> bool:
    return not any(row.later.adopted is not None for row in ledger.placements_on(node))


class Health:
    """Tracks the working majority.

    A majority works if its ring delivers messages and has more than half of all votes, counting only nodes whose daemon runs.
    No fault may hinder one of these daemons, because that daemon might be the master or the best node for a VM.

    - `members`: the daemons of the working majority; empty if the cluster has no such majority.
    - `since`: the time of the last change of its ring or its daemons.
    - `hindered`: the last time at which a fault hindered each daemon.
    - `met`: for each node, the daemons of the last working majority that contained the node.
    - `inquorate`: for each daemon without a quorum, since when that is so.
    - `unplugged`: the last time at which the public link of each machine was dead.
    - `booted`: True if all members had booted since their ledger recorded them, when the working majority formed.
    - `agent_failed`: the last time at which the fence agent for each node was faulty.
    - `on_disk`: for each daemon that works and reaches the heartbeat disk, the time since which it has done so.
    - `held_at`: the last time at which each node had a hold in the ring of the working majority.
    """

    def __init__(self, world: World) -> None:
        self.world = world
        self.members: dict[NodeId, Daemon] = {}
        self.ring: Ring | None = None
        self.since = 0
        self.hindered: dict[Daemon, int] = {}
        self.met: dict[NodeId, frozenset[Daemon]] = {}
        self.inquorate: dict[Daemon, int] = {}
        self.unplugged: dict[NodeId, int] = {}
        self.booted = False
        self.agent_failed: dict[NodeId, int] = {}
        self.on_disk: dict[Daemon, int] = {}
        self.holds = HoldEnds(world)
        self.held_at: dict[NodeId, int] = {}

    def is_in_working_majority(self, node: NodeId) -> bool:
        """Return whether the node belongs to the working majority."""
        return node in self.members

    def steady_ms(self) -> int:
        """Return how long the working majority has been unchanged and free of the consequences of faults."""
        return self.world.heap.now - self.ready_at() if self.members else 0

    def ready_at(self) -> int:
        """Return the time from which nothing delays the working majority. The time may be in the future."""
        heard_at = self.listening_ends_at(self.members, self.since) if self.booted else self.since
        return max([heard_at, *map(self.recovered_at, self.members.values())])

    def listening_ends_at(self, nodes: Collection[NodeId], since: int) -> int:
        """Return when nodes that have booted, and are no majority, have listened for the others (safety rule 30)."""
        timing = self.world.options.timing
        if accounts.have_majority(self.world, nodes):
            return since
        return max(since + max(timing.start_grace_ms, timing.lease_ms + timing.grace_ms), self.network_doubt_ends_at(nodes))

    def network_doubt_ends_at(self, nodes: Collection[NodeId]) -> int:
        """Return when these nodes no longer doubt their network (safety rule 41). It moves on while a link is dead."""
        if accounts.have_majority(self.world, nodes):
            return 0
        doubt_ms = self.world.options.timing.doubt_ms
        return max((self.unplugged[node] + doubt_ms for node in nodes if node in self.unplugged), default=0)

    def recovered_at(self, daemon: Daemon) -> int:
        """Return the time from which no past fault of its machine delays this daemon."""
        return self.hindered[daemon] + RECOVERY_MS if daemon in self.hindered else 0

    def update_records(self) -> None:
        """Update all records."""
        world = self.world
        now = self.world.heap.now
        self._record_faults(now)
        self._record_quorum_outages(now)
        self.on_disk = {
            each: self.on_disk.get(each, now) for each in world.daemons.values() if self._can_use_heartbeat_disk(each)
        }
        ring = None
        members = {}
        for each in dict.fromkeys(corosync.ring for corosync in world.totem.nodes.values()):
            if not world.totem.is_ring_intact(each):
                continue
            there = {node: world.daemons[node] for node in each.nodes if self.takes_part_in_ring(node, each)}
            if self._is_working_majority(there):
                ring = each
                members = there
        if (ring, members) != (self.ring, self.members):
            self.ring = ring
            self.members = members
            self.since = now
            self.booted = all(has_booted_with_nodes_out(each.machine) for each in members.values())
        elif now >= self.since + MET_MS:
            self.met |= dict.fromkeys(members, frozenset(members.values()))
        for node in ring.nodes if ring is not None else ():
            if self.holds.is_holding(node):
                self.held_at[node] = now

    def _record_quorum_outages(self, now: int) -> None:
        world = self.world
        every = accounts.current_voters(self.world)
        self.unplugged |= {node: now for node, machine in world.machines.items() if machine.ailments.unplugged}
        lacking = (daemon for node, daemon in world.daemons.items() if not self._is_quorate(node, every))
        self.inquorate = {daemon: self.inquorate.get(daemon, now) for daemon in lacking}
        outage_ms = world.options.timing.lease_ms if every.device else OUTAGE_MS
        if forgetful := {daemon for daemon, since in self.inquorate.items() if now >= since + outage_ms - NOTICED_MS}:
            self.met.update({node: daemons - forgetful for node, daemons in self.met.items()})

    def _is_quorate(self, node: NodeId, every: accounts.Voters) -> bool:
        world = self.world
        if node not in world.totem.nodes or not world.daemons[node].connected:
            return False
        nodes = world.totem.nodes[node].ring.nodes
        if accounts.include_all_nodes_in_sync(world, nodes, node) or accounts.have_too_few_in_sync(world, nodes):
            return not accounts.have_too_few_in_sync(world, nodes)
        return world.totem.is_quorate(node) and (world.options.two_node or accounts.is_in_majority_ring(world, node, every))

    def _record_faults(self, now: int) -> None:
        world = self.world
        vm_world = self.world.vm_world
        for node, daemon in world.daemons.items():
            if not can_serve_unhindered(world, daemon.machine) or not self._can_host_vms(node):
                self.hindered[daemon] = now
        for node, at in vm_world.nodes.items() if vm_world is not None else ():
            if at.agent.manner is not Manner.WORKS:
                self.agent_failed[node] = now

    def _can_use_heartbeat_disk(self, daemon: Daemon) -> bool:
        """Return whether nothing keeps this daemon from sending or answering a poison request."""
        lane = self.world.shared_disk
        machine = daemon.machine
        if lane is None or lane.paths[machine.id] != Path():
            return False
        return daemon.responsive and not (daemon.poisoned or daemon.asked) and self.hindered.get(daemon) != self.world.heap.now

    def _poison_answered_at(self, ledger: Ledger, node: NodeId) -> list[int]:
        """Return the time by which the lost node has answered a poison request; empty if it cannot."""
        lane = self.world.shared_disk
        daemon = self.world.daemons.get(node)
        disk = self.world.options.disk
        if (
            lane is None
            or disk is None
            or daemon is None
            or not _are_all_vms_labelled(ledger, node)
            or arming.notice_of(ledger.known[node])
        ):
            return []
        if accounts.uses_two_node(self.world) and daemon.pump.core.state.lease.ends is not None:
            return []  # a single node keeps its lease, and a node with a lease obeys no request
        both = [daemon, *self.members.values()]
        own = daemon.pump.core.state.replica.ledger
        if not all(each in self.on_disk for each in both) or (own.cluster, own.owned) != (ledger.cluster, True):
            return []
        times = [self.ready_at(), *map(self.on_disk.__getitem__, both), *(at + disk.stale_ms for at in lane.hindered.values())]
        recovered = self.hindered[daemon] + RECOVERY_MS if daemon in self.hindered else 0
        return [max(*times, recovered) + self.silence_limit_ms(node)]

    def _can_host_vms(self, node: NodeId) -> bool:
        """Return whether no fault of the hypervisor, the storage or the settings keeps this node from taking VMs."""
        vm_world = self.world.vm_world
        if vm_world is None:
            return True
        hypervisor = vm_world.nodes[node].hypervisor
        known = node not in vm_world.blind and node not in vm_world.other_settings
        return known and hypervisor.answers and not hypervisor.full and STORAGE in hypervisor.storages

    def takes_part_in_ring(self, node: NodeId, ring: Ring) -> bool:
        """Return whether the node's daemon takes part in the ring."""
        daemon = self.world.daemons.get(node)
        carried = not ring.held and ring.lost is None and not accounts.is_refused(self.world, node)
        return carried and daemon is not None and daemon.responsive and daemon.connected and not daemon.poisoned

    def _is_working_majority(self, there: dict[NodeId, Daemon]) -> bool:
        """Return whether these daemons of one ring are a working majority."""
        return self._is_quorate_and_unhindered(there) and accounts.can_commit(self.world, there)

    def _is_quorate_and_unhindered(self, there: dict[NodeId, Daemon]) -> bool:
        """Return whether these daemons of one ring have a quorum, and no fault hinders one of them."""
        world = self.world
        first = next(iter(there), None)
        if first is None or world.totem.deaf or first in world.totem.strangers or accounts.have_too_few_in_sync(world, there):
            return False
        if any(each.asked or self.hindered.get(each) == world.heap.now for each in there.values()):
            return False
        ring = world.totem.nodes[first].ring
        every = accounts.current_voters(world)
        counted = len(there) == len(ring.nodes) or every.total_votes_of(there) >= votequorum.votes_needed(ring.votes, first)
        if accounts.include_all_nodes_in_sync(world, there, first) or accounts.are_overruled_by_recovery(world, there):
            return not accounts.are_overruled_by_recovery(world, there)
        if not world.totem.is_quorate(first):
            return False
        return counted and (
            world.options.two_node
            or accounts.have_majority_with_device(tuple(there), world.totem.arbiter.votes_for(ring), every)
        )

    def newest_ledger(self) -> Ledger:
        """Return the newest ledger on the disks of the working majority."""
        return max((each.machine.memory for each in self.members.values()), key=lambda memory: memory.version).ledger

    def can_commit(self) -> bool:
        """Return whether the members with an intact ledger are a majority (safety rule 7)."""
        machines = [each.machine for each in self.members.values()]
        intact = [m.id for m in machines if m.memory.version != Version() and m.went_back != m.memory.writes]
        return bool(intact) and accounts.is_durable(self.world, intact, intact[0])

    def has_majority_met(self, node: NodeId) -> bool:
        """Return whether a daemon of the working majority has been in a working majority with this node."""
        return not self.met.get(node, frozenset()).isdisjoint(self.members.values())

    def longest_wait_for_node_ms(self, node: NodeId) -> int:
        """Return the longest time that the working majority gives this node to appear."""
        return 0 if self.has_majority_met(node) else START_GRACES * self.world.options.timing.start_grace_ms

    def silence_limit_ms(self, node: NodeId) -> int:
        """Return the time within which the working majority counts the node as lost, and the node's lease and grace end."""
        timing = self.world.options.timing
        known = self.newest_ledger().known.get(node)
        lease_ms = max(timing.lease_ms, known.lease_ms if known is not None else 0)
        stop_ms = max(timing.grace_ms, known.stop_ms if known is not None else 0)
        in_ring = self.ring is not None and node in self.ring.nodes
        return timing.restart_ms + timing.hello_ms + lease_ms * (1 + in_ring) + stop_ms

    def provable_at(self, node: NodeId) -> int | None:
        """Return the time by which the working majority can prove that this node runs nothing; None if it cannot."""
        vm_world = self.world.vm_world
        timing = self.world.options.timing
        ledger = self.newest_ledger()
        known = ledger.known.get(node)
        if vm_world is None or known is None or ledger.panic is not None or not self.can_commit():
            return None
        options = vm_world.options
        lost = max(self.ready_at(), self.held_at.get(node, 0)) + self.silence_limit_ms(node)
        if accounts.current_proof(ledger, node) is not None:
            return lost
        waited = max(lost + self.longest_wait_for_node_ms(node), self.network_doubt_ends_at(self.members))
        found = []
        restarted_at = self.world.machines[node].restarted_at
        if restarted_at is not None:
            waited = max(waited, restarted_at + RESTART_MS)
        if known.watchdog_ms and _watchdog_counts_as_proof(options, ledger, node) and not self.world.options.two_node:
            found.append(lost + known.watchdog_ms + timing.margin_ms)
        found += self._poison_answered_at(ledger, node) if ProofKind.DISK in options.proofs else []
        if ProofKind.AGENT in options.proofs and options.agents:
            repaired = self.agent_failed[node] + AGENT_RECOVERY_MS if node in self.agent_failed else 0
            takes_ms = vm_world.nodes[node].agent.latency_ms or AGENT_MS[2]
            found.append(max(waited, repaired) + options.witness_hold_ms + takes_ms + timing.agent_ms)
        return max(min(found), waited) if found else None
