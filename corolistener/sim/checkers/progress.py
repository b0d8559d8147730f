"""Checks that a working majority makes progress while the faults of the other nodes last (safety.md, "No VM is forgotten").

Such a majority has an intact ring, the nodes that a commit needs, and no member that is leaving or has a local fault. Each
task must be done TASK_MS after its last obstacle has gone, and RECOVERY_MS later after a local fault. The obstacles are:

- For the service: the lease and grace of each lost node; a proof instead, if the cluster promotes a database; a database
  of which no member has a replica.
- For an adoption: a panic; too few intact ledgers.
- For the start of a VM: the same, and a proof about its lost node, room on a member, its definition, an image lock that the
  lost node's daemon must release (ten minutes later with agents), earlier VMs of an awaited node, the boot wait of an
  earlier VM, and a move.

sim/checkers/health says when a proof is available. Progress is not checked while links are partly blocked, or for a VM that is
frozen, paused by its user, crashing repeatedly, or left to the manager.
"""

from collections.abc import Iterator

from corolistener.core.fencing.endurance import WITH_AGENT_MS
from corolistener.core.model import boot_wait
from corolistener.core.model.reports import Pause
from corolistener.core.model.rows import Ledger, Placed
from corolistener.core.state import State
from corolistener.ids import NodeId
from corolistener.sim.checkers.health import RECOVERY_MS, controls_vms
from corolistener.sim.checkers.rule import Records, Rule
from corolistener.sim.checkers.vms import capacity, identity
from corolistener.sim.machine.instances import BULKY, original_name_of
from corolistener.sim.world.nodes import Daemon
from corolistener.sim.world.vms import VmWorld

LOOK_MS = 250
TASK_MS = 15_000
"""The time that a task may take once nothing is in its way: a few commits of the ledger, and the slowest starts."""
MOVE_MS = 20_000
"""The additional time for a VM that is being moved: the slowest migration, and the wait for late reports."""
CRASHES = 3
CRASHES_MS = 600_000
"""The cluster may give a VM up after this number of crashes within this time (core/vms/failures)."""

Task = tuple[str, int]
"""What the cluster has not done yet, and the time from which nothing is in the way."""


