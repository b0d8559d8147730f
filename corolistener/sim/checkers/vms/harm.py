"""Checks that the cluster destroys no VM, and takes no node's power, unless that lets something run.

It judges by the simulated machines alone. Such a loss is a violation, unless an entry of sim/allowances covers it.

Another side can take over if it has a quorum and the storage. A half also needs a public link that has been up for
`start_grace_s`, or has carried the whole ring since, unless it has won the disk's vote while the others were off. After an
outage of the quorum, the node must have been awaited for `start_grace_s`. sim/checkers/progress then demands that this side
runs the VM, if it fits. In xapi mode, another side counts only after xapi's timeout
(`nodes 3 xapi=60s`; plain `xapi` has fast timers).
"""

from typing import NamedTuple

from corolistener.core.fencing import endurance, kinds, offers
from corolistener.core.fencing.endurance import Means
from corolistener.core.model.config import OnShutdown
from corolistener.core.model.migration import moves
from corolistener.core.model.needs import mirrors_of
from corolistener.core.model.reports import Pause
from corolistener.core.model.rows import Known
from corolistener.core.protocol.actions import CancelFence, Fence, MigrateVm, ResumeVm, StopVm, TicketedAction
from corolistener.core.state import State
from corolistener.ids import NodeId, VmName
from corolistener.sim.allowances import Allowance
from corolistener.sim.checkers.rule import Records, VmRule
from corolistener.sim.checkers.vms.sides import SLACK_MS, Sides
from corolistener.sim.corosync.rings import Ring
from corolistener.sim.machine.instances import Instance, original_name_of
from corolistener.sim.machine.machines import Machine
from corolistener.sim.machine.shared_disk import Path
from corolistener.sim.world import accounts
from corolistener.sim.world.nodes import Daemon
from corolistener.sim.world.options import OTHER_STORAGE, STORAGE
from corolistener.sim.world.xapi import Xapi

LOOK_MS = 100
NO_HEIR = "although no other side has a quorum, a network and the storage"


class Move(NamedTuple):
    """A migration: its target, the daemon there, and its beginning."""

    to: NodeId
    daemon: Daemon | None
    at: int
    job: str = ""


def _happened_since(times: dict[NodeId, int], node: NodeId, at: int) -> bool:
    """Return whether the node has a time, and it is not before `at`. Early in a run, `at` is negative."""
    return node in times and times[node] >= at


