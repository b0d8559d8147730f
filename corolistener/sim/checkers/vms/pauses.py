"""Checks how paused VMs are resumed (safety rule 11).

A VM may be resumed only if the reason for its pause permits that, and a failed resume must be retried with a back-off. The
checker keeps its own record of hypervisor requests and user actions, and never relies on the state of the core under test.
"""

from collections import defaultdict

from corolistener.core.model.reports import Pause
from corolistener.core.protocol.actions import ResumeVm, TicketedAction
from corolistener.ids import NodeId, VmName
from corolistener.sim.checkers.rule import Records, VmRule
from corolistener.sim.machine.executions import NEWS_MS
from corolistener.sim.machine.machines import Machine
from corolistener.sim.machine.vm_jobs import vm_name_of

WINDOW_MS = 20_000
RESUMES_MOST = 9
"""A VM may be resumed at most RESUMES_MOST times within WINDOW_MS. An exponential back-off from 250 ms results in 7 resumes.
The limit allows 2 more, because a node also resumes its VMs after it has lost and regained its lease."""
BUSY_MS = NEWS_MS[2] + 200


class Pauses(VmRule):
    """Checks the daemon's requests to resume paused VMs."""

    def __init__(self, records: Records) -> None:
        super().__init__(records)
        self.resumes: dict[tuple[NodeId, VmName, object], list[int]] = defaultdict(list)
        self.instance: dict[tuple[NodeId, VmName], object] = {}

    def check_before_effect(self, machine: Machine, action: TicketedAction) -> str | None:
        if not isinstance(action, ResumeVm):
            return None
        node = machine.id
        name = vm_name_of(action)
        now = self.world.heap.now
        hypervisor = self.vm_world.nodes[node].hypervisor
        daemon = self.world.daemons[node]
        instance = hypervisor.instances.get(name)
        what = f"ResumeVm({name}) on node {node}"
        if instance is None:
            return None
        told = max(instance.since, hypervisor.life_at, self.records.back.get(node, 0)) + BUSY_MS + hypervisor.lag_ms
        if not instance.running and instance.pause is Pause.BUSY and now > told:
            return f"{what}, although a hypervisor job has kept the VM paused for {now - instance.since} ms"
        rest = self.vm_world.users.paused.get(name)
        known = rest is not None and rest.sure and (rest.daemon is daemon or instance.labelled)
        if (
            rest is not None
            and known
            and rest.instance is instance
            and not instance.running
            and not self._must_run_to_shut_down(node, name)
        ):
            return f"{what}, although the user has suspended the VM"
        return self._check_resume_rate(node, name, daemon, now)

    def _must_run_to_shut_down(self, node: NodeId, name: VmName) -> bool:
        """Return whether the guest must run in order to shut down: for a stop, a move that is not live, or its node's leave."""
        row = self.vm_world.newest().placements.get(name)
        relocates = row is not None and bool(row.to) and not row.live
        return relocates or name in self.vm_world.users.ordered_down or bool(self.world.daemons[node].asked)

    def _check_resume_rate(self, node: NodeId, name: VmName, daemon: object, now: int) -> str | None:
        """Return a violation if too many resumes in a row were followed by an I/O error. The count is reset when the VM gets a
        new instance, for example after a crash."""
        times = self.resumes[node, name, daemon]
        instance = self.vm_world.nodes[node].hypervisor.instances.get(name)
        if self.instance.get((node, name)) is not instance:
            self.instance[node, name] = instance
            times.clear()
        failed = [at for at, each in self.vm_world.nodes[node].hypervisor.stumbles if each == name]
        times[:] = [at for at in times if at > now - WINDOW_MS] + [now]
        in_vain = [at for at in failed if at > now - WINDOW_MS]
        if min(len(times), len(in_vain)) > RESUMES_MOST:
            return f"ResumeVm({name}) on node {node}: {len(times)} resumes in {WINDOW_MS // 1000} s, despite I/O errors"
        return None