class ProgressChecker(Rule):
    """Checks the deadlines of a working majority.

    - `locked`: for each node outside the majority, its daemon and the time from which that daemon can destroy instances.
    - `retried_at`: the end of the longest back-off after the last fault of a duty.
    """

    def __init__(self, records: Records) -> None:
        super().__init__(records)
        self.health = records.health
        self.locked: dict[NodeId, tuple[object, int]] = {}
        self.next_at = self.retried_at = 0

    def check_cluster(self, able: dict[NodeId, State]) -> str | None:
        now = self.world.heap.now
        if now < self.next_at:
            return None
        self.next_at = now + LOOK_MS
        self.health.update_records()
        tasks = dict([*self._pending_service_task(), *self._pending_vm_tasks()]) if self.health.members else {}
        self.records.owed = {what: max(free_at, self.records.owed.get(what, now)) for what, free_at in tasks.items()}
        for what, since in self.records.owed.items():
            if now > since + TASK_MS:
                return f"{what}, although nodes {sorted(self.health.members)} have worked since {self.health.since} ms"
        return None

    def _pending_service_task(self) -> Iterator[Task]:
        """Yield the start of the service, unless it runs on a member or needs a proof that does not exist."""
        health = self.health
        if any(each.machine.service for each in health.members.values()):
            return
        if any(each.machine.ailments.prevent_duties or each.machine.ailments.died for each in health.members.values()):
            self.retried_at = self.world.heap.now + self.world.options.timing.retry_most_ms
            return  # sim/checkers/duties has the deadlines of repairs
        if self.world.databases is not None and self.world.databases.may_promotion_wait(health.members):
            return
        if self.world.options.serving.promotes and not any(map(_has_replica, health.members.values())):
            return
        times = [self._service_released_at(node) for node in self.world.machines if not health.is_in_working_majority(node)]
        if None not in times:
            free_at = max([health.ready_at(), self.retried_at, *filter(None, times)])
            yield "the service is not started", max([free_at, *self._manager_free_at(free_at)])

    def _manager_free_at(self, free_at: int) -> Iterator[int]:
        """Yield, for each lost node with VMs, when a manager that relocates VMs no longer waits for the proof."""
        health = self.health
        serving = self.world.options.serving
        for node in health.newest_ledger().at if serving.relocates and self.world.vm_world is not None else ():
            if not health.is_in_working_majority(node) and health.newest_ledger().at[node]:
                yield min(free_at + serving.stop_ms, health.provable_at(node) or free_at + serving.stop_ms)

    def _service_released_at(self, node: NodeId) -> int | None:
        """Return the time by which the majority knows that a node does not run the service; None if it cannot know."""
        health = self.health
        silent_at = health.ready_at() + health.silence_limit_ms(node)
        if not self.world.options.serving.promotes:
            return silent_at
        return health.provable_at(node)

    def _pending_vm_tasks(self) -> Iterator[Task]:
        """Yield the VMs that wait for their adoption or their start."""
        vm_world = self.world.vm_world
        health = self.health
        if vm_world is None or not health.can_commit() or not vm_world.unmeasured.isdisjoint(health.members):
            return
        ledger = health.newest_ledger()
        if ledger.panic is not None:
            return
        yield from self._pending_adoptions(vm_world, ledger)
        for row in ledger.placements.values():
            runs = any(map(health.is_in_working_majority, vm_world.executions.now.get(original_name_of(row.vm), ())))
            if (
                not runs
                and _should_run(vm_world, row)
                and (free_at := self._vm_startable_at(vm_world, ledger, row)) is not None
            ):
                yield f"{row.vm.name} is not started", free_at

    def _pending_adoptions(self, vm_world: VmWorld, ledger: Ledger) -> Iterator[Task]:
        for node in self.health.members:
            for name, instance in vm_world.nodes[node].hypervisor.instances.items():
                new = instance.running and name not in ledger.placements and name not in vm_world.users.doubled
                if new and not identity.is_rightly_unmanaged(vm_world, node, original_name_of(instance.vm)):
                    yield f"{name} is not adopted", self.health.ready_at()

    def _vm_startable_at(self, vm_world: VmWorld, ledger: Ledger, row: Placed) -> int | None:
        """Return the time from which nothing prevents the start of this VM; None if an obstacle remains."""
        health = self.health
        lost = [node for node in row.holders if not health.is_in_working_majority(node)]
        if len(lost) == len(row.holders) and not self._must_master_place(vm_world, ledger, row):
            return None
        stored = (row.vm.name, row.vm.definition)
        if not any(stored in each.machine.memory.definitions for each in health.members.values()):
            return None  # the VM's node failed before the definition reached another disk
        times = [
            *map(health.provable_at, lost),
            *self._track_image_unlock_times(vm_world, row),
            *self._start_order_waits_until(ledger, row),
            *self._boot_waits_until(vm_world, ledger, row),
        ]
        move_ms = MOVE_MS if row.to else 0
        return None if None in times else max([health.ready_at(), *filter(None, times)]) + move_ms

    def _start_order_waits_until(self, ledger: Ledger, row: Placed) -> Iterator[int]:
        """Yield until when the VM waits for earlier VMs of nodes that may be about to appear (safety rule 16)."""
        health = self.health
        for each in ledger.placements.values() if ledger.ordered else ():
            if (
                each.on
                and each.vm.start_order < row.vm.start_order
                and (awaited_ms := health.longest_wait_for_node_ms(each.node))
            ):
                yield health.ready_at() + awaited_ms + MOVE_MS

    def _boot_waits_until(self, vm_world: VmWorld, ledger: Ledger, row: Placed) -> Iterator[int]:
        """Yield until when, so far, the VM may have waited for the guests of earlier VMs."""
        for each in ledger.placements.values() if ledger.ordered else ():
            wait_ms = boot_wait.seconds_of(each.vm) * 1000
            if not wait_ms or each.vm.start_order >= row.vm.start_order or each.node not in vm_world.nodes:
                continue
            instance = vm_world.nodes[each.node].hypervisor.instances.get(each.vm.name)
            if instance is not None and instance.running and not instance.has_agent:
                yield min(self.world.heap.now, instance.booted_at + wait_ms)

    def _must_master_place(self, vm_world: VmWorld, ledger: Ledger, row: Placed) -> bool:
        """Return whether the master must find a node for this lost VM. A manager that relocates VMs chooses by itself."""
        return not self.world.options.serving.relocates and bool(
            capacity.find_member_with_room(vm_world, self.health.members, ledger, row)
        )

    def _track_image_unlock_times(self, vm_world: VmWorld, row: Placed) -> Iterator[int | None]:
        """Yield when each lost node must have destroyed the instance that locks the VM's image; None if the node cannot."""
        world = self.world
        now = self.world.heap.now
        yield vm_world.volumes.locks.locked_until(row.vm.name)
        for node, at in vm_world.nodes.items() if vm_world.options.locks else ():
            instance = at.hypervisor.instances.get(row.vm.name)
            daemon = world.daemons.get(node)
            if instance is None or self.health.is_in_working_majority(node):
                continue
            # Without a label, the node cannot tell the instance from a new VM of its user (safety rule 13).
            able = daemon is not None and daemon.responsive and controls_vms(world, node) and instance.generation
            if not able or not vm_world.options.watchdog_ms or vm_world.options.weak or at.path.troubled:
                self.locked.pop(node, None)
                yield None
                continue
            if self.locked.get(node, (None, 0))[0] is not daemon:
                self.locked[node] = daemon, now
            hindered = self.health.hindered[daemon] + RECOVERY_MS if daemon in self.health.hindered else 0
            yield max(self.locked[node][1] + self._keeps_locks_ms(vm_world, node), hindered)

    def _keeps_locks_ms(self, vm_world: VmWorld, node: NodeId) -> int:
        options = vm_world.options
        waits_ms = self.health.silence_limit_ms(node) + options.watchdog_ms + self.world.options.timing.margin_ms
        return waits_ms + WITH_AGENT_MS if options.agents else waits_ms


