"""Checks what the cluster does when storage fails (safety rule 31), against the true state of the paths."""

from corolistener.core.model.config import ProofKind
from corolistener.core.model.reports import Pause
from corolistener.core.protocol.actions import EndIsolation, ReportRestart, ResumeVm, StartVm, TicketedAction
from corolistener.core.protocol.messages import Absent, Append, Message
from corolistener.core.state import State
from corolistener.ids import NodeId, VmName
from corolistener.sim.allowances import LIMIT_MS, Allowance
from corolistener.sim.checkers.rule import Records, VmRule
from corolistener.sim.machine.instances import original_name_of
from corolistener.sim.machine.machines import Machine
from corolistener.sim.machine.vm_jobs import vm_name_of
from corolistener.sim.world.options import STORAGE
from corolistener.sim.world.storage import NOTICE_MS

NEWS_MS = 1000
MOVED_MS = 45_000
FENCED_MS = 75_000
"""The time after the limit within which a VM must run elsewhere, and the additional time if that needs a fence."""


class StorageChecker(VmRule):
    """No late write, no move and no fence without another node that reaches the storage, and progress with one."""

    def __init__(self, records: Records) -> None:
        super().__init__(records)
        self.paths = {node: at.path for node, at in self.vm_world.nodes.items()}
        self.reset_by: dict[NodeId, int] = {}
        """For each node with a block, the time by which a leak must have led to its reset."""

    def check_before_effect(self, machine: Machine, action: TicketedAction) -> str | None:
        if isinstance(action, EndIsolation):
            return self._check_end_of_isolation(machine.id)
        if isinstance(action, ReportRestart):
            return self._check_locks_end_after_proof(machine.id, action.node)
        if not isinstance(action, StartVm | ResumeVm):
            return None
        name = vm_name_of(action)
        for node, at in self.vm_world.nodes.items():
            if node != machine.id and name in at.hypervisor.writing and self._may_writes_land(node):
                return f"{name} starts on node {machine.id}, and a write of its process on node {node} may still land"
        if isinstance(action, StartVm) and STORAGE in action.vm.storages and self._is_path_known_broken(machine.id):
            return f"{name} starts on node {machine.id}, whose storage has failed"
        return None

    def _may_writes_land(self, node: NodeId) -> bool:
        """Return whether the node's pending writes can leave it. A new leak is excused until a watchdog can have reset it."""
        path = self.paths[node]
        excused = path.leaks and self.world.heap.now <= self.reset_by.get(node, -1)
        return not path.sealed and not excused

    def _update_reset_deadline(self, node: NodeId) -> None:
        """Allow the timeout that the other nodes count, from the moment at which a daemon can see the leak."""
        path = self.paths[node]
        if not path.blocked:
            self.reset_by.pop(node, None)
        elif not path.leaks or node in self.records.away:
            known = self.vm_world.newest().known.get(node)
            timeout_ms = known.watchdog_ms if known is not None else self.vm_world.options.watchdog_ms
            self.reset_by[node] = (
                max(self.world.heap.now, path.hypervisor.drained_at) + LIMIT_MS[Allowance.LEAKING_BLOCK] + timeout_ms
            )

    def _check_leak_leads_to_reset(self) -> str | None:
        for node, path in self.paths.items():
            self._update_reset_deadline(node)
            if (
                path.leaks
                and self._may_writes_land(node)
                and (taken := self._describe_run_elsewhere(node, path.hypervisor.writing))
            ):
                return f"node {node} lives on with a block that leaks, although {taken}"
        return None

    def _check_end_of_isolation(self, node: NodeId) -> str | None:
        hypervisor = self.vm_world.nodes[node].hypervisor
        frozen = {name for name in hypervisor.instances if hypervisor.is_isolated(name)}
        taken = self._describe_run_elsewhere(node, frozen | hypervisor.writing)
        return f"node {node} ends its isolation, although {taken}" if taken else None

    def _describe_run_elsewhere(self, node: NodeId, names: set[VmName]) -> str | None:
        """Return which of these VMs has run on another node during this node's isolation."""
        hypervisor = self.vm_world.nodes[node].hypervisor
        executions = self.vm_world.executions
        if hypervisor.isolated is None:
            return None
        images = {original_name_of(each.vm) for name, each in hypervisor.instances.items() if name in names and each.ran}
        for run in (*executions.past, *(each for where in executions.now.values() for each in where.values())):
            if run.vm in images and run.node != node and run.since >= hypervisor.drained_at and not run.rogue:
                return f"{run.vm} has run on node {run.node}"
        return None

    def _check_locks_end_after_proof(self, node: NodeId, lost: NodeId) -> str | None:
        if self.vm_world.newest().proof_about(lost) is None:
            return f"node {node} ends the locks of node {lost}, which is not proven"
        return None

    def _is_path_known_broken(self, node: NodeId) -> bool:
        """Return whether the node's path has been broken long enough for every member to know it."""
        path = self.paths[node]
        return bool(path.state) and self.world.heap.now > path.changes[-1][0] + NOTICE_MS + NEWS_MS

    def _has_other_node_reached_storage(self, node: NodeId, for_ms: int) -> bool:
        """Return whether another node has reached the storage for this time during the failure, until a moment ago."""
        now = self.world.heap.now
        others = [path for other, path in self.paths.items() if other != node]
        ends = range(now - NOTICE_MS - 2 * NEWS_MS, now + 1, NEWS_MS)
        failed_at = self.paths[node].changes[0][0] if for_ms > 0 else -now
        return any(path.worked_throughout(end - for_ms, end) for path in others for end in ends if end - for_ms >= failed_at)

    def check_message_decided(self, node: NodeId, message: Message) -> str | None:
        if isinstance(message, Absent) and message.node == node:
            return self._check_self_fence_request(node)
        rows = self.world.daemons[node].pump.core.state.replica.ledger.placements
        for row in message.rows.placed if isinstance(message, Append) and not self.vm_world.ordered else ():
            before = rows.get(row.vm.name)
            if before is None or before.to or not row.to or STORAGE not in row.vm.storages or not self.paths[row.node].noticed:
                continue
            runs = row.vm.name in self.vm_world.nodes[row.node].hypervisor.instances
            drained = row.node in self.vm_world.newest().maintenance
            limit_ms = self.vm_world.options.storage_ms - NOTICE_MS - 3 * NEWS_MS if runs and not drained else 0
            if not self._has_other_node_reached_storage(row.node, limit_ms):
                return f"{row.vm.name} is moved from node {row.node}, although no other node has reached its storage for long"
        return None

    def _check_self_fence_request(self, node: NodeId) -> str | None:
        """Check a node that asks to be fenced. In xapi mode, that has other causes (sim/checkers/xapi)."""
        if self.world.xapi is not None:
            return None
        if not self._has_other_node_reached_storage(node, 0):
            return f"node {node} has itself fenced, although no other node reaches the storage"
        if ProofKind.SUSPEND in self.vm_world.options.proofs:
            return f"node {node} has itself fenced, although the proof `suspend` does not wait for its reset"
        if not self._would_others_keep_quorum(node):
            return f"node {node} has itself fenced, and the others lose their quorum"
        hypervisor = self.vm_world.nodes[node].hypervisor
        running = (each.vm for each in hypervisor.instances.values() if each.running)
        healthy = [vm.name for vm in running if not (hypervisor.storage_failure(vm) or hypervisor.is_storage_hung(vm))]
        if self._is_storage_the_only_trouble() and (healthy or self.world.machines[node].service):
            return f"node {node} has itself fenced while it runs {', '.join(healthy) or 'the service'}"
        return None

    def _would_others_keep_quorum(self, node: NodeId) -> bool:
        s = self.world.daemons[node].pump.core.state
        others = [each for each in s.group.present if each != node and not self._has_stepped_aside(each)]
        may_win = s.arbitrated and 2 * len(others) == len(s.in_force.nodes)  # a half gets the vote when it is alone
        return s.quorum.is_reached_by(others) or may_win

    def _has_stepped_aside(self, node: NodeId) -> bool:
        return node in self.world.daemons and self.world.daemons[node].pump.core.state.standing.aside

    def _is_storage_the_only_trouble(self) -> bool:
        """Return whether storage has been the only trouble of this run."""
        struck = (what.split()[0] for _, what in self.world.struck)
        return all(each.startswith(("storage-", "vm-created", "events-late")) for each in struck) and not self.vm_world.ordered

    def check_cluster(self, able: dict[NodeId, State]) -> str | None:
        return self._check_leak_leads_to_reset() or self._check_vms_leave_failed_node()

    def _check_vms_leave_failed_node(self) -> str | None:
        """Check that a VM leaves a node that is alone with its failure."""
        broken = [node for node, path in self.paths.items() if path.state]
        if (
            len(broken) != 1
            or len(self.paths) < 3
            or not self._is_storage_the_only_trouble()
            or not self._is_evacuation_overdue(node := broken[0])
        ):
            return None
        stay = [row.vm.name for row in self.vm_world.newest().placements_on(node) if row.on and STORAGE in row.vm.storages]
        return next(
            (f"{name} stays on node {node}, whose storage has failed" for name in stay if self._is_vm_free_to_move(node, name)),
            None,
        )

    def _is_evacuation_overdue(self, node: NodeId) -> bool:
        options = self.vm_world.options
        since = max(path.changes[-1][0] for path in self.paths.values() if path.changes)
        fences = bool(self.vm_world.nodes[node].hypervisor.writing) or not self.world.machines[node].powered
        provable = options.agents or (options.watchdog_ms and not options.weak)
        late = self.world.heap.now >= since + NOTICE_MS + options.storage_ms + MOVED_MS + FENCED_MS * fences
        return bool(late and options.storage_ms and (provable or not fences))

    def _is_vm_free_to_move(self, node: NodeId, name: VmName) -> bool:
        instance = self.vm_world.nodes[node].hypervisor.instances.get(name)
        paused = instance is not None and name in self.vm_world.users.paused and instance.pause is Pause.CALL
        return not paused and self.vm_world.users.vms[name].nodes is None
