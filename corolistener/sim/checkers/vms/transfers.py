"""Checks that every migration ends within its bound, and that none is given up while it can succeed (safety rule 39)."""

from dataclasses import dataclass

from corolistener.core.model.config import MigrationConfig
from corolistener.core.model.migration import moves
from corolistener.core.model.migration.transfer import START_TIMEOUTS
from corolistener.core.model.needs import mirrors_of
from corolistener.core.protocol.actions import MigrateVm, SteerMigration, TicketedAction
from corolistener.core.state import State
from corolistener.core.vms.departure import EMPTYING_MS
from corolistener.ids import NodeId, VmName
from corolistener.sim.checkers.rule import Records, VmRule
from corolistener.sim.machine.machines import Machine
from corolistener.sim.machine.vm_jobs import LINK, THROTTLE_MOST, Copy, Job

TIMEOUT_MS = MigrationConfig().timeout_ms
SLACK_MS = 10_000
"""The time for a few readings of the counters, the abort, and the VM's size."""
CALL_MS = 60_000
"""A call that has hung occupies its lane for this long."""
ROUNDS = 14
"""The rounds after the first: the steps of the throttle, and those that it gets to take effect."""


@dataclass(slots=True)
class Seen:
    """A migration, as the hypervisor knows it.

    - `since`: from when its daemon could have watched and aborted it without a break.
    - `moved_at`: when `sent` last grew. `still_ms`: the longest time without traffic.
    - `cancelled_at`: when its daemon first had the operator's cancellation.
    - `parted`: True if the copies of one of the VM's mirrors have been apart or unequal, or a user's target was unattended.
    """

    daemon: object
    since: int
    moved_at: int
    sent: int = 0
    still_ms: int = 0
    cancelled_at: int | None = None
    parted: bool = False


class TransferChecker(VmRule):
    """Judges by the hypervisors' jobs and the guests' true behaviour, never by the core's record of the progress."""

    def __init__(self, records: Records) -> None:
        super().__init__(records)
        self.seen: dict[Job, Seen] = {}
        self.hung_at: dict[NodeId, int] = {}

    def check_cluster(self, able: dict[NodeId, State]) -> str | None:
        for node, at in self.vm_world.nodes.items() if self.vm_world.options.progress else ():
            if at.hypervisor.frozen or "vm-steer" in at.hypervisor.faults:
                self.hung_at[node] = self.world.heap.now
            for name in at.hypervisor.jobs:
                if (job := at.hypervisor.outgoing_migration_job(name)) is not None and (
                    why := self._why_overdue(job, self._update_migration_record(node, name, job))
                ):
                    return f"the migration of {name} from node {node} goes on, although {why}"
        return None

    def _update_migration_record(self, node: NodeId, name: VmName, job: Job) -> Seen:
        now = self.world.heap.now
        daemon = self.world.daemons.get(node)
        hypervisor = self.vm_world.nodes[node].hypervisor
        seen = self.seen.setdefault(job, Seen(daemon, now, now))
        seen.still_ms = max(seen.still_ms, now - seen.moved_at)
        if job.copy is not None and job.copy.sent > seen.sent:
            seen.sent = job.copy.sent
            seen.moved_at = now
        row = daemon.pump.core.state.replica.ledger.placements.get(name) if daemon is not None else None
        hangs = now < self.hung_at.get(node, -CALL_MS) + CALL_MS or self._abort_hangs(node, name, job)
        if daemon is None or daemon is not seen.daemon or not daemon.responsive or hypervisor.listener is None or hangs:
            seen.daemon = daemon
            seen.since = now
        if row is not None and moves.cancellation_text(row) and seen.cancelled_at is None:
            seen.cancelled_at = now
        seen.parted |= self._has_unpaired_mirror(node, name) or self._is_target_unattended(node, job)
        return seen

    def _abort_hangs(self, node: NodeId, name: VmName, job: Job) -> bool:
        """Return whether the job is aborted, and the hypervisor cannot end it. QEMU's last phase waits for the VM's disks."""
        hypervisor = self.vm_world.nodes[node].hypervisor
        instance = hypervisor.instances.get(name)
        disk_hangs = instance is not None and hypervisor.is_storage_hung(instance.vm)
        return job.aborted and (disk_hangs or "vm-migrate" in hypervisor.faults)

    def _is_target_unattended(self, node: NodeId, job: Job) -> bool:
        if not job.users or not isinstance(job.action, MigrateVm):
            return False
        daemon = self.world.daemons.get(job.action.to)
        totem = self.world.totem
        in_touch = node in totem.nodes and job.action.to in totem.nodes and totem.can_reach(node, job.action.to)
        return daemon is None or not daemon.responsive or not in_touch

    def _has_unpaired_mirror(self, node: NodeId, name: VmName) -> bool:
        instance = self.vm_world.nodes[node].hypervisor.instances.get(name)
        return instance is not None and not all(self.vm_world.mirrors.is_paired(each, node) for each in mirrors_of(instance.vm))

    def _why_overdue(self, job: Job, seen: Seen) -> str:
        now = self.world.heap.now
        if job.users and not job.arrives:
            seen.since = now  # no abort ends a job that waits for the target's hook
        if seen.cancelled_at is not None and now > max(seen.since, seen.cancelled_at) + SLACK_MS:
            return "it is cancelled"
        if job.users:
            return ""  # its user decides how long it may take
        still_ms = TIMEOUT_MS if job.copy is not None else START_TIMEOUTS * TIMEOUT_MS
        if now > max(seen.since, seen.moved_at) + still_ms + SLACK_MS:
            return f"it has stalled since {seen.moved_at} ms"
        if job.copy is not None and now > seen.since + seen.still_ms + _longest_transfer_ms(job.copy):
            return f"it is in round {job.copy.round}"
        return ""

    def check_before_effect(self, machine: Machine, action: TicketedAction) -> str | None:
        if not isinstance(action, SteerMigration) or not action.abort:
            return None
        job = self.vm_world.nodes[machine.id].hypervisor.outgoing_migration_job(action.name)
        if job is None or job.copy is None or job.aborted or (seen := self.seen.get(job)) is None:
            return None
        s = self.world.daemons[machine.id].pump.core.state
        if s.departure.emptying is not None and s.pace.last_step >= s.departure.emptying + EMPTYING_MS:
            return None  # the guest needs the remaining time to shut down
        failed = s.instances.vms[action.name].move.stuck or moves.cancellation_text(s.replica.ledger.placements[action.name])
        if failed or self._is_abort_excused(machine.id, job, seen) or not (job.users or _can_converge(job.copy)):
            return None
        return f"node {machine.id} gives up the migration of {action.name}, which would have succeeded"

    def _is_abort_excused(self, node: NodeId, job: Job, seen: Seen) -> bool:
        blind = not job.users and (node in self.hung_at or seen.still_ms >= TIMEOUT_MS - SLACK_MS)
        parted = seen.parted or self._is_target_unattended(node, job)  # the abort can come in the same step
        return blind or parted or seen.cancelled_at is not None


def _can_converge(copy: Copy) -> bool:
    """Return whether the strongest throttle or the longest downtime would let the migration succeed."""
    return (
        copy.guest.dirties * (100 - THROTTLE_MOST) < LINK * 90 or copy.guest.hot * 1000 <= LINK * MigrationConfig().downtime_ms
    )


def _longest_transfer_ms(copy: Copy) -> int:
    return (copy.guest.used + ROUNDS * copy.guest.hot) * 1000 // LINK + TIMEOUT_MS + SLACK_MS