def _has_replica(daemon: Daemon) -> bool:
    entry = daemon.machine.disk.load()[0].find_node(daemon.machine.id)
    return daemon.machine.postgresql and entry is not None and entry.replicated


def _should_run(vm_world: VmWorld, row: Placed) -> bool:
    """Return whether the VM should run, and neither its user nor its guest has given the cluster a reason to wait."""
    name = row.vm.name
    users = vm_world.users
    if not row.on or row.frozen or not users.wanted.get(name) or row.vm.later or row.vm.definition.startswith(BULKY):
        return False
    if any(name in touched for touched in (users.doubled, users.let_go, users.paused, users.asked_up)):
        return False
    if sum(at > vm_world.world.heap.now - CRASHES_MS for at in users.crashed.get(name, ())) >= CRASHES:
        return False
    return not any(_node_blocks_start(vm_world, node, row) for node in vm_world.nodes)


def _node_blocks_start(vm_world: VmWorld, node: NodeId, row: Placed) -> bool:
    """Return whether this node hides the VM, has another VM of its name, or has a job that keeps the VM paused."""
    name = row.vm.name
    hypervisor = vm_world.nodes[node].hypervisor
    instance = hypervisor.instances.get(name)
    busy = instance is not None and not instance.running and instance.pause is Pause.BUSY
    return busy or name in hypervisor.hidden or hypervisor.defined.get(name, row.vm.uuid) != row.vm.uuid
