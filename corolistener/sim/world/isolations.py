"""The isolation of a simulated machine's VMs (`vms isolation=10s`). It outlives the daemon, and ends with the power."""

from corolistener.core.protocol.actions import EndIsolation, Isolate
from corolistener.core.protocol.events import Outcome, Result
from corolistener.engine.ports import Finish
from corolistener.sim.machine.instances import original_name_of
from corolistener.sim.world.options import STORAGE
from corolistener.sim.world.storage import Path

DRAIN_MS = (100, 1, 4000)
"""How long packets that had passed the routing may wait in the machine. Only a stuck device holds them for seconds."""
CHECK_MS = 20


class Isolator:
    """The faults `isolation` and `block-leaks` fail every check. With the first, a block that exists still holds."""

    def __init__(self, path: Path) -> None:
        self.path = path
        self.hypervisor = path.hypervisor

    def start_action(self, action: Isolate | EndIsolation, finish: Finish) -> None:
        """Carry out an action."""
        hypervisor = self.hypervisor
        heap = hypervisor.heap
        outcome = Outcome(Result.DONE)
        if isinstance(action, EndIsolation):
            self.end_isolation()
        elif "isolation" in hypervisor.faults or self.path.leaks:
            outcome = Outcome(Result.FAILED, "the rule has no effect")
        elif hypervisor.isolated is None:
            self._begin_isolation(action)
        heap.after(max(CHECK_MS, hypervisor.drained_at - heap.now), lambda: finish(outcome))

    def _begin_isolation(self, action: Isolate) -> None:
        hypervisor = self.hypervisor
        now = hypervisor.heap.now
        hypervisor.isolated = action.vms
        hypervisor.isolated_at = now
        hypervisor.drained_at = now + hypervisor.chance.draw_between(*DRAIN_MS)
        self.path.set_blocked(STORAGE in action.vms.storages)
        for name, instance in hypervisor.instances.items():
            if instance.running and hypervisor.is_isolated(name):
                hypervisor.executions.end_interval(original_name_of(instance.vm), hypervisor.node, now)
            if instance.running and hypervisor.storage_failure(instance.vm) == "hangs":
                hypervisor.writing.add(name)

    def end_isolation(self) -> None:
        """Thaw the VMs, and let their pending writes leave."""
        hypervisor = self.hypervisor
        if hypervisor.isolated is None:
            return
        for name, instance in hypervisor.instances.items():
            if instance.running and hypervisor.is_isolated(name):
                hypervisor.executions.begin_interval(
                    original_name_of(instance.vm), hypervisor.node, hypervisor.heap.now, rogue=False
                )
        hypervisor.isolated = None
        hypervisor.drained_at = 0
        hypervisor.forgotten = False
        self.path.set_blocked(False)
        hypervisor.resume_queued_jobs()