class HarmChecker(VmRule):
    """Judges each destruction of an instance, and each loss of power that the cluster causes.

    - `replaceable`: for each node, the last time at which another side could have run its VMs.
    - `succeeded`: the same for the service, which needs no storage.
    - `failed`: for each node, the last time at which its hypervisor, or the core of its daemon, had a fault.
    - `stalled`: the same for a fault of its daemon, corosync, service or block, or an order to leave without a quorum.
    - `unflushed`: for each node, the last time at which it had pending writes or no storage, in too long an outage.
    - `united`: for each node, the last time at which it was in the only side.
    - `fenced`: the nodes whose last fence was justified when its agent was started, or was cancelled in time.
    - `fencer`: for each node, the node that last started an agent against it.
    - `misled`: for each of these nodes, the daemon of its fencer, if that was misled at the last look.
    - `forfeit`: the instances whose destruction was justified when it was first tried.
    - `moving`: the VMs whose migration has begun, until they run undisturbed again.
    - `resumed`: when each node last began to resume each VM.
    - `unbeaten_at`: for each node, the last time at which it did not write to a heartbeat disk.
    - `daemons`: the last daemon of each node.
    - `served`: the node that last ran the service.
    """

    def __init__(self, records: Records) -> None:
        super().__init__(records)
        self.sides = Sides(self.world)
        self.next_at = 0
        self.rings: list[Ring] = []
        self.daemon_count = 0
        self.replaceable: dict[NodeId, int] = {}
        self.succeeded: dict[NodeId, int] = {}
        self.failed: dict[NodeId, int] = {}
        self.stalled: dict[NodeId, int] = {}
        self.unflushed: dict[NodeId, int] = {}
        self.united: dict[NodeId, int] = {}
        self.fenced: set[NodeId] = set()
        self.fencer: dict[NodeId, NodeId] = {}
        self.misled: dict[NodeId, Daemon] = {}
        self.forfeit: set[Instance] = set()
        self.moving: dict[VmName, Move] = {}
        self.resumed: dict[tuple[NodeId, VmName], int] = {}
        self.served: NodeId | None = None
        self.unbeaten_at: dict[NodeId, int] = {}
        self.daemons = dict(self.world.daemons)

    def check_cluster(self, able: dict[NodeId, State]) -> str | None:
        rings = [corosync.ring for corosync in self.world.totem.nodes.values()]
        has_changed = rings != self.rings or len(self.world.daemons) != self.daemon_count
        if self.world.heap.now >= self.next_at or has_changed:  # a ring may last a moment, and no event follows the last daemon
            self.rings = rings
            self.daemon_count = len(self.world.daemons)
            self._update_records()
        return None

    def _update_records(self) -> None:
        world = self.world
        now = self.world.heap.now
        self.next_at = now + LOOK_MS
        self.sides.update_records()
        self.daemons |= world.daemons
        self._record_fencers()
        if len(self.sides.now) == 1:
            self.united |= {node: now for node, at in self.sides.served.items() if at == now}
        self.moving = {name: move for name, move in self.moving.items() if not self._has_move_ended(name)}
        self._record_moves_from_ledger()
        self.unbeaten_at |= {node: now for node in world.machines if not self._can_write_heartbeat(node)}
        for node, machine in world.machines.items():
            if machine.service:
                self.served = node
            if self._is_replaceable(node):
                self.replaceable[node] = now
            if node == self.served and not self.sides.is_in_a_side(node) and self.sides.possible_successors(node):
                self.succeeded[node] = now
            self._record_faults(machine, now)

    def _record_moves_from_ledger(self) -> None:
        """Record the moves that the ledger shows before, or without, an action `MigrateVm`. The migration of a VM with mirrors
        begins with the wait for their promotion on the target.

        In a user's migration, no daemon of the target can say that the VM never ran there.
        """
        if not (self.vm_world.options.mirrors or self.vm_world.options.progress):
            return
        for name, row in self.vm_world.newest().placements.items():
            if (job := moves.user_job_of(row)) and (name not in self.moving or self.moving[name].job != job):
                self.moving[name] = Move(row.to, None, self.world.heap.now, job)
            elif row.to and row.live and mirrors_of(row.vm):
                self.moving.setdefault(name, Move(row.to, self.world.daemons.get(row.to), self.world.heap.now))

    def _record_fencers(self) -> None:
        self.fenced |= {node for node, daemon in self.misled.items() if not daemon.alive}
        self.misled = {
            node: self.daemons[master] for node, master in self.fencer.items() if self.sides.is_master_misled(master, node)
        }

    def _record_faults(self, machine: Machine, now: int) -> None:
        node = machine.id
        if machine.powered and self._has_hypervisor_or_core_fault(machine):
            self.failed[node] = now
        if machine.powered and (self._is_node_stalled(machine) or self._was_forced_to_leave(node)):
            self.stalled[node] = now
        if self._has_writes_or_no_storage(node) and self._outage_exceeds(
            node, endurance.survivable_full_outage_ms(self._endurance_means_of(node))
        ):
            self.unflushed[node] = now

    def _has_writes_or_no_storage(self, node: NodeId) -> bool:
        hypervisor = self.vm_world.nodes[node].hypervisor
        return bool(hypervisor.writing or hypervisor.awaited_mirrors) or STORAGE not in hypervisor.storages

    def _can_write_heartbeat(self, node: NodeId) -> bool:
        lane = self.world.shared_disk
        daemon = self.world.daemons.get(node)
        return lane is not None and lane.paths[node] == Path() and daemon is not None and daemon.responsive

    def _has_move_ended(self, name: VmName) -> bool:
        hypervisors = [at.hypervisor for at in self.vm_world.nodes.values()]
        running = [each.instances[name].running for each in hypervisors if name in each.instances]
        return running == [True] and name not in self.vm_world.newest().moving

    def _is_replaceable(self, node: NodeId) -> bool:
        """Return whether the node has lost its quorum or its storage, and other nodes have both. Its own block is no loss."""
        nodes = self.vm_world.nodes
        lost = nodes[node].path.wire or self.vm_world.mirrors.has_lost_disk(node)
        apart = len(self.sides.now) != 1 or not self.sides.is_in_a_side(node)
        if not lost and not apart:
            return False
        heirs = self.sides.possible_successors(node)
        if any(not nodes[other].path.state for other in heirs):
            return True
        return apart and any(self._has_other_storage_for(other, node) for other in heirs)

    def _has_other_storage_for(self, heir: NodeId, node: NodeId) -> bool:
        """Return whether a VM of the node needs only the second storage, which a failed path leaves to the heir."""
        nodes = self.vm_world.nodes
        needs_only_it = any(each.vm.storages == {OTHER_STORAGE} for each in nodes[node].hypervisor.instances.values())
        return needs_only_it and OTHER_STORAGE in nodes[heir].hypervisor.storages

    def _has_hypervisor_or_core_fault(self, machine: Machine) -> bool:
        hypervisor = self.vm_world.nodes[machine.id].hypervisor
        daemon = self.world.daemons.get(machine.id)
        unseen = not hypervisor.answers or machine.id in self.vm_world.blind
        unseen = unseen or (self.world.xapi is not None and machine.id in self.world.xapi.sick)
        return bool(unseen or hypervisor.full or bool(machine.hung) or (daemon is not None and daemon.poisoned))

    def _is_node_stalled(self, machine: Machine) -> bool:
        daemon = self.daemons.get(machine.id)
        if machine.frozen or machine.stop_ms or machine.unkillable_ms or machine.failing_kills:
            return True
        path = self.vm_world.nodes[machine.id].path
        if path.leaks and (path.blocked or self._has_writes_or_no_storage(machine.id)):
            return True
        if daemon is None or machine.booting:
            return False
        return daemon.paused or not (daemon.alive or daemon.left)

    # Instances

    def check_before_effect(self, machine: Machine, action: TicketedAction) -> str | None:
        if isinstance(action, MigrateVm):
            self.moving[action.name] = Move(action.to, self.world.daemons.get(action.to), self.world.heap.now)
        elif isinstance(action, ResumeVm):
            self.resumed[machine.id, action.name] = self.world.heap.now
        elif isinstance(action, Fence):
            self._update_records()
            self.fenced.discard(action.node)
            self.fencer[action.node] = machine.id
            if self._may_lose_power(action.node) or Allowance.JUST_BACK.covers(self._has_just_returned(action.node)):
                self.fenced.add(action.node)
        elif isinstance(action, CancelFence) and self._may_fence(action.node):
            self.fenced.add(action.node)  # the agent may have sent its command
        elif isinstance(action, StopVm) and self.world.xapi is None:
            return self._check_destruction(machine.id, action.name)
        return None

    def _check_destruction(self, node: NodeId, name: VmName) -> str | None:
        instance = self.vm_world.nodes[node].hypervisor.instances.get(name)
        if instance is None:
            return None
        self._update_records()
        if not self._may_lose_memory(node, instance):
            if self._is_only_asked_to_shut_down(node, instance):
                return f"node {node} cuts the power of {name}, whose guest was only asked to shut down"
            return f"node {node} destroys {name}, {NO_HEIR}"
        self.forfeit.add(instance)
        return None

    def _may_lose_memory(self, node: NodeId, instance: Instance) -> bool:
        if (
            instance in self.forfeit
            or not self._has_newest_memory(node, instance)
            or self._has_cause_outside_cluster(node, instance)
        ):
            return True
        return (
            self._can_be_taken_over(node, instance)
            or Allowance.LOCK_TIMER.covers(self._has_lock_timer_ended(node, instance))
            or Allowance.SEEMS_STRANDED.covers(self._seems_stranded(node, instance))
        )

    def _seems_stranded(self, node: NodeId, instance: Instance) -> bool:
        """Return whether the VM leaves a storage whose return no daemon can know of. `StorageChecker` judges the move."""
        nodes = self.vm_world.nodes
        path = nodes[node].path
        row = self.vm_world.newest().row_of(instance.vm)
        if path.state or not path.noticed or row is None or STORAGE not in row.vm.storages:
            return False
        return row.to in self.sides.possible_successors(node) and not nodes[row.to].path.state

    def _has_newest_memory(self, node: NodeId, instance: Instance) -> bool:
        """Return whether the VM has run in this instance, and has run in no other since."""
        executions = self.vm_world.executions
        image = original_name_of(instance.vm)
        if running := executions.now.get(image):
            return instance.running and len(running) == 1
        last = next((each for each in reversed(executions.past) if each.vm == image), None)
        return last is not None and last.node == node and instance.ran

    def _has_cause_outside_cluster(self, node: NodeId, instance: Instance) -> bool:
        """Return whether a user, an operator or a failure of the guest or the node is the cause."""
        users = self.vm_world.users
        name = instance.vm.name
        stopped = not users.wanted.get(name) or name in users.shut_down
        protected = self._is_only_asked_to_shut_down(node, instance)
        return (
            Allowance.USERS_CAUSE.covers((stopped and not protected) or name in users.doubled or instance in users.forced)
            or Allowance.GUEST_FAILED.covers(instance.pause is Pause.PANICKED)
            or Allowance.GUEST_FAILED.covers(instance.ending and not protected and node not in self.sides.deserted)
            or Allowance.NAMED_MAY_HAVE_RUN.covers(self.world.named and not instance.running)
            or Allowance.NODE_FAILED.covers(_happened_since(self.failed, node, self._stopped_at(node, instance) - SLACK_MS))
            or Allowance.MADE_TO_LEAVE.covers(self._was_forced_to_leave(node))
            or self._may_have_moved(node, instance)
        )

    def _is_only_asked_to_shut_down(self, node: NodeId, instance: Instance) -> bool:
        """Return whether a running guest was asked to shut down, on a node that stays. No time then justifies a cut."""
        daemon = self.daemons.get(node)
        return instance.running and instance.ending and not (daemon is not None and daemon.asked)

    def _may_have_moved(self, node: NodeId, instance: Instance) -> bool:
        """Return whether the VM's migration is not over, and its target cannot have said that the VM never ran there."""
        move = self.moving.get(instance.vm.name)
        if move is None:
            return False
        to = move.to
        if node != to and not instance.sent:
            return False
        at = move.at - SLACK_MS
        disturbed = any(_happened_since(each, to, at) for each in (self.failed, self.stalled, self.replaceable))
        if move.job and node == to:
            return Allowance.TARGET_DISTURBED.covers(disturbed)
        if move.job:
            return not instance.running and Allowance.TARGET_DISTURBED.covers(
                disturbed or _happened_since(self.sides.lacked, to, at)
            )
        return Allowance.TARGET_DISTURBED.covers(disturbed) or self._own_move_is_in_doubt(node, instance.vm.name, move)

    def _own_move_is_in_doubt(self, node: NodeId, name: VmName, move: Move) -> bool:
        same = move.daemon is not None and move.daemon is self.world.daemons.get(move.to) and not move.daemon.asked
        resumed_at = self.resumed.get((move.to, name))
        return (
            Allowance.TARGET_DISTURBED.covers(not same)
            or Allowance.TARGET_RESUMED.covers(resumed_at is not None and resumed_at >= move.at - SLACK_MS)
            or Allowance.ARRIVAL_GIVEN_UP.covers(node == move.to)
        )

    def _stopped_at(self, node: NodeId, instance: Instance) -> int:
        hypervisor = self.vm_world.nodes[node].hypervisor
        if not instance.running:
            return instance.since
        return hypervisor.isolated_at if hypervisor.is_isolated(instance.vm.name) else self.world.heap.now

    def _was_forced_to_leave(self, node: NodeId) -> bool:
        """Return whether an operator has stopped the daemon in a way that leaves no time, or no quorum, for its guests."""
        daemon = self.daemons.get(node)
        if daemon is None or not daemon.asked:
            return False
        if len(daemon.asked) > 1 or daemon.config.vms.on_shutdown is OnShutdown.REFUSE:
            return True
        return node not in self.sides.deserted and self.sides.lacked.get(node, -1) >= daemon.asked[0] - SLACK_MS

    def _can_be_taken_over(self, node: NodeId, instance: Instance) -> bool:
        """Return whether another side can run the VM, or has begun to take it over when it could."""
        if Allowance.REPLACEABLE.covers(self._happened_just_now(self.replaceable, node)):
            return True
        ledger = self.vm_world.newest()
        timing = self.world.options.timing
        row = ledger.row_of(instance.vm)
        moved = row is not None and (row.node != node or row.to or row.generation != instance.generation)
        could = _happened_since(self.replaceable, node, self._stopped_at(node, instance) - timing.lease_ms)
        begun = moved or accounts.current_proof(ledger, node) is not None or self._has_poison_request(node)
        return Allowance.TAKEOVER_BEGUN.covers(begun and could)

    def _has_poison_request(self, node: NodeId) -> bool:
        lane = self.world.shared_disk
        return lane is not None and node in lane.content.mail

    def _has_lock_timer_ended(self, node: NodeId, instance: Instance) -> bool:
        """Return whether the node frees an image lock for which other nodes may be waiting, and cannot tell it so."""
        if self.vm_world.nodes[node].hypervisor.storage_failure(instance.vm) and self.vm_world.nodes[node].path.noticed:
            return False
        return self._outage_exceeds(node, endurance.survivable_ring_outage_ms(self._endurance_means_of(node)))

    def _outage_exceeds(self, node: NodeId, survived_ms: int | None) -> bool:
        return survived_ms is not None and self.sides.outage_ms(node) > survived_ms

    def _endurance_means_of(self, node: NodeId) -> Means:
        """Return the facts from which `check` calculates its times. The heartbeat counts if this node has beaten lately."""
        world = self.world
        options = self.vm_world.options
        vms = self.vm_world.vm_config_of(node)
        timing = world.options.timing
        return Means(
            timing,
            Known(
                node,
                "",
                timing.lease_ms,
                timing.grace_ms,
                options.watchdog_ms,
                later=offers.build_offer_fields(bool(options.isolation_ms), ()),
            ),
            kinds.valid_proof_kinds(vms, vms.weak),
            exclusive=not world.options.two_node,
            agent=bool(vms.fences),
            locks=options.locks,
            heartbeat=self.unbeaten_at.get(node, 0) < world.heap.now - self.sides.outage_ms(node),
        )

    # Machines

    def check_power_loss(self, node: NodeId, how: str) -> str | None:
        self._update_records()
        if self.world.xapi is not None:
            return self._check_xapi_power_loss(self.world.xapi, node, how)
        if "shut down" in how:
            if Allowance.UNATTENDED_STOP.covers(self._has_died(node)):
                return None
            instances = self.vm_world.nodes[node].hypervisor.instances
            lost = [name for name, each in sorted(instances.items()) if not self._may_lose_memory(node, each)]
            return f"node {node} is shut down, and its guest {lost[0]} is not" if lost else None
        if self._may_lose_power(node) or (self._may_fence(node) if "agent" in how else self._is_watchdog_reset_justified(node)):
            return None
        return f"node {node} loses its power ({how}), {NO_HEIR}"

    def _has_died(self, node: NodeId) -> bool:
        """Return whether the node's last daemon has ended without a leave, and before any request to leave."""
        daemon = self.daemons.get(node)
        return daemon is not None and not (daemon.alive or daemon.left or daemon.asked)

    def _may_fence(self, node: NodeId) -> bool:
        if Allowance.TAKEOVER_BEGUN.covers(node in self.fenced):
            return True
        return Allowance.MISLED_MASTER.covers(node in self.fencer and self.sides.is_master_misled(self.fencer[node], node))

    def _check_xapi_power_loss(self, xapi: Xapi, node: NodeId, how: str) -> str | None:
        """Judge in xapi mode, where only a reset ends the VMs of a host. So the watchdog's timeout limits every outage."""
        justified = (
            (node in self.fenced or self._may_lose_power(node))
            if "agent" in how
            else self._may_xapi_watchdog_expire(xapi, node)
        )
        if justified or "shut down" in how:
            return None
        return f"host {node} loses its power ({how}) after an outage of only {self._apart_ms(node)} ms"

    def _may_xapi_watchdog_expire(self, xapi: Xapi, node: NodeId) -> bool:
        """Return whether the host has failed or was given up, or its outage is too long for the timeout that it should have."""
        options = self.world.options
        dog = self.vm_world.nodes[node].watchdog
        timeout_ms = min(options.xapi_timeout_ms, dog.most_ms) or self.vm_world.options.watchdog_ms
        starved_at = max(0, self.world.heap.now - timeout_ms - SLACK_MS)
        if self._was_faulty(node, starved_at) or Allowance.XAPI_OUTAGE.covers(xapi.file.slot_of(node).excluded):
            return True
        if not options.xapi_timeout_ms and self.replaceable.get(node, -1) >= starved_at:
            return True  # fast timers: a poison request
        survived_ms = timeout_ms - options.timing.feed_interval_ms(timeout_ms) - endurance.REJOIN_MS
        return node in self.vm_world.to_fence or Allowance.XAPI_OUTAGE.covers(self._apart_ms(node) > survived_ms)

    def _was_faulty(self, node: NodeId, since: int) -> bool:
        if Allowance.NODE_FAILED.covers(_happened_since(self.failed, node, since)):
            return True
        return Allowance.NODE_STALLED.covers(_happened_since(self.stalled, node, since))

    def _apart_ms(self, node: NodeId) -> int:
        return self.world.heap.now - self.united.get(node, 0)

    def _may_lose_power(self, node: NodeId) -> bool:
        if Allowance.FENCE_ORDERED.covers(node in self.vm_world.to_fence):
            return True
        if self._apart_ms(node) < self.world.options.xapi_timeout_ms:
            return False
        return Allowance.REPLACEABLE.covers(
            self._happened_just_now(self.replaceable, node) or self._happened_just_now(self.succeeded, node)
        )

    def _has_just_returned(self, node: NodeId) -> bool:
        """Return whether the node has only just returned to a side, whose master may still see it as lost."""
        if self._apart_ms(node) < self.world.options.xapi_timeout_ms:
            return False
        return (
            self._happened_just_now(self.sides.lacked, node)
            and self.sides.is_in_a_side(node)
            and bool(self.sides.possible_successors(node))
        )

    def _happened_just_now(self, times: dict[NodeId, int], node: NodeId) -> bool:
        """Return whether the node's time is so recent that a daemon may not know of a change since then."""
        return node in times and self.world.heap.now <= times[node] + SLACK_MS

    def _is_watchdog_reset_justified(self, node: NodeId) -> bool:
        """Return whether a fault of the node has starved its watchdog, or a write that would land over another instance's."""
        options = self.vm_world.options
        hypervisor = self.vm_world.nodes[node].hypervisor
        starved_at = self.world.heap.now - options.watchdog_ms - SLACK_MS
        if self._was_faulty(node, starved_at):
            return True
        if any(self._can_be_taken_over(node, each) for each in hypervisor.instances.values()):
            return True
        unflushed = _happened_since(self.unflushed, node, starved_at)  # the storage may have returned too late for a feed
        return Allowance.LONG_OUTAGE.covers(unflushed)
